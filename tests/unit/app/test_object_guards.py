"""What `up` refuses to delete or to take over, with the real phases and an API in memory."""

from __future__ import annotations

import json
from pathlib import Path
from runpy import run_path
from types import SimpleNamespace
from typing import Any

import pytest

from mlops_infra.addons.ml.dump import DUMP_PODS
from mlops_infra.app.guards.objects import deletions, object_findings
from mlops_infra.app.platform import Request
from mlops_infra.core import ABSENT, API, Facts, Phase, Plan, PlannedStep, Secret
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.load import load_text
from mlops_infra.model.omitted import earlier_defaults
from mlops_infra.phases.addon.objects import namespace
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.programs import install_phases
from mlops_infra.resources import ApiObjects
from mlops_infra.resources.api_inventory import Inventory, Owned
from mlops_infra.resources.api_ownership import ADOPTED
from reference_platform import reference_cluster
from sample_objects import deployment

MASTER = {"name": "m", "address": "10.0.0.1", "taints": [{"key": "node-role.kubernetes.io/control-plane"}]}
HOSTS = {"masters": [MASTER], "workers": [{"name": "w", "address": "10.0.0.2"}]}
LOGS = {"logging": {"store": "victorialogs"}}
PARTS = {"metallb": {"pool": ["10.0.0.100-10.0.0.110"]}, "ingress": {"controller": "traefik"}}
MANIFESTS = run_path(str(Path(__file__).parents[1] / "phases/conftest.py"))["MANIFESTS"]
CONTEXT = PhaseContext(
    Secret("word"), MANIFESTS.__getitem__, lambda key: b"KEY", {"cluster.yaml": Secret("name: site\n")}
)


def site(**parts: Any) -> Cluster:
    return reference_cluster({"name": "site", "ssh": {"user": "ops"}, "hosts": HOSTS, **PARTS, **parts})


def declared(phases: tuple[Phase, ...]) -> list[tuple[Any, ApiObjects]]:
    steps = [step for phase in phases for step in phase.steps if step.host == API]
    return [(step.id, one) for step in steps for one in step.resources if isinstance(one, ApiObjects)]


def made_by(manager: str, *manifests: Any, **meta: Any) -> dict[Any, Any]:
    meta["managedFields"] = [{"manager": manager}]
    return {Owned.of(one).probe: {**one, "metadata": one["metadata"] | meta} for one in manifests}


def installed(**parts: Any) -> dict[Any, Any]:
    api: dict[Any, Any] = {}
    for _, one in declared(install_phases(site(**parts), CONTEXT)):
        api |= made_by("mlops-infra", *one.manifests)
        if one.inventory and one.manifests:
            lines = "".join(f"{Owned.of(manifest).line}\n" for manifest in one.manifests)
            api[Inventory(one.inventory, ()).probe] = {"data": {"objects": lines}}
    return api


def planned(api: dict[Any, Any], cluster: Cluster, **options: bool) -> tuple[Plan, list[Any]]:
    phases = install_phases(cluster, CONTEXT)
    facts = Facts({probe: ABSENT for _, one in declared(phases) for probe in one.probes()} | api)
    changes = [(step, one.diff(facts)) for step, one in declared(phases)]
    plan = Plan("site", tuple(PlannedStep(step, (change,)) for step, change in changes if change))
    context: Any = SimpleNamespace(cluster=cluster)
    return plan, list(object_findings(context, Request(Path("cluster.yaml"), **options), phases, plan, facts))


@pytest.mark.parametrize("more", [{}, {"ingress": {"controller": "nginx"}}, {"monitoring": {"enabled": False}}])
def test_without_a_node_for_pods_no_add_on_is_changed_or_waited_for(more: dict[str, Any]) -> None:
    cluster = site(hosts={"masters": [MASTER]}, **LOGS, **more)
    plan, findings = planned(installed(**LOGS), cluster)
    assert plan.is_empty and not findings
    waits = [phase.name for phase in install_phases(cluster, CONTEXT) if phase.name.endswith("-ready") and phase.steps]
    assert waits == ["network-ready"]


@pytest.mark.parametrize(
    ("off", "deleted"),
    [
        ({"monitoring": {"enabled": False}}, "PersistentVolumeClaim monitoring/prometheus"),
        ({"metallb": {"enabled": False}}, "CustomResourceDefinition bgppeers.metallb.io"),
        ({"ingress": {"controller": "none"}}, "Namespace ingress-nginx"),
        ({"ingress": {"controller": "nginx"}}, "Deployment ingress-nginx/traefik"),
    ],
)
def test_a_part_that_is_switched_off_needs_no_option(off: dict[str, Any], deleted: str) -> None:
    plan, findings = planned(installed(), site(**off))
    assert deleted in deletions(plan) and not findings


