"""Which service synchronises the clock of a host, and what `up` changes for it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from mlops_infra.core import ABSENT, Change, Facts, Package, PackageFact, Unit, UnitFact
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.host.node_packages import later_packages
from mlops_infra.phases.host.time_sync import time_resources

CHRONY, TIMESYNCD = Package("chrony"), Package("systemd-timesyncd")
SERVERS = ["10.0.0.9"]


def changes(cluster: Cluster, installed: Package | None, unit: str = "") -> dict[str, Change]:
    """On a host that has this package, and where this unit runs."""
    answers: dict[Any, Any] = {CHRONY: ABSENT, TIMESYNCD: ABSENT}
    answers |= {Unit(name): ABSENT for name in ("chrony.service", "systemd-timesyncd.service")}
    if installed is not None:
        answers[installed] = PackageFact("4.8", held=False)
    if unit:
        answers[Unit(unit)] = UnitFact("loaded", "active", "running", "enabled", needs_reload=False)
    found = [resource.diff(Facts(answers)) for resource in time_resources(cluster.host)]
    return {change.resource: change for change in found if change is not None}


def test_by_default_a_host_keeps_the_chrony_that_it_has(make: Callable[..., Cluster]) -> None:
    cluster = make()
    assert changes(cluster, CHRONY, "chrony.service") == {}
    assert [*changes(cluster, CHRONY)] == ["unit:chrony.service"], "it is started where it does not run"
    assert [*changes(cluster, None)] == ["packages:time", "unit:systemd-timesyncd.service"]
    assert changes(cluster, TIMESYNCD, "systemd-timesyncd.service") == {}
    assert not {"chrony", "systemd-timesyncd"} & later_packages(cluster, is_node=True).keys(), "nor with other packages"


@pytest.mark.parametrize(
    ("installed", "unit", "path"),
    [
        (CHRONY, "chrony.service", "/etc/chrony/sources.d/mlops-infra.sources"),
        (TIMESYNCD, "systemd-timesyncd.service", "/etc/systemd/timesyncd.conf.d/mlops-infra.conf"),
    ],
)
def test_the_service_that_is_there_gets_the_time_servers(
    make: Callable[..., Cluster], installed: Package, unit: str, path: str
) -> None:
    assert [*changes(make(host={"time_servers": SERVERS}), installed, unit)] == [f"file:{path}"]


@pytest.mark.parametrize(
    ("wanted", "there", "unit"), [("timesyncd", CHRONY, "chrony.service"), ("chrony", TIMESYNCD, "")]
)
def test_a_service_in_the_file_replaces_the_other_one_and_the_plan_says_so(
    make: Callable[..., Cluster], wanted: str, there: Package, unit: str
) -> None:
    change = changes(make(host={"time_sync": wanted}), there, unit)["packages:time"]
    assert f"{there.name} installed" in change.reason
    assert "removed" in change.diff


@pytest.mark.parametrize("name", ["ntpsec", "ntp", "openntpd", "ntpd-rs"])
def test_another_daemon_stays_unless_the_file_names_a_service(make: Callable[..., Cluster], name: str) -> None:
    assert changes(make(host={"time_servers": SERVERS}), Package(name)) == {}
    assert f"{name}: 4.8 → removed" in changes(make(host={"time_sync": "chrony"}), Package(name))["packages:time"].diff
