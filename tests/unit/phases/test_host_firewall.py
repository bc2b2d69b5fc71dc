"""What preflight makes of the rules of ufw and firewalld. tests/lab/test_used_hosts.py runs the programs."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.host_firewall import firewall_findings
from mlops_infra.phases.preflight.report import parse_report

# From iptables-save with ufw 0.36.2, without ICMP and logging.
UFW = """\
:INPUT DROP [0:0]
:OUTPUT ACCEPT [0:0]
-A INPUT -j ufw-before-input
-A FORWARD -j ufw-reject-forward
-A ufw-before-input -i lo -j ACCEPT
-A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-input -m conntrack --ctstate INVALID -j DROP
-A ufw-before-input -j ufw-not-local
-A ufw-before-input -d 224.0.0.251/32 -p udp -m udp --dport 5353 -j ACCEPT
-A ufw-before-input -j ufw-user-input
-A ufw-not-local -m addrtype --dst-type LOCAL -j RETURN
-A ufw-not-local -j DROP
"""
HOSTS, PODS = "-s 10.0.0.0/24 -j ACCEPT", "-s 10.244.0.0/16 -j ACCEPT"
# From firewall-cmd --list-all-zones, without empty fields.
ZONES = """\
public (default, active)
  target: default
  interfaces: eth0
  services: dhcpv6-client ssh {services}
  ports: {ports}
  rich rules:

trusted
  target: ACCEPT
  sources: {trusted}
"""


def ufw(*rules: str, more: str = "") -> str:
    lines = [*UFW.splitlines(), *(f"-A ufw-user-input {rule}" for rule in rules), *more.splitlines()]
    return "card eth0\n" + "".join(f"ufw {line}\n" for line in lines)


def firewalld(trusted: str = "", ports: str = "", services: str = "") -> str:
    lines = ZONES.format(trusted=trusted, ports=ports, services=services).splitlines()
    return "card eth0\nzone public\n" + "".join(f"firewalld {line}\n" for line in lines)


def found(cluster: Cluster, host: str, report: str) -> list[PreflightFinding]:
    return list(firewall_findings(cluster, {host: parse_report(f"new yes\n{report}")}))


@pytest.mark.parametrize(
    "rules",
    [
        (HOSTS, PODS),
        ("-s 10.0.0.0/8 -j ACCEPT",),
        ("-i eth0 -j ACCEPT", "-i cni+ -j ACCEPT"),
        (HOSTS, PODS, "-p tcp -m tcp --dport 10250 -j DROP"),
        (
            '-p tcp -m multiport --dports 7472,7946,9100:10250,30000:32767 -m comment --comment "a -j b" -j ACCEPT',
            "-d 10.0.0.21/32 -p udp -m multiport --dports 7946,8472 -j ACCEPT",
        ),
    ],
)
def test_ufw_with_sufficient_rules_is_accepted(cluster: Cluster, rules: tuple[str, ...]) -> None:
    assert found(cluster, "worker-1", ufw(*rules)) == []


@pytest.mark.parametrize(
    ("report", "brief", "remedy"),
    [
        (ufw(HOSTS), "10250/tcp from pods", "ufw allow from 10.244.0.0/16"),
        (
            ufw("-s 10.0.0.11/32 -p udp -j DROP", HOSTS, PODS),
            "8472/udp from master-1",
            "ufw prepend allow from 10.0.0.11",
        ),
        (
            ufw(HOSTS, PODS, more="-A ufw-reject-forward -j REJECT --reject-with icmp-port-unreachable"),
            "routed for pods",
            "ufw route allow from 10.244.0.0/16 && ufw route allow to 10.244.0.0/16",
        ),
        (
            firewalld("10.0.0.0/24", "1-65535/tcp"),
            "routed for pods",
            "firewall-cmd --permanent --zone=trusted --change-source=10.244.0.0/16 && firewall-cmd --reload",
        ),
    ],
)
def test_a_missing_rule_is_named(cluster: Cluster, report: str, brief: str, remedy: str) -> None:
    (one,) = found(cluster, "worker-1", report)
    assert (one.severity, one.remedy) == ("refuse", remedy)
    assert one.brief.endswith(brief)


def test_load_balancers_need_vrrp_and_are_warned_of_closed_public_ports(make: Callable[..., Cluster]) -> None:
    hosts = make().hosts.model_dump(exclude_defaults=True)
    hosts["lb"] = [*hosts["lb"], {"name": "lb-2", "address": "10.0.0.2"}]
    cluster = make(hosts=hosts, lb={"vip": {"address": "10.0.0.5"}})
    (one,) = found(cluster, "lb-1", ufw("-p tcp -j ACCEPT"))
    assert one.brief == "ufw blocks vrrp from lb-2"
    (one,) = found(cluster, "lb-1", ufw(*(f"-s {host.address}/32 -j ACCEPT" for host in cluster.all_hosts)))
    assert (one.severity, one.remedy) == ("warn", "ufw allow 6443/tcp && ufw allow 80/tcp && ufw allow 443/tcp")


def test_firewalld_is_accepted_with_zones_or_ports_and_not_refused_for_unread_rules(cluster: Cluster) -> None:
    assert found(cluster, "master-1", firewalld("10.0.0.0/24 10.244.0.0/16")) == []
    assert found(cluster, "lb-1", firewalld(ports="6443/tcp 8000-9100/tcp", services="http https")) == []
    assert [one.severity for one in found(cluster, "master-1", firewalld(services="kube-api"))] == ["warn"]


def test_a_host_in_service_is_only_warned_of_new_hosts(cluster: Cluster) -> None:
    running = {"master-1": parse_report(f"new no\n{ufw()}")}
    assert list(firewall_findings(cluster, running)) == []
    (one,) = firewall_findings(cluster, {**running, "worker-3": parse_report("new yes\n")})
    assert (one.host, one.severity, one.remedy) == ("master-1", "warn", "ufw allow from 10.0.0.23")
