"""The load balancer for the API and for ingress traffic."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from mlops_infra.model.sections.base import NodePort, Port, Section
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.sections.units import Duration
from mlops_infra.model.sections.values import Address, HostOrAddress, Interface, LoginName

__all__ = ["Ingress", "LoadBalancer", "Stats", "Timeouts", "Vip"]


class Stats(Section):
    port: Port = 8404
    """The port of HAProxy's statistics page, `/stats`."""
    user: LoginName = "admin"
    password: SecretSource = SecretSource(generate=True)

    @property
    def scraper(self) -> str:
        """The user with which Prometheus reads `/metrics` on this port."""
        return f"{self.user}-prometheus"


class Ingress(Section):
    http_port: Port = 80
    """The HTTP port on the load balancer."""
    https_port: Port = 443
    """The HTTPS port on the load balancer."""
    http_node_port: NodePort = 32624
    """The node port of the ingress controller for HTTP on every node."""
    https_node_port: NodePort = 31316
    """The node port of the ingress controller for HTTPS on every node."""
    proxy_protocol: bool | None = None
    """Whether HAProxy tells the ingress controller the address of each client, which allow-lists and logs need. With
    several nodes the firewall then closes the two node ports above, at which clients would have the address of a node.
    Default: yes, unless hosts are `adopted`. With `on_master` it needs Flannel."""
    proxy_http_node_port: NodePort = 30062
    """The node port for HTTP with the PROXY protocol."""
    proxy_https_node_port: NodePort = 30063
    """The node port for HTTPS with the PROXY protocol."""


class Timeouts(Section):
    """Timeouts of HAProxy; a number without a unit means milliseconds. `connect` is short: a server in the same network
    that needs half a second is down, and HAProxy tries the next one. `tunnel` is long: `kubectl exec` and
    `logs -f` may be idle for hours."""

    connect: Duration = "500ms"
    client: Duration = "1m"
    server: Duration = "1m"
    tunnel: Duration = "4h"
    check: Duration = "1s"


class Vip(Section):
    """A virtual address that keepalived moves between the load balancers."""

    address: Address
    """An unused address in the network of the hosts."""
    interface: Interface | None = None
    """The network interface for the address. Default: the `interface` of each load balancer."""
    router_id: int = Field(default=51, ge=1, le=255)
    """The VRRP virtual router ID; it must be unique in the network."""


class LoadBalancer(Section):
    api_port: Port = 6443
    """The port of the API on the load balancer."""
    external: HostOrAddress | None = None
    """The address or DNS name of a load balancer outside this program's control; `hosts.lb` must then be empty. With a
    DNS name, DNS must know the endpoint on all nodes: nothing is written to /etc/hosts."""
    on_master: bool = False
    """True: HAProxy also runs on each master, for the HTTP and HTTPS ports of `ingress` but not for the API. A platform
    then needs no load balancer and no spare address. `init --ml` sets it for one master without these."""
    stats: Stats = Stats()
    ingress: Ingress = Ingress()
    balance: Literal["roundrobin", "leastconn"] = "roundrobin"
    """How HAProxy selects a server."""
    timeouts: Timeouts = Timeouts()
    max_connections: int = Field(default=8000, ge=1)
    """`maxconn` of HAProxy."""
    vip: Vip | None = None
