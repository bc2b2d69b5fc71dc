"""`security.encrypt_secrets`: Secrets are encrypted in etcd.

In a running cluster every API server can read before any writes: the masters get the key (`encryption-key`), restart
with it (`runtime`), and only then encrypt (`encryption`). A new cluster encrypts from its start.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from mlops_infra.core import ABSENT, API, ApiObject, Change, Facts, Kind, Phase, Probe, Shell, Step, StepId
from mlops_infra.model.cluster import ENCRYPTION_FILE, ENCRYPTION_FLAG, Cluster
from mlops_infra.operations.encryption import REWRITTEN, key_of, key_operation, write_operation
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.declared import declared_before
from mlops_infra.phases.kubeadm.drift import read_configuration
from mlops_infra.phases.kubeadm.first_master import seed_of
from mlops_infra.phases.kubeadm.manifests import manifest_of, part_of
from mlops_infra.phases.kubeadm.undeclared import arguments_in
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.render import render
from mlops_infra.resources.api_objects import NO_CLUSTER_YET

__all__ = ["KEY", "EncryptedSecrets", "encryption_findings", "encryption_key_phase", "encryption_phase"]

KEY, NAME = "encryption-key", "encryption"
_SERVER = "kube-apiserver"
_RECORD = ApiObject("v1", "ConfigMap", REWRITTEN, "kube-system")
_UNREADABLE = "the API servers could no longer read the Secrets that were written with it"


@dataclass(frozen=True, slots=True)
class EncryptedSecrets:
    """No Secret is plain in etcd. `servers`: the URLs of all API servers."""

    servers: tuple[str, ...]

    id = "encrypted-secrets"
    title = "encryption of existing Secrets"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({_RECORD})

    def diff(self, facts: Facts) -> Change | None:
        if facts.value(_RECORD) is not None:
            return None
        reason = "they are written again, unchanged" if facts.answer(_RECORD) is ABSENT else NO_CLUSTER_YET
        script = render("kubeadm/encryption-rewrite.sh.j2", servers=self.servers, record=REWRITTEN)
        return Change(self.id, self.title, Kind.RUN, reason, (Shell(self.title, script, deadline=3600),))


def encryption_key_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """The seed looks for the key on all masters, and makes one only if none has it. The others get the seed's."""
    seed, masters = seed_of(cluster, context), _masters(cluster)
    steps = tuple(
        Step(
            KEY,
            name,
            operations=(key_operation(name, masters if name == seed else (seed,), may_create=name == seed),),
            needs=frozenset({StepId("hosts", name), StepId(KEY, seed)} - {StepId(KEY, name)}),
        )
        for name in masters
    )
    return Phase(KEY, "Key for Secrets", steps)


def encryption_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """The steps ask the other masters themselves. They do not need their steps, so that one may be switched off once
    all is encrypted."""
    masters = _masters(cluster)
    before = frozenset({StepId("settings", API), *(StepId("control-plane", name) for name in masters)})
    before |= {StepId("runtime", name) for name in masters}
    steps = tuple(
        Step(NAME, name, (), (write_operation(name, masters),), frozenset({StepId("control-plane", name)}), before)
        for name in masters
    )
    if steps:
        secrets = EncryptedSecrets(tuple(host.own_api_server for host in cluster.hosts.masters))
        needs = frozenset({StepId(NAME, seed_of(cluster, context))})
        steps += (Step(NAME, API, (secrets,), needs=needs, after=frozenset(step.id for step in steps)),)
    return Phase(NAME, "Encryption of Secrets", steps)


def encryption_findings(cluster: Cluster, facts: Mapping[str, Facts], api: Facts) -> Iterator[PreflightFinding]:
    """Refuses a cluster.yaml that would take the key from the API servers, and masters with different keys."""
    masters = {host.name: facts[host.name] for host in cluster.hosts.masters if host.name in facts}
    manifests = [manifest for known in masters.values() if (manifest := manifest_of(known, _SERVER))]
    running = {path for manifest in manifests for path in manifest.flags.get(ENCRYPTION_FLAG, ())}
    used = running | {*arguments_in(part_of(read_configuration(api) or {}, _SERVER)).get(ENCRYPTION_FLAG, ())}
    wanted = ENCRYPTION_FILE if cluster.encrypts_secrets else cluster.kubeadm.api_server_args.get(ENCRYPTION_FLAG)
    before = {declared_before(known, f"static-pod:{_SERVER}").get(ENCRYPTION_FLAG) for known in masters.values()}
    for path in () if cluster.is_adopted else sorted(used - {wanted}):
        if path == ENCRYPTION_FILE:
            brief = "Secrets are encrypted by `security.encrypt_secrets`, which cannot be switched off or replaced"
            remedy = f"set `security.encrypt_secrets: true`, and no `{ENCRYPTION_FLAG}`"
            yield PreflightFinding("", "refuse", brief, _UNREADABLE, remedy)
        elif wanted == ENCRYPTION_FILE or (wanted is None and path in before & running):
            brief = f"cluster.yaml would take the encryption configuration {path} from the API servers"
            remedy = f"to keep it, set `kubeadm: {{api_server_args: {{{ENCRYPTION_FLAG}: {path}}}}}`"
            yield PreflightFinding("", "refuse", brief, _UNREADABLE, remedy)
    keys = {name: key.fingerprint for name, known in masters.items() if (key := key_of(known))}
    if len(set(keys.values())) > 1:
        yield PreflightFinding(
            "",
            "refuse",
            f"the masters have different keys for Secrets: {', '.join(f'{n} {k[:8]}' for n, k in keys.items())}",
            "each API server reads only the Secrets that were written with one of its keys",
            f"give {ENCRYPTION_FILE} the same content on all masters, with the keys of all",
        )


def _masters(cluster: Cluster) -> tuple[str, ...]:
    return tuple(host.name for host in cluster.hosts.masters if cluster.encrypts_secrets)
