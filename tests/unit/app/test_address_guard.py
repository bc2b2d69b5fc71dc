"""Which Services lose their address with other pools, and when `plan` and `up` refuse that."""

from __future__ import annotations

from typing import Any

import pytest

from mlops_infra.addons.metallb.address_guard import address_findings, losses
from mlops_infra.addons.metallb.state import ASSIGNMENTS, OWNED, POOLS, SERVICES, state_of
from mlops_infra.core import API, Change, Facts, Kind, Plan, PlannedStep, StepId
from mlops_infra.engine.protocol.observe import ApiEndpoint, compile_observe
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.metallb import ADDRESS_POOL
from reference_platform import reference_cluster

CHANGE = Change("api:MetalLB's pools", "MetalLB's pools in the API", Kind.UPDATE, "differs", ())
PLAN = Plan("site", (PlannedStep(StepId("metallb", API), (CHANGE,)),))


def cluster_with(**metallb: Any) -> Cluster:
    hosts = {
        "masters": [{"name": "m-1", "address": "10.0.0.11"}],
        "workers": [{"name": "w-1", "address": "10.0.0.21"}],
    }
    return reference_cluster({"name": "site", "ssh": {"user": "ops"}, "hosts": hosts, "metallb": metallb})


def service(name: str, address: str, requests: str = "", by: str = ADDRESS_POOL) -> dict[str, Any]:
    return {
        "metadata": {"namespace": "shop", "name": name, "annotations": {by: requests} if requests else {}},
        "spec": {"type": "LoadBalancer"},
        "status": {"loadBalancer": {"ingress": [{"ip": address}]}},
    }


def api(*services: dict[str, Any]) -> Facts:
    """`old` is a pool of mlops-infra, `by-hand` is not."""
    pools = {"old": "10.0.0.100-10.0.0.110", "by-hand": "10.0.0.200/30"}
    return Facts(
        {
            SERVICES: services,
            POOLS: tuple({"metadata": {"name": n}, "spec": {"addresses": [r]}} for n, r in pools.items()),
            OWNED.probe: {"data": {"objects": "metallb.io/v1beta1 IPAddressPool metallb-system/old\n"}},
        }
    )


def briefs(cluster: Cluster, facts: Facts, **more: Any) -> list[tuple[str, str]]:
    return [(f.severity, f.brief) for f in address_findings(cluster, PLAN, facts, **more)]


@pytest.mark.parametrize(
    ("metallb", "lost"),
    [
        ({"pools": {"old": ["10.0.0.100-10.0.0.110"]}}, []),
        ({"pools": {"new": ["10.0.0.50-10.0.0.110"]}}, []),
        ({"pools": {"one": ["10.0.0.100-10.0.0.104"], "two": ["10.0.0.105-10.0.0.110"]}}, []),
        ({"pools": {"old": ["10.0.0.100-10.0.0.104"]}}, ["shop/web would lose 10.0.0.105"]),
        ({}, ["shop/web would lose 10.0.0.105"]),
        ({"enabled": False}, ["shop/hand would lose 10.0.0.201", "shop/web would lose 10.0.0.105"]),
    ],
    ids=["same", "renamed", "split", "smaller", "removed", "without MetalLB"],
)
def test_an_address_is_lost_where_no_pool_has_it_any_more(metallb: dict[str, Any], lost: list[str]) -> None:
    facts = api(service("web", "10.0.0.105"), service("hand", "10.0.0.201"), service("cloud", "10.0.0.50"))
    assert briefs(cluster_with(**metallb), facts) == [("refuse", one) for one in lost]
    assert briefs(cluster_with(**metallb), facts, allow_readdress=True) == [("note", one) for one in lost]


@pytest.mark.parametrize("annotation", [ADDRESS_POOL, "metallb.io/address-pool"])
def test_a_service_that_requests_the_old_pool_is_named_with_the_command_that_keeps_its_address(annotation: str) -> None:
    """MetalLB takes the address of a Service whose annotation names another pool than the one that has it."""
    renamed = cluster_with(pools={"new": ["10.0.0.100-10.0.0.110"]})
    web = service("web", "10.0.0.105", "old", annotation)
    (loss,) = losses(renamed, state_of(api(web, service("b", "10.0.0.106"))))
    assert loss.brief == "shop/web would lose 10.0.0.105"
    assert loss.why == "the address moves to the pool `new`, and the Service requests `old`"
    assert f"kubectl -n shop annotate service web {annotation}- " in loss.remedy


def test_avoid_buggy_ips_takes_addresses_that_end_in_0_or_255() -> None:
    there = {"metadata": {"name": "old"}, "spec": {"addresses": ["10.0.1.0/24"]}}
    facts = api(service("web", "10.0.1.0"), service("b", "10.0.1.1")).merged({POOLS: (there,)})
    careful = cluster_with(pools={"old": {"addresses": ["10.0.1.0/24"], "avoid_buggy_ips": True}})
    assert briefs(careful, facts) == [("refuse", "shop/web would lose 10.0.1.0")]


def test_a_pool_that_overlaps_one_of_others_is_refused() -> None:
    both = cluster_with(pools={"old": ["10.0.0.100-10.0.0.110"], "more": ["10.0.0.203-10.0.0.210"]})
    assert briefs(both, api(), allow_readdress=True) == [
        ("refuse", "the pool `more` overlaps the IPAddressPool `by-hand`, which mlops-infra did not create")
    ]


def test_a_run_that_changes_no_pool_is_not_refused() -> None:
    facts = api(service("web", "10.0.0.105"))
    assert not list(address_findings(cluster_with(), Plan("site", ()), facts))


def test_of_services_only_those_with_an_address_are_read_and_without_kubectl() -> None:
    script = compile_observe(ASSIGNMENTS, "0" * 16, ApiEndpoint("10.0.0.11:6443", "/etc/kubernetes/admin.conf"))
    assert b"/api/v1/services?fieldSelector=spec.type%3DLoadBalancer" in script
