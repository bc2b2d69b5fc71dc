"""The script with which masters administer the ML services, and the files of these on hosts."""

from __future__ import annotations

from shlex import join

from mlops_infra.addons.ml.collect_timer import timer_resources
from mlops_infra.addons.ml.dump import CLIENT
from mlops_infra.addons.ml.dump_timer import dump_resources
from mlops_infra.addons.ml.registry import node_file
from mlops_infra.addons.ml.seaweedfs import replication
from mlops_infra.addons.ml.shared import NAMESPACE, STATE, Stores, has_dump, instances_of
from mlops_infra.core import Phase, Resource
from mlops_infra.kube.objects import selector_text
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.ml import OWN_BUCKETS, SEAWEEDFS
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.per_host import phase_on_hosts
from mlops_infra.phases.units import running_timer
from mlops_infra.render import render
from mlops_infra.resources import File, kubectl_prelude

__all__ = ["LOGINS_SCRIPT", "LOGIN_LABEL", "PHASE", "hosts_phase", "tool"]

LOGIN_LABEL = "mlops-infra-login"
"""Of the Secrets with the logins of a grant; its value is the grant's id."""
PHASE = "ml-hosts"
_UNIT = "mlops-infra-ml-logins"
LOGINS_SCRIPT = f"/usr/local/lib/mlops-infra/{_UNIT}"
"""On every master: it makes the logins of the services equal to the grants."""


def tool(cluster: Cluster, *arguments: str) -> str:
    """The script with its arguments, for a shell that has `kubectl`. templates/tool.sh.j2 lists them."""
    ml = cluster.ml
    return f"set -- {join(arguments)}\n" + render(
        "ml/tool.sh.j2",
        namespace=NAMESPACE, state=STATE.name, replicas=cluster.ml_replicas, database=ml.has_database,
        stores={name: instances_of(cluster, name) for name in cluster.ml_stores}, dump=has_dump(cluster),
        selectors={name: _node_selector(cluster, name) for name in cluster.ml_stores},
        services=["mlflow"] * ml.tracking + ["registry"] * ml.registry,
        seaweedfs=SEAWEEDFS in cluster.ml_stores, replication=replication(cluster), label=LOGIN_LABEL,
        own_buckets=OWN_BUCKETS, buckets=ml.buckets, shared=",".join(ml.buckets),
        operator=cluster.versions.cloudnative_pg, client=CLIENT if cluster.dumps_ml_database else "",
    )  # fmt: skip


def _node_selector(cluster: Cluster, store: str) -> str:
    """Selects the nodes that may have an instance of this store. Empty for all."""
    if store == SEAWEEDFS:
        return ""
    return selector_text(cluster.ml.object_store_nodes)


def hosts_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """Nodes learn the registry. Masters get timers that dump the database, and delete expired logins and packs."""
    stores = Stores(cluster, context)
    hosts = cluster.nodes if cluster.ml.has_stores and cluster.pod_nodes else ()
    resources = {host.name: own for host in hosts if (own := _resources(stores, host))}
    return phase_on_hosts(PHASE, "ML services on hosts", resources, needs="runtime")


def _resources(stores: Stores, host: Host) -> tuple[Resource, ...]:
    cluster = stores.cluster
    pulls = (node_file(stores),) if cluster.ml.registry else ()
    if host not in cluster.hosts.masters:
        return pulls
    script = f"#!/bin/sh\n# Written by mlops-infra.\n{kubectl_prelude()}{tool(cluster, 'logins')}"
    return (
        *pulls,
        *(timer_resources() if cluster.workbench.enabled else ()),
        *(dump_resources(cluster, stores.context.backup.recipients) if cluster.dumps_ml_database else ()),
        File(LOGINS_SCRIPT, script, mode=0o755),
        *running_timer(_UNIT, render("ml/logins.service.j2", script=LOGINS_SCRIPT), render("ml/logins.timer.j2")),
    )
