"""The `lb` phase: HAProxy in front of the API servers and of the ingress node ports."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from mlops_infra.core import API, Command, Phase, Resource, Step, StepId
from mlops_infra.model.client_address import proxy_node_ports, proxy_senders, sends_from_masters
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import MASTER_PORT, Host
from mlops_infra.operations.service import Reason, ServingNode
from mlops_infra.phases.addon.capabilities import added_to
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.lb.keepalived import vip_resources
from mlops_infra.phases.lb.proxy_protocol import AsItIs, ProxyOn
from mlops_infra.render import render
from mlops_infra.resources import File, Packages, UnitState, daemon_reload, reload_unit

__all__ = ["BACKENDS", "DISABLED", "PROXIED", "client_address_phase", "haproxy_config", "haproxy_file", "lb_phase"]

NAME = "lb"
PROXIED = "proxied-"
"""How the backends with the PROXY protocol begin. A node without a pod of the ingress controller is down in them."""
# With Perl, which every Debian and Ubuntu host has: socat would be another package, and HTTP would need a password.
BACKENDS = Command(
    "haproxy-stat",
    """test -S /run/haproxy/admin.sock || exit 3
perl -MIO::Socket::UNIX -e '
  my $s = IO::Socket::UNIX->new(Peer => "/run/haproxy/admin.sock") or exit 4;
  print $s "show stat\\n"; $s->flush; print while <$s>;'""",
)

DISABLED = Command(
    "haproxy-disabled", "sed -n 's/^ *server \\([^ ]*\\) .* disabled$/\\1/p' /etc/haproxy/haproxy.cfg | sort -u"
)
"""Names of the servers that HAProxy's configuration takes out of use: `haproxy_config` wrote so, for maintenance."""


def lb_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    resources = _resources(cluster, haproxy_file(cluster, context), is_held=True)
    # A run that was interrupted while an API server restarted (`phases.lifecycle.restarts`) left it out of use.
    left = tuple(
        ServingNode(host.name, "", Reason.RESTART, ("api",)).rejoin_balancer() for host in cluster.hosts.masters
    )
    steps = tuple(
        Step(
            NAME,
            host.name,
            (*resources, *vip_resources(cluster, host), *added_to("lb", cluster, context)),
            left,
            needs=frozenset({StepId("hosts", host.name)}),
        )
        for host in cluster.hosts.lb
    )
    if cluster.lb.on_master:
        steps += tuple(_step_on_master(cluster, context, host) for host in cluster.hosts.masters)
    return Phase(NAME, "Load balancer", steps)


def _step_on_master(cluster: Cluster, context: PhaseContext, host: Host) -> Step:
    """HAProxy is not held here, because `hosts patch` leaves the held packages of a node alone."""
    config: Resource = _master_file(cluster, context, host, proxied=False)
    if sends_from_masters(cluster):
        config = AsItIs(config, _master_file(cluster, context, host, proxied=True))
    resources = _resources(cluster, config, is_held=False)
    # After `runtime`: two steps of one host must not wait for each other's lock on apt.
    return Step(NAME, host.name, resources, needs=frozenset({StepId("runtime", host.name)}))


def client_address_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """Each HAProxy begins to use the PROXY protocol once the ingress controller has accepted it from there."""
    senders = proxy_senders(cluster) if cluster.pod_nodes else ()
    return Phase("client-address", "PROXY protocol", tuple(_switch(cluster, context, host) for host in senders))


def _switch(cluster: Cluster, context: PhaseContext, host: Host) -> Step:
    """Returns the step that turns the PROXY protocol on in one HAProxy."""
    if host in cluster.hosts.lb:
        file = _file(cluster, context, proxied=True)
        servers = cluster.pod_nodes
    else:
        file = _master_file(cluster, context, host, proxied=True)
        servers = (host,)
    wait = render(
        "haproxy/accepted.sh.j2",
        port=cluster.lb.ingress.proxy_http_node_port,
        host=cluster.endpoint_name,
        addresses=[node.node_address for node in servers],
        path=cluster.ingress.health_path,
    )
    return Step(
        "client-address",
        host.name,
        (ProxyOn(file, wait),),
        needs=frozenset({StepId(NAME, host.name)}),
        after=frozenset({StepId("ingress-ready", API)}),
    )


