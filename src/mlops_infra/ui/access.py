"""Access for people: the list, the result of granting and of revoking."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from datetime import datetime
from pathlib import Path
from typing import Any

from mlops_infra.app.access.grant import Granted, Revoked
from mlops_infra.app.access.leftovers import Leftovers
from mlops_infra.app.access.listing import Register
from mlops_infra.app.access.revoke import Revocation
from mlops_infra.app.access.runs import stop_commands
from mlops_infra.app.site.grant_record import Grant
from mlops_infra.common.durations import age_text
from mlops_infra.pod.contract.run_login import TICKET
from mlops_infra.terminal.console import Style, table

__all__ = [
    "client_shape",
    "client_text",
    "granted_shape",
    "granted_text",
    "register_shape",
    "register_text",
    "revocation_text",
    "revoked_shape",
    "revoked_text",
    "rotate_command",
]

REVOCABLE = ("All rights, at once, also before the certificate expires: `mlops-infra access revoke NAME|ID`",)
NOT_REVOCABLE = (
    "Certificates. Until it expires, a certificate still proves a user name. Without rights, that user can only read "
    "the API's version and its own permissions.",
    "Tokens of service accounts that an operator created. To revoke them, delete the service account "
    "(`kubectl get serviceaccounts -A`).",
    "The administrator's kubeconfig. It works until its certificate expires (`mlops-infra doctor` reports the date) "
    "or the cluster gets a new CA.",
)


def register_text(register: Register, style: Style) -> str:
    if not register.grants:
        return "Only the administrator has access. To grant access: `mlops-infra access kubeconfig --for NAME`"
    rows: list[Sequence[str]] = [("NAME", "ROLE", "ID", "STATE", "EXPIRES (UTC)", "NAMESPACES", "GRANTED BY")]
    for one in register.grants:
        namespaces = f"team {one.team}" if one.team else ", ".join(one.namespaces)
        rows.append((one.name, one.role, one.id, _state(one, register.at), _at(one.expires), namespaces, one.issued_by))
    lines = table(rows, style)
    lines += [
        f"{style.warn('warning:')} the ML logins of {one.name} may still work: mlops-infra access revoke {one.id}"
        for one in register.grants
        if one.is_partly_revoked
    ]
    lines += [
        f"{style.warn('warning:')} {doubt}: mlops-infra access revoke {one.id}"
        for one in register.grants
        if (doubt := _doubt(one, register.teams))
    ]
    lines += ["", style.strong("What can be revoked")]
    lines += [f"  {text}" for text in REVOCABLE]
    lines += [style.strong("What cannot be revoked")]
    return "\n".join([*lines, *(f"  {text}" for text in NOT_REVOCABLE)])


def _doubt(one: Grant, teams: Sequence[str]) -> str:
    if one.team and one.team not in teams:
        return f"the team {one.team} has left cluster.yaml, so `up` suspends the grant of {one.name}. To end it"
    taken = ", ".join(name for name in one.namespaces if name in teams)
    if one.team or not taken:
        return ""
    return f"{one.name} can {_verb_of(one)} {taken} by a grant from before the team, until the next `up`. To end it"


def _verb_of(one: Grant) -> str:
    return "deploy in" if one.role == "operator" else "read"


def register_shape(register: Register) -> dict[str, Any]:
    """docs/reference/json.md, `access list`."""
    return {
        "grants": [
            {**_shape(g), "expired": g.has_expired(register.at), "partly_revoked": g.is_partly_revoked}
            for g in register.grants
        ]
    }


def granted_text(done: Granted, style: Style) -> str:
    one = done.grant
    where = f", and can {_verb_of(one)} {', '.join(one.namespaces)}" if one.namespaces else ""
    where = f", in the team {one.team}" if one.team else where
    article = "an" if one.role[0] in "aeiou" else "a"
    lines = [
        f"{style.strong(one.name)} is {article} {one.role} until {_at(one.expires)} UTC{where}.",
        f"kubeconfig {done.path}",
    ]
    for logins in done.logins:
        lines.append(f"logins     {logins.path}   (in bash or zsh: . FILE)")
        lines += [f"with       {path}" for path in logins.others]
    if done.shorter:
        lines.append(f"{style.note('note:')} the cluster does not sign certificates for a longer time")
    lines += [
        f"{style.warn('warning:')} namespace {name} enforces no Pod Security level: {one.name} can start a pod "
        "that is root on its node. `mlops-infra docs access` describes how to prevent it"
        for name in done.open
    ]
    what = (
        "files contain the private key and passwords: send them"
        if done.logins
        else "file contains the private key: send it"
    )
    lines.append(f"The {what} like a password, and keep no copy.")
    return "\n".join(lines)


def granted_shape(done: Granted) -> dict[str, Any]:
    logins = {"logins": str(done.logins[0].path)} if done.logins else {}
    return {
        **_shape(done.grant),
        "kubeconfig": str(done.path),
        "server": done.server,
        "open": list(done.open),
        **logins,
    }


def client_text(wheel: Path) -> str:
    return "\n".join(
        (
            f"client     {wheel}",
            "This file holds no secret. To install `mlops` from it, run this in the folder that has it:",
            f"  {_install_command(wheel)}",
        )
    )


def client_shape(wheel: Path) -> dict[str, Any]:
    return {"client": str(wheel), "install_client": _install_command(wheel)}


def _install_command(wheel: Path) -> str:
    """Returns a line for any shell of Linux, macOS and Windows. With `./`, no installer takes the name for PyPI's."""
    return f"uv tool install ./{wheel.name}"


