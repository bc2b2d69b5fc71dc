"""The lab hosts for a cluster.yaml."""

from __future__ import annotations

import json
from dataclasses import asdict
from typing import Any

import pytest

from mlops_infra.lab.errors import LabError
from mlops_infra.lab.paths import namespace_of, veth_of
from mlops_infra.lab.twin import Twin, make_twin
from mlops_infra.model.cluster import Cluster
from reference_platform import reference_cluster


def cluster(**more: Any) -> Cluster:
    data: dict[str, Any] = {
        "name": "demo",
        "ssh": {"user": "ubuntu"},
        "hosts": {
            "lb": [{"name": "lb-1", "address": "10.7.0.21"}],
            "masters": [{"name": "master-1", "address": "10.7.0.22"}],
            "workers": [{"name": "worker-1", "address": "10.7.0.25"}, {"name": "worker-2", "address": "10.7.0.26"}],
        },
    }
    return reference_cluster({**data, **more})


def test_every_host_is_in_the_lab_with_its_name_and_address() -> None:
    twin = make_twin(cluster())
    assert [(h.name, h.addresses, h.gateway) for h in twin.hosts] == [
        ("lb-1", ("10.7.0.21/24",), "10.7.0.1"),
        ("master-1", ("10.7.0.22/24",), "10.7.0.1"),
        ("worker-1", ("10.7.0.25/24",), "10.7.0.1"),
        ("worker-2", ("10.7.0.26/24",), "10.7.0.1"),
    ]
    assert twin.bridge == ("10.7.0.1/24",)


def test_the_prefix_length_is_from_the_node_network() -> None:
    twin = make_twin(cluster(network={"node_cidr": "10.7.0.0/16"}))
    assert twin.bridge == ("10.7.0.1/16",)
    assert {h.addresses[0].partition("/")[2] for h in twin.hosts} == {"16"}


def test_by_default_the_last_worker_has_debian_12() -> None:
    def releases(names: list[str] | None) -> dict[str, str]:
        return {h.name: h.codename for h in make_twin(cluster(), debian12=names).hosts if h.is_debian12}

    assert releases(None) == {"worker-2": "bookworm"}
    assert releases([]) == {}
    assert releases(["lb-1", "worker-1"]) == {"lb-1": "bookworm", "worker-1": "bookworm"}


def test_unknown_hosts_for_debian_12_are_refused() -> None:
    with pytest.raises(LabError, match="--debian12 worker-9") as caught:
        make_twin(cluster(), debian12=["worker-9"])
    assert "worker-1" in caught.value.cause


def test_the_bridge_uses_a_free_address() -> None:
    hosts = {"masters": [{"name": "m", "address": "10.7.0.1"}]}
    assert make_twin(cluster(hosts=hosts)).bridge == ("10.7.0.2/24",)


def test_internal_addresses_get_a_second_network() -> None:
    hosts = {"masters": [{"name": "m", "address": "10.7.0.5", "internal_address": "192.168.9.5", "interface": "ens18"}]}
    twin = make_twin(cluster(hosts=hosts))
    assert twin.bridge == ("10.7.0.1/24", "192.168.9.1/24")
    assert twin.hosts[0].addresses == ("10.7.0.5/24", "192.168.9.5/24")
    assert twin.hosts[0].interface == "ens18"


def test_ssh_settings_of_a_host_take_precedence() -> None:
    hosts = {"masters": [{"name": "m", "address": "10.7.0.5", "ssh": {"user": "admin", "port": 2222}}]}
    one = make_twin(cluster(hosts=hosts)).hosts[0]
    assert (one.ssh_user, one.ssh_port) == ("admin", 2222)


def test_hosts_without_an_ip_address_are_refused() -> None:
    with pytest.raises(LabError, match="not an IPv4 address") as caught:
        make_twin(cluster(hosts={"masters": [{"name": "m", "address": "m.example.org"}]}))
    assert caught.value.host == "m"


def test_two_hosts_with_one_address_are_refused() -> None:
    twice = [{"name": "a", "address": "10.7.0.5"}, {"name": "b", "address": "10.7.0.5"}]
    with pytest.raises(LabError, match="b and a both have"):
        make_twin(cluster(hosts={"masters": twice}))


def test_a_twin_can_be_converted_to_json_and_back() -> None:
    twin = make_twin(cluster())
    assert Twin.from_data(json.loads(json.dumps(asdict(twin)))) == twin


def test_an_unknown_host_is_refused_with_a_list() -> None:
    with pytest.raises(LabError, match="no host nope") as caught:
        make_twin(cluster()).host("nope")
    assert "lb-1, master-1" in caught.value.cause


@pytest.mark.parametrize(
    ("name", "link"), [("master-1", "v-master-1"), ("a" * 13, "v-" + "a" * 13), ("worker-in-the-cellar-7", None)]
)
def test_link_names_are_not_longer_than_allowed(name: str, link: str | None) -> None:
    assert len(veth_of(name)) <= 15
    if link:
        assert veth_of(name) == link


def test_similar_long_names_get_different_links() -> None:
    names = [f"gpu-worker-number-{n}" for n in range(200)]
    assert len({veth_of(name) for name in names}) == 200
    assert namespace_of("master-1") == "lab-master-1"