def haproxy_config(cluster: Cluster, context: PhaseContext, *, proxied: bool = False) -> str:
    """haproxy.cfg. It contains the password of the statistics page. `proxied`: with the PROXY protocol."""
    ports = proxy_node_ports(cluster) if proxied else {}
    return _render(cluster, context, cluster.hosts.masters, cluster.pod_nodes, ports)


def _master_file(cluster: Cluster, context: PhaseContext, host: Host, *, proxied: bool) -> File:
    """haproxy.cfg of a master. Its own node ports lead to the ingress controller on any node, so the file does not
    change when other nodes join, leave or are in maintenance."""
    ports = proxy_node_ports(cluster) if proxied else {}
    return _config_file(_render(cluster, replace(context, maintenance=frozenset()), (), (host,), ports))


def _render(
    cluster: Cluster,
    context: PhaseContext,
    api_servers: Sequence[Host],
    web_servers: Sequence[Host],
    proxy_ports: Mapping[str, int],
) -> str:
    lb = cluster.lb
    return render(
        "haproxy/haproxy.cfg.j2",
        max_connections=lb.max_connections,
        hard_stop_after=lb.timeouts.tunnel,
        timeouts=lb.timeouts,
        api_port=lb.api_port,
        master_port=MASTER_PORT,
        balance=lb.balance,
        endpoint_name=cluster.endpoint_name,
        masters=api_servers,
        maintenance=context.maintenance,
        pod_nodes=web_servers,
        ingress=(
            ("http", lb.ingress.http_port, lb.ingress.http_node_port),
            ("https", lb.ingress.https_port, lb.ingress.https_node_port),
        ),
        proxied=proxy_ports,
        ingress_health=cluster.ingress.health_path,
        stats_port=lb.stats.port,
        stats_user=lb.stats.user,
        stats_password=context.stats_password.reveal(),
        # The default firewall leaves this port open for the statistics page.
        metrics_need_login=cluster.security.has_firewall and not cluster.security.has_strict_firewall,
        metrics_open_to=cluster.security.allow_from,
        scraper=lb.stats.scraper,
        scraper_password=context.scraper_password.reveal(),
    )


def haproxy_file(cluster: Cluster, context: PhaseContext) -> Resource:
    """HAProxy is reloaded after a change. It can turn the PROXY protocol off, but not on."""
    plain = _file(cluster, context, proxied=False)
    return AsItIs(plain, _file(cluster, context, proxied=True)) if proxy_senders(cluster) else plain


def _file(cluster: Cluster, context: PhaseContext, *, proxied: bool) -> File:
    return _config_file(haproxy_config(cluster, context, proxied=proxied))


def _config_file(text: str) -> File:
    return File(
        "/etc/haproxy/haproxy.cfg",
        text,
        mode=0o640,
        group="haproxy",
        sensitive=True,
        mask=(r"stats auth [^:\n]+:(.*)", r"insecure-password (.*)"),
        check="haproxy -c -q -f {}",
        notifies=(reload_unit("haproxy.service"),),
    )


def _resources(cluster: Cluster, config: Resource, *, is_held: bool) -> tuple[Resource, ...]:
    # Two file descriptors per connection, and some for listeners, checks and statistics. The drop-in is written before
    # the package is installed, because a reload does not change the limits of the running master process.
    limit = f"# Written by mlops-infra.\n[Service]\nLimitNOFILE={2 * cluster.lb.max_connections + 1000}\n"
    return (
        File("/etc/systemd/system/haproxy.service.d/mlops-infra.conf", limit, notifies=(daemon_reload(),)),
        Packages("haproxy", {"haproxy": None}, hold=is_held),
        config,
        UnitState("haproxy.service", enabled=True, active=True),
    )
