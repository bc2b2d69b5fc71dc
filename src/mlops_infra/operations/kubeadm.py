"""kubeadm init and join as operations: their probes, their scripts, and the inputs of a join."""

from __future__ import annotations

import ipaddress
from base64 import b64decode
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Literal

from mlops_infra.core import Input, Inputs, Operation, PutFile, Script, bracketed, https_url
from mlops_infra.errors import InfraError
from mlops_infra.operations.evidence import evidence, evidence_probes, init_status, join_status, marker
from mlops_infra.render import render
from mlops_infra.resources.api_wait import BUSY

__all__ = ["JOINED_NODES", "Joiner", "kubeadm_init", "kubeadm_join", "telling"]

JOINED_NODES = "/var/lib/mlops-infra/joined-nodes"
"""On masters: names and addresses of nodes that joined since the last change of the approver's table."""
INIT, JOIN = "kubeadm-init", "kubeadm-join"
_TOKEN_TTL = "15m0s"  # noqa: S105 - how long one lives
_PATIENCE = 60
"""Seconds to wait for the API and for a learner of an earlier join. Waiting for another run that creates inputs, and
creating each of them, take at most as long again."""
_SETTLING = 240
"""Seconds in which a new API server or node must respond."""
_LONGEST = 3600
"""Seconds for all of an init or a join. kubeadm limits each of its waits, and containerd ends a pull that stalls."""
_ADVICE = ("[preflight] If you know what you are doing", "To see the stack trace of this error")
_ERRORS = ("error execution phase", "error: error execution phase")
_CHECKS = ("[kubelet-check]", "[api-check]", "[control-plane-check]")
_PASSING = (*BUSY, "etcd cluster is not healthy", 'and status "Ready" already exists')
"""The last one: the node of the attempt before counts as Ready for 40 s more."""
_LAST_LINES = 3
_CARRIED_KIB = 4096
"""The largest file or directory that a joining master gets from the seed."""
_MEMBER_WORDS = frozenset({"none", "voter", "learner", "unknown"})


@dataclass(frozen=True, slots=True)
class Joiner:
    """A node that joins a cluster. `server`: URL of the API; `document`: its JoinConfiguration without the secrets that
    `_filled` adds."""

    node: str
    address: str
    role: Literal["master", "worker"]
    server: str
    document: dict[str, Any]
    taints: tuple[str, ...] = ()
    """As `kubectl taint` takes them."""
    port: int = 6443
    flags: tuple[str, ...] = ()
    """A master does not join while the seed has one of these flags and kubeadm's configuration lacks it."""
    own_paths: tuple[str, ...] = ()
    """A master gets the files that the seed's control plane names, except these, which kubeadm provides."""


@dataclass(frozen=True, slots=True)
class _Carried:
    """Files from the master `source`, as a tar. `key`: the path of the encryption configuration. `large`: paths that
    are not in it."""

    source: str
    archive: bytes = field(repr=False)
    key: str
    large: tuple[str, ...]


def kubeadm_init(
    node: str,
    address: str,
    configuration: str,
    *,
    endpoint: str,
    endpoint_port: int,
    port: int = 6443,
    has_balancer: bool = False,
    encrypts: bool = False,
) -> Operation:
    """The operation that creates the first master from `configuration` (kubeadm's YAML, without secrets).

    `has_balancer`: the endpoint is our HAProxy, which listens before any master does. `encrypts`: the master makes
    the key for Secrets.
    """
    path = "/run/mlops-infra/kubeadm-init.yaml"
    text = render(
        "operations/kubeadm-init.sh.j2",
        config=path, marker=marker(INIT), node=node, server=https_url(address, port),
        endpoint=f"{bracketed(endpoint)}:{endpoint_port}", patience=_SETTLING, has_balancer=has_balancer,
        encrypts=encrypts,
    )  # fmt: skip
    script = Script(text, (PutFile(path, configuration.encode(), mode=0o600, sensitive=True),))
    return Operation(
        id=INIT,
        title=f"kubeadm init on {node}",
        probes=evidence_probes(node, INIT),
        status=lambda facts: init_status(evidence(facts, node, INIT), node),
        script=lambda _: script,
        telling=telling,
        is_transient=_is_transient,
        deadline=_LONGEST,
    )


