"""Text and JSON of an upgrade: its state, its plan and its result."""

from __future__ import annotations

from typing import Any

from mlops_infra.app.backup.create import NewBundle
from mlops_infra.app.json_shapes import results_shape
from mlops_infra.app.platform import Proposal
from mlops_infra.app.smoke.basic import SmokeResult
from mlops_infra.app.up import Converged
from mlops_infra.app.upgrade.apply import Upgraded
from mlops_infra.app.upgrade.plan import UpgradePlan
from mlops_infra.app.upgrade.state import UpgradeState
from mlops_infra.common.durations import duration_text
from mlops_infra.common.sizes import size_text
from mlops_infra.core.foreign_work import foreign_work_shape
from mlops_infra.engine.plan_json import plan_to_dict
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.terminal.console import Style, joined
from mlops_infra.terminal.errors import error_shape
from mlops_infra.ui.foreign_work import foreign_work_lines
from mlops_infra.ui.output import Output
from mlops_infra.ui.plan import hosts_text, overview_text, plan_text
from mlops_infra.ui.report import results_text, unfinished_text
from mlops_infra.ui.smoke import smoke_shape, smoke_text
from mlops_infra.ui.terminal import View, as_note, as_text

__all__ = [
    "plan_shape",
    "state_shape",
    "state_text",
    "upgrade_plan_text",
    "upgrade_views",
    "upgraded_shape",
]


def state_text(state: UpgradeState, style: Style) -> str:
    """The versions of cluster.yaml, of the control plane and of each kubelet."""
    width = max(map(len, ("control plane", *state.nodes)))
    rows = [("cluster.yaml", state.declared), ("control plane", state.configured or "unknown"), *state.nodes.items()]
    lines = [f"{name.ljust(width)}  {version or 'unknown'}" for name, version in rows]
    if state.unfinished:
        lines += [
            "",
            f"{style.warn('unfinished:')} the upgrade to {state.unfinished}; `mlops-infra upgrade apply` continues",
        ]
    return joined(lines)


def state_shape(state: UpgradeState) -> dict[str, Any]:
    return {
        "declared": state.declared,
        "control_plane": state.configured or None,
        "nodes": {name: version or None for name, version in state.nodes.items()},
        "unfinished": state.unfinished or None,
    }


def upgrade_plan_text(plan: UpgradePlan, style: Style) -> str:
    """The way to the wanted version, what must be fixed before, and what will be away for a moment."""
    if not plan.path and not plan.parts:
        return f"Nothing to do: Kubernetes is {plan.state.configured}, and all components are as in cluster.yaml."
    lines = []
    if plan.path:
        lines.append(style.strong(f"Kubernetes {' → '.join((plan.state.oldest, *plan.path))}"))
    lines += [style.strong(f"{_title(name)} {old} → {new}") for name, (old, new) in plan.parts.items()]
    if plan.state.unfinished:
        lines.append(f"{style.note('note:')} the upgrade to {plan.state.unfinished} was interrupted and continues")
    lines.append("")
    if plan.first_backed_up or not plan.path:
        known = f"; the newest here is from {plan.newest_backup:%Y-%m-%d %H:%M} UTC" if plan.newest_backup else ""
        when = plan.first_backed_up if plan.state.unfinished else "anything is changed"
        lines.append(f"  backup     a verified bundle, before {when}{known}")
    if plan.path:
        number, why = plan.at_once
        many = f": one first, then up to {number} at the same time" if number > 1 else ""
        lines += [
            "  prepare    packages and images on all nodes at the same time",
            "  masters    one after the other: out of the load balancer, kubeadm upgrade, kubelet, back in",
            f"  workers    the same, after their pods have moved to other nodes{many}",
            *([f"             {'one after the other' if number == 1 else 'not more'}: {why}"] if why else []),
        ]
    lines += [f"  check      up, smoke{', after each release' if len(plan.path) > 1 else ''}", ""]
    lines += _findings(plan, style)
    if plan.only_node:
        lines.append(f"No other node can run the pods of {plan.only_node}: they are down while it is upgraded.")
    elif plan.single_pod_workloads:
        each = " in each release" if len(plan.path) > 1 else ""
        lines.append(
            f"Not available{each} while their only pod moves, or while the node with their local volume is down:"
        )
        lines += [f"  {name}" for name in plan.single_pod_workloads]
    if plan.follow_up and not plan.follow_up.plan.is_empty:
        lines += ["", style.strong("Afterwards `up` changes:"), plan_text(plan.follow_up.plan, style)]
    elif plan.follow_up:
        lines += foreign_work_lines(plan.follow_up.plan.foreign_work, style)
    if plan.seconds_away:
        times = ", ".join(f"{duration_text(seconds)} ({role})" for role, seconds in plan.seconds_away.items())
        lines.append(f"In an earlier upgrade each node was out of service for about {times}.")
    return joined(lines)


