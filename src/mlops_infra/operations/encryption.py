"""The two operations with which a running master begins to encrypt Secrets: it gets the key, and writes with it.

The key is made on a master. It passes the workstation only in memory, as the input of an operation.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Sequence
from functools import cache, partial
from typing import NamedTuple

from mlops_infra.core import Command, Facts, Input, Inputs, Operation, OperationStatus, PutFile, Script, Stat
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import ENCRYPTION_FILE
from mlops_infra.operations.scripted import done, pending, unknown
from mlops_infra.render import render

__all__ = ["REWRITTEN", "Key", "key_of", "key_operation", "key_probe", "write_operation"]

REWRITTEN = "mlops-infra-encrypted"
"""A ConfigMap in kube-system that exists once all Secrets are encrypted. A restore brings back both, or neither."""
_API_SERVER = Stat("/etc/kubernetes/manifests/kube-apiserver.yaml")
_COPY = "/run/mlops-infra/encryption.yaml"


class Key(NamedTuple):
    """The key of a master. `writes`: new Secrets are encrypted with it; otherwise it only reads."""

    fingerprint: str
    writes: bool


@cache
def key_probe() -> Command:
    return Command("encryption-key", render("kubeadm/encryption-state.sh.j2"), files=(ENCRYPTION_FILE,))


def key_of(facts: Facts) -> Key | None:
    answer = facts.value(key_probe())
    fingerprint, _, use = (answer.stdout.strip() if answer else "").partition(" ")
    return Key(fingerprint, use == "writes") if use else None


def key_operation(node: str, sources: Sequence[str], *, may_create: bool) -> Operation:
    """Copies the key from one of the masters `sources`. `may_create`: these are all masters, so none may have one."""
    return Operation(
        "encryption-key",
        f"key for Secrets on {node}",
        frozenset({key_probe(), _API_SERVER}),
        _key_status,
        partial(_key_script, node, sources, may_create=may_create),
        _reports(sources, with_key=True),
    )


def write_operation(node: str, masters: Sequence[str]) -> Operation:
    """It runs only if all `masters` respond, and their API servers read with this master's key."""
    return Operation(
        "encryption-write",
        f"encrypt new Secrets on {node}",
        frozenset({key_probe()}),
        _write_status,
        partial(_write_script, node, masters),
        _reports(masters, with_key=False),
    )


def _reports(masters: Sequence[str], *, with_key: bool) -> tuple[Input, ...]:
    return tuple(
        Input(name, render("kubeadm/encryption-report.sh.j2", node=name, with_key=with_key)) for name in masters
    )


def _key_status(facts: Facts) -> OperationStatus:
    """A host without a control plane gets the key with `kubeadm init`, its join, or a restore."""
    if facts.value(_API_SERVER) is None or key_of(facts):
        return done()
    return pending("it has none") if facts.value(key_probe()) else unknown("the master did not report its key")


def _write_status(facts: Facts) -> OperationStatus:
    key = key_of(facts)
    return done() if key and key.writes else pending("when all masters can read them")


def _key_script(node: str, sources: Sequence[str], inputs: Inputs, *, may_create: bool) -> Script:
    files = [inputs[f"{name}.file"] for name in sources if f"{name}.file" in inputs]
    if files:
        copy = PutFile(_COPY, b64decode(files[0].reveal()), mode=0o600, sensitive=True)
        return Script(render("kubeadm/encryption-key.sh.j2", copy=_COPY), (copy,))
    if not may_create or any(f"{name}.flag" in inputs for name in sources):
        raise InfraError(
            f"the key for Secrets is not on {', '.join(sources)}, and no new one is made",
            host=node,
            cause="An API server is configured to encrypt: Secrets may need the key that it had.",
            remedy=f"Put {ENCRYPTION_FILE} from a backup on one master, then: mlops-infra up",
        )
    return Script(render("kubeadm/encryption-key.sh.j2", copy=""))


def _write_script(node: str, masters: Sequence[str], inputs: Inputs) -> Script:
    keys = {name: inputs[f"{name}.reads"].reveal() for name in masters if f"{name}.reads" in inputs}
    if others := [name for name in masters if name not in keys or keys[name] != keys.get(node, keys[name])]:
        raise InfraError(
            f"it does not encrypt Secrets yet: {', '.join(others)} could not read them",
            host=node,
            cause="The API server there does not run with the same key.",
            remedy="mlops-infra up   without --limit",
        )
    return Script(render("kubeadm/encryption-write.sh.j2", masters=masters, record=REWRITTEN))
