"""Checks that involve more than one key."""

from __future__ import annotations

import ipaddress
import json
import re
from dataclasses import replace
from datetime import date
from itertools import product
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mlops_infra.model.checks import versions as checks_version
from mlops_infra.model.load import Loaded, load_text
from mlops_infra.model.loading.problem import ConfigProblems, Problem
from mlops_infra.model.omitted import earlier_defaults
from mlops_infra.model.releases.addons import supported_addons
from mlops_infra.model.releases.data import minor_of, parse_build, parse_version, releases
from mlops_infra.model.sections.ranges import Range
from reference_platform import pinned

TODAY = date(2026, 11, 23)


def document(masters: int = 3, balancers: int = 1, **sections: Any) -> str:
    hosts = {
        "lb": [{"name": f"lb-{n}", "address": f"10.0.0.{n}"} for n in range(1, balancers + 1)],
        "masters": [{"name": f"m{n}", "address": f"10.0.1.{n}"} for n in range(1, masters + 1)],
        "workers": [{"name": "w1", "address": "10.0.2.1"}],
    }
    return json.dumps(pinned({"name": "demo", "ssh": {"user": "a"}, "hosts": hosts, **sections}), indent=1)


def read(text: str, today: date = TODAY) -> Loaded:
    return load_text(text, Path("cluster.yaml"), today=today)


def errors(text: str) -> list[Problem]:
    try:
        read(text)
    except ConfigProblems as error:
        return list(error.problems)
    return []


def said(text: str) -> str:
    return "\n".join(str(p) for p in errors(text))


def warnings(text: str, today: date = TODAY) -> str:
    return "\n".join(str(p) for p in read(text, today).warnings)


NEW = {"kubernetes": "1.37.1", "containerd": "2.3.9", **supported_addons("1.37.1")}
RECEIVERS = {"receivers": [{"name": "team", "webhook": {"url": "http://10.0.9.9/alerts"}}]}
OPEN_FILES = {"max_open_files": 1048576}


def test_a_valid_platform_with_supported_versions_has_no_warning() -> None:
    given = {"versions": NEW, "ingress": {"controller": "none"}, "monitoring": RECEIVERS}
    assert warnings(document(**given, containerd=OPEN_FILES)) == ""
    assert "every pod can open only 1024 files" in warnings(document(**given))


def test_an_even_number_of_masters_is_a_warning() -> None:
    assert "two masters are less reliable than one" in warnings(document(masters=2))
    assert "4 masters tolerate no more failures than 3" in warnings(document(masters=4))
    for count in (1, 3, 5):
        assert "tolerate" not in warnings(document(masters=count))


def test_no_masters_at_all_is_an_error() -> None:
    assert "hosts.masters" in said(document(masters=0))


def test_several_masters_need_a_load_balancer() -> None:
    assert "masters need a load balancer" in said(document(balancers=0))
    assert said(document(balancers=0, masters=1)) == ""
    assert said(document(balancers=0, lb={"external": "10.0.9.1"})) == ""


def test_an_external_load_balancer_may_have_a_name_and_any_ports() -> None:
    lb = {"external": "lb.example.com", "api_port": 443}
    loaded = read(document(balancers=0, lb=lb, security={"firewall": True}))
    assert (loaded.cluster.endpoint_name, loaded.cluster.endpoint_port) == ("lb.example.com", 443)
    assert "the firewall does not know the addresses of lb.example.com" in "\n".join(map(str, loaded.warnings))
    named = read(document(balancers=0, lb=lb, control_plane_endpoint="api.example.com")).cluster
    assert (named.endpoint_name, named.endpoint_address) == ("api.example.com", "lb.example.com")


def test_an_external_load_balancer_excludes_hosts_lb() -> None:
    assert "cannot be combined with" in said(document(lb={"external": "10.0.9.1"}))


