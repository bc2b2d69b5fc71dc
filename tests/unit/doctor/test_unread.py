"""What could not be read is no drift, with the real phases of a platform for ML."""

from __future__ import annotations

from dataclasses import replace

from sick import Platform, cluster_of

from ml_cluster import DATABASE
from mlops_infra.addons.ml.addon import ADDON as ML
from mlops_infra.addons.workbench.addon import ADDON as WORKBENCH
from mlops_infra.core import API, Phase, Secret, Step, Unknown
from mlops_infra.doctor.catalogue import CHECKS
from mlops_infra.doctor.diagnosis import Diagnosis, diagnose
from mlops_infra.engine.planner import plan_steps
from mlops_infra.phases.context import PhaseContext
from mlops_infra.resources import ApiObjects
from mlops_infra.resources.api_objects import probe_of
from mlops_infra.terminal.console import Style
from mlops_infra.ui.doctor import diagnosis_text


def diagnosed(sick: Platform, phases: tuple[Phase, ...]) -> Diagnosis:
    view = sick.view
    return diagnose(CHECKS, replace(view, plan=plan_steps(phases, view.observation), phases=phases))


def drift_skipped(found: Diagnosis) -> list[str]:
    return [one.reason for one in found.skipped if one.check == "plan.drift"]


def test_the_only_host_is_lost() -> None:
    cluster = cluster_of(
        hosts={"masters": [{"name": "m1", "address": "10.0.0.1"}]},
        ingress={"controller": "traefik", "domain": "ml.example.com"},
        lb={"on_master": True},
        metallb={"enabled": False},
        ml={"tracking": True, "registry": True, "database": DATABASE},
        workbench={"enabled": True},
    )
    sick = Platform(cluster)
    sick.lose("m1")
    sick.api_down()
    sick.outside = ()
    context = PhaseContext(Secret(""), bytes, bytes, secrets={name: Secret(name) for name in ML.secrets(cluster)})
    found = diagnosed(sick, (ML.phase(cluster, context), WORKBENCH.phase(cluster, context)))
    assert [one.check for root in found.findings for one in (root, *root.follows)] == ["host.ssh"]
    assert drift_skipped(found) == ["the API is not reachable"]
    assert f" s, {len(found.skipped)} of them skipped" in diagnosis_text(found, Style())


def test_a_host_can_differ_while_the_api_is_down(sick: Platform) -> None:
    sick.api_down()
    sick.drift(API, "api:Other")
    sick.drift("w1", "file:/etc/x")
    assert sick.only.finding.hosts == ("w1",)


def test_one_read_fails_while_the_api_responds(sick: Platform) -> None:
    read, unread = ({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}} for name in "ab")
    phases = (Phase("x", "X", (Step("x", API, resources=(ApiObjects("Teams", (read, unread)),)),)),)
    sick.api |= {probe_of(read): read, probe_of(unread): Unknown("timed out")}
    found = diagnosed(sick, phases)
    (one,) = found.findings
    assert one.finding.brief == "the cluster was not fully compared with cluster.yaml: Namespace b could not be read"
    assert "timed out" in one.finding.evidence and "mlops-infra up" not in one.finding.remedy
