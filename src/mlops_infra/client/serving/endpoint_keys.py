"""The keys of an endpoint's callers. A change returns when all replicas have it."""

from __future__ import annotations

import base64
import re
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from mlops_infra.client.base.session import ExistsError, Session
from mlops_infra.client.serving.endpoints import keys_secret, refuse_old_gateway
from mlops_infra.common.json_types import Json
from mlops_infra.common.waiting import attempts
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.contract import keys
from mlops_infra.pod.contract.endpoints import ENDPOINT, WATCHES
from mlops_infra.pod.contract.jobs import conditions, is_leaving
from mlops_infra.pod.contract.names import METRICS_PORT
from mlops_infra.pod.contract.sleep import ALL_MODELS, ROUTER_LABELS, needs_router
from mlops_infra.pod.jobs.objects import manifest
from mlops_infra.pod.serving.switching import INGRESS_DELAY

_CALLER = re.compile(r"[a-z0-9]([a-z0-9_-]{0,48}[a-z0-9])?")
_MOST_KEYS, _LONGEST_WAIT = 200, 120


@dataclass(frozen=True, slots=True)
class Caller:
    """Who has a key. `has_old_key` says whether the one that it has replaced still works."""

    name: str
    has_old_key: bool


class Keys:
    """All methods raise InfraError."""

    def __init__(self, session: Session, endpoint: str, say: Callable[[str], None]) -> None:
        self._session, self._endpoint, self._say = session, endpoint, say
        self._path = f"secrets/serve-{endpoint}"

    def create(self) -> bool:
        """Gives a new endpoint its default key. Returns False if it has keys already."""
        labels, data = {ENDPOINT: self._endpoint}, {keys.DEFAULT_ENTRY: keys.new_encoded_key()}
        try:
            self._session.api("POST", "secrets", manifest("Secret", f"serve-{self._endpoint}", labels, data=data))
        except ExistsError:
            return False
        return True

    def callers(self) -> list[Caller]:
        entries = self._secret()["data"]
        refuse_old_gateway(self._session, self._endpoint)
        wanted = keys.fingerprint_of_secret(entries)
        if behind := self._replicas_without(wanted, also_unready=True):
            self._say(f"warning: {behind[0]} has not confirmed these keys, and may still accept a withdrawn one")
        return [Caller(name, keys.entry_of(name, is_old=True) in entries) for name in keys.callers_of(entries)]

    def of(self, caller: str) -> str:
        return self._key_in(self._secret(), caller)

    def add(self, caller: str) -> str:
        if not _CALLER.fullmatch(caller):
            raise UsageError(f"`{caller}` is not a valid caller name", remedy="Use up to 50 of a-z, 0-9, `-` and `_`.")
        secret, key = self._secret(), keys.new_key()
        if keys.entry_of(caller) in secret["data"]:
            raise InfraError(f"{caller} has a key already", remedy=f"To print it: {self._command('caller', caller)}")
        if len(secret["data"]) >= _MOST_KEYS:
            remedy = f"Withdraw one first: {self._command('withdraw', 'CALLER')}"
            raise InfraError(f"{self._endpoint} has {_MOST_KEYS} keys, and cannot have more", remedy=remedy)
        self._change(secret, {keys.entry_of(caller): key})
        return key

    def replace(self, caller: str) -> str:
        """Returns the caller's new key. Its old one works until it is withdrawn."""
        secret, key, old_entry = self._secret(), keys.new_key(), keys.entry_of(caller, is_old=True)
        old_key, finish = self._key_in(secret, caller), self._command("withdraw-old", caller)
        if old_entry in secret["data"]:
            remedy = f"To print the new one: {self._command('caller', caller)}   When it is in use: {finish}"
            raise InfraError(f"{caller} has a new and an old key already", remedy=remedy)
        self._change(secret, {keys.entry_of(caller): key, old_entry: old_key})
        self._say(f"the old key works too. When {caller} uses the new one: {finish}")
        return key

    def withdraw(self, caller: str, *, only_old: bool) -> None:
        secret, old_entry = self._secret(), keys.entry_of(caller, is_old=True)
        if keys.entry_of(caller, is_old=only_old) not in secret["data"]:
            # An earlier attempt may have removed it only from the Secret.
            self._wait_for_replicas(withdraws=True)
        self._key_in(secret, caller)
        changes: dict[str, str | None] = {old_entry: None}
        if only_old and old_entry not in secret["data"]:
            raise InfraError(
                f"{caller} has no old key", remedy=f"To replace its key: {self._command('replace', caller)}"
            )
        if not only_old:
            changes[keys.entry_of(caller)] = keys.new_key() if caller == keys.DEFAULT_CALLER else None
        self._change(secret, changes)
        if changes.get(keys.DEFAULT_ENTRY):
            self._say(f"an endpoint always has a default key: `mlops key {self._endpoint}` prints the new one")

    def _command(self, option: str, caller: str) -> str:
        return f"mlops key {self._endpoint} --{option} {caller}"

    def _secret(self) -> Json:
        found = keys_secret(self._session, self._endpoint)
        if found is None:
            raise InfraError(f"There is no endpoint {self._endpoint}", remedy="`mlops ps` lists the endpoints.")
        return found

    def _key_in(self, secret: Json, caller: str) -> str:
        if not (encoded := secret["data"].get(keys.entry_of(caller))):
            raise InfraError(f"{self._endpoint} has no caller {caller}", remedy=f"mlops key {self._endpoint} --list")
        return base64.b64decode(encoded).decode()

    def _pods(self) -> list[Json]:
        return self._session.items("pods", f"{ENDPOINT}={self._endpoint}")

    def _replicas(self) -> list[Json]:
        return [pod for pod in self._pods() if not is_leaving(pod)]

    def _change(self, secret: Json, changes: Mapping[str, str | None]) -> None:
        refuse_old_gateway(self._session, self._endpoint)
        deployment = self._session.api("GET", f"deployments/serve-{self._endpoint}")
        data = {entry: key and _encoded(key) for entry, key in changes.items()}
        try:
            self._session.api("PATCH", self._path, keys.change_patch(secret, data))
        except ExistsError:
            raise InfraError("Somebody else has just changed these keys", remedy="Run the command again.") from None
        if deployment and not keys.are_mounted_in(deployment["spec"]["template"]):
            self._say(f"{self._endpoint} is public, so it asks for no key until it is released without --public")
        self._wait_for_replicas(withdraws=None in changes.values())

    def _wait_for_replicas(self, *, withdraws: bool) -> None:
        told = set[tuple[str, str]]()
        for _ in attempts(_LONGEST_WAIT, 0.3):
            wanted = keys.fingerprint_of_secret(self._secret()["data"])
            for pod in filter(keys.are_mounted_in, self._replicas()):
                name = pod["metadata"]["name"]
                if (name, wanted) not in told:
                    # Otherwise the kubelet takes up to two minutes to update the pod's files.
                    self._session.api("PATCH", f"pods/{name}", {"metadata": {"annotations": {"mlops/keys": wanted}}})
                    told.add((name, wanted))
            # A replica that is not ready may be so again at any moment, with the key that it has.
            behind = self._replicas_without(wanted, also_unready=withdraws)
            if not behind:
                break
        else:
            effect = "may still accept the withdrawn key" if withdraws else "may refuse the new key"
            raise InfraError(
                f"The change is stored, but the replica {behind[0]} has not confirmed it, and {effect}",
                remedy=f"If its node is down, it is replaced. To check again: mlops key {self._endpoint} --list",
            )
        if withdraws and any(map(is_leaving, self._pods())):
            # A terminating replica keeps its keys, and gets requests until the ingress controllers have dropped it.
            time.sleep(INGRESS_DELAY)

    def _replicas_without(self, fingerprint: str, *, also_unready: bool) -> list[str]:
        """Returns the names of those that do not confirm these keys."""
        behind = []
        for pod in filter(keys.are_mounted_in, self._replicas()):
            name = pod["metadata"]["name"]
            matters = "Ready" in conditions(pod) or (also_unready and pod["status"].get("phase") == "Running")
            if matters and not self._has_loaded(name, fingerprint):
                behind.append(name)
        for pod in self._routers():
            name = pod["metadata"]["name"]
            if "Ready" in conditions(pod) and not self._has_loaded(name, fingerprint, f"/keys/{self._endpoint}"):
                behind.append(name)
        return behind

    def _routers(self) -> list[Json]:
        """Returns the pods of the router, if that checks these keys. One that is not ready has no keys at all."""
        deployment = self._session.api("GET", f"deployments/serve-{self._endpoint}")
        if self._endpoint != ALL_MODELS and not (deployment and needs_router(deployment["spec"]["template"])):
            return []
        return self._session.items("pods", f"{WATCHES}={ROUTER_LABELS[WATCHES]}")

    def _has_loaded(self, pod: str, fingerprint: str, page: str = "/keys") -> bool:
        # Each layer of the connection has its own errors.
        with suppress(Exception):
            return fingerprint in self._session.page(pod, METRICS_PORT, page)
        return False


def _encoded(key: str) -> str:
    return base64.b64encode(key.encode()).decode()
