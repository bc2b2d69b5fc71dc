"""Keeps the host's network services away from the interfaces of the pod network.

Flannel writes the routes to other nodes' pods only when it starts. A network service that configures flannel.1 itself
cuts the node's pods off until Flannel is restarted.
"""

from __future__ import annotations

from functools import partial

from mlops_infra.core import Facts, Resource, Unit
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.host.only_where import OnlyWhere
from mlops_infra.resources import File

__all__ = ["pod_interfaces"]

_NAMES = ("flannel.1", "cni0", "veth*")

# Source: systemd.network(5), Unmanaged=. `ManageForeignRoutes=no` would protect the routes of all interfaces, but
# public reports say that hosts lost their default route with it (systemd 249 and 252). Of several files that match an
# interface the first one by name counts, and Netplan writes 10-netplan-*.network. Nothing is restarted: networkd reads
# them when it starts, and that is when it would do harm.
_UNMANAGED = f"""\
# Written by mlops-infra: these interfaces belong to the pod network.
[Match]
Name={" ".join(_NAMES)}

[Link]
Unmanaged=yes
"""
# Source: NetworkManager.conf(5), which also has `+=`: the list of other files stays.
_NETWORK_MANAGER = f"""\
# Written by mlops-infra: these interfaces belong to the pod network.
[keyfile]
unmanaged-devices+={";".join(f"interface-name:{name}" for name in _NAMES)}
"""


def pod_interfaces(cluster: Cluster) -> tuple[Resource, ...]:
    """For nodes. Interfaces of other CNIs than Flannel have other names."""
    if not cluster.network.is_ours:
        return ()
    files = {
        "systemd-networkd.service": File("/etc/systemd/network/00-mlops-infra-pods.network", _UNMANAGED),
        "NetworkManager.service": File("/etc/NetworkManager/conf.d/mlops-infra.conf", _NETWORK_MANAGER),
    }
    return tuple(OnlyWhere(file, (Unit(service),), partial(_is_used, service)) for service, file in files.items())


def _is_used(unit: str, facts: Facts) -> bool:
    """It runs, or starts at boot."""
    service = facts.value(Unit(unit))
    return service is not None and (service.active == "active" or service.enabled == "enabled")
