"""The `nodes` phase: labels and taints of cluster.yaml on the nodes. Others are not changed.

Except on masters that run ordinary pods: what kubeadm puts on every master against that is removed there.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from shlex import quote
from typing import Any

from mlops_infra.core import API, Absent, ApiObject, Change, Facts, Kind, Phase, Probe, Shell, Step
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import CONTROL_PLANE_TAINT, Host
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.joins import join_of

__all__ = ["EXCLUDED", "NodeMarks", "nodes_phase"]

NAME = "nodes"
EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"
"""MetalLB's speakers announce no address from a node with this label (https://metallb.io/troubleshooting)."""


@dataclass(frozen=True, slots=True)
class NodeMarks:
    """Labels and taints that a node must have, and those that it must not have. Taints have kubectl's form
    `key=value:Effect`."""

    node: str
    labels: tuple[tuple[str, str], ...] = ()
    taints: tuple[str, ...] = ()
    no_labels: tuple[str, ...] = ()
    no_taints: tuple[str, ...] = ()

    @property
    def id(self) -> str:
        return f"node:{self.node}"

    @property
    def title(self) -> str:
        return f"labels and taints of {self.node}"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({self._probe})

    @property
    def _probe(self) -> ApiObject:
        return ApiObject("v1", "Node", self.node)

    def diff(self, facts: Facts) -> Change | None:
        answer = facts.answer(self._probe)
        if not isinstance(answer, Mapping):
            reason = "the node has not joined yet" if isinstance(answer, Absent) else "known after the node has joined"
            # It joins with the right taints.
            return self._change(Kind.CREATE, reason, NodeMarks(self.node, self.labels, self.taints, self.no_labels), {})
        has = answer.get("metadata", {}).get("labels") or {}
        taints = tuple(_written(t) for t in answer.get("spec", {}).get("taints") or ())
        wrong = NodeMarks(
            self.node,
            tuple((k, v) for k, v in self.labels if has.get(k) != v),
            tuple(t for t in self.taints if t not in taints),
            tuple(k for k in self.no_labels if k in has),
            tuple(t for t in self.no_taints if t in taints),
        )
        if wrong == NodeMarks(self.node):
            return None
        reasons = [
            *(["labels differ"] if wrong.labels or wrong.no_labels else []),
            *(["taints missing"] if wrong.taints else []),
            *(["a taint keeps pods off"] if wrong.no_taints else []),
        ]
        return self._change(Kind.UPDATE, " and ".join(reasons), wrong, has)

    def _change(self, kind: Kind, reason: str, wrong: NodeMarks, has: Mapping[str, str]) -> Change:
        lines = [f"label {k}: {has.get(k, '(none)')} → {v}" for k, v in wrong.labels]
        lines += [f"label {k}: {has.get(k, '')} → (none)" for k in wrong.no_labels]
        lines += [f"taint: (none) → {t}" for t in wrong.taints]
        lines += [f"taint: {t} → (none)" for t in wrong.no_taints]
        script, node = "export KUBECONFIG=/etc/kubernetes/admin.conf\n", quote(self.node)
        labels = [*(f"{k}={v}" for k, v in wrong.labels), *(f"{k}-" for k in wrong.no_labels)]
        taints = [*wrong.taints, *(f"{t}-" for t in wrong.no_taints)]
        if labels:
            script += f"kubectl label node {node} --overwrite {' '.join(map(quote, labels))}\n"
        if taints:
            script += f"kubectl taint node {node} --overwrite {' '.join(map(quote, taints))}\n"
        return Change(self.id, self.title, kind, reason, (Shell(self.title, script),), "\n".join(lines))


def nodes_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    """For nodes with labels or taints in the file and masters that run pods, after they have joined."""
    marked = [(host, marks) for host in cluster.nodes if (marks := _marks(cluster, host)) != NodeMarks(host.name)]
    if not marked:
        return Phase(NAME, "Labels and taints", ())
    needs = frozenset(join_of(cluster, host) for host, _ in marked)
    return Phase(NAME, "Labels and taints", (Step(NAME, API, tuple(m for _, m in marked), needs=needs),))


def _marks(cluster: Cluster, host: Host) -> NodeMarks:
    is_open = host in cluster.hosts.masters and cluster.runs_pods(host)
    return NodeMarks(
        host.name,
        tuple(host.labels.items()),
        tuple(map(str, host.taints or ())),
        # With it removed, MetalLB could announce addresses from other nodes than before.
        (EXCLUDED,) if is_open and not host.adopted and EXCLUDED not in host.labels else (),
        (str(CONTROL_PLANE_TAINT),) if is_open else (),
    )


def _written(taint: Mapping[str, Any]) -> str:
    value = f"={taint['value']}" if taint.get("value") else ""
    return f"{taint['key']}{value}:{taint['effect']}"
