"""With `ingress.domain`, other machines send no password to monitoring and logs in clear text."""

import pytest

from mlops_infra.addons.logging.addon import ADDON as LOGGING
from mlops_infra.addons.monitoring.standby import entry_services
from mlops_infra.phases.preflight.ports import guarded_ports

DOMAIN = {"domain": "ml.example.test", "https_only": True}
PARTS = {"logging": {"store": "victorialogs"}, "network": {"node_cidr": "10.0.0.0/24"}}


@pytest.mark.parametrize(
    ("ingress", "is_closed"), [(DOMAIN, True), (DOMAIN | {"https_only": False}, False), ({"https_only": True}, False)]
)
@pytest.mark.parametrize("role", ["master", "worker"])
def test_the_node_ports_stay_open_only_to_the_hosts_and_pods(make, ingress, is_closed, role):
    cluster = make(ingress=ingress, monitoring={"login": {"enabled": True}}, **PARTS)
    peers = {port: guard.peers for guard in guarded_ports(cluster, role) for port in guard.ports}
    expected = ("hosts", "pods") if is_closed else None
    assert [peers.get(port) for port in ("30300", "30900", "30428")] == [expected] * 3


def test_the_port_of_a_log_store_that_is_off_may_belong_to_somebody_else(make):
    cluster = make(ingress=DOMAIN)
    assert not LOGGING.is_installed(cluster)
    assert not [guard for guard in guarded_ports(cluster, "worker") if "30428" in guard.ports]


@pytest.mark.parametrize(
    ("program", "monitoring", "first_source"),
    [
        ("grafana", {}, "10.0.0.1/32"),
        ("prometheus", {}, "10.0.0.1/32"),
        ("grafana", {"allow_from": ["10.9.0.0/16"]}, "10.9.0.0/16"),
        ("grafana", {"login": {"enabled": False}}, "10.0.0.1/32"),
        ("prometheus", {"login": {"enabled": False}}, "10.0.0.0/24"),
    ],
)
def test_metallbs_address_of_a_program_with_an_https_name_admits_only_the_hosts(
    make, program, monitoring, first_source
):
    cluster = make(ingress=DOMAIN, monitoring=monitoring, **PARTS)
    _, balanced = entry_services(cluster, program, program, 3000, 30300)
    assert balanced["spec"]["loadBalancerSourceRanges"][0] == first_source
