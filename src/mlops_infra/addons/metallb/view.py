"""The state of MetalLB and changes of its pools, as text and as JSON."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from mlops_infra.addons.metallb.addresses import PoolChange
from mlops_infra.addons.metallb.set_pool import PoolSet
from mlops_infra.addons.metallb.state import BalancedService, MetallbState, PoolState
from mlops_infra.terminal.console import Style, table

__all__ = ["change_shape", "change_text", "pool_set_shape", "pool_set_text", "state_shape", "state_text"]


def state_text(state: MetallbState, style: Style) -> str:
    """Pools, Services, and the health of MetalLB's components."""
    if not state.known:
        return "No API server responds: the state of MetalLB is unknown."
    if not state.installed:
        return "MetalLB is not installed (`mlops-infra metallb apply`)."
    lines: list[str] = []
    if state.pools:
        rows = [("POOL", "ADDRESSES", "USED", "FREE", "")]
        rows += [(p.name, ", ".join(p.ranges), str(p.used), str(p.free), _remark(p)) for p in state.pools]
        lines += [*table(rows, style), ""]
    else:
        missing = "no pool: Services of type LoadBalancer get no address (`mlops-infra metallb set-pool RANGE`)"
        lines += [style.warn(missing), ""]
    if state.services:
        who = [("SERVICE", "ADDRESS", "ANNOUNCED BY")]
        who += [(s.full_name, ", ".join(s.addresses) or "pending", s.node or "-") for s in state.services]
        lines += [*table(who, style), ""]
    ready = [node for node, is_ready in state.speakers.items() if is_ready]
    not_ready = [node for node, is_ready in state.speakers.items() if not is_ready]
    lines += [
        f"controller  {'ready' if state.controller else style.bad('not ready')}",
        f"webhook     {style.bad(state.webhook) if state.webhook else 'ready'}",
        f"speakers    {len(ready)} of {len(state.speakers)} ready"
        + (style.bad(f" (not: {', '.join(not_ready)})") if not_ready else ""),
    ]
    return "\n".join(lines)


def _remark(pool: PoolState) -> str:
    return "not announced" if not pool.announced else "" if pool.auto_assign else "on request"


def state_shape(state: MetallbState) -> dict[str, Any]:
    """docs/reference/json.md, `metallb status`."""
    return {
        "known": state.known,
        "installed": state.installed,
        "pools": [
            {
                "name": p.name,
                "ranges": list(p.ranges),
                "size": p.size,
                "used": p.used,
                "free": p.free,
                "announced": p.announced,
                "auto_assign": p.auto_assign,
            }
            for p in state.pools
        ],
        "services": _services(state.services),
        "controller": state.controller,
        "webhook": {"serves": state.known and not state.webhook, "problem": state.webhook},
        "speakers": [{"node": node, "ready": ready} for node, ready in state.speakers.items()],
    }


def change_text(change: PoolChange, style: Style) -> str:
    """Old and new ranges, and the effect on each Service."""
    lines = [f"{style.strong(change.pool)}: {', '.join(change.before) or 'none'} → {', '.join(change.after)}"]
    lines += [f"  keeps      {s.full_name}  {', '.join(s.addresses)}" for s in change.keep]
    lines += [style.bad(f"  loses      {s.full_name}  {', '.join(s.addresses)}") for s in change.lose]
    lines += [f"  gets one   {s.full_name}" for s in change.waiting]
    lines += [f"{style.note('note:')} {note}" for note in change.notes]
    return "\n".join(lines)


def change_shape(change: PoolChange) -> dict[str, Any]:
    """docs/reference/json.md, `metallb set-pool`."""
    return {
        "pool": change.pool,
        "before": list(change.before),
        "after": list(change.after),
        "keep": _services(change.keep),
        "lose": _services(change.lose),
        "waiting": _services(change.waiting),
        "notes": list(change.notes),
    }


def _services(services: Iterable[BalancedService]) -> list[dict[str, Any]]:
    return [
        {
            "namespace": s.namespace,
            "name": s.name,
            "addresses": list(s.addresses),
            "ports": list(s.ports),
            "pool": s.pool,
            "node": s.node,
        }
        for s in services
    ]


def pool_set_text(done: PoolSet, style: Style) -> str:
    """MetalLB's state after the change; empty if the run did not finish."""
    return "\n" + state_text(done.state, style) if done.state else ""


def pool_set_shape(done: PoolSet) -> dict[str, Any]:
    run = done.converged.run
    shape = {"change": change_shape(done.change), "exit_code": int(run.exit_code), "run": run.run_id}
    return {**shape, "metallb": state_shape(done.state)} if done.state else shape
