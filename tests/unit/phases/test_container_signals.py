"""Which nodes get the kernel setting that lets the processes of a container signal each other."""

from collections.abc import Callable
from typing import Any

import pytest

from mlops_infra.core import ABSENT, Facts, PutFile, ReadText, StatFact, Unreadable
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.container_signals import RESTRICTION, blocks_signals
from mlops_infra.phases.host.phase import hosts_phase
from mlops_infra.phases.host.running_node import JOINED
from mlops_infra.resources import Sysctls

FILE = ReadText(Sysctls({}).path)
LINE = f"{RESTRICTION.key} = 0\n"
NEW = {RESTRICTION: "1", JOINED: ABSENT, FILE: ABSENT}
RUNNING = NEW | {JOINED: StatFact("file", 0o600, "root", "root", 9), FILE: "net.ipv4.ip_forward = 1\n"}
ASKED = {"containerd": {"allow_signals": True}}


@pytest.mark.parametrize("version", ["1.7.27", "2.2.6", "2.3.6", "2.3.7", "2.4.0", "2.4.2"])
def test_these_versions_lack_the_rule(version: str) -> None:
    assert blocks_signals(version)


@pytest.mark.parametrize("version", ["2.3.8", "2.3.10", "2.4.3", "2.5.0"])
def test_these_versions_have_the_rule(version: str) -> None:
    assert not blocks_signals(version)


@pytest.mark.parametrize(
    ("given", "answers", "is_set"),
    [
        pytest.param({}, NEW, True, id="a new node"),
        pytest.param({}, NEW | {RESTRICTION: Unreadable("denied")}, True, id="an unreadable value exists"),
        pytest.param({}, RUNNING, False, id="a running node is not changed unasked"),
        pytest.param({}, RUNNING | {JOINED: Unreadable("denied")}, False, id="nor one that may be running"),
        pytest.param({}, RUNNING | {FILE: LINE}, True, id="a node keeps it"),
        pytest.param({}, RUNNING | {FILE: Unreadable("denied"), RESTRICTION: "0"}, True, id="also without its file"),
        pytest.param(ASKED, RUNNING, True, id="asked for"),
        pytest.param(ASKED, NEW | {RESTRICTION: ABSENT}, False, id="a kernel without it"),
        pytest.param({"containerd": {"allow_signals": False}}, NEW, False, id="declined"),
        pytest.param(ASKED | {"host": {"skip_sysctls": [RESTRICTION.key]}}, NEW, False, id="a shared kernel"),
        pytest.param(ASKED | {"host": {"sysctls": {RESTRICTION.key: "1"}}}, NEW, False, id="the site's own value"),
        pytest.param(ASKED | {"versions": {"containerd": "2.4.3"}}, NEW, False, id="a corrected containerd"),
    ],
)
def test_who_gets_the_setting(
    make: Callable[..., Cluster], context: PhaseContext, given: dict[str, Any], answers: dict[Any, Any], is_set: bool
) -> None:
    cluster = make(**{"versions": {"containerd": "2.3.6"}} | given)
    getting = set()
    for step in hosts_phase(cluster, context).steps:
        for sysctls in (resource for resource in step.resources if isinstance(resource, Sysctls)):
            change = sysctls.diff(Facts(dict.fromkeys(sysctls.probes(), ABSENT) | answers))
            assert change is not None
            if any(isinstance(action, PutFile) and LINE.encode() in action.content for action in change.actions):
                getting.add(step.host)
    assert getting == ({node.name for node in cluster.nodes} if is_set else set())