def _findings(plan: UpgradePlan, style: Style) -> list[str]:
    lines = []
    for mark, found in ((style.bad("fix first:"), plan.refusals), (style.warn("warning:"), plan.warnings)):
        hosts: dict[tuple[str, str, str], list[str]] = {}
        for one in found:
            hosts.setdefault((one.brief, one.cause, one.remedy), []).extend([one.host] if one.host else [])
        for (brief, cause, remedy), names in hosts.items():
            lines.append(f"{mark} {style.strong(f'{hosts_text(names)}: {brief}' if names else brief)}")
            lines += [f"  {style.dim('do:')} {remedy}"] if remedy else []
            lines += [f"  {style.dim('why:')} {cause}"] if cause else []
    for obstacle in plan.obstacles:
        finding, where = obstacle.finding, f"{obstacle.host}: " if obstacle.host else ""
        lines.append(f"{style.bad('fix first:')} {style.strong(where + finding.brief)}  {style.dim(obstacle.check)}")
        lines += [f"  {line}" for line in finding.evidence.splitlines()]
        lines += [f"  {style.dim('do:')} {finding.remedy}"] if finding.remedy else []
    return lines


def _title(component: str) -> str:
    return component.replace("_", "-")


def plan_shape(plan: UpgradePlan) -> dict[str, Any]:
    return {
        "from": plan.state.oldest,
        "path": list(plan.path),
        "components": {name: {"from": old, "to": new} for name, (old, new) in plan.parts.items()},
        "unfinished": plan.state.unfinished or None,
        "obstacles": [
            *(
                {"check": "preflight", "host": f.host, "brief": f.brief, "remedy": f.remedy}
                | ({"evidence": f.cause} if f.cause else {})
                for f in plan.refusals
            ),
            *(
                {"check": one.check, "host": one.host, "brief": one.finding.brief, "remedy": one.finding.remedy}
                | ({"evidence": one.finding.evidence} if one.finding.evidence else {})
                for one in plan.obstacles
            ),
        ],
        "warnings": [{"host": f.host, "brief": f.brief, "remedy": f.remedy} for f in plan.warnings],
        "newest_backup": plan.newest_backup.isoformat() if plan.newest_backup else None,
        "afterwards": plan_to_dict(plan.follow_up.plan) if plan.follow_up else None,
        "foreign_work": foreign_work_shape(plan.follow_up.plan.foreign_work or ()) if plan.follow_up else None,
        "bare_pods": list(plan.bare_pods),
        "single_pod_workloads": list(plan.single_pod_workloads),
        "workers_at_once": plan.at_once.workers,
        "seconds_away": {role: round(seconds, 1) for role, seconds in plan.seconds_away.items()},
    }


def upgrade_views(*, verbose: int) -> dict[type, View]:
    """How the terminal prints the steps of `upgrade apply`."""

    def proposal(out: Output, proposal: Proposal) -> None:
        text = (
            plan_text(proposal.plan, out.style, all_lines=True) if verbose else overview_text(proposal.plan, out.style)
        )
        out.text("\n" + text)

    def converged(done: Converged, style: Style) -> str:
        return results_text(done.run.results, style)

    return {
        UpgradePlan: as_text(upgrade_plan_text),
        NewBundle: as_note(lambda done, style: f"{style.good('backup')} {done.bundle}  {size_text(done.size)}"),
        Proposal: proposal,
        RunResult: as_text(lambda run, style: results_text(run.results, style)),
        Converged: as_text(converged),
        SmokeResult: as_text(smoke_text),
        Upgraded: as_text(_upgraded_text),
    }


def upgraded_shape(done: Upgraded) -> dict[str, Any]:
    smoke = done.smoke
    run = done.stopped or (done.converged.run if done.converged else None)
    return {
        "exit_code": int(done.exit_code),
        "plan": plan_shape(done.plan),
        "backup": str(done.backup.bundle) if done.backup else None,
        "finished": {version: round(seconds, 1) for version, seconds in done.finished.items()},
        "results": results_shape(run.results) if run else [],
        "smoke": None if smoke is None else error_shape(smoke) if isinstance(smoke, InfraError) else smoke_shape(smoke),
    }


def _upgraded_text(done: Upgraded, style: Style) -> str:
    lines = [
        f"{style.good('upgraded')} to {version} in {duration_text(took)}" for version, took in done.finished.items()
    ]
    if done.stopped is not None:
        lines += [
            f"{style.bad('stopped')} on the way to {done.left[0]}; full log: {done.stopped.directory}",
            unfinished_text(done.stopped.exit_code, "`mlops-infra upgrade apply`"),
        ]
    elif done.converged is not None and done.converged.exit_code is not ExitCode.DONE:
        lines.append("What depends on the version is not finished: `mlops-infra up` continues.")
    elif done.left:
        lines += [
            f"{style.bad('stopped')} before {done.left[0]}: the smoke test has not passed",
            f"Fix what is listed above; `mlops-infra upgrade apply --to {done.left[-1]}` continues from here.",
        ]
    else:
        lines += [f"{style.good('upgraded')} {_title(name)} to {new}" for name, (_, new) in done.plan.parts.items()]
    return joined(lines)
