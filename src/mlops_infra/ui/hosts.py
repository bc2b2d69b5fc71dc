"""Hosts, their responses and their keys, as text and as JSON."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from mlops_infra.app.hosts import KeyState, Pinged, Ran, Shown
from mlops_infra.errors import InfraError
from mlops_infra.terminal.console import Style, columns, lines_of
from mlops_infra.terminal.errors import compose, error_shape
from mlops_infra.transport import Target

__all__ = [
    "keys_shape",
    "keys_text",
    "list_shape",
    "list_text",
    "output_line",
    "ping_shape",
    "ping_text",
    "ran_shape",
    "ran_text",
]


def _login(target: Target) -> str:
    through = f" through {target.bastion.user}@{target.bastion.address}" if target.bastion else ""
    return f"{target.user}@{target.address}:{target.port}{through}"


def list_text(hosts: Iterable[tuple[Target, str]]) -> str:
    return "\n".join(columns([(target.name, role, _login(target)) for target, role in hosts]))


def list_shape(hosts: Iterable[tuple[Target, str]]) -> dict[str, Any]:
    return {
        "hosts": [
            {"name": t.name, "role": role, "address": t.address, "port": t.port, "user": t.user, "sudo": t.sudo}
            for t, role in hosts
        ]
    }


def ping_text(found: Sequence[Pinged], style: Style) -> str:
    """A line per host, then the problems."""
    rows = [
        [
            p.target.name,
            _login(p.target),
            *(["ok", p.way, f"{p.round_trip_ms:.0f} ms"] if not p.problem else ["-", "", ""]),
        ]
        for p in found
    ]
    marked = [style.bad(line) if p.problem else style.good(line) for line, p in zip(columns(rows), found, strict=True)]
    return "\n".join([*marked, *_problems([p.problem for p in found], style)])


def ping_shape(found: Sequence[Pinged]) -> dict[str, Any]:
    return {
        "hosts": [
            {
                "name": p.target.name,
                "ok": p.problem is None,
                **(
                    {"way": p.way, "connect_ms": round(p.connect_ms, 1), "round_trip_ms": round(p.round_trip_ms, 1)}
                    if p.problem is None
                    else error_shape(p.problem)
                ),
            }
            for p in found
        ]
    }


def keys_text(found: Sequence[Shown], style: Style) -> str:
    """Fingerprints in the format of `ssh-keygen -lf`, to compare them on the machine itself."""
    rows = [
        [s.target.name, str(s.state), s.key.kind if s.key else "", s.key.fingerprint if s.key else ""] for s in found
    ]
    return "\n".join([*columns(rows), *_problems([s.problem for s in found], style)])


def keys_shape(found: Sequence[Shown]) -> dict[str, Any]:
    return {
        "hosts": [
            {
                "name": s.target.name,
                "state": str(s.state),
                **({"type": s.key.kind, "fingerprint": s.key.fingerprint} if s.key else {}),
                **({"expected": s.expected} if s.state is KeyState.CHANGED else {}),
                **(error_shape(s.problem) if s.problem else {}),
            }
            for s in found
        ]
    }


def output_line(host: str, line: str, style: Style) -> str:
    """A line of a command's output with its host. Programs like curl end lines with CR LF."""
    return f"{style.dim(host + ' |')} {line.removesuffix(chr(13))}"


def ran_text(found: Sequence[Ran], style: Style) -> str:
    """What was not printed during the run: stderr, exit codes other than 0, unreachable hosts."""
    lines = []
    for ran in found:
        if ran.reply is None and ran.problem is None:
            lines.append(f"{ran.target.name}: the command was not started")
        if ran.reply is not None:
            lines += [output_line(ran.target.name, line, style) for line in lines_of(ran.reply.stderr)]
            if ran.stopped:
                lines.append(style.bad(f"{ran.target.name}: the command was stopped"))
            elif ran.reply.rc:
                lines.append(style.bad(f"{ran.target.name}: exit code {ran.reply.rc}"))
    return "\n".join([*lines, *_problems([r.problem for r in found], style)])


def ran_shape(found: Sequence[Ran]) -> dict[str, Any]:
    return {
        "hosts": [
            {
                "name": r.target.name,
                **(
                    {"rc": r.reply.rc, "stdout": r.reply.stdout.decode("utf-8", "replace"), "stderr": r.reply.stderr}
                    if r.reply is not None
                    else {}
                ),
                **(error_shape(r.problem) if r.problem else {}),
            }
            for r in found
        ]
    }


def _problems(found: Iterable[InfraError | None], style: Style) -> list[str]:
    texts = [compose(problem, style) for problem in found if problem is not None]
    return ["", *texts] if texts else []
