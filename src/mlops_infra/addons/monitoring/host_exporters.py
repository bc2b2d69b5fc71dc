"""Exporters on load balancers, which run no pods, and metrics that are only known on masters."""

from __future__ import annotations

from mlops_infra.core import Handler, Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import TEXTFILES
from mlops_infra.phases.units import no_timer, running_timer
from mlops_infra.render import render
from mlops_infra.resources import Directory, File, Missing, Packages, UnitState, daemon_reload, restart_unit

__all__ = ["balancer_exporter", "master_exporter", "no_balancer_exporter"]

_UNIT = "prometheus-node-exporter.service"
_DROP_IN = f"/etc/systemd/system/{_UNIT}.d/mlops-infra.conf"
_CERTIFICATES = "mlops-infra-certificates"
_CERTIFICATES_SCRIPT = f"/usr/local/lib/mlops-infra/{_CERTIFICATES}"


def balancer_exporter(cluster: Cluster) -> tuple[Resource, ...]:
    """node-exporter on a load balancer, from the distribution's package. It is stopped when monitoring is disabled."""
    if not cluster.has_monitoring:
        return (no_balancer_exporter(),)
    text = "# Written by mlops-infra.\n[Service]\nRestart=always\nRestartSec=5\n"
    return (
        File(_DROP_IN, text, notifies=(daemon_reload(), restart_unit(_UNIT))),
        Packages("node-exporter", {"prometheus-node-exporter": None}),
        UnitState(_UNIT, enabled=True, active=True),
    )


def no_balancer_exporter() -> Resource:
    """Stops the node-exporter that `balancer_exporter` has installed, and no other."""
    stop = Handler(f"stop:{_UNIT}", f"systemctl -q disable --now {_UNIT} 2>/dev/null || :\n", order=5)
    return Missing(_DROP_IN, notifies=(stop, daemon_reload()))


def master_exporter(cluster: Cluster) -> tuple[Resource, ...]:
    """An hourly timer on a master that writes the expiry of certificates. Removed when monitoring is disabled."""
    if not cluster.has_monitoring:
        return *no_timer(_CERTIFICATES), Missing(_CERTIFICATES_SCRIPT)
    service = render("monitoring/certificates.service.j2", script=_CERTIFICATES_SCRIPT)
    return (
        # Readable because node-exporter does not run as root.
        Directory(TEXTFILES, mode=0o755),
        File(_CERTIFICATES_SCRIPT, render("monitoring/certificates.sh.j2", directory=TEXTFILES), mode=0o755),
        *running_timer(_CERTIFICATES, service, render("monitoring/certificates.timer.j2")),
    )
