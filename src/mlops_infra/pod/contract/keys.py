"""The keys of an endpoint's callers, as its Secret has them."""

from __future__ import annotations

import base64
import hashlib
import re
import secrets
from collections.abc import Iterable, Mapping

from mlops_infra.common.json_types import Json

DEFAULT_CALLER, DEFAULT_ENTRY = "default", "KEY"
"""The caller that each endpoint has, and the entry with its key. Without it a gateway without a helper admits all."""
OLD = "old"
WITHDRAWN = "mlops/withdrawn-keys"
"""The Secret's annotation with the ids of the keys that it has lost. A restore keeps these keys from coming back."""
KEY_ID = "key[0-9a-f]{32}"
_MOST_WITHDRAWN = 400
"""Enough for a rotation of all keys of an endpoint, twice."""


def new_key() -> str:
    return secrets.token_hex(24)


def new_encoded_key() -> str:
    """Returns a new key as the `data` of a Secret has it."""
    return base64.b64encode(new_key().encode()).decode()


def entry_of(caller: str, *, is_old: bool = False) -> str:
    """Returns the Secret's entry for a caller's key, or for the one that this has replaced."""
    if is_old:
        return f"{OLD}.{caller}"
    return DEFAULT_ENTRY if caller == DEFAULT_CALLER else f"key.{caller}"


def caller_of(entry: str) -> str:
    return DEFAULT_CALLER if entry == DEFAULT_ENTRY else entry.partition(".")[2]


def callers_of(entries: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted({caller_of(entry) for entry in entries} - {""}))


def is_old(entry: str) -> bool:
    return entry.startswith(f"{OLD}.")


def by_digest(keys: Mapping[str, bytes]) -> dict[str, str]:
    """Returns the entries by the digests of their keys. The gateway compares these, so its timing reveals nothing."""
    return {hashlib.sha256(key).hexdigest().upper(): entry for entry, key in keys.items() if key and caller_of(entry)}


def fingerprint(keys: Mapping[str, bytes]) -> str:
    """Returns a text that changes with any key, and reveals none."""
    return hashlib.sha256(repr(sorted(by_digest(keys).items())).encode()).hexdigest()[:16]


def fingerprint_of_secret(data: Mapping[str, str]) -> str:
    """Returns what a gateway reports when it has the keys in the `data` of this Secret."""
    return fingerprint({entry: base64.b64decode(key) for entry, key in data.items()})


def key_id(encoded_key: str) -> str:
    """Returns a name for a key in the `data` of a Secret. It does not reveal the key, which is long and random."""
    return "key" + hashlib.sha256(encoded_key.encode()).hexdigest()[:32]


def is_key_id(text: str) -> bool:
    return re.fullmatch(KEY_ID, text) is not None


def withdrawn_ids(annotations: Mapping[str, str]) -> list[str]:
    return [word for word in annotations.get(WITHDRAWN, "").split() if is_key_id(word)]


def change_patch(secret: Json, changes: Mapping[str, str | None]) -> Json:
    """Returns the merge patch that sets these entries to encoded keys, or removes them, and records the lost keys."""
    before = secret["data"]
    remaining = {**before, **changes}.values()
    lost = [key_id(key) for key in before.values() if key not in remaining]
    # With its version the API refuses the change if somebody else has made one meanwhile.
    metadata = {"resourceVersion": secret["metadata"]["resourceVersion"]}
    if lost:
        earlier = withdrawn_ids(secret["metadata"].get("annotations") or {})
        metadata["annotations"] = {WITHDRAWN: " ".join([*earlier, *lost][-_MOST_WITHDRAWN:])}
    return {"metadata": metadata, "data": dict(changes)}


def are_mounted_in(pod: Json) -> bool:
    """Whether a pod or a pod template has the keys as files. It has not if it is public, or has no helper."""
    return any(volume["name"] == "keys" for volume in pod["spec"]["volumes"])