def test_a_vip_and_two_load_balancers_need_each_other() -> None:
    vip = {"vip": {"address": "10.0.9.1", "interface": "eth0"}}
    assert "only lb-1 of 2 load balancers is used" in warnings(document(balancers=2))
    assert "load balancers is used" not in warnings(document(balancers=2, lb=vip))
    assert "needs a second load balancer" in warnings(document(lb=vip))
    assert "`hosts.lb`, which is empty" in said(document(balancers=0, lb=vip))
    assert "it must be an unused address" in said(document(balancers=2, lb={"vip": {"address": "10.0.0.2"}}))


def test_a_vip_needs_an_interface() -> None:
    assert "the network interface for the VIP 10.0.9.1 on lb-2 is not set" in said(
        document(balancers=2, lb={"vip": {"address": "10.0.9.1"}})
    )


def test_duplicate_names_and_addresses_are_reported_with_both_hosts() -> None:
    text = document().replace('"w1"', '"m1"')
    assert "two hosts have the name `m1` (the other one is hosts.masters[0])" in said(text)
    assert "m2 and w1 have the same address, 10.0.1.2" in said(document().replace("10.0.2.1", "10.0.1.2"))


def test_a_host_with_two_roles_is_one_problem() -> None:
    (worker,) = errors(document().replace('"w1"', '"m1"').replace("10.0.2.1", "10.0.1.1"))
    assert "`m1` is in `hosts.masters` too, but each host has one role" in worker.message
    assert "with `taints: []` a master runs applications too" in worker.hint
    (balancer,) = errors(document().replace('"w1"', '"lb-1"').replace("10.0.2.1", "10.0.0.1"))
    assert balancer.hint == "HAProxy needs a separate host"


def test_a_load_balancer_on_a_master_is_an_error() -> None:
    found = said(document().replace('"10.0.0.1"', '"10.0.1.1"'))
    assert "load balancer lb-1 and m1 have the same address" in found
    assert "HAProxy needs a separate host" in found


def test_hosts_with_one_ssh_address_need_different_ports() -> None:
    masters = [{"name": "m1", "address": "1.2.3.4", "internal_address": "10.0.0.1"}]
    workers = [{"name": "w1", "address": "1.2.3.4", "internal_address": "10.0.0.2", "ssh": {"port": 2222}}]
    apart = {"name": "d", "ssh": {"user": "a"}, "hosts": {"masters": masters, "workers": workers}}
    assert said(json.dumps(apart)) == ""
    del workers[0]["ssh"]
    assert "m1 and w1 have the same SSH address, 1.2.3.4 port 22" in said(json.dumps(apart))


def test_node_addresses_must_be_inside_the_node_network() -> None:
    found = said(document(network={"node_cidr": "10.0.0.0/23"}))
    assert "the address of w1, 10.0.2.1, is outside `network.node_cidr` 10.0.0.0/23" in found
    assert "internal_address" in found
    assert "m1's" not in found


def test_a_service_network_with_host_addresses_is_an_error() -> None:
    text = document(network={"service_cidr": "10.96.0.0/12"}).replace("10.0.1.", "10.110.190.")
    assert "the address of m1, 10.110.190.1, is inside `network.service_cidr`" in said(text)


@pytest.mark.parametrize(
    "network",
    [
        {"pod_cidr": "10.96.0.0/14"},
        {"service_cidr": "10.244.7.0/24"},
        {"node_cidr": "10.0.0.0/8"},
    ],
)
def test_overlapping_networks_are_errors(network: dict[str, str]) -> None:
    assert "overlaps `network." in said(document(network=network))


