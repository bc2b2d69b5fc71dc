"""The labels with the type and the memory of a node's GPUs, named as NVIDIA's GPU Feature Discovery names them.

Steps at the API do not see the facts of hosts. So a host with GPUs reads and labels its own Node, with the credentials
of its kubelet. The labels are removed at the API, where that needs no query to the hosts without GPUs.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from shlex import quote
from typing import Any

from mlops_infra.addons.gpu.host import gpu_hosts, is_managed
from mlops_infra.addons.gpu.report import REPORT, GpuType, gpu_types
from mlops_infra.core import Absent, Change, Command, Facts, FailurePolicy, Kind, Phase, Probe, Shell, Step, scaled
from mlops_infra.kube.node import GPU_MEMORY, GPU_PRODUCT, Node
from mlops_infra.kube.probes import NODES, nodes_in
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.running_node import JOINED
from mlops_infra.phases.joins import join_of
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.resources import kubectl_prelude

__all__ = ["OWNED", "GpuLabels", "StaleGpuLabels", "labels_phase", "mixed_gpu_findings"]

NAME = "gpu-labels"
OWNED = "mlops-infra/gpu-labels"
"""The annotation of a Node that lists the labels that `up` has set. Those of NVIDIA's operator are never removed."""
_AS_KUBELET = f"kubectl --kubeconfig {JOINED.path} --request-timeout={scaled(5)}s"
_LONGEST_VALUE = 63


@dataclass(frozen=True, slots=True)
class GpuLabels:
    """The labels of a host's smallest GPU on its Node. They stay as they are while GPUs or Node cannot be read.

    `declared`: the keys of the host's `labels` in cluster.yaml, which are left to the phase `nodes`.
    """

    node: str
    declared: tuple[str, ...] = ()

    id = "gpu-labels"
    title = "GPU labels of the node"

    @property
    def node_probe(self) -> Command:
        return Command("gpu-node", f"{_AS_KUBELET} get --raw /api/v1/nodes/{quote(self.node)}", files=(JOINED.path,))

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({REPORT, JOINED, self.node_probe})

    def diff(self, facts: Facts) -> Change | None:
        types, node = gpu_types(facts), self._read_node(facts)
        if not types or node is None:
            return None
        wanted = {key: value for key, value in _labels_of(types[0]).items() if key not in self.declared}
        patch = _patch(node, wanted, self.declared)
        if patch is None:
            return None
        # The API may be away for a moment, as while a master joins or restarts.
        script = (
            f"ends=$(($(date +%s) + {scaled(90)}))\n"
            f"until {_AS_KUBELET} {patch.arguments(self.node)}; do\n"
            '  [ "$(date +%s)" -lt "$ends" ] || exit 1\n'
            "  sleep 2\n"
            "done\n"
        )
        kind, reason = (Kind.UPDATE, "labels differ") if node.name else (Kind.CREATE, "the node has not joined yet")
        return Change(self.id, self.title, kind, reason, (Shell(self.title, script, 150),), "\n".join(patch.lines))

    def _read_node(self, facts: Facts) -> Node | None:
        """The host's Node: an empty one before it has joined, and None if it cannot be read."""
        if isinstance(facts.answer(JOINED), Absent):
            return Node({})
        answer = facts.value(self.node_probe)
        if answer is None or answer.rc != 0:
            return None
        try:
            return Node(json.loads(answer.stdout))
        except ValueError:
            return None


@dataclass(frozen=True, slots=True)
class StaleGpuLabels:
    """No labels of `GpuLabels` on the nodes whose hosts have lost `gpu`, or have left it to NVIDIA's operator.

    `nodes`: the name of each such node, with the keys of its `labels` in cluster.yaml.
    """

    nodes: tuple[tuple[str, tuple[str, ...]], ...]

    @classmethod
    def of(cls, cluster: Cluster) -> StaleGpuLabels:
        return cls(tuple((host.name, tuple(host.labels)) for host in cluster.nodes if not is_managed(host)))

    id = "stale-gpu-labels"
    title = "GPU labels of nodes"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({NODES})

    def diff(self, facts: Facts) -> Change | None:
        listed = nodes_in(facts)
        commands: list[str] = []
        lines: list[str] = []
        for name, declared in self.nodes:
            if name in listed and (patch := _patch(listed[name], {}, declared)):
                commands.append(f"kubectl {patch.arguments(name)}\n")
                lines += [f"{name}: {line}" for line in patch.lines]
        if not commands:
            return None
        action = Shell(self.title, kubectl_prelude() + "".join(commands))
        return Change(self.id, self.title, Kind.REMOVE, "no longer declared", (action,), "\n".join(lines))


@dataclass(frozen=True, slots=True)
class _Patch:
    """A change of a Node's labels and of the annotation OWNED, in which None removes. `lines` show it in a plan."""

    labels: Mapping[str, str | None]
    owned: str | None
    lines: tuple[str, ...]

    def arguments(self, node: str) -> str:
        """The arguments of kubectl that apply it."""
        body = {"metadata": {"labels": self.labels, "annotations": {OWNED: self.owned}}}
        return f"patch node {quote(node)} --type merge --patch {quote(json.dumps(body))}"


def _patch(node: Node, wanted: Mapping[str, str], declared: tuple[str, ...]) -> _Patch | None:
    """The patch that sets the `wanted` labels and removes our others, unless they are `declared`; None if all is so."""
    owned_before, owned = node.annotations.get(OWNED), ",".join(wanted) or None
    labels: dict[str, str | None] = {}
    for key in (GPU_PRODUCT, GPU_MEMORY):
        is_ours = key in wanted or (key in (owned_before or "").split(",") and key not in declared)
        if is_ours and node.labels.get(key) != wanted.get(key):
            labels[key] = wanted.get(key)
    if not labels and owned == owned_before:
        return None
    lines = tuple(f"label {key}: {node.labels.get(key, '(none)')} → {new or '(none)'}" for key, new in labels.items())
    return _Patch(labels, owned, lines or (f"annotation {OWNED}: {owned_before or '(none)'} → {owned or '(none)'}",))


def _labels_of(gpu: GpuType) -> dict[str, str]:
    # As `sanitise` in internal/lm/resource.go of NVIDIA's k8s-device-plugin.
    product = "-".join(re.sub(r"[^A-Za-z0-9_. -]", "", gpu.name).split())
    # Unlike there, the result is always a value that the API accepts.
    labels = {GPU_PRODUCT: product[:_LONGEST_VALUE].strip("-_.")}
    if gpu.memory is not None:
        labels[GPU_MEMORY] = str(gpu.memory)
    return labels


def labels_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    """The phase `gpu-labels`: on each host with GPUs, as soon as it has joined."""
    steps = tuple(
        Step(NAME, host.name, (GpuLabels(host.name, tuple(host.labels)),), needs=frozenset({join_of(cluster, host)}))
        for host in gpu_hosts(cluster)
    )
    return Phase(NAME, "GPU labels", steps, FailurePolicy(1.0))


def mixed_gpu_findings(host: Host, facts: Facts) -> Iterator[PreflightFinding]:
    """A warning for a host with different GPUs, unless cluster.yaml says which type its node has."""
    types = gpu_types(facts)
    if is_managed(host) and len(types) > 1 and GPU_PRODUCT not in host.labels:
        yield PreflightFinding(
            host.name,
            "warn",
            f"its GPUs differ, so its node gets the labels of the smallest: {types[0]}",
            f"a pod may get any of them: {', '.join(map(str, types))}",
            f"use one type of GPU in each host, or set `{GPU_PRODUCT}` in its `labels`",
        )
