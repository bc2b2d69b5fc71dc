"""Converts an Ansible inventory to the answers for a new cluster.yaml, and says what could not be converted."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Set
from dataclasses import dataclass, replace
from typing import Any

from mlops_infra.app.init.ansible.groups import split_port
from mlops_infra.app.init.ansible.inventory import Inventory
from mlops_infra.app.init.ansible.roles import Roles, find_roles
from mlops_infra.app.init.ansible.ssh_options import Jump
from mlops_infra.app.init.ansible.variables import HostVariables, Notes
from mlops_infra.app.init.answers import Answers, NewHost, address_of, tidy_name
from mlops_infra.model.loading.problem import Problem
from mlops_infra.model.sections.hosts import CONTROL_PLANE_TAINT, MASTER_PORT
from mlops_infra.model.sections.values import DNS_LABEL, is_dns_name

__all__ = ["Converted", "convert"]

INNER = ("internal_address", "internal_ip", "private_ip", "node_ip", "access_ip", "ip")
HOSTNAME = ("node_name", "hostname")
ENDPOINT = ("api_endpoint", "apiserver_endpoint", "control_plane_endpoint", "apiserver_loadbalancer_domain_name")
LABELS = ("k8s_node_label", "node_labels")
TAINTS = ("k8s_node_taint", "node_taints")
LOGIN_PASSWORDS = ("ansible_password", "ansible_ssh_pass", "ansible_ssh_password")
SUDO_PASSWORDS = ("ansible_become_pass", "ansible_become_password", "ansible_sudo_pass")
VIP = re.compile(r"(.*_)?(vip|virtual_ip)(_address|_ip)?|rke2_api_ip|apiserver_endpoint")
VIP_INTERFACE = re.compile(r"(.*_)?(vip|virtual_ip|keepalived)_(interface|iface|nic)")
WINDOWS = {"winrm", "psrp", "cmd", "powershell"}
"""Values of `ansible_connection` and `ansible_shell_type`."""
SETTINGS = {
    "versions.kubernetes": ("kube_version", "k8s_version", "kubernetes_version", "k3s_version", "rke2_version"),
    "network.pod_cidr": ("kube_pods_subnet", "pod_network_cidr", "pod_cidr", "pod_subnet", "cluster_cidr"),
    "network.service_cidr": ("kube_service_addresses", "service_cidr", "service_subnet"),
    "network.cni": ("kube_network_plugin",),
    "network.dns_domain": ("dns_domain",),
    "kubeadm.cert_sans": ("supplementary_addresses_in_ssl_keys",),
    "metallb.pool": ("metallb_ip_range", "metallb_config", "metal_lb_ip_range"),
    "host.http_proxy": ("http_proxy", "https_proxy"),
    "host.no_proxy": ("no_proxy", "additional_no_proxy"),
    "host.time_servers": ("ntp_servers",),
    "mirrors": ("registry_host", "containerd_registries_mirrors"),
}
"""Settings of the cluster, and variables with the same meaning. They are only named."""


@dataclass(frozen=True, slots=True)
class Converted:
    """`ignored`: groups with hosts that have no role. `notes`: all that was not taken, or was guessed."""

    answers: Answers
    ignored: list[str]
    notes: list[Problem]


def convert(inventory: Inventory, name: str = "", user: str = "") -> Converted:
    """`user` replaces the users of the inventory. Raises ConfigError if there are no masters."""
    notes = Notes(inventory.path)
    _leave_out_windows(inventory, notes)
    roles = find_roles(inventory)
    hosts = {h: HostVariables(h, inventory, notes) for h in (*roles.masters, *roles.workers, *roles.lb)}
    both = _separate(roles, hosts, notes)
    hosts = {h: hosts[h] for h in (*roles.lb, *roles.masters, *roles.workers)}

    users = Counter(h.user for h in hosts.values() if h.user)
    common = NewHost(
        name="",
        address="",
        user=user or next(iter(dict(users.most_common(1))), None),
        port=Counter(h.port for h in hosts.values()).most_common(1)[0][0],
        identity=Counter(h.identity for h in hosts.values()).most_common(1)[0][0],
    )
    taken: set[str] = set()
    new = {h: _new_host(v, common, taken, one_user=bool(user)) for h, v in hosts.items()}
    for host in roles.masters:
        if taints := new[host].taints:
            default = [] if host in both else [CONTROL_PLANE_TAINT.as_object()]
            new[host] = replace(new[host], taints=[*default, *(taint for taint in taints if taint not in default)])
        elif host in both:
            new[host] = replace(new[host], taints=[])
    first = hosts[roles.masters[0]]
    cluster_name = (first.text(["cluster_name"]) or "").lower().replace("_", "-")
    endpoint, port = split_port((first.text(ENDPOINT) or "").lower())
    known = {"localhost", *hosts, *(a for h in new.values() for a in (h.address, h.internal_address) if a)}
    bastion = _bastion(hosts, roles, inventory, common, notes)
    _note_groups(roles, notes)
    _note_variables(hosts.values(), notes)
    answers = Answers(
        name=name or (cluster_name if DNS_LABEL.fullmatch(cluster_name) else "mlops"),
        user=common.user or "",
        masters=[new[h] for h in roles.masters],
        workers=[new[h] for h in roles.workers],
        lb=[new[h] for h in roles.lb],
        lb_settings=_lb_settings(hosts[(*roles.lb, *roles.masters)[0]], len(roles.lb), endpoint, port, known),
        port=common.port or 22,
        identity=common.identity,
        bastion=bastion,
        endpoint=endpoint if is_dns_name(endpoint) and not address_of(endpoint) and endpoint not in known else None,
    )
    return Converted(answers, list(roles.ignored), notes.problems())


def _leave_out_windows(inventory: Inventory, notes: Notes) -> None:
    for name, variables in [*inventory.hosts.items()]:
        kinds = {str(variables.get(key)).rpartition(".")[2] for key in ("ansible_connection", "ansible_shell_type")}
        if kinds & WINDOWS:
            notes.add("not taken: Windows is not supported", host=name)
            del inventory.hosts[name]
    inventory.groups = {g: [h for h in hosts if h in inventory.hosts] for g, hosts in inventory.groups.items()}


def _separate(roles: Roles, hosts: dict[str, HostVariables], notes: Notes) -> set[str]:
    """Leaves every machine in one role, and returns the masters that are workers too. A machine can have two names."""
    first: dict[tuple[str, int], str] = {}
    for name, host in hosts.items():
        first.setdefault((host.address, host.port), name)
    machine = {name: first[host.address, host.port] for name, host in hosts.items()}
    both = {machine[h] for h in roles.workers} & {*roles.masters}
    roles.workers = [h for h in roles.workers if machine[h] not in both]
    nodes = {*roles.masters, *roles.workers}
    for name in (h for h in roles.lb if machine[h] in nodes):
        message = "not taken as a load balancer, because it is a node: both use the port of the API"
        notes.add(message, "HAProxy needs a separate host", name)
    roles.lb = [h for h in roles.lb if machine[h] not in nodes]
    return both


def _new_host(host: HostVariables, common: NewHost, taken: set[str], *, one_user: bool) -> NewHost:
    inner = (host.text(INNER) or "").partition("/")[0]
    if inner and not address_of(inner):
        host.notes.add(f"`{inner}` is not an IP address, and was not taken as `internal_address`", host=host.name)
    name = (address_of(host.name) and host.text(HOSTNAME)) or host.name
    return NewHost(
        name=tidy_name(name, taken),
        address=host.address,
        internal_address=inner if inner and address_of(inner) and inner != host.address else None,
        labels=_labels(host),
        taints=_taints(host) or None,
        user=host.user if host.user != common.user and not one_user else None,
        port=host.port if host.port != common.port else None,
        identity=host.identity if host.identity != common.identity else None,
    )


def _labels(host: HostVariables) -> dict[str, str]:
    """From a mapping, or a list of `name=value`."""
    given = host.value(LABELS) or {}
    if not isinstance(given, dict):
        given = dict(str(item).strip().partition("=")[::2] for item in _items(given))
    return {str(k): str(v).lower() if isinstance(v, bool) else str("" if v is None else v) for k, v in given.items()}


def _taints(host: HostVariables) -> list[dict[str, str]]:
    """From a list of `key=value:Effect`, or of mappings as in the Kubernetes API."""
    taints = []
    for item in _items(host.value(TAINTS) or []):
        if isinstance(item, dict):
            taints.append({k: str(item[k]) for k in ("key", "value", "effect") if item.get(k)})
        elif found := re.fullmatch(r"\s*(?P<key>[^=:]+)(=(?P<value>[^:]*))?:(?P<effect>\w+)\s*", str(item)):
            taints.append({k: v for k, v in found.groupdict().items() if v})
        else:
            host.notes.add(f"the taint `{item}` is not `key=value:Effect`, and was not taken", host=host.name)
    return taints


def _items(value: Any) -> list[Any]:
    """A list, or the parts of a text with commas."""
    return value if isinstance(value, list) else value.split(",") if isinstance(value, str) else [value]


def _bastion(
    hosts: dict[str, HostVariables], roles: Roles, inventory: Inventory, common: NewHost, notes: Notes
) -> dict[str, Any]:
    """The keys of `ssh.bastion`: the jump host in the options of ssh, or else the first host of a bastion group.

    Nothing if hosts have different ones. SSH can then use those in ~/.ssh/config, which `ssh.bastion` would override.
    """
    jumps = {name: _located(host.jump, inventory, notes) for name, host in hosts.items() if host.jump}
    places = {jump.place for jump in jumps.values()}

    def is_jump(name: str) -> bool:
        return HostVariables(name, inventory, Notes(notes.path)).address in places

    roles.ignored = {g: rest for g, names in roles.ignored.items() if (rest := [n for n in names if not is_jump(n)])}
    if len(places) > 1 or any("," in place for place in places):
        for name, jump in jumps.items():
            message = f"`ProxyJump {jump}` was not taken: `ssh.bastion` is one jump host for all hosts"
            notes.add(message, "write it into ~/.ssh/config for these hosts", name)
        return {}
    if not jumps and not roles.bastion:
        return {}
    jump = Counter(jumps.values()).most_common(1)[0][0] if jumps else _located(Jump(roles.bastion[0]), inventory, notes)
    for name, host in hosts.items():
        if jumps and name not in jumps and host.address != jump.place:
            notes.add(f"reached through `ssh.bastion` ({jump.place}) too, unlike in the inventory", host=name)
    if not address_of(jump.place) and "." not in jump.place:
        message = f"the jump host `{jump.place}` has no domain: an alias in ~/.ssh/config is not enough"
        notes.add(message, "set `ssh.bastion.address` to its address")
    for name in roles.bastion:
        if name not in hosts and HostVariables(name, inventory, notes).address != jump.place:
            notes.add(f"not taken: `ssh.bastion` is one host, {jump.place}", host=name)
    settings = {
        "address": jump.place,
        "user": jump.user if jump.user != common.user else None,
        "port": jump.port if jump.port != 22 else None,
        "identity": jump.identity if jump.identity != common.identity else None,
    }
    return {key: value for key, value in settings.items() if value}


def _located(jump: Jump, inventory: Inventory, notes: Notes) -> Jump:
    """With the address and the login of the inventory, if the jump host is in it."""
    if jump.place not in inventory.hosts:
        return jump
    host = HostVariables(jump.place, inventory, notes)
    return Jump(host.address, jump.user or host.user, jump.port or host.port, jump.identity or host.identity)


def _lb_settings(
    host: HostVariables, balancers: int, endpoint: str, port: int | None, known: Set[str]
) -> dict[str, Any]:
    """The keys of `lb:`: the port of the API, and its address if the load balancers share one, or have one elsewhere.

    `known`: the addresses of the hosts.
    """
    kubespray = host.value(["loadbalancer_apiserver"])
    api = kubespray if isinstance(kubespray, dict) else {}
    external, given = str(api.get("address") or ""), str(api.get("port") or port)
    settings: dict[str, Any] = {"api_port": int(given)} if given.isdecimal() and given != str(MASTER_PORT) else {}
    vip = (host.text(name for name in host.all if VIP.fullmatch(name)) or "").partition("/")[0]
    address = next((a for a in (vip, external, endpoint) if address_of(a) and a not in known), None)
    if address and balancers > 1:
        interface = host.text(name for name in host.all if VIP_INTERFACE.fullmatch(name))
        return {"vip": {"address": address} | ({"interface": interface} if interface else {})} | settings
    if external and not balancers and (address == external != vip or (not address and is_dns_name(external))):
        return {"external": external} | settings
    if address:
        hint = "a virtual address needs two hosts in `hosts.lb`, that of an external load balancer is `lb.external`"
        host.notes.add(f"the address of the API, {address}, was not taken", hint)
    return settings


def _note_groups(roles: Roles, notes: Notes) -> None:
    for group, names in roles.guessed.items():
        for name in names:
            notes.add(f"taken as a worker because of the group `{group}`", "check `hosts.workers`", name)
    for group, names in roles.ignored.items():
        message = f"not taken from `{group}`: this group has no role in the cluster"
        hint = "" if roles.workers else "name it `kube_node` if these are the workers"
        if group in ("all", "ungrouped"):
            message = "not taken: in no group that has a role in the cluster"
        elif "etcd" in group.lower():
            message, hint = f"not taken from `{group}`: etcd runs on the masters", ""
        for name in names:
            notes.add(message, hint, name)


def _note_variables(hosts: Iterable[HostVariables], notes: Notes) -> None:
    """Names variables without an equivalent; passwords without their value."""
    settings: dict[str, str] = {}
    for host in hosts:
        method = (host.text(["ansible_become_method"]) or "sudo").rpartition(".")[2]
        if method != "sudo":
            hint = "allow the SSH user to use sudo, or log in as root"
            notes.add(
                f"`ansible_become_method: {method}` was not taken: commands become root with sudo only", hint, host.name
            )
        elif any(host.all.get(name) for name in SUDO_PASSWORDS):
            hint = "you are asked for it, unless `ssh.sudo_password: {file: PATH}` is set"
            notes.add("the sudo password was not copied", hint)
        if any(host.all.get(name) for name in LOGIN_PASSWORDS):
            hint = "copy your key to each host with `ssh-copy-id`"
            notes.add("the SSH password was not copied: the login needs a key", hint)
        connection = (host.text(["ansible_connection"]) or "ssh").rpartition(".")[2]
        if connection not in ("ssh", "smart", "paramiko", "paramiko_ssh"):
            notes.add(
                f"`ansible_connection: {connection}` was not taken: all hosts are reached with SSH", host=host.name
            )
        for key, names in SETTINGS.items():
            settings |= {name: key for name in names if host.all.get(name)}
    if settings:
        hint = f"set {', '.join(f'`{key}`' for key in dict.fromkeys(settings.values()))} if the defaults do not fit"
        notes.add(f"settings of the cluster were not taken: {', '.join(f'`{name}`' for name in settings)}", hint)
