"""Changes of pools: lost addresses, addresses of other machines, and the new cluster.yaml."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mlops_infra.addons.metallb import addresses as metallb
from mlops_infra.addons.metallb.addon import ADDON
from mlops_infra.addons.metallb.addresses import PoolRequest, prepare, refuse, wait_until_answered
from mlops_infra.addons.metallb.arp import ArpReplies, arp_probe, parse_replies
from mlops_infra.addons.metallb.set_pool import ApplyPool
from mlops_infra.addons.metallb.state import (
    ADVERTISEMENTS,
    ANNOUNCED,
    OWNED,
    PODS,
    POOLS,
    SERVICES,
    WEBHOOK,
    WEBHOOK_PODS,
    state_of,
)
from mlops_infra.addons.metallb.view import change_text, state_shape, state_text
from mlops_infra.core import ABSENT, API, Change, CommandFact, Facts, Kind, Plan, PlannedStep, StepId, Unknown
from mlops_infra.errors import InfraError, UnreachableError, UsageError
from mlops_infra.model.load import load_cluster
from mlops_infra.terminal.console import Style

FILE = """\
name: site
ssh: {user: ops}
hosts:
  lb: [{name: lb-1, address: 10.0.0.2}]
  masters: [{name: m-1, address: 10.0.0.11}]
  workers: [{name: w-1, address: 10.0.0.21}, {name: w-2, address: 10.0.0.22}]
network: {node_cidr: 10.0.0.0/24}
metallb:   # what the router leaves free
  pool:
    - 10.0.0.100-10.0.0.110   # asked for in March
    - 10.0.0.120-10.0.0.121
