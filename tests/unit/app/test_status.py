"""The state of the platform."""

from __future__ import annotations

from pathlib import Path

import pytest

from mlops_infra.app.status import (
    BACKENDS,
    ETCD_MANIFEST,
    HAPROXY,
    Backend,
    status_of,
    status_probes,
)
from mlops_infra.core import ABSENT, API, CommandFact, Facts, HostProblem, StatFact, UnitFact
from mlops_infra.doctor.probes import parse_backends
from mlops_infra.engine.observation import Observation
from mlops_infra.kube.probes import NODES
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.monitoring import Monitoring
from mlops_infra.model.site import Site
from mlops_infra.phases.foreign_work import foreign_work_probe
from mlops_infra.terminal.console import Style
from mlops_infra.ui.report import status_text
from reference_platform import reference_cluster

STAT = """# pxname,svname,qcur,status,weight,
api,FRONTEND,,OPEN,,
api,m1,0,UP,1,
api,m2,0,DOWN 1/2,1,
api,BACKEND,0,UP,2,
"""


@pytest.fixture
def cluster() -> Cluster:
    return reference_cluster(
        {
            "name": "c",
            "ssh": {"user": "u"},
            "hosts": {
                "lb": [{"name": "lb1", "address": "10.0.0.20"}],
                "masters": [{"name": f"m{i}", "address": f"10.0.0.{i}"} for i in (1, 2, 3)],
                "workers": [{"name": "w1", "address": "10.0.0.11"}],
            },
        }
    )


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path / "cluster.yaml")


def node(name: str, ready: str) -> dict[str, object]:
    return {
        "metadata": {"name": name},
        "status": {
            "conditions": [{"type": "MemoryPressure", "status": "False"}, {"type": "Ready", "status": ready}],
            "nodeInfo": {"kubeletVersion": "v1.31.4"},
        },
    }


def seen(*nodes: dict[str, object]) -> Observation:
    facts = {
        "lb1": Facts(
            {HAPROXY: UnitFact("loaded", "active", "running", "enabled", False), BACKENDS: CommandFact(0, STAT)}
        ),
        "m1": Facts({ETCD_MANIFEST: StatFact("file", 0o600, "root", "root", 9)}),
        "m2": Facts({ETCD_MANIFEST: ABSENT}),
    }
    silent = HostProblem("m3", "does not answer", unreachable=True)
    return Observation(facts, Facts({NODES: nodes}), "m1", (silent,))


def test_nodes_are_ready_not_ready_missing_or_orphaned(cluster: Cluster, site: Site) -> None:
    status = status_of(cluster, seen(node("m1", "True"), node("m2", "Unknown"), node("old", "True")), site)
    assert [(n.name, n.there, n.ready) for n in status.nodes] == [
        ("m1", True, True),
        ("m2", True, False),
        ("m3", False, False),
        ("w1", False, False),
    ]
    assert status.orphans == ("old",)


def test_without_an_api_server_the_state_of_nodes_is_unknown(cluster: Cluster, site: Site) -> None:
    status = status_of(cluster, Observation({}), site)
    assert {(n.there, n.ready) for n in status.nodes} == {(None, None)}
    assert status.orphans == ()
    assert status.lb[0].haproxy == "unknown"
    assert [m.member for m in status.etcd] == [None, None, None]


def test_members_of_etcd_and_backends_are_read_from_their_hosts(cluster: Cluster, site: Site) -> None:
    status = status_of(cluster, seen(), site)
    assert [(m.name, m.member) for m in status.etcd] == [("m1", True), ("m2", False), ("m3", None)]
    assert status.lb[0].haproxy == "active"
    assert status.lb[0].backends == (Backend("api", "m1", "UP"), Backend("api", "m2", "DOWN"))


@pytest.mark.parametrize("text", ["", "Unknown command\n", "pxname,svname\n"])
def test_invalid_statistics_give_no_backends(text: str) -> None:
    assert parse_backends(text) == ()


def test_the_status_has_the_source_of_the_statistics_password_only(cluster: Cluster, site: Site) -> None:
    site.secrets.mkdir(parents=True)
    (site.secrets / "lb-stats").write_text("hunter2hunter2\n")
    shown = status_text(status_of(cluster, seen(), site), Style())
    assert f"password in {site.secrets / 'lb-stats'}" in shown
    assert "hunter2" not in shown


def test_the_status_has_grafanas_url_and_password_command(cluster: Cluster, site: Site) -> None:
    shown = status_text(status_of(cluster, seen(), site), Style())
    assert "grafana    http://10.0.0.11:30300  user and password: `mlops-infra monitoring password`" in shown
    assert "prometheus http://10.0.0.11:30900" in shown
    without = cluster.model_copy(update={"monitoring": Monitoring(enabled=False)})
    assert ":30300" not in status_text(status_of(without, seen(), site), Style())


def test_the_report_has_failed_servers_and_orphans(cluster: Cluster, site: Site) -> None:
    shown = status_text(status_of(cluster, seen(node("m1", "True"), node("old", "True")), site), Style())
    assert "api 1/2 (down: m2)" in shown
    assert "orphan: node old is not in cluster.yaml" in shown
    assert "problem: m3: does not answer" in shown
    assert "https://api.c.internal:6443 at 10.0.0.20" in shown


def test_the_status_of_a_part_has_only_its_lines(cluster: Cluster, site: Site) -> None:
    status = status_of(cluster, seen(node("m1", "True")), site)
    masters = status_text(status, Style(), ("nodes", "etcd"), ("master",))
    assert "m1" in masters and "w1" not in masters and "BALANCER" not in masters
    assert "NODE" not in status_text(status, Style(), ("lb",))


def test_each_host_gets_only_the_probes_of_its_role(cluster: Cluster) -> None:
    asked = status_probes(cluster)
    assert set(asked) == {"lb1", "m1", "m2", "m3", "w1", API}
    assert asked["w1"] == {foreign_work_probe()}
    assert (
        asked["m1"] == asked["m2"]
        and ETCD_MANIFEST in asked["m1"]
        and asked["m1"] & asked["lb1"] == {foreign_work_probe()}
    )
