"""The phases that install a distribution's updates on a host, and reboot it."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from mlops_infra.core import Command, Facts, Phase, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.driver import Driver, DriverUpdate
from mlops_infra.operations.patch import BootState, Updates, boot_probe, boot_state, reboot, start_kubelet
from mlops_infra.phases.addon.capabilities import host_needs
from mlops_infra.phases.host.phase import MODULES

__all__ = ["boot_of", "driver_of", "kernel_probe", "kubelet_phase", "reboot_phase", "update_phases", "updates_of"]


def updates_of(cluster: Cluster, host: Host) -> Updates:
    driver = driver_of(cluster, host)
    if host not in cluster.hosts.lb:
        return Updates(with_runtime=not host.adopted, driver=driver)
    has_vip = cluster.lb.vip is not None
    return Updates(
        ("haproxy", "keepalived") if has_vip else ("haproxy",), _shared_address(cluster, host), driver=driver
    )


def kernel_probe(cluster: Cluster, host: Host, branch: int | None = None) -> Command:
    """For `boot_of`."""
    return boot_probe(_modules(cluster, host), driver_of(cluster, host, branch))


def boot_of(cluster: Cluster, host: Host, facts: Facts, branch: int | None = None) -> BootState | None:
    return boot_state(facts, kernel_probe(cluster, host, branch), driver_of(cluster, host, branch))


def driver_of(cluster: Cluster, host: Host, branch: int | None = None) -> Driver:
    """The driver that the host may have, whatever cluster.yaml says.

    `branch`: the one that was asked for. A host without `gpu` keeps its own.
    """
    (driver,) = (addon.driver for addon in host_needs(cluster, host) if addon.driver)
    return replace(driver, branch=branch if host.gpu else None)


def update_phases(cluster: Cluster, hosts: Iterable[Host]) -> tuple[Phase, ...]:
    """Nothing of the platform is restarted, except HAProxy where it uses an old library."""
    steps = (Step(f"{host.name}-updates", host.name, (updates_of(cluster, host),)) for host in hosts)
    return tuple(Phase(step.phase, f"Updates of {step.host}", (step,)) for step in steps)


def reboot_phase(cluster: Cluster, host: Host, old: BootState, needs: frozenset[StepId], branch: int | None) -> Phase:
    """Ends before the machine goes down. `old`: the state of the boot that ends."""
    name, masters = f"{host.name}-reboot", cluster.hosts.masters
    # The first of them has had its reboot already.
    successors = tuple(one.name for one in masters if one != host) if host in masters else ()
    driver = driver_of(cluster, host, branch)
    update = DriverUpdate(driver, _modules(cluster, host), kernel_probe(cluster, host, branch), old.driver)
    drivers = (update,) if old.driver.reason else ()
    operation = reboot(host.name, old.boot, successors=successors, vip=_shared_address(cluster, host))
    return Phase(
        name, f"Reboot of {host.name}", (Step(name, host.name, drivers, (operation,), needs),), quorum=host in masters
    )


def kubelet_phase(host: Host) -> Phase:
    """On a node that has just booted."""
    name = f"{host.name}-kubelet"
    return Phase(name, f"Kubelet of {host.name}", (Step(name, host.name, operations=(start_kubelet(host.name),)),))


def _modules(cluster: Cluster, host: Host) -> tuple[str, ...]:
    vxlan = ("vxlan",) if cluster.network.has_tunnel else ()
    return (*MODULES, *vxlan) if host in cluster.nodes else ()


def _shared_address(cluster: Cluster, host: Host) -> str:
    """Empty unless another load balancer can take it over from this host."""
    vip, balancers = cluster.lb.vip, cluster.hosts.lb
    return vip.address if vip and host in balancers and len(balancers) > 1 else ""