def test_a_pool_must_not_contain_hosts_or_overlap_other_networks() -> None:
    net = {"node_cidr": "10.0.0.0/16"}
    assert said(document(network=net, metallb={"pool": ["10.0.9.1-10.0.9.9"]})) == ""
    assert "overlaps `network.pod_cidr`" in said(document(metallb={"pool": ["10.244.3.0/24"]}))
    assert "`metallb.pool[0]` contains the address of m2 (10.0.1.2)" in said(
        document(metallb={"pool": ["10.0.1.2-10.0.1.2"]})
    )
    twice = {"pool": ["10.0.9.1-10.0.9.9", "10.0.9.9-10.0.9.12"]}
    assert "`metallb.pool[1]` (10.0.9.9-10.0.9.12) overlaps `metallb.pool[0]`" in said(document(metallb=twice))
    outside = document(network=net, metallb={"pool": ["192.168.1.0/28"]})
    assert "is outside the hosts' network" in warnings(outside)
    last = document(network=net, metallb={"pool": ["10.0.255.0/24"]})
    assert "includes 10.0.255.255, the broadcast address" in warnings(last)


@pytest.mark.parametrize(
    ("pool", "path", "message"),
    [
        ([".1-.9"], "metallb.pools.web[0]", "`network.node_cidr` is not set"),
        ({"addresses": ["10.0.9"]}, "metallb.pools.web.addresses[0]", "is not a range"),
        ({"addresses": ["10.0.1.0/28"]}, "metallb.pools.web.addresses[0]", "contains the address of m1 (10.0.1.1), m2"),
        (["10.0.1.0/28"], "metallb.pools.web[0]", "contains the address of m1 (10.0.1.1), m2"),
        ("10.0.9.1-10.0.9.9", "metallb.pools.web", "must be a list"),
        ({"autoAssign": False}, "metallb.pools.web.autoAssign", "unknown key"),
    ],
)
def test_a_pool_is_a_list_or_a_mapping_and_its_mistakes_have_their_place(pool: Any, path: str, message: str) -> None:
    (error,) = errors(document(metallb={"pools": {"web": pool}}))
    assert (error.path, message in error.message) == (path, True), error.message


def test_a_routed_pool_may_be_outside_the_hosts_network() -> None:
    pool = {"addresses": ["192.168.1.0/28"], "routed": True}
    assert "outside" not in warnings(document(network={"node_cidr": "10.0.0.0/16"}, metallb={"pools": {"web": pool}}))


@pytest.mark.parametrize(("masters", "taints", "warned"), [(1, None, False), (3, None, True), (3, [], False)])
def test_a_platform_without_a_node_for_applications_gets_a_warning(masters: int, taints: Any, warned: bool) -> None:
    hosts = {
        "lb": [{"name": "lb-1", "address": "10.0.0.1"}],
        "masters": [{"name": f"m{n}", "address": f"10.0.1.{n}", "taints": taints} for n in range(masters)],
    }
    assert ("no node runs ordinary pods" in warnings(document(hosts=hosts))) == warned


@pytest.mark.parametrize("pool", ["10.0.9.9-10.0.9.1", "10.0.9", "a-b", "10.0.0.0/33", "10.0.0.1-fd00::1", "-"])
def test_an_invalid_pool_range_is_an_error(pool: str) -> None:
    assert errors(document(metallb={"pool": [pool]}))[0].path == "metallb.pool[0]"


def test_the_endpoint_must_not_be_the_address_of_a_master() -> None:
    assert said(document(control_plane_endpoint="10.0.0.1")) == ""
    assert "when that master fails, the API is not reachable" in said(document(control_plane_endpoint="10.0.1.2"))
    assert "the API has the address 10.0.0.1" in said(document(control_plane_endpoint="10.9.9.9"))
    assert "`m2` is the host m2, but the API has the address 10.0.0.1" in said(document(control_plane_endpoint="m2"))
    assert said(document(control_plane_endpoint="lb-1")) == ""


def test_duplicate_ports_of_the_load_balancer_are_errors() -> None:
    assert "port 443 is already used by `lb.stats.port`" in said(document(lb={"stats": {"port": 443}}))


