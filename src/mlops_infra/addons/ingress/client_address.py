"""The controller's side of the PROXY protocol: its ports for HAProxy, and whom it believes."""

from __future__ import annotations

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ranges import is_address

__all__ = ["PORTS", "nginx_settings", "trusted"]

PORTS = {"http": 8081, "https": 8444}
"""In the pods of either controller."""
_INSIDE = "127.0.0.2"


def trusted(cluster: Cluster) -> list[str]:
    """The addresses of the load balancers."""
    own = [address for host in cluster.hosts.lb for address in (host.node_address, host.address)]
    return list(dict.fromkeys(filter(is_address, (*own, cluster.lb.vip.address if cluster.lb.vip else ""))))


def nginx_settings(cluster: Cluster) -> dict[str, str]:
    """Entries of ingress-nginx's ConfigMap.

    Its `use-proxy-protocol` would refuse all other clients, also those of MetalLB's address. So its servers listen on a
    loopback address too, where one more server turns the protocol on. A stream server lets load balancers reach it.
    """
    allowed = "".join(f"allow {address}; " for address in trusted(cluster))
    everywhere = "[::]:" if ":" in cluster.network.pod_cidr else ""
    streams = (
        f"server {{ listen {everywhere}{PORTS[name]}; {allowed}deny all; access_log off; proxy_timeout 24h; "
        f"proxy_pass {_INSIDE}:{number}; }}\n"
        for name, number in (("http", 80), ("https", 443))
    )
    return {
        "bind-address": f"0.0.0.0,{_INSIDE}",
        "http-snippet": (
            "real_ip_header proxy_protocol;\nset_real_ip_from 127.0.0.0/8;\n"
            f"server {{ listen {_INSIDE}:80 proxy_protocol; listen {_INSIDE}:443 ssl proxy_protocol; "
            "server_name proxy-protocol.invalid; return 404; }\n"
        ),
        "stream-snippet": "".join(streams),
    }
