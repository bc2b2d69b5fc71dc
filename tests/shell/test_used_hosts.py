"""Preflight's script on hosts that were used before, with the real apt and dpkg and packages that the test makes."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from sandbox import Sandbox, needs_root

from mlops_infra.core import System
from mlops_infra.phases.preflight.docker import DOCKER_PROBES
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.report import parse_report
from mlops_infra.phases.preflight.used_hosts import used_findings, used_script
from reference_platform import reference_cluster

pytestmark = needs_root

BASE = ("ca-certificates", "openssl", "procps", "conntrack", "ethtool", "iptables", "socat", "curl")
DAEMON = "Provides: time-daemon\nConflicts: time-daemon"
IN_SERVICE = "mkdir -p /etc/kubernetes; : >/etc/kubernetes/kubelet.conf; : >/tmp/prepared"


@pytest.fixture
def host() -> Iterator[Sandbox]:
    box = Sandbox("dash")
    box.run("rm -rf /etc/apt/sources.list.d /var/lib/apt/lists /etc/kubernetes /etc/containerd /var/lib/containerd")
    packages(box, {})
    yield box
    box.close()


def packages(box: Sandbox, installed: dict[str, str], offered: dict[str, str] | None = None) -> None:
    """Replaces dpkg's database and apt's lists. The values are fields such as Depends."""

    def entries(chosen: dict[str, str], more: str) -> bytes:
        text = ""
        for name, fields in chosen.items():
            version = "" if "Version:" in fields else "Version: 1\n"
            text += f"Package: {name}\n{version}Architecture: all\nMaintainer: T\nDescription: t\n{more}\n{fields}"
            text = text.strip() + "\n\n"
        return text.encode()

    box.exchange(
        "cat >/var/lib/dpkg/status", entries(dict.fromkeys(BASE, "") | installed, "Status: install ok installed")
    )
    box.exchange("mkdir -p /srv/r; cat >/srv/r/Packages", entries(offered or {}, "Filename: ./x.deb\nSize: 1"))
    box.run("echo 'deb [trusted=yes] file:/srv/r ./' >/etc/apt/sources.list; apt-get update")


def found(box: Sandbox, **parts: Any) -> list[PreflightFinding]:
    hosts = {"masters": [{"name": "m1", "address": "10.0.0.1"}]}
    cluster = reference_cluster({"name": "site", "ssh": {"user": "ops"}, "hosts": hosts, **parts})
    (master,) = cluster.hosts.masters
    output = box.run(f"{used_script(cluster, master)}wait; [ ! -e /tmp/prepared ] || echo prepared yes")
    return list(used_findings(cluster, master, parse_report(output), box.observe({System(), *DOCKER_PROBES})))


def test_packages_that_containerd_would_displace_are_refused(host: Sandbox) -> None:
    packages(host, {"runc": "", "buildah": "Depends: runc (>= 1.0)", "podman": "Depends: crun | runc"})
    (one,) = found(host)
    assert one.severity == "refuse" and one.remedy.endswith(": apt-get remove buildah runc")

    packages(host, {"containerd.io": "Provides: containerd, runc", "docker-ce": "Depends: containerd.io (>= 2.1.5)"})
    (one,) = found(host, versions={"containerd": "1.7.27"})
    assert one.brief == "apt would uninstall docker-ce to install containerd.io 1.7.27"
    assert found(host, versions={"containerd": "2.3.6"}) == []


def docker_io(containerd: str) -> dict[str, str]:
    return {"containerd": f"Version: {containerd}", "runc": "", "docker.io": "Depends: containerd (>= 1.4~), runc"}


def test_the_containerd_of_the_distribution_stays_unless_it_is_too_old(host: Sandbox) -> None:
    packages(host, docker_io("1.7.24~ds1-6"))
    (one,) = found(host)
    assert one.severity == "note" and one.brief.startswith("the distribution's containerd 1.7.24 stays")
    (one,) = found(host, versions={"kubernetes": "1.38.0", "containerd": "2.3.6"})
    assert one.severity == "refuse" and "needs 2.0 or later" in one.brief

    packages(host, docker_io("1.6.20~ds1-1"))
    (one,) = found(host)
    assert one.severity == "refuse" and one.remedy.endswith(" docker-ce docker-ce-cli containerd.io")
    assert host.exchange("sh -n", one.remedy.rpartition(": ")[2].encode()).rc == 0


def test_networks_of_docker_in_the_ranges_of_the_platform_are_named(host: Sandbox) -> None:
    host.run("ip link add docker0 type bridge; ip addr add 172.17.0.1/16 dev docker0")
    host.run("ip link add br-0123456789ab type bridge; ip addr add 10.96.4.1/24 dev br-0123456789ab")
    host.run("ip link add cni0 type bridge; ip addr add 10.244.0.1/24 dev cni0")
    host.run("ln -s /bin/true /usr/local/bin/dockerd")
    (one,) = found(host)
    assert one.severity == "refuse" and "10.96.4.0/24 on br-0123456789ab overlaps `network.service_cidr`" in one.brief
    assert one.remedy.endswith("docker network inspect 0123456789ab")
    (one,) = found(host, network={"pod_cidr": "172.16.0.0/12", "service_cidr": "10.97.0.0/16"})
    assert "172.17.0.0/16 on docker0 overlaps `network.pod_cidr`" in one.brief
    host.run(IN_SERVICE)
    assert [one.severity for one in found(host)] == ["warn"]


def test_the_firewall_does_not_close_a_port_that_docker_publishes(host: Sandbox) -> None:
    if host.exchange("iptables -w -t nat -N DOCKER").rc:
        pytest.skip("this kernel has no iptables")
    host.run("ln -s /bin/true /usr/local/bin/dockerd")
    for match in ("--dport 8080", "--dport 30080", "--dport 30081 -d 127.0.0.1"):
        host.run(f"iptables -t nat -A DOCKER ! -i docker0 -p tcp {match} -j DNAT --to-destination 172.17.0.2:80")
    assert found(host) == []
    (one,) = found(host, security={"firewall": True})
    assert one.severity == "refuse" and "closes port 30080/tcp" in one.brief


def test_what_apt_would_remove_is_refused_unless_the_plan_shows_it(host: Sandbox) -> None:
    offered = {"systemd-timesyncd": DAEMON, "chrony": DAEMON, "tool": "Conflicts: old-tool", "nftables": "", "age": ""}
    packages(host, {"ntpsec": DAEMON, "old-tool": ""}, offered)
    assert found(host) == found(host, host={"time_sync": "chrony"}) == []
    (one,) = found(host, host={"extra_packages": ["tool"]})
    assert one.brief.startswith("apt would uninstall old-tool ")

    packages(host, {"other-clock": DAEMON}, offered)
    (one,) = found(host)
    assert one.brief == "apt would uninstall other-clock to install systemd-timesyncd"
    assert found(host, host={"time_sync": "none"}) == []


def test_containerd_does_not_leave_its_disk_unasked(host: Sandbox) -> None:
    host.run("mkdir -p /etc/containerd /var/lib/containerd; echo \"root = '/srv/data'\" >/etc/containerd/config.toml")
    (one,) = found(host)
    assert one.severity == "refuse"
    assert found(host, containerd={"config": {"root": "/srv/data"}}) == []
    host.run(one.remedy.rpartition(": ")[2])
    assert found(host) == []
    host.run("umount /var/lib/containerd; rmdir /var/lib/containerd; ln -s /srv/data /var/lib/containerd")
    assert found(host) == []
    host.run("rmdir /srv/data")
    assert "/var/lib/containerd is a link to a directory that does not exist" in [one.brief for one in found(host)]
    host.run(IN_SERVICE)
    assert [one.severity for one in found(host)] == ["warn"]


@pytest.mark.parametrize("is_in_service", [False, pytest.param(True, marks=pytest.mark.long)])
def test_another_root_of_containerd_does_not_leave_the_data_of_docker_behind(
    host: Sandbox, is_in_service: bool
) -> None:
    database = "io.containerd.metadata.v1.bolt/meta.db"
    host.run(f"mkdir -p /etc/containerd $(dirname /var/lib/containerd/{database})")
    host.run(f"echo images >/var/lib/containerd/{database}")
    if is_in_service:
        host.run(f"{IN_SERVICE}; echo '# Written by mlops-infra' >/etc/containerd/config.toml")
    moved = {"config": {"root": "/srv/data/containerd"}}
    host.run("rm -f /usr/bin/dockerd /usr/sbin/dockerd")
    assert found(host, containerd=moved) == []
    # Stand-ins.
    host.run("ln -s /bin/true /usr/local/bin/dockerd; ln -s /bin/true /usr/local/bin/systemctl")
    assert found(host) == []
    (one,) = found(host, containerd=moved)
    assert one.severity == "refuse"
    host.run(one.remedy.rpartition(": ")[2])
    assert found(host, containerd=moved) == []
    assert host.run(f"cat /var/lib/containerd/{database} /srv/data/containerd/{database}") == "images\n" * 2


def test_an_enforced_profile_of_curl_is_refused_until_it_has_the_rules(host: Sandbox) -> None:
    # Stand-ins for the kernel's list and for the program that loads profiles.
    profiles = "/sys/kernel/security/apparmor/profiles"
    host.run(f"mkdir -p /etc/apparmor.d/local $(dirname {profiles}); : >/etc/apparmor.d/curl")
    host.run(f"ln -s /bin/true /usr/local/bin/apparmor_parser; echo 'curl (complain)' >{profiles}")
    assert found(host) == []
    host.run(f"echo 'curl (enforce)' >{profiles}")
    (one,) = found(host)
    assert one.severity == "refuse"
    host.run(one.remedy)
    assert found(host) == []


def test_a_network_of_podman_that_the_first_pods_would_get_is_named(host: Sandbox) -> None:
    host.run("mkdir -p /etc/cni/net.d; cd /etc/cni/net.d; rm -f ./*; touch cni.lock 87-podman-bridge.conflist")
    (finding,) = found(host)
    assert (finding.severity, "87-podman-bridge.conflist" in finding.brief) == ("warn", True)
    host.run(IN_SERVICE)
    assert not found(host)
