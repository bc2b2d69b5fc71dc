"""`certs`: what is shown first, and what `--all` renews."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest

from mlops_infra.app import certificates
from mlops_infra.app.certificates import WORKSTATION, Certificate, CertificateState, Renew
from mlops_infra.core import CommandFact, Facts, HostProblem, OperationState
from mlops_infra.engine.observation import Observation
from mlops_infra.errors import ExitCode
from mlops_infra.phases.kubeadm.renewal import restart_phases, restart_probes
from mlops_infra.terminal.console import Style
from mlops_infra.ui.certificates import state_shape, state_text
from reference_platform import reference_cluster

NOW = datetime(2026, 12, 1, 12, tzinfo=UTC)
API = "/etc/kubernetes/pki/apiserver.crt"
CLUSTER = reference_cluster(
    {
        "name": "c",
        "ssh": {"user": "u"},
        "hosts": {
            "masters": [{"name": f"m{n}", "address": f"10.0.0.{n}"} for n in (1, 2, 3)],
            "workers": [{"name": "w1", "address": "10.0.0.11"}],
        },
    }
)
KUBELET = "/var/lib/kubelet/pki/kubelet-client-current.pem"


def state(*found: Certificate, down: int = 0) -> CertificateState:
    problems = tuple(HostProblem(f"m{n}", "does not respond", unreachable=True) for n in range(down))
    return CertificateState(NOW, certificates._by_end(found), 3, problems)


def certificate(host: str, path: str, days: float) -> Certificate:
    return Certificate(host, path, NOW + timedelta(days=days))


def test_the_first_to_end_is_the_first_row_and_equal_ones_share_a_row() -> None:
    shown = state_text(
        state(
            certificate("m1", API, 300),
            certificate("m2", API, 300.1),
            certificate(WORKSTATION, "/home/ada/kubeconfig", 80),
            certificate("w1", KUBELET, 70),
        ),
        Style(),
    ).splitlines()
    assert shown[1].split()[:2] == ["2027-02-09", "70"]
    assert shown[2].endswith("workstation")
    assert shown[3].endswith("m1 m2")
    assert len(shown) == 4, "nothing of the masters ends soon"


def test_a_certificate_that_ends_soon_or_is_damaged_comes_first() -> None:
    found = state(certificate("m1", API, -1), certificate("w1", KUBELET, -2), Certificate("m2", API, None))
    shown = state_text(found, Style())
    assert "unreadable" in shown.splitlines()[1]
    assert "`mlops-infra certs renew`" in shown
    assert [one["days"] for one in state_shape(found)["certificates"]] == [None, -2, -1]


@pytest.mark.parametrize(("down", "code"), [(0, ExitCode.DONE), (1, ExitCode.PARTLY), (3, ExitCode.UNREACHABLE)])
def test_the_exit_code_tells_how_many_hosts_responded(down: int, code: ExitCode) -> None:
    assert state(certificate("m1", API, 300), down=down).exit_code is code


def planned(monkeypatch: pytest.MonkeyPatch, kind: Renew, *limit: str) -> Any:
    """The phases of a renewal. The masters' certificates are new, those of kubelets and CAs end later."""
    now = datetime.now(UTC)
    found = [(API, 365), (KUBELET, 400), ("/etc/kubernetes/pki/ca.crt", 3650)]
    known = tuple(Certificate("m1", path, now + timedelta(days=days)) for path, days in found)
    monkeypatch.setattr(certificates, "read_certificates", lambda _: CertificateState(now, known, 1))
    request = SimpleNamespace(limit=limit)
    platform = SimpleNamespace(
        request=request, cluster=CLUSTER, look=lambda _: Observation({}), plan_only=lambda phases: phases
    )
    return kind.plan(platform)  # type: ignore[arg-type]


def test_all_means_certificates_that_do_not_end_soon_too(monkeypatch: pytest.MonkeyPatch) -> None:
    for kind, days in ((Renew(), 60), (Renew(everything=True), 365)):
        phases = planned(monkeypatch, kind)
        (probe,) = phases[0].steps[0].operations[-1].probes
        limit = int(probe.script.partition("limit=")[2].split()[0])
        assert abs(limit - (datetime.now(UTC) + timedelta(days=days)).timestamp()) < 60


def test_one_master_after_the_other_uses_its_certificates_when_all_have_theirs(monkeypatch: pytest.MonkeyPatch) -> None:
    new, use, _ = planned(monkeypatch, Renew())
    assert not any(step.needs | step.after for step in new.steps)
    made = {step.id for step in new.steps if step.host != "w1"}
    assert [step.after for step in use.steps] == [made | {s.id for s in use.steps[:n]} for n in range(3)]
    limited = planned(monkeypatch, Renew(), "m2")[:2]
    assert [[step.host for step in phase.steps] for phase in limited] == [["m2"]] * 2


def test_nothing_is_known_of_a_master_that_does_not_respond(monkeypatch: pytest.MonkeyPatch) -> None:
    for operation in planned(monkeypatch, Renew())[0].steps[0].operations:
        assert operation.status(Facts()).state is OperationState.UNKNOWN


def test_each_api_server_restarts_outside_of_haproxy_when_all_use_their_certificates() -> None:
    cluster = CLUSTER.with_hosts(lb=(CLUSTER.hosts.workers[0].model_copy(update={"name": "lb1"}),))
    due = {"m1": "0 restart\n", "m2": "", "m3": "0 new\n", "lb1": ""}
    probes = restart_probes(cluster, NOW)
    facts = {name: Facts(dict.fromkeys(probes[name], CommandFact(0, due[name]))) for name in probes}
    phases = {phase.name: phase for phase in restart_phases(cluster, cluster.nodes, NOW, facts)}
    assert [*phases] == ["m1-leave", "m3-leave", "restart-api-servers", "m1-back", "m2-back", "m3-back"]
    first, _, last = phases["restart-api-servers"].steps
    assert phases["restart-api-servers"].quorum
    assert first.operations[0].disruptive
    assert first.needs == {("m1-leave", "lb1"), *(("use-certificates", name) for name in ("m1", "m2", "m3"))}
    assert {first.id, ("m1-back", "lb1")} <= phases["m3-leave"].steps[0].needs <= last.needs
