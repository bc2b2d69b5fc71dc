"""The parts of a platform, as `up --only`, `plan --only` and `status` name them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

import typer

from mlops_infra.cli.allow import WHOLE_PLATFORM, Allowed
from mlops_infra.errors import UsageError

__all__ = ["ONLY", "PARTS", "Part", "part_named", "selected"]


@dataclass(frozen=True, slots=True)
class Part:
    """A part of the platform: its phases, and the sections and node roles of the report after a run."""

    phases: frozenset[str]
    shows: tuple[str, ...] = ()
    roles: tuple[str, ...] = ()
    status_of: str = ""
    """The group whose `status` shows it, if that has another name."""


_INGRESS = frozenset({"ingress", "lb", "client-address", "masters"})
"""HAProxy and the controller must agree on the PROXY protocol, and the masters renew the certificate."""
_MONITORING = _INGRESS | {"monitoring", "storage", "dns"}
"""Its pages are behind the ingress controller. A part with alerts or dashboards needs these phases too."""
_SHARED = frozenset({"shared", "shared-hosts"})
_FOLDERS = frozenset({"folders", "folders-hosts"})

PARTS = {
    "hosts": Part(frozenset({"hosts", "runtime"})),
    "lb": Part(frozenset({"lb"}), ("lb",)),
    "masters": Part(frozenset({"masters", "control-plane", "certificates"}), ("nodes", "etcd"), ("master",)),
    "workers": Part(frozenset({"workers"}), ("nodes",), ("worker",)),
    "network": Part(frozenset({"network"}), ("nodes",)),
    "policies": Part(_MONITORING | {"policies", "policies-hosts", "access"}, ("nodes",)),
    "metallb": Part(frozenset({"metallb"}), ("nodes",)),
    "ingress": Part(_INGRESS, ("nodes", "lb")),
    "storage": Part(frozenset({"storage"}), ("nodes",)),
    "metrics": Part(frozenset({"metrics"}), ("nodes",)),
    "monitoring": Part(_MONITORING, ("nodes",)),
    "logging": Part(_MONITORING | {"logging", "journals"}),
    "gpu": Part(_MONITORING | {"gpu", "gpu-hosts", "gpu-labels"}, ("nodes",)),
    "ml": Part(
        _MONITORING
        | _FOLDERS
        | {"ml", "ml-hosts", "queue", "workbench", "workbench-hosts", *_SHARED, "access", "volumes"}
    ),
    "queue": Part(_MONITORING | {"queue", "access"}, status_of="ml"),
    "shared": Part(_MONITORING | _SHARED | {"access"}, status_of="ml"),
    # The phase `hosts` removes the service from a node that has lost its last folder.
    "folders": Part(_MONITORING | _FOLDERS | {"access", "hosts"}, status_of="ml"),
    "workbench": Part(
        _MONITORING | _SHARED | {"workbench", "workbench-hosts", "ml", "ml-hosts", "access"}, status_of="ml"
    ),
    "addons": Part(frozenset({"addons"}), ("nodes",)),
    "access": Part(frozenset({"access"}), ("nodes",)),
    "security": Part(frozenset({"access", "firewall", "firewall-kept", "record"}), ("nodes",)),
    "backup": Part(frozenset({"backup", "volumes"})),
}

ONLY = typer.Option(
    [], "--only", metavar="PART", help=f"Only this part and what it needs (repeatable): {', '.join(PARTS)}."
)


def part_named(name: str) -> Part:
    """The part with this name. Raises UsageError if there is none."""
    if name not in PARTS:
        raise UsageError(f"The platform has no part `{name}`", remedy=f"Choose one of: {', '.join(PARTS)}.")
    return PARTS[name]


def selected(only: Iterable[str], allowed: Allowed, *, is_saved: bool) -> Part | None:
    """The values of `--only` as one part; None for the whole platform. `is_saved`: a plan is written or read."""
    parts = [part_named(name.strip()) for value in only for name in value.split(",")]
    if parts and is_saved:
        raise UsageError("--only cannot be combined with a saved plan", remedy="Leave one of them out.")
    for name in (name for name in WHOLE_PLATFORM if parts and allowed[name]):
        option = f"--{name.replace('_', '-')}"
        raise UsageError(f"{option} concerns the whole platform", remedy="Run the command without --only.")
    if len(parts) > 1:
        return Part(frozenset(phase for part in parts for phase in part.phases), ("nodes",))
    return parts[0] if parts else None