def revoked_text(done: Revoked, style: Style) -> str:
    if not done.revoked:
        return "There is nothing to revoke."
    left = " at the API, and stays listed until its ML logins are gone: run this again" if done.problem else " anymore"
    lines = [f"{style.strong(g.name)} ({g.role}, {g.id}) has no rights{left}." for g in done.revoked]
    lines += [
        f"{style.note('note:')} the certificate of {g.name} ({g.id}) is valid until {_at(g.expires)} UTC, for a user "
        "without rights"
        for g in done.still_valid
    ]
    lines += [
        f"{style.warn('warning:')} {user} can still read pods: another binding gives rights to this user or its group "
        "(`kubectl get clusterrolebindings,rolebindings -A -o wide`)"
        for user in done.rights_left
    ]
    lines += [
        f"{style.warn('warning:')} the copy destination {place} has no note of this, so a restore from another "
        "workstation could bring the grant back. When it responds: mlops-infra backup copy"
        for place in done.unaware_copies
    ]
    lines += _run_lines(done, style)
    if done.leftovers is None:
        lines.append(
            f"{style.warn('warning:')} what they could still use cannot be listed: their runs, the keys of endpoints, "
            "the login of served models, and tokens. `mlops-infra docs access` says how to replace these"
        )
    for leftovers in done.leftovers or ():
        lines += _leftover_lines(leftovers, style)
    return "\n".join(lines)


def _run_lines(done: Revoked, style: Style) -> list[str]:
    if done.runs is None:
        return [
            f"{style.warn('warning:')} the runs of this access cannot be listed, and none was stopped. Their label "
            f"begins with the grant's id: kubectl get jobs -A -L {TICKET}"
        ]
    if not done.runs:
        return []
    ids = ", ".join(run.id for run in done.runs)
    if done.has_stopped_runs:
        return [f"These runs are being stopped: {ids}. `mlops ps` lists them until their files are saved."]
    return [
        f"{style.warn('warning:')} these runs of this access continue: {ids}. Their logins work whenever their person "
        "has another grant. If a grant was stolen, stop them:",
        *(f"  {command}" for command in stop_commands(done.runs)),
    ]


def rotate_command(team: str) -> str:
    return f"mlops-infra access rotate --team {team}" if team else "mlops-infra access rotate"


def _leftover_lines(left: Leftovers, style: Style) -> list[str]:
    lines = []
    if left.runs:
        ids = " ".join(left.runs)
        lines.append(
            f"  their runs continue, and are saved only after their end. A colleague can end them: mlops stop {ids}"
        )
    if left.schedules:
        names = " ".join(left.schedules)
        lines.append(
            f"  their schedules continue, with their code and their secrets. To remove them: mlops stop {names}"
        )
    if left.jobs:
        lines.append(
            f"  their Jobs continue. To stop them: kubectl -n {left.namespace} delete job {' '.join(left.jobs)}"
        )
    if left.secrets:
        lines.append(f"  the team's secrets {', '.join(left.secrets)}. A member replaces one: mlops secret set NAME")
    if left.webhooks:
        names = ", ".join(left.webhooks)
        lines.append(f"  the webhooks {names}, which may lead to them. A member sees their hosts with: mlops webhook")
    if left.endpoints:
        lines.append(f"  the keys of the endpoints {', '.join(left.endpoints)}")
    if left.accounts:
        lines.append(f"  tokens that they have made for the service accounts {', '.join(left.accounts)}")
    if left.has_serving_login:
        lines += [
            "  the login of served models, which reads MLflow and S3, and that of schedules, which also writes",
            "  other Secrets that they have read, such as the logins in their colleagues' runs",
            f"  To replace the keys, the tokens and these two logins: {rotate_command(left.team)}",
        ]
    elif left.accounts:
        lines.append(f"  To end these tokens, recreate the accounts: kubectl -n {left.namespace} get serviceaccounts")
    return [f"{style.warn('warning:')} in {left.namespace} they could still use:", *lines] if lines else []


def revoked_shape(done: Revoked) -> dict[str, Any]:
    return {
        "revoked": [_shape(g) for g in done.revoked],
        "certificates_still_valid": [g.id for g in done.still_valid],
        "rights_left": list(done.rights_left),
        "leftovers": None if done.leftovers is None else [asdict(left) for left in done.leftovers],
        "unaware_copies": list(done.unaware_copies),
        "runs": None if done.runs is None else [asdict(run) for run in done.runs],
        "runs_stopped": done.has_stopped_runs,
    }


def _shape(one: Grant) -> dict[str, Any]:
    return {
        "id": one.id,
        "name": one.name,
        "role": one.role,
        "user": one.user,
        "issued": one.issued.isoformat(),
        "expires": one.expires.isoformat(),
        "issued_by": one.issued_by,
        "namespaces": list(one.namespaces),
        **({"team": one.team} if one.team else {}),
    }


def _state(one: Grant, now: datetime) -> str:
    if one.is_partly_revoked:
        return "partly revoked"
    if one.has_expired(now):
        return "expired"
    return f"{age_text((one.expires - now).total_seconds())} left"


def _at(moment: datetime) -> str:
    return f"{moment:%Y-%m-%d %H:%M}"


def revocation_text(planned: Revocation, style: Style) -> str:
    del style
    return "\n".join(f"· {g.name}: {g.role}, {g.id}, until {_at(g.expires)} UTC" for g in planned.grants)
