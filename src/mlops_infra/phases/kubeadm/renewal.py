"""New certificates for the masters: by a timer on each, and by `certs renew`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from typing import Any

from mlops_infra.core import Facts, OperationState, Phase, Probe, Resource, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import MASTER_PORT, Host
from mlops_infra.operations.certificates import Renewal, kubelet_certificate, renewal_script
from mlops_infra.operations.service import Reason
from mlops_infra.phases.lifecycle.outage import Outage, ids_of
from mlops_infra.render import render
from mlops_infra.resources import File, UnitState, daemon_reload, restart_unit

__all__ = [
    "BEFORE_END",
    "new_certificates_phase",
    "renewal_resources",
    "restart_phases",
    "restart_probes",
    "use_certificates_phase",
]

BEFORE_END = timedelta(days=60)
"""Certificates are renewed when they end within this time."""
_UNIT = "mlops-infra-renewal"
_SCRIPT = f"/usr/local/lib/mlops-infra/{_UNIT}"
_DAYS = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")


def renewal_resources(cluster: Cluster, host: Host) -> tuple[Resource, ...]:
    """The script and its weekly timer on a master. Masters have different days, so that two do not restart at once. A
    master that was off on its day makes up for it after its next boot."""
    week, day = divmod(cluster.hosts.masters.index(host), len(_DAYS))
    calendar = f"{_DAYS[day]} *-*-* {3 + week:02}:00:00 UTC"
    timer = f"{_UNIT}.timer"
    return (
        File(
            _SCRIPT, renewal_script(host.node_address, MASTER_PORT, BEFORE_END.days, _others(cluster, host)), mode=0o755
        ),
        File(
            f"/etc/systemd/system/{_UNIT}.service",
            render("certificates/renewal.service.j2", script=_SCRIPT),
            notifies=(daemon_reload(),),
        ),
        File(
            f"/etc/systemd/system/{timer}",
            render("certificates/renewal.timer.j2", calendar=calendar),
            notifies=(daemon_reload(), restart_unit(timer)),
        ),
        UnitState(timer, enabled=True, active=True),
    )


def new_certificates_phase(cluster: Cluster, hosts: Iterable[Host], limit: datetime) -> Phase:
    """On all hosts at the same time: nothing that works is restarted."""
    steps = []
    for host in hosts:
        is_master = host in cluster.hosts.masters
        kubelet = kubelet_certificate(host.name, host.name if is_master else cluster.hosts.masters[0].name)
        own = (_renewal(cluster, host, limit).renew(),) if is_master else ()
        steps.append(Step(_NEW, host.name, operations=(kubelet, *own)))
    return Phase(_NEW, "New certificates", tuple(steps))


def use_certificates_phase(cluster: Cluster, hosts: Iterable[Host], limit: datetime) -> Phase:
    """One master after the other. The first failure stops the rest; a master that does not respond is left out."""
    masters = [host for host in hosts if host in cluster.hosts.masters]
    before = frozenset(StepId(_NEW, host.name) for host in masters)
    steps: list[Step] = []
    for host in masters:
        needs = frozenset({StepId(_NEW, host.name)})
        use = _renewal(cluster, host, limit).use()
        steps.append(Step(_USE, host.name, operations=(use,), needs=needs, after=before))
        before |= {steps[-1].id}
    return Phase(_USE, "Use the new certificates", tuple(steps))


def restart_probes(cluster: Cluster, limit: datetime) -> dict[str, frozenset[Probe[Any]]]:
    """What `restart_phases` has to know, by host."""
    masters = {host.name: frozenset({_renewal(cluster, host, limit).look}) for host in cluster.hosts.masters}
    return {**{lb.name: frozenset() for lb in cluster.hosts.lb}, **masters}


def restart_phases(
    cluster: Cluster, hosts: Iterable[Host], limit: datetime, facts: Mapping[str, Facts]
) -> tuple[Phase, ...]:
    """After `use_certificates_phase`: one API server after the other leaves HAProxy, restarts and returns. The first
    failure stops the rest. `facts`: of the hosts that responded to `restart_probes`."""
    masters = [host for host in hosts if host in cluster.hosts.masters and host.name in facts]
    balancers = tuple(lb for lb in cluster.hosts.lb if lb.name in facts)
    before = frozenset(StepId(_USE, host.name) for host in masters)
    out, steps, back = list[Phase](), list[Step](), list[Phase]()
    for host in masters:
        restart = _renewal(cluster, host, limit).restart()
        outage = Outage(cluster, host, Reason.RESTART, host, balancers)
        # Every master returns: an interrupted run may have left it out of HAProxy after its restart.
        leaves = () if restart.status(facts[host.name]).state is OperationState.DONE else outage.leave(before)
        step = Step(_RESTART, host.name, operations=(restart,), needs=before | ids_of(leaves))
        returns = outage.back(frozenset({step.id}))
        out, steps, back = [*out, *leaves], [*steps, step], [*back, *returns]
        before = step.needs | {step.id} | ids_of(returns)
    # Of two masters neither could ever restart. etcd keeps running, and the script asks the other API server.
    return (
        *out,
        Phase(_RESTART, "Restart the API servers", tuple(steps), quorum=len(cluster.hosts.masters) > 2),
        *back,
    )


_NEW, _USE, _RESTART = "new-certificates", "use-certificates", "restart-api-servers"


def _renewal(cluster: Cluster, host: Host, limit: datetime) -> Renewal:
    return Renewal(host.name, host.node_address, MASTER_PORT, limit, _others(cluster, host))


def _others(cluster: Cluster, host: Host) -> tuple[str, ...]:
    return tuple(other.own_api_server for other in cluster.hosts.masters if other != host)
