"""The certificates of the platform and their renewal, as text and as JSON."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from mlops_infra.app.certificates import Certificate, CertificateState, Renewed
from mlops_infra.app.json_shapes import results_shape
from mlops_infra.app.platform import Proposal
from mlops_infra.errors import ExitCode
from mlops_infra.phases.kubeadm.renewal import BEFORE_END
from mlops_infra.terminal.console import Style, joined, table
from mlops_infra.ui.plan import hosts_text, plan_text, problems_text
from mlops_infra.ui.report import results_text
from mlops_infra.ui.terminal import View, as_text

__all__ = ["renew_views", "renewed_shape", "state_shape", "state_text"]


def state_text(state: CertificateState, style: Style) -> str:
    """The first to end first. Certificates of several hosts that end on the same day share a row."""
    rows: dict[tuple[str, str, str, str], list[str]] = {}
    for one in state.certificates:
        end = f"{one.end:%Y-%m-%d}" if one.end else "unreadable"
        rows.setdefault((end, _days(one, state), one.purpose, one.path), []).append(one.host)
    lines = []
    if rows:
        heading = ("EXPIRES", "DAYS", "CERTIFICATE OF", "FILE", "ON")
        lines = table([heading, *((*row, hosts_text(sorted(hosts))) for row, hosts in rows.items())], style)
    elif not state.problems:
        lines = ["There are no certificates: the platform is not installed yet (`mlops-infra up`)."]
    if any(one.is_renewed and one.end and one.end < state.at + BEFORE_END for one in state.certificates):
        lines += ["", f"{style.warn('expires soon:')} `mlops-infra certs renew` renews them"]
    return joined([*lines, *problems_text(state.problems, style)])


def state_shape(state: CertificateState) -> dict[str, Any]:
    """docs/reference/json.md, `certs status`."""
    return {
        "certificates": [
            {
                "host": one.host,
                "path": one.path,
                "of": one.purpose,
                "ends": one.end.isoformat() if one.end else None,
                "days": int(_days(one, state)) if one.end else None,
            }
            for one in state.certificates
        ],
        "problems": [{"host": p.host, "brief": p.brief, "remedy": p.remedy} for p in state.problems],
    }


def renew_views() -> dict[type, View]:
    """How the terminal prints the steps of `certs renew`. The plan's notes are about versions and add-ons."""
    return {
        Proposal: as_text(lambda proposal, style: plan_text(replace(proposal.plan, notes=()), style)),
        Renewed: as_text(_renewed_text),
    }


def renewed_shape(done: Renewed) -> dict[str, Any]:
    """docs/reference/json.md, `certs renew`."""
    return {
        "exit_code": int(done.exit_code),
        "results": results_shape(done.run.results),
        "kubeconfig": str(done.kubeconfig.path) if done.kubeconfig else None,
        **state_shape(done.state),
    }


def _renewed_text(done: Renewed, style: Style) -> str:
    first = next((one for one in done.state.certificates if one.is_renewed and one.end), None)
    until = f"the first one expires on {first.end:%Y-%m-%d} ({first.host}: {first.path})" if first else ""
    lines = [results_text(done.run.results, style)]
    if done.exit_code is not ExitCode.DONE:
        lines.append(f"Full log: {done.run.directory}. `mlops-infra certs renew` continues from here.")
    elif done.run.changed:
        lines.append(f"{style.good('renewed')} and in use: {until}")
    else:
        lines.append(f"Nothing to do: {until}. `--all` renews them anyway.")
    if done.kubeconfig and done.kubeconfig.source:
        lines.append(f"{style.good('renewed')} {done.kubeconfig.path}")
    return joined([line for line in lines if line])


def _days(one: Certificate, state: CertificateState) -> str:
    """Days left, rounded down: negative for a certificate that has ended."""
    return str((one.end - state.at).days) if one.end else ""
