"""Writes a commented cluster.yaml for a new platform."""

from __future__ import annotations

import ipaddress
import json
import re
from pathlib import Path
from textwrap import wrap
from typing import Any

from mlops_infra.app.init.answers import NOWHERE, Answers, NewHost, address_of
from mlops_infra.app.site.gitignore import ignore_state
from mlops_infra.common.files import replace_file
from mlops_infra.errors import ConfigError, UsageError
from mlops_infra.model.load import load_text
from mlops_infra.model.loading.problem import ConfigProblems, Problem
from mlops_infra.model.releases.data import releases
from mlops_infra.model.schema import schema_text
from mlops_infra.model.sections.ml import Ml
from mlops_infra.model.sections.network import Network
from mlops_infra.model.sections.pool_ranges import completed, written

__all__ = ["compose", "refuse_existing", "write_cluster_file"]

SCHEMA = ".mlops-infra/cluster.schema.json"
"""Stored next to cluster.yaml, so that editors work offline."""
_EXAMPLE_COPIES = "copies: [{name: vault, folder: {path: /mnt/nas/backups}}]"


def compose(answers: Answers) -> str:
    """The text of cluster.yaml: the given values, and other important settings as comments."""
    a = answers
    lines = [
        f"# yaml-language-server: $schema={SCHEMA}",
        "#",
        "# This file describes the platform; `mlops-infra up` installs it. Everything that is not set has a default:",
        "# `mlops-infra config show` prints all of them, `mlops-infra validate` checks the file.",
        "",
        f"name: {_text(a.name)}",
        "",
        "# The address of the API in certificates and on nodes: a DNS name, or the address of the load balancer.",
        f"control_plane_endpoint: {_text(a.endpoint)}"
        if a.endpoint
        else f"# control_plane_endpoint: api.{a.name}.internal",
        "",
    ]
    lines += [
        "# A new platform gets current versions. A running one keeps its own until `mlops-infra upgrade apply`.",
        f'versions: {{kubernetes: "{a.kubernetes}"}}'
        if a.kubernetes
        else f'# versions: {{kubernetes: "{releases().newest_platform}"}}',
        "",
    ]
    lines += [
        "# SSH connections to the hosts; single hosts can have other settings in their own `ssh:`.",
        "ssh:",
        f"  user: {_text(a.user)}" if a.user else "  user:                             # the user that SSH logs in as",
    ]
    lines += [f"  port: {a.port}"] if a.port != 22 else ["  # port: 22"]
    lines += (
        [f"  identity: {_text(a.identity)}"]
        if a.identity
        else ["  # identity: ~/.ssh/id_ed25519   # default: the SSH agent"]
    )
    lines += [f"  bastion: {_flow(a.bastion)}"] if a.bastion else []
    lines += ["  # sudo: auto                      # auto | root | nopasswd | password", ""]
    lines += ["# The name of a host becomes the name of its Kubernetes node.", "hosts:"]
    with_gpu = _with_gpu(a)
    untainted = _untainted_masters(a, with_gpu)
    for role, hosts in (("lb", a.lb), ("masters", a.masters), ("workers", a.workers)):
        entries = (_host_line(host, runs_pods=host in untainted, has_gpu=host in with_gpu) for host in hosts)
        lines += [f"  {role}:", *entries] if hosts else []
    lines += (
        [] if with_gpu or a.parts else ["    # - {name: gpu-1, address: ADDRESS, gpu: nvidia}   # a worker with GPUs"]
    )
    if len(a.masters) + len(a.workers) == 1 and not a.parts:
        lines += [
            "",
            "# While there is one node: no second copies, and small CPU requests, so that two cores are enough.",
        ]
        lines += ["compact: true"]
    lines += [""] if a.parts else ["", *_network_lines(a), ""]
    for part in a.parts:
        comment = wrap(part.comment, 116, break_long_words=False, break_on_hyphens=False)
        lines += [*(f"# {line}" for line in comment), f"{part.section}:"]
        lines += [*(f"  {key}: {_flow(value)}" for key, value in part.settings.items()), ""]
    if a.parts:
        return "\n".join(lines[:-1]) + "\n"
    lines += [*_lb_lines(a), ""]
    lines += ["# HTTPS for all names below this domain."]
    lines += ["ingress:", f"  domain: {_text(a.ml)}"] if a.ml else ["# ingress:", "#   domain: ml.example.com"]
    lines += ["", *_ml_lines(a), "", *_monitoring_lines(a), "", *_backup_lines(a), ""]
    lines += ["# Your own Helm charts and manifests.", "# addons: [{name: team, manifests: manifests/}]", ""]
    lines += _metallb_lines(a)
    return "\n".join(lines) + "\n"


