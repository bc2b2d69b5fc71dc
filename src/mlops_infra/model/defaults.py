"""What a running platform gets for a key that cluster.yaml omits, where that key's default has changed.

The defaults themselves are in the sections. Every version stays as it runs too.
Values in these tables are written as in cluster.yaml.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from mlops_infra.model.client_address import proxy_senders
from mlops_infra.model.cluster import Cluster

__all__ = ["ARRIVING", "KEPT", "Arriving", "Kept"]


def _always(_: Cluster) -> bool:
    return True


@dataclass(frozen=True, slots=True)
class Arriving:
    """A default that closes a leak or prevents a loss. A running platform gets it with its next `up`."""

    key: str
    change: str
    """What changes, as the plan says it."""
    declined_by: Any = False
    """The value that declines it."""
    applies: Callable[[Cluster], bool] = _always
    """Whether it changes anything on this platform."""
    was_on: Callable[[Cluster], bool] = lambda _: False
    """Whether a platform whose record has no values has it without the key."""


@dataclass(frozen=True, slots=True)
class Kept:
    """A key that stays as it runs while cluster.yaml omits it. Only a new platform gets its default."""

    key: str
    earlier: Any
    """Its value on a platform whose record has no values, or a function of the applied cluster that returns it."""
    applies: Callable[[Cluster], bool] = _always
    """Whether the platform has the part that the key is for. A part that is added later gets the default."""

    @property
    def is_of_every_cluster(self) -> bool:
        """Whether a cluster that somebody else built has this part too."""
        return self.applies is _always and not callable(self.earlier)


ARRIVING: tuple[Arriving, ...] = (
    Arriving(
        "access.confine_grants",
        "viewers and operators without a team no longer read other namespaces than the operators', nor the log store, "
        "whose `reader` gets a new password; "
        "on a platform with teams they need the `mlops` of this release, and `mlops renew` for schedules that call it",
    ),
    Arriving(
        "access.confine_pods",
        "users' pods are kept off the masters, and get no priority of the system",
        applies=lambda cluster: bool(cluster.user_namespaces) and not cluster.is_adopted,
    ),
    Arriving(
        "network.policies",
        "users' pods accept connections only from their team, the platform and its `addons`, and on published ports; "
        "only pods of the platform and its `addons` read the hosts' metrics; "
        "with teams, users get no new ExternalName Service, and no Ingress that could lead to another team",
        applies=lambda cluster: cluster.enforces_policies and bool(cluster.pod_nodes),
    ),
    Arriving(
        "kubelet.protect_platform",
        "a node that is short of memory or disk space evicts other pods before those of the platform",
    ),
    Arriving(
        "monitoring.login.enabled",
        "Prometheus and Alertmanager ask for a login",
        applies=lambda cluster: cluster.has_monitoring,
        was_on=lambda cluster: cluster.ingress.domain is not None,
    ),
    Arriving(
        "monitoring.grafana.volume",
        "Grafana restarts with a volume, into which its dashboards, users and settings are copied first",
        declined_by=None,
        applies=lambda cluster: cluster.has_monitoring and bool(cluster.storage.claimed),
    ),
    Arriving(
        "ml.shared_images",
        "only its team can pull or run a new image with the name TEAM/…",
        declined_by=["*"],
        applies=lambda cluster: cluster.ml.registry and bool(cluster.teams),
    ),
    Arriving(
        "kubelet.config.nodeStatusMaxImages",
        "the kubelets restart and no longer list their images, by whose digests one team could run those of another; "
        "pods then do not prefer a node that has their image",
        declined_by=50,
        applies=lambda cluster: cluster.hides_cached_images,
    ),
    Arriving(
        "security.firewall",
        "a firewall keeps other machines from pods, Services' addresses, etcd, kubelets and "
        "metrics, while the node ports of your Services stay open",
    ),
    Arriving(
        "lb.ingress.proxy_protocol",
        "Ingresses see the address of each client of HAProxy instead of a node's, so their allow-lists begin to apply; "
        "with several nodes, other machines no longer reach the node ports of the ingress controller",
        applies=lambda cluster: bool(proxy_senders(cluster)) and bool(cluster.pod_nodes),
    ),
    Arriving(
        "ingress.https_only",
        "other machines reach monitoring and logs by their HTTPS names, "
        "and no longer at their node ports and MetalLB's addresses",
        applies=lambda cluster: bool(cluster.ingress.domain) and (cluster.has_monitoring or cluster.logging.enabled),
    ),
    Arriving(
        "containerd.drop_net_raw",
        "containerd restarts while the pods keep running, and new containers have NET_RAW only if they add it",
        applies=lambda cluster: not all(node.adopted for node in cluster.nodes),
    ),
    Arriving("backup.schedule.enabled", "the masters back up etcd every night"),
    Arriving(
        "backup.volumes.enabled",
        "volumes, and a dump of any ML stores, are backed up to `backup.copies`, whose keys the nodes get",
        applies=lambda cluster: cluster.backup.saves_volumes and cluster.storage.is_ours,
    ),
)

KEPT: tuple[Kept, ...] = (
    Kept("ingress.controller", "nginx"),
    Kept("network.backend", "vxlan"),
    Kept("security.encrypt_secrets", earlier=False),
    Kept("logging.store", "none"),
    Kept("monitoring.replicas", 1, lambda cluster: cluster.has_monitoring),
    Kept("containerd.max_open_files", None),
    Kept("ml.image_writers", lambda cluster: list(cluster.team_names), lambda cluster: cluster.ml.registry),
    Kept(
        "ml.bucket_writers",
        lambda cluster: {bucket: list(cluster.team_names) for bucket in cluster.ml.buckets},
        lambda cluster: cluster.ml.has_object_store,
    ),
    Kept("ml.team_reserve", 0, lambda cluster: cluster.ml.has_object_store and len(cluster.teams) > 1),
    Kept("kubelet.config.systemReserved", None),
    Kept("kubelet.config.kubeReserved", None),
    Kept("kubelet.config.evictionHard", None),
    Kept("kubelet.config.singleProcessOOMKill", None, lambda cluster: cluster.workbench.enabled),
    Kept("ml.idle_gpus", None, lambda cluster: cluster.ml.queue),
    Kept("ml.fair_between_people", earlier=False, applies=lambda cluster: cluster.ml.queue),
    Kept("ml.quotas_count_artifacts", earlier=False, applies=lambda cluster: cluster.ml.has_stores),
)
