"""`certs status` and `certs renew`: when the platform's certificates end, and new ones."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.kubeconfig import Fetched, fetch_kubeconfig
from mlops_infra.app.outage.rollout import apply_with_restarts
from mlops_infra.app.platform import Platform, ProbesByHost, Proposal
from mlops_infra.app.site.kubeconfig import end_of
from mlops_infra.core import API, ApiObject, HostProblem
from mlops_infra.doctor.probes import CERTIFICATES, output_of, parse_certificates
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.capabilities import Reports
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.kubeadm.renewal import BEFORE_END, restart_phases, restart_probes
from mlops_infra.phases.programs import renewal_phases
from mlops_infra.phases.x509 import expiry_of

__all__ = [
    "WORKSTATION",
    "Certificate",
    "CertificateState",
    "Renew",
    "Renewed",
    "addon_certificates",
    "certificates_of",
    "read_certificates",
]

WORKSTATION = "workstation"
"""In place of a host: the computer on which this program runs."""
CLUSTER = "cluster"
"""In place of a host: a Secret."""
_KUBERNETES, _KUBELET = "/etc/kubernetes/", "/var/lib/kubelet/pki/"
_RENEWED = {
    "pki/apiserver.crt": "API server",
    "pki/apiserver-etcd-client.crt": "API server as a client of etcd",
    "pki/apiserver-kubelet-client.crt": "API server as a client of kubelets",
    "pki/front-proxy-client.crt": "API server as a client of API extensions",
    "pki/etcd/server.crt": "etcd",
    "pki/etcd/peer.crt": "etcd member for the other members",
    "pki/etcd/healthcheck-client.crt": "health checks of etcd",
    "admin.conf": "administrator",
    "super-admin.conf": "administrator, without RBAC",
    "controller-manager.conf": "controller manager",
    "scheduler.conf": "scheduler",
}
"""What `certs renew` renews."""
_OTHERS = {
    f"{_KUBERNETES}pki/ca.crt": "CA of the cluster",
    f"{_KUBERNETES}pki/etcd/ca.crt": "CA of etcd",
    f"{_KUBERNETES}pki/front-proxy-ca.crt": "CA of API extensions",
    f"{_KUBELET}kubelet-client-current.pem": "kubelet as a client of the API",
    f"{_KUBELET}kubelet-server-current.pem": "kubelet",
}


@dataclass(frozen=True, slots=True)
class Certificate:
    """`end`: None if the file has no certificate that can be read."""

    host: str
    path: str
    end: datetime | None
    given_purpose: str = ""

    @property
    def purpose(self) -> str:
        if self.host == WORKSTATION:
            return "administrator"
        return self.given_purpose or _OTHERS.get(self.path) or _RENEWED.get(self.path.removeprefix(_KUBERNETES), "")

    @property
    def is_renewed(self) -> bool:
        """Whether `certs renew` renews it on its master."""
        return self.host != WORKSTATION and self.path.removeprefix(_KUBERNETES) in _RENEWED


@dataclass(frozen=True, slots=True)
class CertificateState:
    """`certificates`: the first to end first. `hosts`: how many were queried, with the `problems` of those that did not
    respond."""

    at: datetime
    certificates: tuple[Certificate, ...]
    hosts: int
    problems: tuple[HostProblem, ...] = ()

    @property
    def exit_code(self) -> ExitCode:
        if not self.problems:
            return ExitCode.DONE
        return ExitCode.UNREACHABLE if len(self.problems) >= self.hosts else ExitCode.PARTLY


def certificates_of(seen: Observation) -> tuple[Certificate, ...]:
    """All that were read on the hosts, those without a readable certificate first, then by their end."""
    return _by_end(
        Certificate(host, path, end)
        for host, facts in seen.facts.items()
        for path, end in parse_certificates(output_of(facts, CERTIFICATES)).items()
    )


def read_certificates(platform: Platform) -> CertificateState:
    """Of the nodes, the administrator's on this workstation, and those for `ingress.domain` if the API responds."""
    limit, kubeconfig = platform.request.limit, platform.context.site.kubeconfig
    nodes = [host.name for host in platform.cluster.nodes if not limit or host.name in limit]
    secrets = {} if limit else addon_certificates(platform.cluster)
    probes: ProbesByHost = {name: frozenset({CERTIFICATES}) for name in nodes}
    seen = platform.look({**probes, API: frozenset(secrets)} if secrets else probes)
    stored = ((probe, one) for probe in secrets if (one := seen.api.value(probe)))
    found = _by_end((*certificates_of(seen), *(_in_secret(probe, one, secrets[probe]) for probe, one in stored)))
    if kubeconfig.is_file() and not limit:
        found = _by_end((*found, Certificate(WORKSTATION, str(kubeconfig), end_of(kubeconfig.read_text("utf-8")))))
    return CertificateState(datetime.now(UTC), found, len(nodes), seen.problems)


def addon_certificates(cluster: Cluster) -> dict[ApiObject, str]:
    return {key: text for one in having(Reports, cluster) for key, text in one.certificates(cluster).items()}


def _in_secret(probe: ApiObject, secret: Mapping[str, Any], purpose: str) -> Certificate:
    try:
        end = expiry_of(secret["data"]["tls.crt"])
    except KeyError, ValueError:
        end = None
    return Certificate(CLUSTER, f"Secret {probe.namespace}/{probe.name}", end, purpose)


@dataclass(frozen=True, slots=True)
class Renewed:
    """`state`: the certificates afterwards. `kubeconfig`: None where the masters' are not all renewed."""

    run: RunResult
    state: CertificateState
    kubeconfig: Fetched | None

    @property
    def exit_code(self) -> ExitCode:
        return self.run.exit_code


@dataclass(frozen=True, slots=True)
class Renew(PlatformChange[Proposal, Renewed]):
    """The change of `certs renew`. `everything`: also certificates that do not end soon.

    A host that does not respond does not keep the others from new certificates.
    """

    everything: bool = False
    question: str = "Renew?"

    def plan(self, platform: Platform) -> Proposal:
        chosen, limit = platform.request.limit, datetime.now(UTC) + BEFORE_END
        if self.everything:
            ends = [one.end for one in read_certificates(platform).certificates if one.is_renewed and one.end]
            limit = max((limit, *ends)) + timedelta(seconds=1)
        hosts = [host for host in platform.cluster.nodes if not chosen or host.name in chosen]
        seen = platform.look(restart_probes(platform.cluster, limit))
        restarts = restart_phases(platform.cluster, hosts, limit, seen.facts)
        return platform.plan_only((*renewal_phases(platform.cluster, hosts, limit), *restarts))

    def is_needed(self, planned: Proposal) -> bool:
        return not planned.plan.is_empty

    def apply(self, platform: Platform, person: Person, planned: Proposal) -> Renewed:
        run = apply_with_restarts(person, planned, exactly=not person.agreed_before)
        is_done = run.exit_code is ExitCode.DONE
        kubeconfig = fetch_kubeconfig(platform, renewed=run.changed) if is_done else None
        return Renewed(run, read_certificates(platform), kubeconfig)


def _by_end(found: Iterable[Certificate]) -> tuple[Certificate, ...]:
    return tuple(sorted(found, key=lambda one: (one.end is not None, one.end, one.path)))