def _with_gpu(a: Answers) -> list[NewHost]:
    """Raises UsageError."""
    nodes = {word: host for host in (*a.masters, *a.workers) for word in (host.address, host.name)}
    for unknown in (word for word in a.gpus if word not in nodes):
        names = ", ".join(host.name for host in (*a.masters, *a.workers))
        raise UsageError(
            f"{unknown} cannot have GPUs: it is not a master or a worker", remedy=f"--gpu with one of {names}"
        )
    return [nodes[word] for word in a.gpus]


def _untainted_masters(a: Answers, with_gpu: list[NewHost]) -> list[NewHost]:
    """The masters that get `taints: []`, so that they run applications.

    A single master does so by default, but only until it gets a worker. The ML data on its disk would then be cut off.
    """
    if not a.workers and (len(a.masters) > 1 or a.ml):
        return a.masters
    return [host for host in a.masters if host in with_gpu]


def _ml_lines(a: Answers) -> list[str]:
    settings: dict[str, Any] = {"tracking": True, "registry": True, "queue": True}
    settings["volume"] = a.store_size or Ml().volume
    prefix = "" if a.ml else "# "
    return [
        "# MLflow, S3, a registry and a queue for Jobs. They need `ingress.domain`, and three workers for a failover.",
        "# `volume` is the size of the object store for data sets and results. Both count towards a team's `storage`.",
        "# People take turns at the GPUs, and a run with idle GPUs is stopped after `idle_gpus` if somebody waits.",
        f"{prefix}ml: {_flow(settings)}",
        f"{prefix}workbench: {{enabled: true}}   # mlops run, notebook and serve",
    ]


def _monitoring_lines(a: Answers) -> list[str]:
    comment = "# Without a receiver, no alert is sent."
    if a.receiver:
        return [comment, "monitoring:", f"  receivers: [{_flow(a.receiver)}]"]
    return [comment, "# monitoring:", "#   receivers: [{name: team, slack: {url: {env: SLACK_URL}}}]"]


def _backup_lines(a: Answers) -> list[str]:
    saved = "etcd and the ML database" if a.ml else "etcd"
    lines = [f"# Each night the masters back up {saved}."]
    if a.backup_to == NOWHERE:
        lines.append("# Nothing is copied elsewhere. For real work, replace `nowhere` by `copies`.")
        return [*lines, "backup:", "  nowhere: true", f"  # {_EXAMPLE_COPIES}"]
    if a.backup_to:
        lines.append("# All volumes but those of metrics and logs go to the destination in `copies`, and so does etcd.")
        return [*lines, "backup:", f"  copies: [{_flow(a.backup_to)}]"]
    lines.append("# Volumes are in no backup yet. They need a destination in `copies`: `s3`, `ssh` or `folder`.")
    return [*lines, "# backup:", f"#   {_EXAMPLE_COPIES}"]


def _metallb_lines(a: Answers) -> list[str]:
    if a.needs_haproxy_on_master:
        return [
            "# Addresses for Services of type LoadBalancer. If you have spare ones, replace `enabled: false` by",
            "# `pool: [FIRST-LAST]`.",
            "metallb: {enabled: false}",
        ]
    lines = ["# Addresses for Services of type LoadBalancer; without a pool these Services stay pending."]
    if a.pool:
        lines += ["metallb:", "  pool:", *(f"    - {_text(one)}" for one in _pool(a))]
    else:
        lines += ["# metallb:", "#   pool: [FIRST-LAST]"]
    return [
        *lines,
        f"{'  # ' if a.pool else '#   '}pools: {{public: {{addresses: [FIRST-LAST], auto_assign: false}}}}   "
        "# for Services that request this pool",
    ]


def _lb_lines(a: Answers) -> list[str]:
    if a.needs_haproxy_on_master:
        return [
            "# There is no load balancer, so HAProxy listens on the master's ports 80 and 443.",
            "lb:",
            "  on_master: true",
        ]
    settings = dict(a.lb_settings)
    if a.lb:
        settings["ingress"] = {**settings.get("ingress", {}), "proxy_protocol": True}
    vip = "# vip: {address: ADDRESS, interface: NAME}   # with two or more load balancers"
    lines = [f"  {key}: {_flow(value)}" for key, value in settings.items()] + [f"  {vip}"] * (not a.lb_settings)
    return ["lb:" if settings else "# lb:", *lines]