def test_a_pod_network_that_does_not_fit_the_nodes_is_an_error() -> None:
    assert "is large enough for 2 nodes" in said(document(network={"pod_cidr": "10.50.0.0/23"}))
    assert "use a /8 or a smaller network" in said(document(network={"pod_cidr": "12.0.0.0/7"}))
    for flag in ("node-cidr-mask-size", "node-cidr-mask-size-ipv4"):
        small, large = ({"controller_manager_args": {flag: size}} for size in (26, 22))
        assert said(document(network={"pod_cidr": "10.50.0.0/23"}, kubeadm=small)) == ""
        assert "large enough for 1 nodes (a /22" in said(document(network={"pod_cidr": "10.50.0.0/22"}, kubeadm=large))
    assert "the API server accepts at most 20 host bits" in said(document(network={"service_cidr": "11.0.0.0/8"}))


def test_mixed_ip_versions_are_errors() -> None:
    assert "is IPv6, but the hosts have IPv4 addresses" in said(document(network={"pod_cidr": "fd00::/48"}))


def test_a_node_with_a_dns_name_needs_an_internal_address() -> None:
    text = document().replace('"10.0.2.1"', '"worker.example.com"')
    assert "is a DNS name: Kubernetes needs an IP address" in said(text)
    assert said(text.replace('"worker.example.com"', '"worker.example.com", "internal_address": "10.0.2.1"')) == ""


@pytest.mark.parametrize("name", ["M1", "a_b", "-a", "a" * 64, "a b", "a..b", ""])
def test_invalid_node_names_are_errors(name: str) -> None:
    assert errors(document().replace('"w1"', f'"{name}"'))[0].path == "hosts.workers[0].name"


def test_scheduled_backups_without_copies_give_a_warning() -> None:
    alone: dict[str, Any] = {"schedule": {"enabled": True}}
    place = {"name": "cloud", "s3": {"bucket": "b", "access_key": {"env": "A"}, "secret_key": {"env": "B"}}}
    (found,) = (w for w in read(document(backup=alone)).warnings if "backup" in w.hint)
    assert "are stored on the masters only" in found.message
    assert "on the masters only" not in warnings(document(backup={**alone, "copies": [place]}))
    assert "on the masters only" not in warnings(document())


def test_end_of_life_gives_a_warning_from_the_next_day() -> None:
    versions = {**NEW, "kubernetes": "1.35.9"}
    text = document(versions=versions, containerd=OPEN_FILES, ingress={"controller": "none"}, monitoring=RECEIVERS)
    assert warnings(text, date(2027, 2, 28)) == ""
    assert "Kubernetes 1.35 reached its end of life on 2027-02-28" in warnings(text, date(2027, 3, 1))


def test_only_packaged_releases_of_containerd_are_recommended() -> None:
    today = date(2026, 12, 26)
    assert "supported today: 2.3, 2.4" in warnings(document(), today)
    found = warnings(document(versions={"containerd": "2.0.3"}), today)
    assert "the public repository has no package of containerd 2.0" in found
    assert "2.0.14" not in found


@pytest.mark.parametrize(
    ("named", "text"),
    [
        ({"grafana": "11.2.0"}, "Grafana 11.2 reached its end of life on 2025-05-27; 11.2.0 lacks the fixes of CVE"),
        ({"grafana": "10.4.19"}, "no longer maintained: Grafana 10.4.19"),
        ({"prometheus": "3.5.0"}, 'end of life on 2026-07-31 (supported: `prometheus: "3.13.5"`'),
        ({"local_path": "0.0.34"}, "local-path 0.0.34 lacks the fixes of CVE-2026-44543 ("),
        ({"metrics_server": "0.7.2", "alertmanager": "0.28.1"}, "metrics-server 0.7.2, Alertmanager 0.28.1"),
    ],
)
def test_old_add_ons_give_one_warning_where_they_are_enabled(named: dict[str, str], text: str) -> None:
    given = {"versions": NEW | named, "containerd": OPEN_FILES, "ingress": {"controller": "none"}}
    (warning,) = warnings(document(**given, monitoring=RECEIVERS), date(2026, 12, 26)).splitlines()
    assert text in warning
    off = {"monitoring": {"enabled": False}, "metrics": {"enabled": False}, "storage": {"class": "none"}}
    assert warnings(document(**given, **off), date(2026, 12, 26)) == ""


