"""Checks of cluster.yaml that involve more than one key. They only read the model."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import date
from typing import Any
from urllib.parse import urlsplit

from mlops_infra.model.checks.addons import check_addons, node_ports
from mlops_infra.model.checks.addresses import check_addresses
from mlops_infra.model.checks.clear_text import check_secrets
from mlops_infra.model.checks.destination import NO_DESTINATION, OR_NOWHERE
from mlops_infra.model.checks.doubts import check_doubts
from mlops_infra.model.checks.fields import check_fields
from mlops_infra.model.checks.finding import ConfigFinding, added_later
from mlops_infra.model.checks.folders import check_folders
from mlops_infra.model.checks.gpu import check_gpus
from mlops_infra.model.checks.kubeadm import check_kubeadm
from mlops_infra.model.checks.kubelet import check_kubelet
from mlops_infra.model.checks.ml import check_ml, check_stores_are_scheduled, stores_lack_destination
from mlops_infra.model.checks.programs import check_programs
from mlops_infra.model.checks.teams import check_teams
from mlops_infra.model.checks.text import check_characters
from mlops_infra.model.checks.user_addons import check_user_addons
from mlops_infra.model.checks.versions import check_versions
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import haproxy_hosts
from mlops_infra.model.loading.tree import Keys, spell
from mlops_infra.model.sections.hosts import MASTER_PORT, Host
from mlops_infra.model.sections.ranges import is_address

__all__ = ["check"]


def check(cluster: Cluster, document: Mapping[str, Any], *, today: date) -> Iterator[ConfigFinding]:
    """All errors and warnings. `document` is the file without defaults."""
    yield from check_names(cluster)
    yield from check_masters(cluster)
    yield from check_pod_nodes(cluster)
    yield from check_load_balancer(cluster)
    yield from check_ports(cluster)
    yield from check_addresses(cluster, document)
    yield from check_versions(cluster, today)
    yield from check_addons(cluster)
    yield from check_gpus(cluster)
    yield from check_ml(cluster)
    yield from check_folders(cluster)
    yield from check_user_addons(cluster)
    yield from check_access(cluster)
    yield from check_teams(cluster)
    yield from added_later(check_kubeadm(cluster))
    yield from added_later(check_fields(cluster))
    yield from added_later(check_kubelet(cluster))
    yield from added_later(check_programs(cluster))
    yield from check_containerd(cluster.containerd.config, ("containerd", "config"))
    yield from added_later(check_mirrors(cluster))
    yield from check_backup(cluster)
    yield from check_secrets(document)
    yield from added_later(check_characters(document))
    yield from check_doubts(cluster, document)


def check_names(cluster: Cluster) -> Iterator[ConfigFinding]:
    """Host names are unique across all roles, and each host has one role."""
    seen: dict[str, tuple[str, int, Host]] = {}
    for role in ("lb", "masters", "workers"):
        for index, host in enumerate(getattr(cluster.hosts, role)):
            other_role, place, other = seen.setdefault(host.name, (role, index, host))
            if other is host:
                continue
            message, hint = f"two hosts have the name `{host.name}`", f"the other one is hosts.{other_role}[{place}]"
            if role != other_role and host.node_address == other.node_address:
                message = f"`{host.name}` is in `hosts.{other_role}` too, but each host has one role"
                hint = "remove it here: with `taints: []` a master runs applications too"
                if other_role == "lb":
                    hint = "HAProxy needs a separate host"
            yield ConfigFinding(("hosts", role, index, "name"), message, hint)


def check_masters(cluster: Cluster) -> Iterator[ConfigFinding]:
    """etcd needs an odd number of members: an even number tolerates no more failures than the odd number below it."""
    count = len(cluster.hosts.masters)
    keys: Keys = ("hosts", "masters")
    if count == 2:
        message = "two masters are less reliable than one: if either fails, etcd loses its quorum and the API is down"
        # No error: it is what is left of three masters when one was removed.
        yield ConfigFinding(keys, message, "use one master, or three", warning=True, at_key=True)
    elif count % 2 == 0:
        message = f"{count} masters tolerate no more failures than {count - 1}"
        yield ConfigFinding(keys, message, f"use {count - 1} or {count + 1}", warning=True, at_key=True)


def check_pod_nodes(cluster: Cluster) -> Iterator[ConfigFinding]:
    """Without a node for ordinary pods there is nothing that applications and the add-ons could run on."""
    if not cluster.pod_nodes:
        message = (
            "no node runs ordinary pods, so MetalLB, ingress, storage and other add-ons are not installed, "
            "and installed ones stay as they are"
        )
        hint = "add `hosts.workers`, or `taints: []` to the masters that should run applications too"
        yield ConfigFinding(("hosts", "masters"), message, hint, warning=True, at_key=True)


def check_load_balancer(cluster: Cluster) -> Iterator[ConfigFinding]:
    """The API has exactly one address, which stays reachable when a master fails."""
    hosts, lb = cluster.hosts, cluster.lb
    if len(hosts.masters) > 1 and not hosts.lb and not lb.external:
        message = f"{len(hosts.masters)} masters need a load balancer: without it the API has no common address"
        yield ConfigFinding(
            ("hosts",),
            message,
            "add a host to `hosts.lb`, or set `lb.external` to the address of an existing load balancer",
            at_key=True,
        )
    if lb.external and hosts.lb:
        message = "`lb.external` cannot be combined with `hosts.lb`"
        yield ConfigFinding(("lb", "external"), message, "remove one of the two")
    security = cluster.security
    if lb.external and not is_address(lb.external) and security.has_strict_firewall and not security.allow_from:
        message = f"the firewall does not know the addresses of {lb.external}, and blocks its way to the node ports"
        hint = "add them to `security.allow_from` if web traffic comes from there"
        yield ConfigFinding(("lb", "external"), message, hint, warning=True)
    if lb.external and lb.vip:
        yield ConfigFinding(("lb", "vip"), "`lb.vip` has no effect on an external load balancer", at_key=True)
    elif lb.vip and not hosts.lb:
        yield ConfigFinding(("lb", "vip"), "a VIP moves between the hosts of `hosts.lb`, which is empty", at_key=True)
    elif lb.vip and len(hosts.lb) == 1:
        message = "a VIP needs a second load balancer to move to"
        yield ConfigFinding(("lb", "vip"), message, "add a host to `hosts.lb`", warning=True, at_key=True)
    for place, host in enumerate(hosts.lb):
        if host.adopted:
            message = f"{host.name} cannot be adopted: only nodes are"
            hint = "to keep its HAProxy as it is, remove the host and set `lb.external` to its address"
            yield ConfigFinding(("hosts", "lb", place, "adopted"), message, hint)
        if lb.vip and not (host.interface or lb.vip.interface):
            message = f"the network interface for the VIP {lb.vip.address} on {host.name} is not set"
            hint = "set `lb.vip.interface`, or `interface` of the host"
            yield ConfigFinding(("hosts", "lb", place), message, hint)
    if len(hosts.lb) > 1 and not lb.vip:
        message = f"only {hosts.lb[0].name} of {len(hosts.lb)} load balancers is used: there is no shared address"
        yield ConfigFinding(("hosts", "lb"), message, "set `lb.vip.address`", warning=True, at_key=True)


def check_ports(cluster: Cluster) -> Iterator[ConfigFinding]:
    """The services of our load balancers use different ports, and so do those at node ports."""
    lb = cluster.lb
    ports: tuple[tuple[Keys, int], ...] = (
        (("lb", "api_port"), lb.api_port),
        (("lb", "stats", "port"), lb.stats.port),
        (("lb", "ingress", "http_port"), lb.ingress.http_port),
        (("lb", "ingress", "https_port"), lb.ingress.https_port),
    )
    if haproxy_hosts(cluster):
        yield from _clashes(ports)
    if lb.on_master:
        yield from _ports_of_kubernetes(ports[1:])
    yield from _clashes(node_ports(cluster))


def _ports_of_kubernetes(ports: tuple[tuple[Keys, int], ...]) -> Iterator[ConfigFinding]:
    """HAProxy on a master cannot have a port of the API server, of etcd or of a Service."""
    for keys, port in ports:
        if port in (MASTER_PORT, 2379, 2380, 2381) or 10248 <= port <= 10259 or 30000 <= port <= 32767:
            yield ConfigFinding(keys, f"Kubernetes uses port {port} on the masters", "choose another port")


def _clashes(ports: tuple[tuple[Keys, int], ...]) -> Iterator[ConfigFinding]:
    seen: dict[int, Keys] = {}
    for keys, port in ports:
        if port in seen:
            other = spell(seen[port])
            yield ConfigFinding(keys, f"`{spell(keys)}`: port {port} is already used by `{other}`")
        seen.setdefault(port, keys)


PLATFORM_NAMESPACES = ("kube-", "metallb-system", "ingress-nginx", "monitoring", "central-logs", "local-path-storage")
"""Prefixes of namespace names."""
_ML_NAMESPACES = ("mlops-ml", "cnpg-system", "kueue-system")
"""Whole names. This layer cannot import the add-ons, so a test compares both lists with their namespaces."""


def check_access(cluster: Cluster) -> Iterator[ConfigFinding]:
    """Operators must not have access to namespaces of the platform."""
    named: dict[Keys, str] = {("teams", index, "name"): name for index, name in enumerate(cluster.team_names)}
    named |= {("access", "operator_namespaces", at): name for at, name in enumerate(cluster.access.operator_namespaces)}
    for keys, name in named.items():
        if name.startswith(PLATFORM_NAMESPACES) or name in _ML_NAMESPACES:
            message = f"`{name}` is a namespace of the platform: operators could take the permissions of its components"
            hint = "use a namespace for your own applications"
            later = name.startswith("central-") or name in _ML_NAMESPACES
            yield ConfigFinding(keys, message, hint, later=later and keys[0] == "access")


def check_containerd(value: Any, keys: Keys) -> Iterator[ConfigFinding]:
    """Values that TOML or the generated config.toml of containerd cannot represent."""
    name = spell(keys)
    if isinstance(value, Mapping):
        for key, below in value.items():
            yield from check_containerd(below, (*keys, key))
    elif keys == ("containerd", "config", "plugins") and value is not None:
        yield ConfigFinding(keys, f"`{name}` must be a mapping: it is merged into the generated one")
    elif isinstance(value, list):
        for index, below in enumerate(value):
            if isinstance(below, Mapping):
                message = f"`{name}` must not contain mappings: TOML tables in lists are not supported"
                yield ConfigFinding((*keys, index), message)
            else:
                yield from check_containerd(below, (*keys, index))
    elif value is None:
        yield ConfigFinding(
            keys, f"`{name}` has no value, which TOML does not support", "set a value, or remove the line"
        )


def check_mirrors(cluster: Cluster) -> Iterator[ConfigFinding]:
    """The names of apt mirrors are unique, and each login belongs to the host of a mirror."""
    mirrors = cluster.mirrors
    names = [mirror.name for mirror in mirrors.apt]
    for index, name in enumerate(names):
        if name in names[:index]:
            message = f"two apt mirrors have the name `{name}`: both would use the same files"
            yield ConfigFinding(("mirrors", "apt", index, "name"), message, "give each a different `name`")
    urls = [*(mirror.url for mirror in mirrors.apt), *mirrors.registries.values(), mirrors.files or ""]
    hosts = sorted({urlsplit(url).netloc for url in urls} - {""})
    named: dict[Keys, str] = {("mirrors", "files"): mirrors.files or ""}
    named |= {("mirrors", "apt", index, "url"): mirror.url for index, mirror in enumerate(mirrors.apt)}
    named |= {("mirrors", "registries", name): url for name, url in mirrors.registries.items()}
    for keys in (keys for keys, url in named.items() if "?" in url):
        message = f"`{spell(keys)}` has a query (`?…`), and the paths of files are appended to it"
        yield ConfigFinding(keys, message, "a login belongs in `mirrors.credentials`", warning=True, secret=True)
    for name in mirrors.credentials or {}:
        if name not in hosts:
            message = f"no URL in `mirrors` has the host `{name}`"
            hint = f"hosts in the URLs: {', '.join(hosts)}" if hosts else ""
            yield ConfigFinding(("mirrors", "credentials", name), message, hint, at_key=True)


def check_backup(cluster: Cluster) -> Iterator[ConfigFinding]:
    """Scheduled backups need a copy outside the masters, ML data needs a schedule, and `keep_days` one meaning."""
    if cluster.backup.is_age_undecided:
        message = "`backup.keep_days` removes no old bundles; in the first release it did"
        hint = "set `backup.remove_by_age` to `true` or `false`, or answer in `mlops-infra backup prune`"
        yield ConfigFinding(("backup", "keep_days"), message, hint, warning=True)
    yield from check_stores_are_scheduled(cluster)
    saves_nightly = cluster.backup.saves_volumes and cluster.backup.schedule.enabled and cluster.storage.is_ours
    if cluster.backup.nowhere and saves_nightly:
        message = "`backup.nowhere` is set, but backups go to `backup.copies`"
        yield ConfigFinding(("backup", "nowhere"), message, "remove `backup.nowhere`", warning=True)
    is_undecided = not cluster.backup.copies and not cluster.backup.nowhere
    # The warning about the ML stores has the same cause and the same remedy.
    if cluster.backup.schedule.enabled and is_undecided and not stores_lack_destination(cluster):
        message = f"scheduled backups are stored on the masters only, and are lost with them, because {NO_DESTINATION}"
        hint = f"add a destination to `backup.copies`, {OR_NOWHERE}"
        yield ConfigFinding(("backup", "schedule", "enabled"), message, hint, warning=True)