def _host_line(host: NewHost, *, runs_pods: bool, has_gpu: bool) -> str:
    own = {"user": host.user, "port": host.port, "identity": host.identity}
    settings = {
        "name": host.name,
        "address": host.address,
        "internal_address": host.internal_address,
        "adopted": host.adopted or None,
        "gpu": "nvidia" if has_gpu else None,
        "labels": host.labels or None,
        "taints": [] if host.taints is None and runs_pods else host.taints,
        "ssh": {k: v for k, v in own.items() if v is not None} or None,
    }
    return f"    - {_flow({k: v for k, v in settings.items() if v is not None})}"


def _flow(value: Any) -> str:
    """A value as YAML in one line."""
    if isinstance(value, dict):
        return f"{{{', '.join(f'{_text(k)}: {_flow(v)}' for k, v in value.items())}}}"
    if isinstance(value, list):
        return f"[{', '.join(map(_flow, value))}]"
    return _text(value) if isinstance(value, str) else json.dumps(value)


def _network_lines(a: Answers) -> list[str]:
    """Pod and service networks: the given ones, or else ones that contain no host and do not overlap those."""
    defaults = Network()
    hosts = [ip for h in (*a.lb, *a.masters, *a.workers) if (ip := address_of(h.internal_address or h.address))]
    given = [cidr for cidr in (a.pod_cidr, a.service_cidr) if cidr]
    taken = [*map(str, hosts), *given]
    pods = a.pod_cidr or _free([defaults.pod_cidr, "10.200.0.0/16", "172.20.0.0/16"], taken)
    services = a.service_cidr or _free([defaults.service_cidr, "10.201.0.0/16", "172.21.0.0/16"], taken)
    examples = [
        "backend: vxlan                  # where the network drops foreign addresses, as in clouds",
        "node_cidr: NETWORK              # the network of the hosts; their addresses are checked against it",
    ]
    ranges = [f"pod_cidr: {_text(pods)}", f"service_cidr: {_text(services)}"]
    if (pods, services) == (defaults.pod_cidr, defaults.service_cidr):
        return ["# network:", *(f"#   {line}" for line in examples + ranges)]
    why = "  # The default networks do not fit the addresses of the hosts, so others are used."
    if given:
        why = "  # The addresses of pods and Services. The site must not use them for anything else."
    return ["network:", *(f"  # {line}" for line in examples), why, *(f"  {line}" for line in ranges)]


def _pool(a: Answers) -> list[str]:
    """Short ranges are completed from the first master's address. Wrong ones get their error in the file."""
    given = a.pool or ""
    near = address_of(a.masters[0].internal_address or a.masters[0].address) if a.masters else None
    try:
        ranges = completed([given], str(near) if near else None)
    except ValueError:
        return [given]
    return [given] if "/" in given and len(ranges) == 1 else [*map(written, ranges)]


def _free(networks: list[str], taken: list[str]) -> str:
    """The first network that overlaps none of the taken addresses and networks, or else the first one."""
    for network in networks:
        if not any(ipaddress.ip_network(network).overlaps(ipaddress.ip_network(one, strict=False)) for one in taken):
            return network
    return networks[0]


def _text(value: str | None) -> str:
    """Text as YAML: without quotes if that is safe, else with the quotes of JSON, which are valid YAML."""
    text = value or ""
    plain = re.fullmatch(r"[A-Za-z~/][A-Za-z0-9_./~@-]*|[0-9]+\.[0-9]+\.[0-9]+\.[0-9]+([-/][0-9./]+)?", text)
    if plain and text.lower() not in ("null", "true", "false", "~"):
        return text
    return json.dumps(text)


def refuse_existing(path: Path, *, force: bool) -> None:
    """Raises ConfigError if the file exists, unless `force`."""
    if path.exists() and not force:
        raise ConfigError(
            f"{path} already exists", remedy="replace it with --force, or write another file with --config FILE"
        )


def write_cluster_file(path: Path, answers: Answers, *, force: bool = False) -> tuple[Problem, ...]:
    """Writes cluster.yaml and returns its warnings.

    Raises ConfigError if the file exists (unless `force`). Raises ConfigProblems if something is missing or wrong; the
    file is written nevertheless, so that the problems have a line to correct, and no answer is lost.
    """
    refuse_existing(path, force=force)
    text = compose(answers)
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, text.encode())
    schema = path.parent / SCHEMA
    schema.parent.mkdir(mode=0o700, exist_ok=True)
    replace_file(schema, schema_text().encode())
    ignore_state(path)
    try:
        return load_text(text, path).warnings
    except ConfigProblems as error:
        error.brief = f"{path} is written, but not complete"
        raise
