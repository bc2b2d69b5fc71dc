"""The `certificates` phase: the certificates of the API servers have all names and addresses of cluster.yaml."""

from __future__ import annotations

import ipaddress

from mlops_infra.core import Phase, Step, StepId, bracketed
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import MASTER_PORT, Host
from mlops_infra.phases.adopted import kept
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.kubeadm.config import certificate_yaml, cluster_configuration
from mlops_infra.render import render
from mlops_infra.resources import GuardedCommand

__all__ = ["certificates_phase"]

NAME = "certificates"
_DIRECTORY = "/etc/kubernetes/tmp/mlops-infra"
"""Where a new certificate is made: on the file system of the old one, which it replaces by rename."""


def certificates_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    """One master after the other. The first failure stops the rest."""
    names = tuple(cluster_configuration(cluster)["apiServer"]["certSANs"])
    steps: list[Step] = []
    before: frozenset[StepId] = frozenset()
    for host in cluster.hosts.masters:
        needs = frozenset({StepId("control-plane", host.name)})
        steps.append(
            Step(NAME, host.name, kept(host, (_certificate(cluster, host, names),)), needs=needs, after=before)
        )
        before = frozenset({steps[-1].id})
    return Phase(NAME, "Certificates of the API", tuple(steps))


def _certificate(cluster: Cluster, host: Host, names: tuple[str, ...]) -> GuardedCommand:
    return GuardedCommand(
        "api-certificate",
        render("kubeadm/certificate-names.sh.j2", names=[_as_openssl_writes(name) for name in names]),
        render(
            "kubeadm/certificate.sh.j2",
            directory=_DIRECTORY,
            server=f"{bracketed(host.node_address)}:{MASTER_PORT}",
        ),
        summary="certificate of the API server",
        reason="names are missing; the old one stays beside it, as apiserver.crt.old",
        deadline=180,
        stdin=certificate_yaml(cluster, host, _DIRECTORY).encode(),
    )


def _as_openssl_writes(name: str) -> str:
    """In lower case; IPv6 addresses without `::` and leading zeros."""
    try:
        address = ipaddress.ip_address(name)
    except ValueError:
        return name.lower()
    if address.version == 4:
        return str(address)
    return ":".join(f"{int(group, 16):x}" for group in address.exploded.split(":"))
