"""Kernel modules and sysctls: the file that sets them at boot, and the current values."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from mlops_infra.core import Action, Change, Facts, KernelFeature, Kind, Probe, ReadText, Shell, Sysctl
from mlops_infra.resources.file import File
from mlops_infra.resources.text import quote, transition

__all__ = ["EARLIER_SYSCTLS", "KernelModules", "Sysctls"]

EARLIER_SYSCTLS = ReadText("/var/lib/mlops-infra/sysctls")
"""The values from before mlops-infra changed them, as lines `/proc/sys/PATH=VALUE`. They are restored when a key is no
longer declared."""
_EARLIER = re.compile(r"(/proc/sys/[A-Za-z0-9_./@-]+)=(.*)")

_HEADER = "# Written by mlops-infra; changes are overwritten.\n"

_FEATURES = {
    "overlay": "grep -qw overlay /proc/filesystems",
    "br_netfilter": "[ -e /proc/sys/net/bridge/bridge-nf-call-iptables ]",
    "nf_conntrack": "[ -e /proc/sys/net/netfilter/nf_conntrack_max ]",
}
"""Shell tests for the feature of a module that is built into the kernel: `modprobe` finds no file for it."""


@dataclass(frozen=True, slots=True)
class KernelModules:
    """Modules loaded now and at boot. A feature that is built into the kernel counts as loaded."""

    modules: tuple[str, ...]
    path: str = "/etc/modules-load.d/mlops-infra.conf"

    title = "kernel modules"

    @property
    def id(self) -> str:
        return f"kernel-modules:{self.path}"

    @property
    def _file(self) -> File:
        return File(self.path, _HEADER + "".join(f"{m}\n" for m in self.modules))

    @property
    def files(self) -> tuple[File, ...]:
        return (self._file,)

    def probes(self) -> frozenset[Probe[Any]]:
        return self._file.probes() | frozenset(KernelFeature(m) for m in self.modules)

    def diff(self, facts: Facts) -> Change | None:
        file = self._file.diff(facts)
        missing = [m for m in self.modules if facts.value(KernelFeature(m)) is not True]
        if not file and not missing:
            return None
        actions: list[Action] = list(file.actions) if file else []
        if missing:
            actions.append(Shell(f"load {', '.join(missing)}", "".join(_load(m) for m in missing)))
        reasons = [f"{', '.join(missing)} not loaded"] if missing else []
        reasons += [f"file {self.path}: {file.reason}"] if file else []
        diff = [transition(m, "not loaded", "loaded") for m in missing] + ([file.diff] if file and file.diff else [])
        return Change(
            self.id, self.title, Kind.UPDATE, "; ".join(reasons), tuple(actions), "\n".join(diff),
            wants=file.wants if file else frozenset(),
        )  # fmt: skip


def _load(module: str) -> str:
    name = quote(module)
    sign = _FEATURES.get(module, f"[ -d /sys/module/{quote(module.replace('-', '_'))} ]")
    return (
        f"modprobe {name} || {sign} || {{\n"
        f'  echo "neither a module nor a built-in feature: "{name}" (kernel $(uname -r))"\n  exit 1\n}}\n'
    )


@dataclass(frozen=True, slots=True)
class Sysctls:
    """Kernel settings with dotted keys, now and after a reboot. Keys in `skip` are neither written nor read.

    A key that is no longer declared gets back the value that it had before.
    """

    values: Mapping[str, str]
    skip: tuple[str, ...] = ()
    path: str = "/etc/sysctl.d/90-mlops-infra.conf"

    title = "kernel settings (sysctl)"

    @property
    def id(self) -> str:
        return f"sysctls:{self.path}"

    @property
    def wanted(self) -> dict[str, str]:
        return {k: _folded(v) for k, v in sorted(self.values.items()) if k not in self.skip}

    @property
    def _file(self) -> File:
        return File(self.path, _HEADER + "".join(f"{k} = {v}\n" for k, v in self.wanted.items()))

    @property
    def files(self) -> tuple[File, ...]:
        return (self._file,)

    def probes(self) -> frozenset[Probe[Any]]:
        return self._file.probes() | frozenset(Sysctl(k) for k in self.wanted) | {EARLIER_SYSCTLS}

    def diff(self, facts: Facts) -> Change | None:
        file = self._file.diff(facts)
        running = {k: facts.value(Sysctl(k)) for k in self.wanted}
        wrong = {k: v for k, v in self.wanted.items() if running[k] is None or _folded(running[k] or "") != v}
        earlier = self._undeclared(facts)
        if not file and not wrong and not earlier:
            return None
        actions: list[Action] = list(file.actions) if file else []
        if earlier:
            actions.append(Shell("restore kernel settings", "".join(_restore(p, v) for p, v in earlier.items())))
        if wrong:
            actions.append(Shell("set kernel settings", _SAVE + "".join(_set(k, v) for k, v in wrong.items())))
        reasons = [f"{', '.join(wrong)} differ{'s' if len(wrong) == 1 else ''}"] if wrong else []
        reasons += [f"{len(earlier)} no longer declared"] if earlier else []
        reasons += [f"file {self.path}: {file.reason}"] if file else []
        lines = [transition(k, running[k] if running[k] is not None else "(none)", v) for k, v in wrong.items()]
        lines += [f"{path}: → {value} (as before)" for path, value in earlier.items()]
        lines += [file.diff] if file and file.diff else []
        return Change(
            self.id, self.title, Kind.UPDATE, "; ".join(reasons), tuple(actions), "\n".join(lines),
            wants=file.wants if file else frozenset(),
        )  # fmt: skip

    def _undeclared(self, facts: Facts) -> dict[str, str]:
        """The earlier values, by path, of keys that are no longer declared."""
        found = _EARLIER.findall(facts.value(EARLIER_SYSCTLS) or "")
        managed = {Sysctl(key).path for key in (*self.values, *self.skip)}
        return {path: value for path, value in found if path not in managed and ".." not in path}


def _folded(value: str) -> str:
    return " ".join(str(value).split())


_SAVE = f"""\
save() {{
  grep -qsF -- "$1=" {EARLIER_SYSCTLS.path} && return 0
  mkdir -p -m 0700 {posixpath.dirname(EARLIER_SYSCTLS.path)}
  printf '%s=%s\\n' "$1" "$(cat "$1")" >>{EARLIER_SYSCTLS.path}
}}
"""


def _set(key: str, value: str) -> str:
    """It uses /proc/sys, because minimal images have no sysctl(8)."""
    path, unknown = quote(Sysctl(key).path), quote(f"{key}: this kernel has no such setting (module not loaded?)")
    return f"[ -e {path} ] || {{ echo {unknown}; exit 1; }}\nsave {path}\nprintf '%s\\n' {quote(value)} >{path}\n"


def _restore(path: str, value: str) -> str:
    forget = quote(f"\\|^{path}=|d")
    return (
        f"[ ! -e {quote(path)} ] || printf '%s\\n' {quote(value)} >{quote(path)}\n"
        f"sed -i {forget} {EARLIER_SYSCTLS.path}\n"
    )
