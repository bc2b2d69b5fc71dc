"""The files that keep network services away from the pod network."""

from __future__ import annotations

import pytest

from mlops_infra.addons.flannel.pod_interfaces import pod_interfaces
from mlops_infra.core import ABSENT, Absent, Facts, Unit, UnitFact
from reference_platform import reference_cluster

NETWORKD, MANAGER = "systemd-networkd.service", "NetworkManager.service"
USED = UnitFact("loaded", "active", "running", "enabled", needs_reload=False)
UNUSED = UnitFact("loaded", "inactive", "dead", "disabled", needs_reload=False)


def written(networkd: UnitFact | Absent, manager: UnitFact | Absent, cni: str = "flannel") -> set[str]:
    """The files that a new node gets."""
    hosts = {"masters": [{"name": "m1", "address": "10.0.0.1"}]}
    cluster = reference_cluster({"name": "c", "ssh": {"user": "u"}, "hosts": hosts, "network": {"cni": cni}})
    resources = pod_interfaces(cluster)
    files = {probe: ABSENT for resource in resources for probe in resource.probes()}
    facts = Facts({**files, Unit(NETWORKD): networkd, Unit(MANAGER): manager})
    changes = [change for resource in resources if (change := resource.diff(facts)) is not None]
    assert not any(change.notifies for change in changes), "nothing may restart the network of a host"
    return {change.resource.removeprefix("file:") for change in changes}


@pytest.mark.parametrize(
    ("networkd", "manager", "files"),
    [
        (
            USED,
            ABSENT,
            {"/etc/systemd/network/00-mlops-infra-pods.network"},
        ),
        (UNUSED, USED, {"/etc/NetworkManager/conf.d/mlops-infra.conf"}),
        (UNUSED, ABSENT, set()),
    ],
)
def test_only_the_services_that_a_node_uses_get_a_file(
    networkd: UnitFact, manager: UnitFact | Absent, files: set[str]
) -> None:
    assert written(networkd, manager) == files


def test_interfaces_of_another_cni_are_not_known() -> None:
    assert written(USED, USED, cni="none") == set()
