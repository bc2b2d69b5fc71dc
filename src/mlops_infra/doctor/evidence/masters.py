"""Reading what a master reports of its control plane."""

from __future__ import annotations

from mlops_infra.doctor.probes import ScriptOutput, control_plane, output_of
from mlops_infra.doctor.view import View

__all__ = ["MASTER", "is_ready", "master_lines", "own_server"]

MASTER = frozenset({"master"})


def own_server(view: View, host: str) -> tuple[bool | None, str]:
    """Whether a master's own API server is ready, and its response."""
    lines = master_lines(view, host)
    if lines is None:
        return None, ""
    answer = lines.get("own", ())
    return is_ready(answer), "\n".join((*answer, *lines.get("kube-apiserver-log", ())))


def is_ready(lines: tuple[str, ...]) -> bool:
    return any(line.startswith("HTTP/") and " 200" in line for line in lines)


def master_lines(view: View, host: str) -> ScriptOutput | None:
    return output_of(view.facts(host), control_plane(view.cluster.host_named(host)))