"""
W1, W2, PRINTER = "02:00:00:00:00:21", "02:00:00:00:00:22", "aa:aa:aa:aa:aa:aa"


def service(name: str, *addresses: str, kind: str = "LoadBalancer") -> dict[str, Any]:
    return {
        "metadata": {"namespace": "shop", "name": name},
        "spec": {"type": kind, "ports": [{"port": 80}, {"port": 53, "protocol": "UDP"}]},
        "status": {"loadBalancer": {"ingress": [{"ip": a} for a in addresses]}},
    }


def pod(component: str, node: str, *, ready: bool = True) -> dict[str, Any]:
    return {
        "metadata": {"labels": {"component": component}},
        "spec": {"nodeName": node},
        "status": {"conditions": [{"type": "Ready", "status": str(ready)}]},
    }


def api(*services: dict[str, Any], **more: Any) -> Facts:
    pool = {"metadata": {"name": "default-pool"}, "spec": {"addresses": ["10.0.0.100-10.0.0.110"]}}
    return Facts(
        {
            SERVICES: services,
            POOLS: (pool,),
            OWNED.probe: ABSENT,
            ADVERTISEMENTS: ({"spec": {"ipAddressPools": ["default-pool"]}},),
            ANNOUNCED: ({"status": {"serviceNamespace": "shop", "serviceName": "front", "node": "w-1"}},),
            PODS: (pod("controller", "w-1"), pod("speaker", "w-1"), pod("speaker", "w-2", ready=False)),
            WEBHOOK: {"webhooks": [{"clientConfig": {"caBundle": "eA=="}}]},
            WEBHOOK_PODS: ({"endpoints": [{"conditions": {"ready": True}}]},),
            **more,
        }
    )


class FakePlatform:
    """A platform with a file, and an engine that gives these results."""

    def __init__(self, config: Path, facts: Facts, said: str) -> None:
        self.cluster = load_cluster(config).cluster
        self.context = SimpleNamespace(site=SimpleNamespace(config=config))
        self.facts, self.said = facts, said
        self.asked: list[Any] = []
        self.api_host = "m-1"

    def engine_over(self, hosts: Any) -> Any:
        def observe(more: Any) -> Any:
            self.asked.append(more)
            of = Facts({question: CommandFact(0, self.said) for question in more.get("lb-1", ())})
            return SimpleNamespace(api=self.facts, api_host=self.api_host, of=lambda host: of)

        return nullcontext(SimpleNamespace(observe=observe))


NODES = f"net 10.0.0.2/24\nown 10.0.0.2 02:00:00:00:00:02\narp 10.0.0.21 {W1}\narp 10.0.0.22 {W2}\n"


@pytest.fixture
def config(tmp_path: Path) -> Path:
    path = tmp_path / "cluster.yaml"
    path.write_text(FILE)
    return path


def changed(config: Path, *words: str, facts: Facts | None = None, said: str = "", **more: Any) -> metallb.PoolChange:
    platform: Any = FakePlatform(config, facts or api(service("front", "10.0.0.105")), NODES + said)
    return prepare(platform, PoolRequest(words, **more))


def test_the_reason_for_waiting_is_reported_once(config: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    platform: Any = FakePlatform(config, api(service("front")), NODES)
    slept: list[float] = []

    def sleep(seconds: float) -> None:
        slept.append(seconds)
        if len(slept) == 3:
            platform.facts = api(service("front", "10.0.0.105"))
            platform.said += f"arp 10.0.0.105 {W2}\ntcp 10.0.0.105:80\n"

    monkeypatch.setattr("time.sleep", sleep)
    told: list[str] = []
    state = wait_until_answered(platform, told.append, seconds=30)
    assert told == ["waiting: shop/front has no address yet"]
    assert [s.node for s in state.services] == ["w-2"]


@pytest.mark.parametrize("failed", [SERVICES, POOLS, ADVERTISEMENTS, PODS, WEBHOOK, WEBHOOK_PODS])
def test_the_wait_for_addresses_outlasts_failed_reads(config, monkeypatch, failed):
    working = api(service("front", "10.0.0.105"))
    said = f"{NODES}arp 10.0.0.105 {W2}\ntcp 10.0.0.105:80\n"
    platform = FakePlatform(config, working.merged({failed: Unknown("timed out")}), said)
    monkeypatch.setattr("time.sleep", lambda _: setattr(platform, "facts", working))
    assert wait_until_answered(platform, print, seconds=30).pools
    assert len([asked for asked in platform.asked if API in asked]) == 2


def test_the_wait_for_addresses_ends_without_an_api_server(config):
    platform = FakePlatform(config, Facts({SERVICES: Unknown("down")}), NODES)
    platform.api_host = None
    with pytest.raises(UnreachableError):
        wait_until_answered(platform, print, seconds=30)


@pytest.mark.parametrize(
    ("failed", "subject", "addresses"),
    [([POOLS], "pools", []), ([SERVICES], "Services", None), ([POOLS, SERVICES], "Services", None)],
)
def test_status_says_that_a_list_could_not_be_read(config, failed, subject, addresses):
    seen = SimpleNamespace(api=api().merged(dict.fromkeys(failed, Unknown("timed out"))), api_host="m-1")
    status = ADDON.status(load_cluster(config).cluster, seen)
    assert status.lines == [f"unknown: the list of {subject} could not be read"]
    assert status.fields == {"pools": None, "addresses": addresses}


@pytest.mark.parametrize("prefix", ["metallb.universe.tf", "metallb.io"])
def test_the_pool_of_an_address_is_known_with_each_version_of_metallb(prefix: str) -> None:
    front = service("front", "10.0.0.105")
    front["metadata"]["annotations"] = {f"{prefix}/ip-allocated-from-pool": "default-pool"}
    assert [s.pool for s in state_of(api(front)).services] == ["default-pool"]


def test_a_larger_range_keeps_all_addresses_and_comments(config: Path) -> None:
    change = changed(config, ".100-.115", said=f"arp 10.0.0.105 {W2}\n")
    assert not change.refusals
    assert [s.full_name for s in change.keep] == ["shop/front"]
    assert change.text == FILE.replace("100-10.0.0.110 ", "100-10.0.0.115 ").replace(
        "    - 10.0.0.120-10.0.0.121\n", ""
    )
    assert config.read_text() == FILE, "the check writes nothing"


def test_losing_an_address_in_use_is_refused_with_the_service(config: Path) -> None:
    change = changed(config, ".100-.104", said=f"arp 10.0.0.105 {W2}\n")
    assert change.refusals == ("shop/front would lose 10.0.0.105: no pool would have this address",)
    with pytest.raises(InfraError) as caught:
        refuse(change)
    assert "shop/front" in caught.value.details and "--allow-readdress" in caught.value.remedy


def test_readdressing_can_be_allowed(config: Path) -> None:
    change = changed(config, ".100-.104", allow_readdress=True)
    refuse(change)
    assert "loses      shop/front  10.0.0.105" in change_text(change, Style(False))


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ([".20-.30"], "contains the address of w-1 (10.0.0.21)"),
        ([".2-.5"], "contains the address of lb-1 (10.0.0.2)"),
        (["10.0.1.100-10.0.1.110"], "10.0.1.100-10.0.1.110 is not inside the hosts' network 10.0.0.0/24"),
        (["10.96.0.0/28"], "overlaps `network.service_cidr`"),
        (["10.244.0.0/28"], "overlaps `network.pod_cidr`"),
        ([".250-.255"], "includes 10.0.0.255, the broadcast address"),
        ([".105-.108", ".106"], "overlaps"),
    ],
)
def test_a_range_that_is_used_otherwise_is_refused(config: Path, words: list[str], said: str) -> None:
    change = changed(config, *words, facts=api())
    assert any(said in refusal for refusal in change.refusals), change.refusals


def test_addresses_that_answer_arp_without_a_service_are_refused(config: Path) -> None:
    answers = f"arp 10.0.0.101 {PRINTER}\narp 10.0.0.102 {W1}\narp 10.0.0.105 {W2}\n"
    change = changed(config, ".100-.110", said=answers)
    assert change.refusals == (
        f"10.0.0.101 is in use by a machine outside the cluster with MAC {PRINTER}",
        "10.0.0.102 is in use: w-1 answers ARP for it, and it belongs to no Service",
    )


def test_an_address_with_two_machines_is_refused(config: Path) -> None:
    change = changed(config, ".100-.110", said=f"arp 10.0.0.105 {W2}\narp 10.0.0.105 {PRINTER}\n")
    assert len(change.refusals) == 1 and PRINTER in change.refusals[0]


def test_a_new_pool_does_not_change_the_default_pool(config: Path) -> None:
    change = changed(config, ".200-.203", pool="public")
    assert not change.refusals and not change.lose
    config.write_text(change.text)
    pool = load_cluster(config).cluster.metallb.pools["public"]
    assert pool.addresses == ("10.0.0.200-10.0.0.203",)
    assert not pool.auto_assign, "only for Services that request it"
    assert "asked for in March" in change.text


def test_the_settings_of_a_pool_are_kept_and_a_routed_one_may_be_outside(config: Path) -> None:
    pool = "  pools: {{public: {{addresses: [{}], avoid_buggy_ips: true, routed: true}}}}\n"
    config.write_text(FILE + pool.format("203.0.113.0/28"))
    change = changed(config, "203.0.113.32-40", pool="public")
    assert not change.refusals
    assert change.text == FILE + pool.format("203.0.113.32-203.0.113.40")


def test_without_an_api_server_a_pool_cannot_be_changed(config: Path) -> None:
    with pytest.raises(UnreachableError):
        changed(config, ".100-.110", facts=Facts({SERVICES: Unknown("down")}))


def test_invalid_ranges_are_refused(config: Path) -> None:
    with pytest.raises(UsageError, match="is not a range"):
        changed(config, "hundred")


def test_too_few_addresses_are_reported(config: Path) -> None:
    facts = api(*(service(f"s{n}") for n in range(3)))
    assert changed(config, ".100-.101", facts=facts).notes == ("2 addresses for 3 Services: 1 will get none",)


def test_the_state_has_announcing_nodes_and_health() -> None:
    state = state_of(api(service("front", "10.0.0.105"), service("back"), service("inner", kind="ClusterIP")))
    shape = state_shape(state)
    assert shape["pools"] == [
        {
            "name": "default-pool",
            "ranges": ["10.0.0.100-10.0.0.110"],
            "size": 11,
            "used": 1,
            "free": 10,
            "announced": True,
            "auto_assign": True,
        }
    ]
    assert [(s["name"], s["addresses"], s["node"], s["ports"]) for s in shape["services"]] == [
        ("back", [], "", [80]),
        ("front", ["10.0.0.105"], "w-1", [80]),
    ]
    assert shape["speakers"] == [{"node": "w-1", "ready": True}, {"node": "w-2", "ready": False}]
    assert shape["webhook"] == {"serves": True, "problem": ""}
    text = state_text(state, Style(False))
    assert "pending" in text and "1 of 2 ready (not: w-2)" in text


@pytest.mark.parametrize(
    ("more", "problem"),
    [
        ({WEBHOOK: ABSENT}, "not installed"),
        ({WEBHOOK: {"webhooks": [{"clientConfig": {}}]}}, "has no certificate yet"),
        ({WEBHOOK_PODS: ({"endpoints": [{"conditions": {"ready": False}}]},)}, "has no ready pod"),
    ],
)
def test_the_problem_of_the_webhook_is_reported(more: dict[Any, Any], problem: str) -> None:
    assert state_of(api().merged(more)).webhook == problem


def test_the_status_of_a_speaker_that_is_gone_is_ignored() -> None:
    said = [{"status": {"serviceNamespace": "shop", "serviceName": "front", "node": n}} for n in ("w-1", "w-2")]
    facts = api(service("front", "10.0.0.105")).merged({ANNOUNCED: tuple(said)})
    assert state_of(facts).services[0].node == "w-1", "the speaker of w-2 is not ready"


def shown(config: Path, said: str, **more: Any) -> str:
    """The node that `metallb status` shows, while MetalLB's own status has w-1."""
    platform: Any = FakePlatform(config, api(service("front", "10.0.0.105"), **more), said)
    (one,) = metallb.read_state(platform).services
    return str(one.node)