def kubeadm_join(joiner: Joiner, *, seed: str, kubernetes: str) -> Operation:
    """The operation that joins a node. `seed`: the master that creates its token and certificate key.

    `kubernetes` is the cluster's version, without a v.
    """
    mint = render(
        "operations/mint.sh.j2",
        ttl=_TOKEN_TTL, patience=_PATIENCE, node=joiner.node, role=joiner.role, kubernetes=kubernetes,
        peer_url=https_url(joiner.address, 2380),
        address=ipaddress.ip_address(joiner.address).exploded, joined=JOINED_NODES,
    )  # fmt: skip
    drop = render("operations/drop-learner.sh.j2", peer_url=https_url(joiner.address, 2380), patience=_PATIENCE)
    inputs = [Input(seed, mint, deadline=5 * _PATIENCE)]
    if joiner.role == "master":
        named = render(
            "kubeadm/named-files.sh.j2",
            own=joiner.own_paths, flags=("encryption-provider-config", *joiner.flags), limit=_CARRIED_KIB,
            patience=_PATIENCE,
        )  # fmt: skip
        inputs.append(Input(seed, named, deadline=2 * _PATIENCE))
    return Operation(
        id=JOIN,
        title=f"kubeadm join of {joiner.node} as a {joiner.role}",
        probes=evidence_probes(joiner.node, JOIN),
        status=lambda facts: join_status(evidence(facts, joiner.node, JOIN), joiner.node, joiner.role),
        script=partial(_join_script, joiner, seed),
        inputs=tuple(inputs),
        after_failure=Input(seed, drop, deadline=2 * _PATIENCE) if joiner.role == "master" else None,
        telling=telling,
        is_transient=_is_transient,
        deadline=_LONGEST,
    )


def telling(output: str) -> str:
    """The lines that tell why kubeadm failed: its health checks, then all from its error on, or else the last ones."""
    lines = [line for line in output.splitlines() if line.strip() and not line.startswith(_ADVICE)]
    failed = [number for number, line in enumerate(lines) if line.startswith(_ERRORS)]
    first = failed[0] if failed else -_LAST_LINES
    return "\n".join([*(line for line in lines[:first] if line.startswith(_CHECKS)), *lines[first:]])


def _is_transient(told: str) -> bool:
    """kubeadm gives some requests to etcd one try of two seconds. A health check that failed has had its minutes."""
    return "is not healthy after" not in told and any(word in told for word in _PASSING)


def _join_script(joiner: Joiner, seed: str, inputs: Inputs) -> Script:
    config, discovery = "/run/mlops-infra/kubeadm-join.yaml", "/run/mlops-infra/kubeadm-discovery.yaml"
    member = inputs["member"].reveal() if joiner.role == "master" else "none"
    if member not in _MEMBER_WORDS:
        raise InfraError("The output about etcd's members cannot be understood", host=joiner.node, details=member)
    carried = _carried(joiner, seed, inputs)
    text = render(
        "operations/kubeadm-join.sh.j2",
        carried=carried,
        config=config, discovery=discovery, marker=marker(JOIN), node=joiner.node, role=joiner.role,
        server=https_url(joiner.address, joiner.port), member=member, taints=joiner.taints, patience=_SETTLING,
    )  # fmt: skip
    files = {
        config: render("kubeadm/join.yaml.j2", node={"name": joiner.node}, join=_filled(joiner, discovery, inputs)),
        discovery: render("kubeadm/discovery.yaml.j2", server=joiner.server, ca=inputs["ca"].reveal()),
    }
    contents = {path: content.encode() for path, content in files.items()}
    contents |= {f"{config}.files": carried.archive} if carried.archive else {}
    return Script(text, tuple(PutFile(p, c, mode=0o600, sensitive=True) for p, c in contents.items()))


def _carried(joiner: Joiner, seed: str, inputs: Inputs) -> _Carried:
    """Raises InfraError if the new master would differ from the seed."""
    refusal, files, key, large = (
        inputs[name].reveal() if name in inputs else "" for name in ("refusal", "files", "key", "large")
    )
    if refusal:
        raise InfraError(
            f"it did not join: it cannot get the settings of {seed}",
            host=joiner.node,
            cause=f"On {seed} {refusal}.",
            remedy="mlops-infra up   without --limit",
        )
    return _Carried(seed, b64decode(files), key, tuple(large.split()))


def _filled(joiner: Joiner, discovery: str, inputs: Inputs) -> dict[str, Any]:
    """The JoinConfiguration with the cluster's CA, the token and, for a master, the certificate key.

    Discovery is by a file that holds the CA. By token, each of the first joins would wait five seconds for a signature
    of the controller manager, and `cluster-info` would have to allow anonymous access.
    """
    document = dict(joiner.document)
    document["discovery"] = {"file": {"kubeConfigPath": discovery}, "tlsBootstrapToken": inputs["token"].reveal()}
    if joiner.role == "master":
        document["controlPlane"] = {
            **document["controlPlane"],
            "certificateKey": inputs["certificate_key"].reveal(),
        }
    return document
