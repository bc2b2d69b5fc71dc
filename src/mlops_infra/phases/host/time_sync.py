"""The service that synchronises the clock of a host."""

from __future__ import annotations

from mlops_infra.core import Package, Resource
from mlops_infra.model.sections.host_settings import HostSettings
from mlops_infra.phases.host.distribution import TIME_SERVICES, time_service
from mlops_infra.phases.host.only_where import OnlyWhere
from mlops_infra.resources import File, Packages, UnitState, restart_unit

__all__ = ["time_resources"]


def time_resources(settings: HostSettings) -> tuple[Resource, ...]:
    """The service of `host.time_sync` and its servers. With `auto` a host keeps the one that it has."""
    kind, servers = settings.time_sync, settings.time_servers
    if kind == "none":
        return ()
    package, _ = time_service(kind)
    if kind == "auto":
        return (
            *(
                _where_used(one, package)
                for one in (Packages("time", {package: None}), *_service("timesyncd", servers))
            ),
            *(_where_used(one, "chrony") for one in _service("chrony", servers)),
        )
    others = tuple(name for name in TIME_SERVICES if name != package)
    return (Packages("time", {package: None}, remove=others), *_service(kind, servers, settings.chrony_options))


def _where_used(resource: Resource, package: str) -> Resource:
    """Limits a resource to the hosts on which `time_sync: auto` means this package."""
    packages = tuple(map(Package, TIME_SERVICES))
    return OnlyWhere(resource, packages, lambda facts: time_service("auto", facts)[0] == package)


def _service(kind: str, servers: tuple[str, ...], chrony_options: str = "") -> tuple[Resource, ...]:
    _, unit = time_service(kind)
    notify = (restart_unit(unit),)
    files: tuple[Resource, ...] = ()
    if kind == "timesyncd" and servers:
        text = f"# Written by mlops-infra.\n[Time]\nNTP={' '.join(servers)}\n"
        files = (File("/etc/systemd/timesyncd.conf.d/mlops-infra.conf", text, notifies=notify),)
    if kind == "chrony" and servers:
        text = "# Written by mlops-infra.\n" + "".join(f"server {s} iburst\n" for s in servers)
        files = (File("/etc/chrony/sources.d/mlops-infra.sources", text, notifies=notify),)
    if kind == "chrony" and chrony_options:
        text = f'# Written by mlops-infra.\nDAEMON_OPTS="{chrony_options}"\n'
        files = (*files, File("/etc/default/chrony", text, notifies=notify))
    return (*files, UnitState(unit, enabled=True, active=True))
