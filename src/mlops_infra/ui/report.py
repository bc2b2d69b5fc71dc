"""The final report of a run, the state of the platform, and tables."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from mlops_infra.app.site.runs import PastRun
from mlops_infra.app.status import Backend, Balancer, Node, Status
from mlops_infra.common.text import count_of
from mlops_infra.core import API, Outcome, StepId, StepResult
from mlops_infra.errors import ExitCode
from mlops_infra.terminal.console import Style, joined, table
from mlops_infra.ui.foreign_work import foreign_work_lines
from mlops_infra.ui.plan import hosts_text, problem_lines, problems_text
from mlops_infra.ui.progress import NOT_RUN

__all__ = [
    "PARTS",
    "results_text",
    "runs_text",
    "status_text",
    "unfinished_text",
]

PARTS = ("nodes", "lb", "etcd", "access")
_GOOD = (Outcome.OK, Outcome.CHANGED)
_PHASES_SHOWN = 4


def status_text(status: Status, style: Style, parts: Iterable[str] = PARTS, roles: Iterable[str] = ()) -> str:
    """The state of the platform with its notes, or of some `parts` of it. `roles` selects the nodes."""
    wanted, only = set(parts), set(roles)
    lines: list[str] = []
    if "nodes" in wanted:
        lines += [style.strong(status.cluster), f"versions   {_versions(status)}"]
        lines += [f"endpoint   https://{status.endpoint} at {status.endpoint_address}", ""]
        lines += _nodes([n for n in status.nodes if not only or n.role in only], style)
        lines += [style.warn(f"orphan: node {name} is not in cluster.yaml") for name in status.orphans]
        lines += foreign_work_lines(status.foreign_work, style)
    if "lb" in wanted and status.lb:
        lines += ["", *_balancers(status.lb, style)]
    if "etcd" in wanted and any(m.member is not None for m in status.etcd):
        members = [m.name for m in status.etcd if m.member]
        lines += ["", f"etcd       members on {hosts_text(members) or 'no master'}"]
    if "access" in wanted:
        lines += [f"kubeconfig {status.kubeconfig or 'not fetched yet (`mlops-infra kubeconfig`)'}"]
        for balancer in status.lb:
            lines.append(
                f"statistics {balancer.stats_url}  user {status.stats_user}, password in {status.stats_password_in}"
            )
        for label, (url, command) in status.links.items():
            lines += [f"{label:11}{url}" + f"  user and password: `{command}`" * bool(command)] if url else []
    lines += problems_text(status.problems, style)
    if wanted == set(PARTS):
        lines += [f"{style.note('note:')} {note}" for note in status.notes]
    return joined(lines).strip("\n")


def _versions(status: Status) -> str:
    """Those of cluster.yaml, without a containerd that no node runs: they may keep their distribution's."""
    versions = dict(status.versions)
    runtimes = {node.runtime for node in status.nodes}
    if all(runtimes) and f"containerd://{versions.get('containerd')}" not in runtimes:
        versions.pop("containerd", None)
    return ", ".join(f"{name} {version}" for name, version in versions.items())


def _nodes(nodes: Sequence[Node], style: Style) -> list[str]:
    rows = [("NODE", "ROLE", "ADDRESS", "STATE", "KUBELET", "RUNTIME", "OS")]
    rows += [(n.name, n.role, n.address, _state(n), n.kubelet, n.runtime, n.os) for n in nodes]
    return table(rows, style)


def _state(node: Node) -> str:
    if node.there is None:
        return "unknown"
    if not node.there:
        return "not joined"
    if node.maintenance:
        return "Maintenance"
    return "Ready" if node.ready else "NotReady"


def _balancers(balancers: Sequence[Balancer], style: Style) -> list[str]:
    rows = [("BALANCER", "ADDRESS", "HAPROXY", "SERVERS UP")]
    rows += [(b.name, b.address, b.haproxy, _backends(b.backends)) for b in balancers]
    return table(rows, style)


def _backends(backends: Sequence[Backend]) -> str:
    """`api 1/3 (down: m2; maintenance: m3), ingress-http 0/3`: names the servers that are down unless all of a backend
    are."""
    servers: dict[str, list[Backend]] = {}
    for one in backends:
        servers.setdefault(one.backend, []).append(one)
    parts = []
    for name, members in servers.items():
        up = sum(m.status == "UP" for m in members)
        down = [m.server for m in members if m.status not in ("UP", "MAINT")]
        away = [m.server for m in members if m.status == "MAINT"]
        why = [f"{word}: {' '.join(names)}" for word, names in (("down", down), ("maintenance", away)) if names]
        named = f" ({'; '.join(why)})" if why and (up or away) else ""
        parts.append(f"{name} {up}/{len(members)}{named}")
    return ", ".join(parts)


def results_text(results: Sequence[StepResult], style: Style) -> str:
    """The result of a run: failures, grouped by cause, and the number of changes."""
    failed: dict[tuple[str, ...], list[StepId]] = {}
    unreachable: dict[tuple[str, ...], list[str]] = {}
    not_run: dict[str, list[StepId]] = {}
    for r in results:
        if r.outcome in NOT_RUN:
            not_run.setdefault(f"{r.outcome}: {r.brief}", []).append(r.id)
        elif r.outcome is Outcome.UNREACHABLE:
            unreachable.setdefault((r.brief or "unreachable", "", r.cause, r.remedy), []).append(r.id.host)
        elif r.outcome not in _GOOD:
            message = (r.brief or str(r.outcome), r.details, r.cause, r.remedy)
            failed.setdefault(message, []).append(r.id)
    lines: list[str] = []
    for key, steps in failed.items():
        # A batch holds several phases of a host: they have the same error.
        phases, hosts = (list(dict.fromkeys(names)) for names in zip(*steps, strict=True))
        lines += problem_lines("failed:", f"{', '.join(phases)} on {hosts_text(hosts)}", key, style)
    for key, hosts in unreachable.items():
        lines += problem_lines("unreachable:", hosts_text(list(dict.fromkeys(hosts))), key, style)
    for why, steps in not_run.items():
        phases, hosts = (list(dict.fromkeys(names)) for names in zip(*steps, strict=True))
        what = ", ".join(phases) if len(phases) <= _PHASES_SHOWN else f"{phases[0]} and {len(steps) - 1} later steps"
        lines.append(f"{style.warn('not done:')} {what} on {hosts_text(hosts)} ({why})")
    changed = [r for r in results if r.outcome is Outcome.CHANGED]
    if changed:
        count = sum(len(r.changed) for r in changed)
        changed_hosts = {r.id.host for r in changed} - {API}
        where = f"on {count_of(len(changed_hosts), 'host')}" if changed_hosts else "in the cluster"
        lines.append(f"Changed {count_of(count, 'thing')} {where}.")
    return joined(lines)


def unfinished_text(code: ExitCode, command: str = "the same command") -> str:
    """The last line of a command that has stopped early. After Ctrl-C there may be nothing to fix."""
    if code is ExitCode.INTERRUPTED:
        return f"Interrupted: run {command} again. It continues from here."
    return f"Not finished: fix what is listed above, then run {command} again. It continues from here."


def runs_text(runs: Sequence[PastRun], style: Style) -> str:
    if not runs:
        return "No runs yet."
    return "\n".join(table([("RUN", "STARTED (UTC)", "OUTCOME"), *((r.id, r.started, r.outcome) for r in runs)], style))
