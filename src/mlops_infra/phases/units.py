"""The systemd services and timers that phases put on hosts."""

from __future__ import annotations

from mlops_infra.core import Resource
from mlops_infra.resources import File, Missing, UnitState, daemon_reload, restart_unit

__all__ = ["no_timer", "running_service", "running_timer"]

_UNITS = "/etc/systemd/system"


def running_service(unit: str, text: str) -> tuple[Resource, ...]:
    """Returns a unit that is enabled and runs. A change of its text restarts it."""
    file = File(f"{_UNITS}/{unit}", text, notifies=(daemon_reload(), restart_unit(unit)))
    return file, UnitState(unit, enabled=True, active=True)


def running_timer(name: str, service: str, timer: str) -> tuple[Resource, ...]:
    """Returns NAME.service and NAME.timer with these texts. The timer is enabled and runs."""
    return (
        File(f"{_UNITS}/{name}.service", service, notifies=(daemon_reload(),)),
        File(f"{_UNITS}/{name}.timer", timer, notifies=(daemon_reload(),)),
        UnitState(f"{name}.timer", enabled=True, active=True),
    )


def no_timer(name: str) -> tuple[Resource, ...]:
    """Returns what stops and removes NAME.timer, and then its service."""
    return tuple(Missing(f"{_UNITS}/{name}.{kind}", notifies=(daemon_reload(),)) for kind in ("timer", "service"))
