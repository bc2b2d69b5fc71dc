"""Withdraws the keys of endpoints again that a restore has brought back.

An endpoint's Secret lists the ids of its withdrawn keys. A restore replaces that Secret, so the ids are also noted like
those of revoked grants: on the workstation and at the copy destinations.
"""

from __future__ import annotations

import json
import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from shlex import join, quote
from typing import Any

from mlops_infra.app.access.revocations import note_revoked
from mlops_infra.app.masters import at_api
from mlops_infra.app.platform import Platform
from mlops_infra.app.restore.restore_preflight import PATIENCE
from mlops_infra.common.waiting import attempts
from mlops_infra.errors import InfraError
from mlops_infra.kube.objects import Object
from mlops_infra.pod.contract import keys
from mlops_infra.pod.contract.endpoints import ENDPOINT

__all__ = ["note_withdrawn_keys", "withdraw_again"]

_LIST = f"kubectl --request-timeout=20s get secrets --all-namespaces -l {ENDPOINT} -o json"


def note_withdrawn_keys(platform: Platform) -> None:
    """Notes the keys that the cluster has withdrawn, if its API still responds."""
    with suppress(InfraError):
        for secret in _key_secrets(platform):
            note_revoked(platform.context.site, keys.withdrawn_ids(Object(secret).annotations))


def withdraw_again(platform: Platform, noted: Collection[str]) -> dict[str, tuple[str, ...]] | None:
    """Removes the noted keys from all endpoints.

    Returns the callers that have lost a key, by the endpoint's `NAMESPACE/NAME`. Returns None if that has failed.
    """
    withdrawn: dict[str, tuple[str, ...]] = {}
    if not any(map(keys.is_key_id, noted)):
        return withdrawn
    for _ in attempts(PATIENCE * platform.cluster.timeouts.scale, 3):
        with suppress(InfraError):
            for secret in _key_secrets(platform):
                data = secret.get("data") or {}
                entries = [entry for entry, key in data.items() if keys.key_id(key) in noted]
                if entries:
                    withdrawn[_withdraw(platform, secret, entries)] = keys.callers_of(entries)
            return withdrawn
    return None


def _key_secrets(platform: Platform) -> list[Mapping[str, Any]]:
    failure = InfraError("The keys of endpoints cannot be listed")
    listed = at_api(platform.context, platform.transport, _LIST, failure)
    try:
        return [secret for secret in json.loads(listed)["items"] if Object(secret).name.startswith("serve-")]
    except ValueError, KeyError:
        raise failure from None


def _withdraw(platform: Platform, secret: Mapping[str, Any], entries: Collection[str]) -> str:
    """Removes these entries from an endpoint's Secret, and returns the endpoint's `NAMESPACE/NAME`."""
    changes: dict[str, str | None] = dict.fromkeys(entries)
    if keys.DEFAULT_ENTRY in changes:
        # An endpoint always has a default key.
        changes[keys.DEFAULT_ENTRY] = keys.new_encoded_key()
    name = Object(secret).name
    namespace = secret["metadata"]["namespace"]
    endpoint = name.removeprefix("serve-")
    kubectl = ("kubectl", "-n", namespace)
    patch = join((*kubectl, "patch", "secret", name, "--type=merge", "--patch-file=/dev/stdin"))
    # Without a change of its pod, a kubelet takes up to two minutes to update the pod's files.
    refresh = join((*kubectl, "annotate", "--overwrite", "pods", "-l", f"{ENDPOINT}={endpoint}"))
    # `printf` is part of the shell, so the new key is in no program's arguments.
    script = (
        f"printf %s {quote(json.dumps(keys.change_patch(dict(secret), changes)))} | {patch} || exit\n"
        f"{refresh} mlops/keys={time.time()} || :"
    )
    at_api(platform.context, platform.transport, script, InfraError(f"The keys of {endpoint} cannot be changed"))
    return f"{namespace}/{endpoint}"