def test_the_claims_of_other_parts_do_not_go_with_the_storage_class() -> None:
    api, cluster = installed(**LOGS), site(storage={"class": "none"}, **LOGS)
    metrics, logs = planned(api, cluster)[1]
    assert metrics.severity == "refuse" and "PersistentVolumeClaim monitoring/prometheus" in metrics.brief
    assert metrics.remedy.endswith("--allow-data-loss") and logs.remedy.endswith("--allow-log-loss")
    assert planned(api, cluster, allow_log_loss=True)[1] == [metrics]
    assert planned(api, cluster, allow_data_loss=True)[1] == []


def test_a_claim_does_not_get_another_class() -> None:
    (found,) = planned(installed(), site(storage={"class": "fast"}))[1]
    assert found.severity == "refuse" and "set `storage.class: local-path`" in found.remedy


@pytest.mark.parametrize(
    ("part", "line"),
    [
        ("metallb", "apiextensions.k8s.io/v1 CustomResourceDefinition /addresspools.metallb.io"),
        ("monitoring", "v1 PersistentVolumeClaim monitoring/earlier-name"),
        ("metrics", "v1 Namespace /earlier-home"),
    ],
)
def test_data_that_a_newer_manifest_lacks_needs_the_option(part: str, line: str) -> None:
    api = installed()
    api[Inventory(part, ()).probe]["data"]["objects"] += line
    (found,) = planned(api, site())[1]
    assert found.severity == "refuse" and line.rpartition("/")[2] in found.brief
    assert planned(api, site(), allow_data_loss=True)[1] == []


def test_a_section_that_is_absent_switches_nothing_off() -> None:
    api = installed() | {Inventory("logging", ()).probe: {"data": {"objects": "v1 Namespace /central-logs"}}}
    omitted = json.dumps({"name": "site", "ssh": {"user": "ops"}, "hosts": HOSTS, **PARTS})
    running = load_text(omitted, Path("cluster.yaml"), running=earlier_defaults({})).cluster
    assert [found.severity for found in planned(api, running)[1]] == ["refuse"]
    assert planned(api, site(logging={"store": "none"}))[1] == []


@pytest.mark.parametrize("adopt", [False, True])
def test_monitoring_of_somebody_else_is_not_taken_over(adopt: bool) -> None:
    theirs = (namespace("monitoring"), deployment("grafana", "monitoring", {}))
    api = installed(monitoring={"enabled": False})
    (found,) = planned(api | made_by("helm", *theirs), site(), adopt=adopt)[1]
    assert found.severity == "refuse" and "Namespace monitoring, Deployment monitoring/grafana" in found.brief
    assert "`monitoring.enabled: false`" in found.remedy
    assert found.remedy.endswith(f"kubectl -n monitoring annotate deployment/grafana {ADOPTED}=true")
    assert planned(api | made_by("helm", *theirs, annotations={ADOPTED: "true"}), site())[1] == []


@pytest.mark.parametrize("part", ["network", "metallb", "ingress"])
def test_adopt_takes_over_what_was_installed_from_upstreams_manifests(part: str) -> None:
    cluster, api = site(ingress={"controller": "nginx"}), installed(ingress={"controller": "nginx"})
    for step, one in declared(install_phases(cluster, CONTEXT)):
        if step.phase == part:
            api |= made_by("kubectl", *({**manifest, "spec": {}} for manifest in one.manifests))
            api.pop(Inventory(one.inventory, ()).probe, None)
    (refused,) = planned(api, cluster)[1]
    assert refused.severity == "refuse" and refused.remedy.endswith(("up --adopt", f"{ADOPTED}=true"))
    plan, (warned,) = planned(api, cluster, adopt=True)
    assert warned.severity == "warn"
    assert all(ADOPTED in step.changes[0].actions[0].script for step in plan.steps)


@pytest.mark.parametrize("ready", [0, 1])
def test_the_ml_logins_are_not_rotated_while_the_dump_is_down(ready: int) -> None:
    request = Request(Path("cluster.yaml"), rotate=frozenset({"ml-stores"}))
    context: Any = SimpleNamespace(cluster=site(ml={"tracking": True}))
    found = object_findings(
        context, request, (), Plan("site", ()), Facts({DUMP_PODS: {"status": {"readyReplicas": ready}}})
    )
    assert [one.brief for one in found] == ["ml-stores cannot be rotated now"] * (not ready)