def test_old_versions_give_warnings_with_missing_fixes() -> None:
    omitting = json.loads(document())
    del omitting["versions"]
    loaded = load_text(json.dumps(omitting), Path("cluster.yaml"), today=TODAY, running=earlier_defaults({}))
    found = "\n".join(map(str, loaded.warnings))
    assert "Kubernetes 1.31 reached its end of life on 2025-11-11" in found
    assert "1.31.4 lacks the fixes of CVE-2025-0426, CVE-2025-5187, CVE-2025-13281" in found
    assert "cluster.yaml: Kubernetes" in found, "an omitted key has no line"


@pytest.mark.parametrize(
    ("versions", "message"),
    [
        ({"kubernetes": "1.99.0"}, "Kubernetes 1.99.0 is not supported by this release"),
        ({"kubernetes": "1.31.20"}, "Kubernetes 1.31.20 does not exist (the last release of 1.31 is 1.31.14)"),
        ({"kubernetes": "1.30.14"}, "its kubeadm has no v1beta4 configuration"),
        ({"containerd": "3.0.0"}, "containerd 3.0.0 is not supported"),
    ],
)
def test_unknown_and_incompatible_versions_are_errors(versions: dict[str, str], message: str) -> None:
    assert message in said(document(versions=versions))


def test_containerd_1_ends_with_a_minor_of_kubernetes(monkeypatch: pytest.MonkeyPatch) -> None:
    text = document(versions={"kubernetes": "1.37.1", "containerd": "1.7.27"})
    assert "does not support" not in said(text)
    ended = replace(releases(), last_with_containerd_1="1.36")
    monkeypatch.setattr(checks_version, "releases", lambda: ended)
    assert "Kubernetes 1.37.1 does not support containerd 1.7.27" in said(text)


def test_missing_security_fixes_are_found() -> None:
    table = {f.id: f for f in releases().fixes}
    checkpoint, ssrf = table["CVE-2025-0426"], table["CVE-2025-13281"]
    assert [checkpoint.is_lacking(v) for v in ("1.31.5", "1.31.6", "1.28.9", "1.33.0")] == [True, False, True, False]
    assert [ssrf.is_lacking(v) for v in ("1.31.14", "1.32.10", "1.35.0")] == [True, False, False]


@pytest.mark.parametrize(
    ("version", "is_lacking"),
    [("1.10.9", True), ("1.11.4", True), ("1.11.5", False), ("1.12.0", True), ("1.12.1", False), ("1.13.0", False)],
)
def test_missing_fixes_of_ingress_nginx_are_found_in_all_minors(version: str, is_lacking: bool) -> None:
    found = warnings(document(versions={"ingress_nginx": version}))
    assert "ingress-nginx is retired since March 2026" in found
    assert (f"{version} lacks the fix of CVE-2025-1974" in found) is is_lacking
    assert ("fixed in 1.11.5 and 1.12.1" in found) is is_lacking


def test_checks_contain_no_version_numbers() -> None:
    """Versions and their sources are in release_data.toml only."""
    source = Path(checks_version.__file__).read_text("utf-8")
    assert not re.search(r"CVE-|https://|\b20[0-9]{2}\b|[0-9]+\.[0-9]+\.[0-9]+|\([0-9]+, [0-9]+", source)