def test_the_announcing_node_is_the_one_that_answers_arp(config: Path) -> None:
    assert shown(config, NODES + f"arp 10.0.0.105 {W1}\n") == "w-1"
    assert shown(config, NODES + f"arp 10.0.0.105 {W2}\n") == "w-2"
    assert shown(config, NODES + f"arp 10.0.0.105 {PRINTER}\n") == PRINTER
    assert shown(config, NODES) == "", "no node answers"


def test_without_arp_replies_the_status_of_metallb_counts(config: Path) -> None:
    assert shown(config, "net 10.0.0.2/24\n") == "w-1"
    assert shown(config, "") == "w-1"


@pytest.mark.parametrize("probe", [POOLS, ADVERTISEMENTS, PODS])
def test_a_list_that_could_not_be_read_is_not_taken_for_an_empty_one(config, probe):
    facts = api(service("front", "10.0.0.105")).merged({probe: Unknown("the API's answer is incomplete")})
    with pytest.raises(InfraError, match=f"the list of {probe.resource} could not be read"):
        metallb.read_state(FakePlatform(config, facts, NODES))
    with pytest.raises(InfraError, match="could not be read"):
        changed(config, ".106-.110", facts=facts)


def test_without_addresses_in_use_no_arp_is_sent(config: Path) -> None:
    platform: Any = FakePlatform(config, api(service("front")), NODES)
    assert metallb.read_state(platform).waiting
    assert len(platform.asked) == 1


