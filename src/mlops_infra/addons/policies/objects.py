"""The enforcer and the writer of policies, with the settings that say who may connect to whom."""

from __future__ import annotations

import json

from mlops_infra.addons.policies.detours import detour_policy
from mlops_infra.addons.policies.host import TABLE, gate_rules
from mlops_infra.addons.policies.programs.rules import PREFIX, Settings
from mlops_infra.core import ApiObject
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.addon.registry import addons
from mlops_infra.pod import shipping
from mlops_infra.pod.contract.names import GATEWAY_PORT
from mlops_infra.render import render

__all__ = ["ENFORCER", "PRIVATE_PORTS", "WRITER", "policies_objects", "writer_settings"]

ENFORCER = ApiObject("apps/v1", "DaemonSet", "network-policies", "kube-system")
WRITER = ApiObject("apps/v1", "Deployment", "network-policy-writer", "kube-system")
PRIVATE_PORTS = {
    "ingress": (10254,),  # the requests of each Ingress
    "monitoring": (8080, 8081, 8082, 8083, 9094),  # kube-state-metrics, events, and Alertmanager's gossip
    "logging": (9429, 9430, 24231),  # the collectors' and the store's metrics
    "ml": (3903, 9100, 9187, 9327, 9328, 9329),  # the metrics of the stores and of both keepers
    "workbench": (9100,),
    "queue": (9445,),  # the GPUs of each team, person and run
}
"""By add-on: the ports in its namespace that tell of teams, persons or runs without a login."""
_PROGRAM = "mlops_infra.addons.policies.programs.writer"
_FILES = "/etc/mlops/policies"
_OWNER = "mlops-infra-network-policy-writer"


def writer_settings(cluster: Cluster) -> Settings:
    private_ports: dict[str, list[int]] = {}
    for addon in addons(cluster):
        if addon.name in PRIVATE_PORTS:
            private_ports.setdefault(addon.namespace, []).extend(PRIVATE_PORTS[addon.name])
    # Not the ingress controller and the ML services: they open connections that users choose.
    trusted = {"kube-system", "monitoring", *(addon.namespace for addon in cluster.addons)}
    return {
        "groups": [list(cluster.access.operator_namespaces), *([team] for team in cluster.team_names)],
        "trusted": sorted(trusted - set(cluster.user_namespaces)),
        "private_ports": private_ports,
        "gateway_port": GATEWAY_PORT,
    }


def policies_objects(cluster: Cluster) -> tuple[Manifest, ...]:
    settings = writer_settings(cluster)
    is_ipv6 = ":" in cluster.network.pod_cidr
    restore = "ip6tables-restore" if is_ipv6 else "iptables-restore"
    # The queue reads the figures of the GPUs from the hosts' exporters.
    readers = [*settings["trusted"], *(addon.namespace for addon in addons(cluster) if addon.name == "queue")]
    script = render(
        "policies/restore.sh.j2", folder=_FILES, table=TABLE, has_gate=cluster.network.is_ours, readers=readers
    )
    enforcer = manifests(
        "policies/enforcer",
        cluster,
        is_ipv6=is_ipv6,
        folder=_FILES,
        files={restore: script, "gate.nft": gate_rules(cluster)},
    )
    programs = shipping.Programs(_PROGRAM)
    writer = manifests(
        "policies/writer",
        cluster,
        prefix=PREFIX,
        owner=_OWNER,
        files=programs.files,
        command=shipping.command(_PROGRAM, _OWNER, json.dumps(settings)),
        archive=programs.binary_data(),
        programs=shipping.volume(WRITER.name),
        programs_folder=shipping.FOLDER,
    )
    return *detour_policy(cluster, settings), *writer, *enforcer