def test_release_data_is_sorted_and_complete() -> None:
    table = releases()
    assert list(table.kubernetes) == [f"1.{n}" for n in range(29, 38)]
    assert [m.eol for m in table.kubernetes.values()] == sorted(m.eol for m in table.kubernetes.values())
    assert all(minor_of(m.last) == m.name for t in (table.kubernetes, table.containerd) for m in t.values())
    assert table.companions["1.31.4"].etcd == "3.5.15-0"
    assert (table.companions["1.31.4"].coredns, table.companions["1.31.4"].pause) == ("v1.11.3", "3.10")
    assert all(parse_version(v) or parse_build(v) for f in table.fixes for v in f.fixed)


@pytest.mark.parametrize("password", ["geheim-123", {"value": "geheim-123"}, 8675309, {"value": 8675309}])
def test_a_secret_in_clear_text_gives_a_warning_and_is_never_shown(password: object) -> None:
    loaded = read(document(lb={"stats": {"password": password}}))
    found = [w for w in loaded.warnings if "clear text" in w.message]
    assert len(found) == 1 and found[0].mark.line > 1
    assert not re.search("geheim-123|8675309", repr(found) + found[0].excerpt())
    assert loaded.cluster.lb.stats.password.value in ("geheim-123", "8675309")


@pytest.mark.parametrize(
    "lb",
    [
        "{stats: {prot: 1, password: geheim-123}}",
        "{stats: {password: {value: geheim-123, file: x}, port: 0}}",
        "{stats: {password: {valu: 1, value: geheim-123}}}",
        "{stats: {prot: 1, password: 8675309}}",
        "{stats: {prot: 1, password: {value: 8675309}}}",
    ],
)
def test_errors_do_not_show_secrets_of_the_same_line(lb: str) -> None:
    head = "name: d\nssh: {user: a}\nhosts: {masters: [{name: m, address: 10.0.0.1}]}\n"
    found = errors(f"{head}lb: {lb}\n")
    assert found
    shown = "".join(f"{p!r} {p} {p.excerpt()}" for p in found)
    assert "geheim" not in shown
    assert "8675309" not in shown


@pytest.mark.parametrize("written", ["geheim-123", "{value: geheim-123}", "{valu: 1, value: geheim-123}", "8675309"])
def test_errors_do_not_show_the_key_of_an_object_store(written: str) -> None:
    head = "name: d\nssh: {user: a}\nhosts: {masters: [{name: m, address: 10.0.0.1}]}\n"
    store = "backup: {copies: [{name: off, s3: {bucket: b, access_key: a, secret_key: %s%s}}]}\n"
    found = errors(head + store % (written, ", regon: x"))
    assert found
    if written in ("geheim-123", "{value: geheim-123}"):
        loaded = load_text(head + store % (written, ""), Path("cluster.yaml"))
        warned = [w for w in loaded.warnings if "clear text" in w.message]
        assert [w.path for w in warned] in ([f"backup.copies[0].s3.secret_key{end}"] for end in ("", ".value"))
        found = [*found, *warned]
    shown = "".join(f"{p!r} {p} {p.excerpt()}" for p in found)
    assert "geheim" not in shown
    assert "8675309" not in shown


SMALL = st.integers(0, 63)


@given(SMALL, SMALL, SMALL, SMALL)
def test_ranges_overlap_if_an_address_is_in_both(a: int, b: int, c: int, d: int) -> None:
    one, two = (Range(ipaddress.IPv4Address(min(p)), ipaddress.IPv4Address(max(p))) for p in ((a, b), (c, d)))
    truth = any(x == y for x, y in product(range(min(a, b), max(a, b) + 1), range(min(c, d), max(c, d) + 1)))
    assert one.overlaps(two) == two.overlaps(one) == truth
    assert one.covers(two) == all(ipaddress.IPv4Address(x) in one for x in range(min(c, d), max(c, d) + 1))


@given(st.integers(0, 2**32 - 1), st.integers(8, 32))
def test_a_network_equals_its_range_notation(bits: int, prefix: int) -> None:
    network = ipaddress.ip_network((bits, prefix), strict=False)
    assert Range.parse(str(network)) == Range.parse(f"{network[0]}-{network[-1]}")
