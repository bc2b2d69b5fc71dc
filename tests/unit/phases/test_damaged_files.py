"""Files of kubeadm that a full disk has left empty or cut off are repaired."""

import pytest

from kubeadm_manifests import manifest
from mlops_infra.core import ABSENT, Facts, ReadText, StatFact
from mlops_infra.phases.host.kubelet_flags import FLAGS_FILE
from mlops_infra.phases.host.running_node import JOINED
from mlops_infra.phases.host.runtime import runtime_phase
from mlops_infra.phases.kubeadm.comparison import document_in
from mlops_infra.phases.kubeadm.manifests import manifest_probe, read_manifest

WHOLE = manifest("kube-scheduler", "bind-address=0.0.0.0")
DAMAGED = ("", "\0" * 900, "a: [", "text", "- a", "spec: 1", WHOLE[: WHOLE.index("  volumes:")])


def changes(cluster, context, probe, text):
    facts = Facts({probe: text, JOINED: StatFact("file", 0o600, "root", "root", 1)})
    resources = runtime_phase(cluster, context).steps[0].resources
    return {one.id: change for one in resources if probe in one.probes() and (change := one.diff(facts))}


@pytest.mark.parametrize("text", DAMAGED, ids=range(len(DAMAGED)))
def test_a_damaged_manifest_is_written_again(cluster, context, text):
    found = changes(cluster, context, manifest_probe("kube-scheduler"), text)
    assert "static-pod:kube-scheduler" not in found
    (write,) = found["manifest:kube-scheduler"].actions
    assert "kubeadm init phase control-plane scheduler" in write.script


def test_what_the_kubelet_accepts_and_what_was_moved_away_stays(cluster, context):
    for text in (WHOLE, WHOLE + "kind: Pod\n", ABSENT):
        assert "manifest:kube-scheduler" not in changes(cluster, context, manifest_probe("kube-scheduler"), text)


def test_a_mistyped_manifest_still_tells_its_flags():
    assert read_manifest(f"{WHOLE}\t: [\n    - --cut=of").flags == {"bind-address": ("0.0.0.0",)}


@pytest.mark.parametrize("text", DAMAGED[:-1], ids=range(len(DAMAGED) - 1))
def test_the_files_of_the_kubelet_are_written_whole(cluster, context, text):
    (put,) = changes(cluster, context, ReadText("/var/lib/kubelet/config.yaml"), text)["kubelet-settings"].actions
    written = document_in(put.content.decode())
    assert (written["kind"], written["staticPodPath"]) == ("KubeletConfiguration", "/etc/kubernetes/manifests")
    (put,) = changes(cluster, context, FLAGS_FILE, text)["kubelet-flags"].actions
    assert put.content == b'KUBELET_KUBEADM_ARGS="--node-ip=10.0.0.11 --config-dir=/etc/mlops-infra/kubelet "\n'
