"""New certificates for the masters: by a timer on each, and by `certs renew`."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta

from mlops_infra.core import Phase, Resource, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import MASTER_PORT, Host
from mlops_infra.operations.certificates import Renewal, kubelet_certificate, renewal_script
from mlops_infra.render import render
from mlops_infra.resources import File, UnitState, daemon_reload, restart_unit

__all__ = ["BEFORE_END", "new_certificates_phase", "renewal_resources", "use_certificates_phase"]

BEFORE_END = timedelta(days=60)
"""Certificates are renewed when they end within this time."""
_UNIT = "mlops-infra-renewal"
_SCRIPT = f"/usr/local/lib/mlops-infra/{_UNIT}"
_DAYS = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")


def renewal_resources(cluster: Cluster, host: Host) -> tuple[Resource, ...]:
    """The script and its weekly timer on a master. Masters have different days, so that two never restart at once; for
    the same reason a day on which the master was off is left out."""
    week, day = divmod(cluster.hosts.masters.index(host), len(_DAYS))
    calendar = f"{_DAYS[day]} *-*-* {3 + week:02}:00:00 UTC"
    timer = f"{_UNIT}.timer"
    return (
        File(_SCRIPT, renewal_script(host.node_address, MASTER_PORT, BEFORE_END.days), mode=0o755),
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
        own = (_renewal(host, limit).renew(),) if is_master else ()
        steps.append(Step(_NEW, host.name, operations=(kubelet, *own)))
    return Phase(_NEW, "New certificates", tuple(steps))


def use_certificates_phase(cluster: Cluster, hosts: Iterable[Host], limit: datetime) -> Phase:
    """One master after the other. The first failure stops the rest; a master that does not respond is left out."""
    masters = [host for host in hosts if host in cluster.hosts.masters]
    before = frozenset(StepId(_NEW, host.name) for host in masters)
    steps: list[Step] = []
    for host in masters:
        needs = frozenset({StepId(_NEW, host.name)})
        steps.append(Step(_USE, host.name, operations=(_renewal(host, limit).use(),), needs=needs, after=before))
        before |= {steps[-1].id}
    return Phase(_USE, "Use the new certificates", tuple(steps))


_NEW, _USE = "new-certificates", "use-certificates"


def _renewal(host: Host, limit: datetime) -> Renewal:
    return Renewal(host.name, host.node_address, MASTER_PORT, limit)
