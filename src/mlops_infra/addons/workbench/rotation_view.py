"""The output of `access rotate`."""

from __future__ import annotations

from typing import Any

from mlops_infra.addons.workbench.rotation import Rotated, Rotation
from mlops_infra.terminal.console import Style

__all__ = ["rotated_shape", "rotated_text", "rotation_text"]


def rotation_text(planned: Rotation, style: Style) -> str:
    lines = [
        f"In {style.strong(', '.join(planned.namespaces))}:",
        "· Served models and schedules get new logins for MLflow and S3. For that, endpoints restart without a pause.",
    ]
    for endpoint in planned.endpoints:
        start = f"· The callers of {endpoint.full_name} ({', '.join(endpoint.callers)})"
        if planned.withdraws:
            lines.append(f"{start} get new keys. {style.warn('Their requests fail until they use them.')}")
        elif endpoint.can_keep_old_keys:
            lines.append(f"{start} get new keys. The old ones keep working until you withdraw them.")
        else:
            lines.append(f"{start} keep their keys: this endpoint cannot have a further one beside each.")
    for account in planned.accounts:
        if account.is_busy:
            lines.append(f"· The service account {account.full_name} keeps its tokens while pods use it.")
        else:
            lines.append(f"· All tokens of the service account {account.full_name} stop working.")
    return "\n".join(lines)


def rotated_text(done: Rotated, style: Style) -> str:
    planned, warning = done.rotation, style.warn("warning:")
    lines = ["The old logins of served models and schedules no longer work."]
    for endpoint in planned.endpoints:
        name = endpoint.name
        if endpoint.full_name in done.kept_keys:
            lines.append(
                f"{warning} {endpoint.full_name} has the same keys. Withdraw its old ones (`mlops key {name} --list`). "
                "Then run this again, or use --withdraw-keys."
            )
            continue
        if endpoint.full_name in done.unconfirmed_keys:
            lines.append(
                f"{warning} the old keys of {endpoint.full_name} may still work, and the new ones may not: a replica "
                "has not confirmed them. To restart it, with a pause: "
                f"kubectl -n {endpoint.namespace} delete pods -l {endpoint.selector}"
            )
        for caller in endpoint.callers:
            lines.append(f"Give {caller} its new key for {endpoint.full_name}: mlops key {name} --caller {caller}")
            if not planned.withdraws:
                lines.append(f"{warning} its old key works until you run: mlops key {name} --withdraw-old {caller}")
    lines += [
        f"{warning} {name} was not restarted: a new replica got no room, or did not get ready. If its program reads "
        "MLflow or S3, release it again: mlops serve --keep --replace"
        for name in done.not_restarted
    ]
    lines += [
        f"{warning} the tokens of {name} still work, because pods use that account. Run this again after them."
        for name in done.busy_accounts
    ]
    return "\n".join(lines)


def rotated_shape(done: Rotated) -> dict[str, Any]:
    """docs/reference/json.md, `access rotate`."""
    return {
        "namespaces": list(done.rotation.namespaces),
        "endpoints": [endpoint.full_name for endpoint in done.rotation.endpoints],
        "old_keys_withdrawn": done.rotation.withdraws and not done.unconfirmed_keys,
        "unconfirmed_keys": list(done.unconfirmed_keys),
        "kept_keys": list(done.kept_keys),
        "not_restarted": list(done.not_restarted),
        "busy_accounts": list(done.busy_accounts),
    }
