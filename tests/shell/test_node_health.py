"""Whether a node works after a restart is judged by whether it worked before: run for real, with stand-ins."""

from __future__ import annotations

import pytest
from sandbox import Sandbox, needs_root

from mlops_infra.core import Change, Handler, Kind, Shell
from mlops_infra.engine.protocol.batch import BatchResult
from mlops_infra.render import render

pytestmark = needs_root

STATE = "/var/lib/mlops-infra/node-health"
STATIC, OLD = "0123456789abcdef0123456789abcdef", "fedcba9876543210fedcba9876543210"
"""Ids of static pods."""


def script(*, before: bool) -> str:
    return render("hosts/node-health.sh.j2", node="w1", server="https://192.0.2.1:6443", seconds=1, before=before)


def restart(sandbox: Sandbox, effect: str) -> BatchResult:
    """A change whose restart has this effect, between the two checks."""
    note = Change("node-health", "", Kind.RUN, "", (Shell("note", script(before=True)),), notifies=(
        Handler("node-health", script(before=False), order=90, is_check=True),
    ))  # fmt: skip
    changed = Change("file", "", Kind.RUN, "", (Shell("write", ":"),), notifies=(Handler("restart", effect),))
    return sandbox.send(sandbox.batch(note, changed))


@pytest.fixture
def node(sandbox: Sandbox) -> Sandbox:
    """Containerd, the kubelet and the API respond while /tmp/PROGRAM exists, with what it holds."""
    for program, output in (
        ("ctr", ""),
        ("systemctl", ""),
        ("kubectl", "True"),
        ("curl", f'{{"metadata":{{"uid":"{STATIC}"}}}}'),
        ("crictl", f'"io.kubernetes.pod.uid": "{STATIC}"'),
    ):
        sandbox.run(
            f"printf '#!/bin/sh\\ncat /tmp/{program}\\n' >/usr/bin/{program}"
            f" && chmod 755 /usr/bin/{program} && printf %s '{output}' >/tmp/{program}"
        )
    return sandbox


def test_a_node_that_worked_must_work_again_and_is_remembered_until_then(node: Sandbox) -> None:
    assert restart(node, ":").ok
    node.run(f"[ ! -e {STATE} ]")
    failed = restart(node, "rm /tmp/kubectl").failure
    assert failed is not None
    assert "not healthy 1 s after the restart" in failed.output
    assert node.run(f"cat {STATE}; ls /var/lib/mlops-infra/pending") == "yes\n", "a check is not made up for"
    assert not restart(node, ":").ok, "the state before the first change counts"
    assert restart(node, "printf True >/tmp/kubectl").ok
    node.run(f"[ ! -e {STATE} ]")


def test_a_node_whose_old_static_pods_still_run_is_waited_for(node: Sandbox) -> None:
    """A kubelet of another version replaces them seconds after its start; until then the old API server answers."""
    failed = restart(node, f"sed -i s/{STATIC}/{OLD}/ /tmp/crictl").failure
    assert failed is not None
    assert "not healthy 1 s after the restart" in failed.output
    assert restart(node, f"sed -i s/{OLD}/{STATIC}/ /tmp/crictl").ok


def test_a_node_that_did_not_work_before_can_be_repaired(node: Sandbox) -> None:
    """For example while no API server runs, or before the pod network is installed."""
    node.run("rm /tmp/kubectl /tmp/ctr")
    assert not restart(node, ":").ok, "containerd has to run after its restart"
    assert restart(node, "touch /tmp/ctr").ok
    node.run(f"[ ! -e {STATE} ]")


def test_settings_with_which_the_node_does_not_work_are_put_back(node: Sandbox) -> None:
    config, manifest = "/var/lib/kubelet/config.yaml", "/etc/kubernetes/manifests/kube-apiserver.yaml"
    node.run(
        f"mkdir -p /var/lib/kubelet /etc/kubernetes/manifests; echo good >{config}\n"
        f"echo good >{manifest}; chmod 600 {manifest}\n"
        f"printf '#!/bin/sh\\ngrep -qx good {manifest} && echo True\\n' >/usr/bin/kubectl"
    )
    failed = restart(node, f"echo bad >{manifest}").failure
    assert failed is not None
    assert "has the old ones again" in failed.output
    assert node.run(f"cat {config} {manifest}; stat -c %a {manifest}; ls -A /etc/kubernetes/manifests") == (
        "good\ngood\n600\nkube-apiserver.yaml\n"
    )
    node.run(f"[ ! -e {STATE} ]")
    assert restart(node, ":").ok


def test_what_an_interrupted_upgrade_has_kept_is_not_put_back_by_a_later_change(node: Sandbox) -> None:
    manifests, kept = "/etc/kubernetes/manifests", "/var/lib/mlops-infra/node-settings"
    node.run(
        f"mkdir -p {manifests} {kept}{manifests}; echo yes >{STATE}\n"
        f"echo ' image: etcd:3.5.24-0' >{kept}{manifests}/etcd.yaml\n"
        f"echo ' image: etcd:3.6.5-0' >{manifests}/etcd.yaml\n"
        f"printf '#!/bin/sh\\ngrep -q bad {manifests}/etcd.yaml || echo True\\n' >/usr/bin/kubectl"
    )
    assert not restart(node, f"echo bad >>{manifests}/etcd.yaml").ok
    assert node.run(f"cat {manifests}/etcd.yaml") == " image: etcd:3.6.5-0\n"
