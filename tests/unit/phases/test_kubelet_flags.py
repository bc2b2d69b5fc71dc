"""The kubelet's flags that kubeadm wrote when the node joined follow cluster.yaml, and a changed hostname."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from mlops_infra.core import ABSENT, Change, Facts, PutFile, StatFact, System, SystemFact
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.kubelet_flags import FLAGS_FILE
from mlops_infra.phases.host.running_node import JOINED
from mlops_infra.phases.host.runtime import runtime_phase

HOST = "worker-1"
REST = '--v=2 --config-dir=/etc/mlops-infra/kubelet"\n'
KUBEADMS = f'KUBELET_KUBEADM_ARGS="--container-runtime-endpoint=unix:///run/c.sock --node-ip=10.0.0.21 {REST}'


def change(cluster: Cluster, context: PhaseContext, text: str = KUBEADMS, hostname: str = HOST) -> Change | None:
    """What `up` changes in the flags of worker-1."""
    (step,) = (s for s in runtime_phase(cluster, context).steps if s.host == HOST)
    (flags,) = (r for r in step.resources if r.id == "kubelet-flags")
    joined = {JOINED: StatFact("file", 0o600, "root", "root", 1)}
    system = SystemFact("debian", "13", "trixie", "x86_64", "6.12", hostname, "id", 4, 8 << 30, 1.0, 2, (), "none")
    return flags.diff(Facts({**joined, FLAGS_FILE: text, System(): system}))


def written(made: Change | None) -> str:
    assert made is not None
    (put,) = made.actions
    assert isinstance(put, PutFile)
    return put.content.decode()


def test_flags_as_kubeadm_wrote_them_are_right(cluster: Cluster, context: PhaseContext) -> None:
    assert change(cluster, context) is None
    assert change(cluster, context, hostname="Worker-1") is None, "the kubelet writes its name in lower case"


def test_a_new_address_reaches_the_kubelet_and_the_pods_that_have_it(
    make: Callable[..., Cluster], context: PhaseContext
) -> None:
    masters = [{"name": "m1", "address": "10.0.0.11"}]
    moved = make(hosts={"masters": masters, "workers": [{"name": HOST, "address": "10.0.7.7"}]})
    made = change(moved, context)
    assert written(made) == (
        f'KUBELET_KUBEADM_ARGS="--node-ip=10.0.7.7 --container-runtime-endpoint=unix:///run/c.sock {REST}'
    )
    assert made is not None
    assert made.diff == "--node-ip: 10.0.0.21 → 10.0.7.7"
    assert made.disruptive
    assert [h.id for h in made.notifies] == ["restart:kubelet.service", "new-address"]
    assert change(moved, context, written(made)) is None


@pytest.mark.parametrize("before", [KUBEADMS, KUBEADMS.replace(" --v", " --hostname-override=other --v")])
def test_a_changed_hostname_does_not_rename_the_node(cluster: Cluster, context: PhaseContext, before: str) -> None:
    made = change(cluster, context, before, hostname="db-7")
    assert written(made).count("--hostname-override=") == 1
    assert written(made).startswith('KUBELET_KUBEADM_ARGS="--hostname-override=worker-1 --container')
    assert made is not None
    assert [h.id for h in made.notifies] == ["restart:kubelet.service"]
    assert change(cluster, context, written(made), hostname="db-7") is None


@pytest.mark.parametrize("text", ['KUBELET_KUBEADM_ARGS=""\n', "KUBELET_KUBEADM_ARGS=--v=4 --node-ip=10.0.0.21\n"])
def test_changed_extra_arguments_are_written_into_any_form_of_the_file(
    make: Callable[..., Cluster], context: PhaseContext, text: str
) -> None:
    cluster = make(kubelet={"extra_args": {"v": "3"}})
    text = written(change(cluster, context, text))
    assert text.count("--v=3") == text.count("--node-ip=10.0.0.21") == 1
    assert change(cluster, context, text) is None


def test_before_the_node_has_joined_there_is_nothing_to_compare(cluster: Cluster, context: PhaseContext) -> None:
    (step,) = (s for s in runtime_phase(cluster, context).steps if s.host == HOST)
    (flags,) = (r for r in step.resources if r.id == "kubelet-flags")
    assert flags.diff(Facts({JOINED: ABSENT, FLAGS_FILE: ABSENT})) is None
