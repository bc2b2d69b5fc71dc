"""systemd units: enabled, running, masked; and the handlers that restart and reload them."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Any

from mlops_infra.core import ABSENT, Change, Facts, Handler, Kind, Probe, Shell, Unit, UnitFact
from mlops_infra.resources.text import quote, transition

__all__ = ["UnitState", "daemon_reload", "reload_unit", "restart_unit", "stop_unit_of"]

_ENABLED = frozenset({"enabled", "static", "alias", "indirect", "generated", "transient", "linked"})
"""UnitFileStates at which there is nothing (more) to enable."""
_NOT_ENABLED = frozenset({"", "disabled", "static", "masked", "masked-runtime", "indirect", "generated", "transient"})
_MASKED = frozenset({"masked"})
_UNIT_FILE = re.compile(r"/etc/systemd/system/([^/]+\.(?:service|timer|socket|path))")


def stop_unit_of(path: str) -> str:
    """The script that stops and disables the unit of this file; empty where it is no unit file.

    It has to run before the file is removed: afterwards `systemctl disable --now` fails and stops nothing.
    """
    found = _UNIT_FILE.fullmatch(path)
    if found is None:
        return ""
    unit = quote(found[1])
    return f"systemctl -q disable --now {unit} 2>/dev/null || :\nsystemctl reset-failed {unit} 2>/dev/null || :\n"


def daemon_reload() -> Handler:
    """systemd reads its unit files again; before any restart."""
    return Handler("daemon-reload", "systemctl daemon-reload\n", order=10, title="systemd reads its units again")


def restart_unit(name: str, *, order: int = 60, deadline: int = 120) -> Handler:
    """Restarts a unit once at the end of the batch; when it fails its status and log are in the output."""
    return Handler(f"restart:{name}", _with_log(name, "restart"), order, deadline, f"restart {name}")


def reload_unit(name: str, *, order: int = 50, deadline: int = 120) -> Handler:
    """Reloads a unit, or starts it when it does not run. Left out where the same batch restarts the unit."""
    return Handler(f"reload:{name}", _with_log(name, "reload-or-restart"), order, deadline, f"reload {name}")


@dataclass(frozen=True, slots=True)
class UnitState:
    """The wanted state of a unit. None: not checked. `masked` overrides the other two.

    `enabled` is satisfied by units that cannot be enabled (static, generated …). A unit in a crash loop does not
    count as active.
    """

    name: str
    enabled: bool | None = None
    active: bool | None = None
    masked: bool = False
    deadline: int = 120

    @property
    def id(self) -> str:
        return f"unit:{self.name}"

    @property
    def title(self) -> str:
        return f"unit {self.name}"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({Unit(self.name)})

    def diff(self, facts: Facts) -> Change | None:
        fact = facts.answer(Unit(self.name))
        if self.masked:
            return self._diff_masked(fact)
        if not isinstance(fact, UnitFact):
            if not self.enabled and not self.active:
                return None
            reason = "not there yet" if fact == ABSENT else "state not known"
            return self._change(Kind.CREATE, [reason], [], self._verbs(UnitFact("", "", "", "", needs_reload=True)))
        reasons, lines = self._differences(fact)
        if not reasons:
            return None
        return self._change(Kind.UPDATE, reasons, lines, self._verbs(fact))

    def _differences(self, fact: UnitFact) -> tuple[list[str], list[str]]:
        reasons, lines = [], []
        if fact.enabled in {"masked", "masked-runtime"} and (self.enabled or self.active):
            reasons.append("masked")
            lines.append(transition("state", fact.enabled, "unmasked"))
        elif self.enabled is not None and fact.enabled not in (_ENABLED if self.enabled else _NOT_ENABLED):
            wanted = "enabled" if self.enabled else "disabled"
            reasons.append(f"not {wanted}")
            lines.append(transition("enabled", fact.enabled or "(none)", wanted))
        if self.active is not None and _is_active(fact) is not self.active:
            reasons.append("not running" if self.active else "running")
            lines.append(transition("active", f"{fact.active} ({fact.sub})", "active" if self.active else "inactive"))
        if fact.needs_reload and (self.enabled or self.active):
            reasons.append("unit file changed on disk")
        return reasons, lines

    def _verbs(self, fact: UnitFact) -> list[str]:
        name, verbs = quote(self.name), []
        # A package of this batch may have done all this. A reload takes most of the time of this step, and each of
        # these commands would make one; with an init script beside the unit, `enable` makes two.
        if fact.enabled in {"", "masked", "masked-runtime"} and (self.enabled or self.active):
            unmask = f"systemctl -q --no-reload unmask {name}; changed=yes"
            verbs.append(f"case $(systemctl is-enabled {name} 2>&1) in masked*) {unmask} ;; esac")
        if self.enabled is not None and fact.enabled not in (_ENABLED if self.enabled else _NOT_ENABLED):
            verb = "enable" if self.enabled else "disable"
            change = f"systemctl -q --no-reload {verb} {name}; changed=yes"
            verbs.append(f'[ "$(systemctl is-enabled {name})" = {verb}d ] || {{ {change}; }}')
        if verbs:
            is_read = f"systemctl show -p NeedDaemonReload {name} | grep -qx NeedDaemonReload=no"
            verbs = ["changed=no", *verbs, f"[ $changed = no ] && {is_read} || systemctl daemon-reload"]
        elif fact.needs_reload:
            verbs = ["systemctl daemon-reload"]
        if self.active is not None and _is_active(fact) is not self.active:
            verbs.append(_with_log(self.name, "start").rstrip() if self.active else f"systemctl stop {name}")
        return verbs

    def _diff_masked(self, fact: object) -> Change | None:
        if isinstance(fact, UnitFact) and fact.enabled in _MASKED and not _is_active(fact):
            return None
        now = fact.enabled or fact.load if isinstance(fact, UnitFact) else "absent"
        reason = "running" if isinstance(fact, UnitFact) and fact.enabled in _MASKED else "not masked"
        name = quote(self.name)
        verbs = [f"systemctl -q mask {name}", f"systemctl stop {name} || :"]
        return self._change(Kind.UPDATE, [reason], [transition("state", now, "masked")], verbs)

    def _change(self, kind: Kind, reasons: list[str], lines: list[str], verbs: list[str]) -> Change:
        action = Shell(self.title, "\n".join(verbs) + "\n", self.deadline)
        return Change(self.id, self.title, kind, ", ".join(reasons), (action,), "\n".join(lines) or self._wanted())

    def _wanted(self) -> str:
        said = [("enabled" if self.enabled else "disabled")] if self.enabled is not None else []
        said += [("active" if self.active else "inactive")] if self.active is not None else []
        return transition("state", "?", ", ".join(said))


def _is_active(fact: UnitFact) -> bool:
    return fact.active in {"active", "reloading", "activating"} and fact.sub != "auto-restart"


def _with_log(name: str, verb: str) -> str:
    """A start or restart that prints the unit's status and last log lines when it fails."""
    unit = quote(name)
    words = f"systemctl --no-pager --full -n 0 status {unit} || :; journalctl --no-pager -q -n 30 -u {unit} || :"
    told = f"{{ {words}; exit 1; }}"
    return (
        f"systemctl reset-failed {unit} 2>/dev/null || :\n"
        f"systemctl {verb} {unit} || {told}\n"
        # systemd reports the start of a simple service before the program has read its configuration.
        f"case $(systemctl show -p Type {unit}) in *=simple|*=exec) sleep 0.5 ;; esac\n"
        f"! systemctl -q is-failed {unit} || {told}\n"
    )
