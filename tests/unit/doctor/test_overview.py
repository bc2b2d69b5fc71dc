"""The overview of `status`, from the same observation as the doctor's."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from sick import ABSENT, NOW, STOPPED, Platform

from mlops_infra.addons.metallb.addon import ADDON as METALLB
from mlops_infra.addons.metallb.state import POOLS, SERVICES
from mlops_infra.app.report.overview import Overview, addons_of, first_to_expire, overview_shape, pending_updates
from mlops_infra.app.report.part_status import part_shape, part_status
from mlops_infra.app.scope import Request
from mlops_infra.app.status import status_of
from mlops_infra.core import API, Change, CommandFact, Facts, HostProblem, Kind, Phase, Plan, PlannedStep, Step, StepId
from mlops_infra.doctor import probes as p
from mlops_infra.doctor.check import Finding, Severity
from mlops_infra.doctor.diagnosis import Diagnosed, Diagnosis
from mlops_infra.model.site import Site
from mlops_infra.phases.lifecycle.patch import kernel_probe, updates_of
from mlops_infra.terminal.console import Style
from mlops_infra.ui.doctor_watch import DiagnosisWatch
from mlops_infra.ui.status_screen import part_text, screen_text

SERVICE = {
    "metadata": {"namespace": "shop", "name": "web"},
    "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]},
    "status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.100"}]}},
}
POOL = {"metadata": {"name": "default-pool"}, "spec": {"addresses": ["10.0.0.100-10.0.0.109"]}}


def overview(sick: Platform, tmp_path: Path, *, backup: bool = True) -> Overview:
    view = sick.view
    return Overview(
        NOW,
        status_of(sick.cluster, view.observation, Site(tmp_path / "cluster.yaml")),
        sick.diagnosis(),
        addons_of(sick.cluster, view.observation.api),
        first_to_expire(view.observation),
        NOW - timedelta(hours=5) if backup else None,
        "bundle.tar.age" if backup else "",
        tuple(pending_updates(sick.cluster, view.observation)),
        lines={"metallb": METALLB.status(sick.cluster, view.observation)},
    )


@pytest.mark.parametrize(
    ("phase", "problems", "said"),
    [
        ("network", (), "1 change pending"),
        ("metallb", (), "No changes are pending"),
        ("metallb", (HostProblem("w1", "no route"),), "It is unknown"),
    ],
)
def test_a_part_shows_its_own_workloads_and_changes(sick, tmp_path, monkeypatch, phase, problems, said):
    step = PlannedStep(StepId(phase, API), (Change("api:x", "x", Kind.UPDATE, "differs", ()),))
    whole = replace(
        overview(sick, tmp_path), plan=Plan("c", (step,), problems), phases=(Phase(phase, "", (Step(phase, API),)),)
    )
    monkeypatch.setattr("mlops_infra.app.report.part_status.overview_of", lambda _: whole)
    platform = SimpleNamespace(cluster=sick.cluster, request=Request(tmp_path))
    assert "does not enable gpu" in part_text(part_status(platform, "gpu", frozenset({"gpu"})), Style())
    found = part_status(platform, "network", frozenset({"network"}))
    assert said in part_text(found, Style())
    assert [one["name"] for one in part_shape(found)["addons"]] == ["Flannel", "CoreDNS", "kube-proxy"]


def test_the_overview_fits_on_one_screen(sick: Platform, tmp_path: Path) -> None:
    sick.api |= {SERVICES: (SERVICE,), POOLS: (POOL,)}
    shown = screen_text(overview(sick, tmp_path), Style())
    for text in (
        "https://api.c.internal:6443 at 10.0.0.20",
        "api 3/3",
        "Flannel 0.26.7 5/5",
        "CoreDNS 2/2",
        "default-pool 10.0.0.100-10.0.0.109 (1 of 10 used)",
        "shop/web  10.0.0.100  80",
        "in 300 days",
        "5 h ago: bundle.tar.age",
        "healthy: no finding",
    ):
        assert text in shown, text
    assert len(shown.splitlines()) <= 40


def test_security_updates_reboots_and_their_risks_are_shown(sick: Platform, tmp_path: Path) -> None:
    for name, apt, boot in (
        ("w1", CommandFact(0, "Inst openssl [3.0.11-1] (3.0.15-1 Debian-Security:12/stable-security [amd64])"), ""),
        ("w2", CommandFact(0, "Inst tzdata [2025a] (2025b Debian:12/stable [all])"), "reboot Linux\nrisk no room"),
        ("lb1", CommandFact(100, ""), ""),
    ):
        host = sick.cluster.host_named(name)
        (updates,) = updates_of(sick.cluster, host).probes()
        sick.facts[name] |= {updates: apt, kernel_probe(sick.cluster, host): CommandFact(0, boot)}
    assert (
        "updates    security updates: w1\n"
        "           other updates: w2\n"
        "           reboot required: w2\n"
        "           unknown, apt reports an error: lb1\n"
        "           do not reboot (no room): w2\n"
    ) in screen_text(overview(sick, tmp_path), Style())


def test_findings_are_named_most_important_first(sick: Platform, tmp_path: Path) -> None:
    sick.drift("w1", "packages:kubernetes")
    sick.facts["lb1"][p.HAPROXY] = STOPPED
    shown = screen_text(overview(sick, tmp_path), Style())
    assert shown.index("critical lb1: haproxy is stopped") < shown.index("warning w1: packages")


def test_an_unreachable_host_is_reported_once_and_advice_comes_last(sick: Platform, tmp_path: Path) -> None:
    sick.lose("w1")
    whole = overview(sick, tmp_path)
    whole = replace(whole, status=replace(whole.status, notes=("ingress-nginx is retired",)))
    shown = screen_text(whole, Style())
    assert shown.count("does not answer") == 1
    assert shown.splitlines()[-1] == "note: ingress-nginx is retired"


def test_the_same_on_several_hosts_is_one_line(sick: Platform, tmp_path: Path) -> None:
    for host in ("w1", "w2"):
        sick.facts[host][p.CONTAINERD] = STOPPED
    shown = screen_text(overview(sick, tmp_path), Style())
    assert "2 findings" in shown
    assert "error w1 w2: containerd is stopped" in shown


def test_a_line_break_in_a_finding_adds_no_line(sick: Platform, tmp_path: Path) -> None:
    found = Diagnosis((Diagnosed("host.units", Severity.ERROR, "w1", Finding("failed services: a\nhealthy")),))
    watch = DiagnosisWatch(Style(), 1, all_lines=False)
    watch.draw(Diagnosis(()), NOW)
    for shown in (
        screen_text(replace(overview(sick, tmp_path), diagnosis=found), Style()),
        watch.draw(found, NOW),
    ):
        assert "failed services: a\\nhealthy" in shown
        assert "\nhealthy" not in shown


def test_missing_and_unknown_parts_are_named(sick: Platform, tmp_path: Path) -> None:
    sick.api[p.ingress(sick.cluster)] = ABSENT
    shown = screen_text(overview(sick, tmp_path, backup=False), Style())
    assert "ingress not installed" in shown
    assert "none yet; `backup.copies` has no destination" in shown
    assert {a.known for a in addons_of(sick.cluster, Facts())} == {False}


def test_the_json_extends_that_of_a_part(sick: Platform, tmp_path: Path) -> None:
    sick.api |= {SERVICES: (SERVICE,), POOLS: (POOL,)}
    shape = overview_shape(overview(sick, tmp_path))
    assert {"nodes", "lb", "etcd", "addons", "pools", "addresses", "certificate", "backup", "findings"} <= set(shape)
    assert shape["addresses"] == [{"service": "shop/web", "addresses": ["10.0.0.100"], "ports": [80]}]
    assert shape["findings"] == []
