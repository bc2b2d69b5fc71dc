"""Masters leave HAProxy while changed settings restart their API servers, so that no connection breaks.

`up` adds these phases to those of an installation where its plan has such a change. An external load balancer is not
told.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from dataclasses import replace

from mlops_infra.core import Phase, Plan, StepId
from mlops_infra.engine.rollout import RolloutOrder
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations.service import Reason
from mlops_infra.phases.lifecycle.outage import Outage, ids_of

__all__ = ["restarting_masters", "with_detours"]

_RUNTIME, _LB = "runtime", "lb"
_RESTARTED = {"static-pod:etcd", "static-pod:kube-apiserver"}
"""Changes with which the API server of a master is away for a moment: it uses the etcd member of its host."""


def restarting_masters(cluster: Cluster, plan: Plan) -> tuple[str, ...]:
    """The masters whose API servers the plan restarts; none where there is no other one to use meanwhile."""
    hosts = {s.id.host for s in plan.steps if _RESTARTED & {change.resource for change in s.changes}}
    masters = [host.name for host in cluster.hosts.masters]
    return tuple(name for name in masters if name in hosts) if len(masters) > 1 else ()


def with_detours(phases: Iterable[Phase], cluster: Cluster, plan: Plan, reached: Container[str]) -> tuple[Phase, ...]:
    """The phases of an installation, in which each of these masters waits until HAProxy sends it no new connections,
    and the next one until HAProxy uses it again. `reached`: the hosts that responded."""
    phases = tuple(phases)
    balancers = tuple(host for host in cluster.hosts.lb if host.name in reached)
    runtime = next(phase for phase in phases if phase.name == _RUNTIME)
    stages = RolloutOrder(runtime, (s.id for s in plan.steps if any(c.disruptive for c in s.changes))).stages
    masters = {host.name for host in cluster.hosts.masters}
    # A worker may be the first that is changed. If it fails, no master is touched.
    before = frozenset(step for stage in stages[:1] for step in stage if step.host not in masters)
    out, back, waits = list[Phase](), list[Phase](), dict[StepId, frozenset[StepId]]()
    for name in restarting_masters(cluster, plan) if balancers else ():
        host, restart = cluster.host_named(name), frozenset({StepId(_RUNTIME, name)})
        outage = Outage(cluster, host, Reason.RESTART, host, balancers)
        leaves, returns = outage.leave(before | {StepId(_LB, lb.name) for lb in balancers}), outage.back(restart)
        out, back = [*out, *leaves], [*back, *returns]
        waits[StepId(_RUNTIME, name)], before = ids_of(leaves), restart | ids_of(returns)
    steps = tuple(replace(step, needs=step.needs | waits.get(step.id, frozenset())) for step in runtime.steps)
    at = phases.index(runtime)
    return (*phases[:at], *out, replace(runtime, steps=steps), *back, *phases[at + 1 :])