def test_an_advertisement_without_pools_applies_to_all() -> None:
    assert state_of(api().merged({ADVERTISEMENTS: ({"spec": {}},)})).pools[0].announced
    selecting = ({"spec": {"ipAddressPoolSelectors": [{"matchLabels": {"a": "b"}}]}},)
    assert not state_of(api().merged({ADVERTISEMENTS: selecting})).pools[0].announced


def test_arp_replies_are_parsed_and_errors_are_kept() -> None:
    question = arp_probe("10.0.0.2", ["10.0.0.105"], [("10.0.0.105", 80)])
    answer = f"net 10.0.0.2/24\nown 10.0.0.2 {W1}\narp 10.0.0.105 {W2}\ntcp 10.0.0.105:80\n"
    found = parse_replies(Facts({question: CommandFact(0, answer)}), question)
    assert found == ArpReplies(
        {"10.0.0.105": frozenset({W2})}, {"10.0.0.2": W1}, frozenset({("10.0.0.105", 80)}), "10.0.0.2/24"
    )
    failed = Facts({question: CommandFact(1, "no interface has 10.0.0.2\n")})
    assert parse_replies(failed, question) == "no interface has 10.0.0.2"


@pytest.mark.parametrize(
    ("host", "disruptive", "refused"), [("w-1", True, True), ("w-1", False, False), (API, True, False)]
)
def test_a_new_pool_restarts_no_node_on_the_way(host: str, disruptive: bool, refused: bool) -> None:
    """The person agreed to a pool only: what would interrupt hosts needs a confirmation of its own."""
    change = Change("packages:containerd", "containerd", Kind.UPDATE, "of another version", (), disruptive=disruptive)
    proposal: Any = SimpleNamespace(plan=Plan("site", (PlannedStep(StepId("runtime", host), (change,)),)), findings=())
    with pytest.raises(InfraError, match="other changes would interrupt w-1") if refused else nullcontext():
        ApplyPool(question="").refuse(proposal)
