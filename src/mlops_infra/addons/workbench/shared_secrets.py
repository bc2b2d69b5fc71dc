"""Reads and replaces the endpoints' keys and the service accounts of one namespace, as the administrator."""

from __future__ import annotations

import json
import time
from collections.abc import Mapping
from dataclasses import dataclass
from shlex import join, quote
from typing import Any

from mlops_infra.addons.ml.stores import StoreAdmin
from mlops_infra.app.access.leftovers import bound_accounts, is_unfinished
from mlops_infra.app.access.revocations import note_revoked
from mlops_infra.common.waiting import attempts
from mlops_infra.errors import InfraError
from mlops_infra.kube.fit import holds
from mlops_infra.kube.objects import Object
from mlops_infra.kube.pod import Pod
from mlops_infra.pod.contract import keys
from mlops_infra.pod.contract.endpoints import (
    ENDPOINT,
    LONGEST_WAIT,
    WATCHES,
    has_helper,
    is_held,
    is_recreating,
    is_rolled_out,
    why_unscheduled,
)
from mlops_infra.pod.contract.jobs import STARTS, is_leaving
from mlops_infra.pod.contract.names import METRICS_PORT
from mlops_infra.resources.api_apply import FIELD_MANAGER
from mlops_infra.resources.api_ownership import is_applied

__all__ = ["Account", "Endpoint", "Namespace"]

_RESTARTED = "kubectl.kubernetes.io/restartedAt"
_REPLICAS = f"{ENDPOINT},app.kubernetes.io/name"
_PAUSE = 3
_LONGEST_WAIT_FOR_KEYS = 120
_LONGEST_WAIT_FOR_ROOM = 180
"""A team gets its guaranteed GPUs back within two minutes."""


@dataclass(frozen=True, slots=True)
class Endpoint:
    """An endpoint with keys. It has none of its replicas after `mlops stop --keep-keys`.

    `can_keep_old_keys` is false while a caller has two keys already.
    """

    namespace: str
    name: str
    callers: tuple[str, ...]
    is_running: bool
    can_keep_old_keys: bool

    @property
    def selector(self) -> str:
        """The labels of its replicas and canaries. The pod of a release lacks the second."""
        return f"{ENDPOINT}={self.name},app.kubernetes.io/name"

    @property
    def full_name(self) -> str:
        return f"{self.namespace}/{self.name}"


@dataclass(frozen=True, slots=True)
class Account:
    """A service account with rights. `is_busy`: a pod has a token of it, which would stop working."""

    namespace: str
    name: str
    is_busy: bool

    @property
    def full_name(self) -> str:
        return f"{self.namespace}/{self.name}"


@dataclass(frozen=True, slots=True)
class Namespace:
    """All methods raise InfraError."""

    admin: StoreAdmin
    name: str

    def endpoints(self) -> list[Endpoint]:
        """Raises InfraError also during a release or a scheduled run, and for a gateway that reloads no keys."""
        for job in map(Object, self._items("jobs", "-l", STARTS)):
            if is_unfinished(job):
                name = job.labels[STARTS]
                brief = f"Nothing was replaced: the schedule {self.name}/{name} is running"
                raise InfraError(
                    brief, remedy=f"Wait for its end. To keep it from starting again: mlops schedule {name} --pause"
                )
        for job in map(Object, self._items("jobs", "-l", ENDPOINT)):
            if is_unfinished(job):
                brief = f"Nothing was replaced: a release of {self.name}/{job.labels[ENDPOINT]} is in progress"
                remedy = "Run this again when `mlops ps` no longer shows it."
                if is_held(job.annotations):
                    remedy = "It is held. A member has to end it with `mlops promote` or `mlops rollback`."
                raise InfraError(brief, remedy=remedy)
        templates = {
            Object(deployment).name: deployment["spec"]["template"]
            for deployment in self._items("deployments", "-l", ENDPOINT)
        }
        replicas = [pod for pod in map(dict, self._items("pods", "-l", _REPLICAS)) if not is_leaving(pod)]
        for pod in (*templates.values(), *replicas):
            if not has_helper(pod):
                name = pod["metadata"]["labels"][ENDPOINT]
                raise InfraError(
                    f"Nothing was replaced: {self.name}/{name} runs the gateway of an earlier `mlops`",
                    remedy=f"With a grant for {self.name}, run `mlops renew {name}`, or else `mlops stop {name}`.",
                )
        found = []
        for secret in self._items("secrets", "-l", ENDPOINT):
            name, entries = Object(secret).name, secret.get("data") or {}
            if name.startswith("serve-"):
                callers = keys.callers_of(entries)
                can_keep = not any(map(keys.is_old, entries))
                found.append(Endpoint(self.name, name.removeprefix("serve-"), callers, name in templates, can_keep))
        return found

    def replace_keys(self, endpoint: Endpoint, *, keeps_old: bool) -> None:
        secret = self._named("secrets", f"serve-{endpoint.name}")
        data: dict[str, str | None] = {}
        for caller in keys.callers_of(secret["data"]):
            data[keys.entry_of(caller, is_old=True)] = secret["data"].get(keys.entry_of(caller)) if keeps_old else None
            data[keys.entry_of(caller)] = keys.new_encoded_key()
        patch = keys.change_patch(dict(secret), data)
        self._patch(f"secret/serve-{endpoint.name}", patch)
        note_revoked(self.admin.platform.context.site, keys.withdrawn_ids(patch["metadata"].get("annotations", {})))
        # Otherwise a kubelet takes up to two minutes to update the files of a pod.
        selector = f"{ENDPOINT}={endpoint.name}"
        self.admin.kubectl(
            "-n", self.name, "annotate", "--overwrite", "pods", "-l", selector, f"mlops/keys={time.time()}"
        )

    def confirm_keys(self, endpoint: Endpoint) -> bool:
        """Waits until all replicas and canaries have the Secret's keys. Returns False if one does not confirm that."""
        name = f"serve-{endpoint.name}"
        for _ in attempts(_LONGEST_WAIT_FOR_KEYS, _PAUSE):
            wanted = keys.fingerprint_of_secret(self._named("secrets", name)["data"])
            pods = [dict(pod) for pod in self._items("pods", "-l", endpoint.selector)]
            running = [pod for pod in pods if pod["status"].get("phase") == "Running" and not is_leaving(pod)]
            # A rollback may have brought back a gateway that cannot be asked.
            if not all(map(has_helper, running)):
                return False
            if all(self._has_loaded(Object(pod).name, wanted) for pod in running if keys.are_mounted_in(pod)):
                return True
        return False

    def restart(self, endpoint: Endpoint) -> bool:
        """Replaces its replicas without a pause. Returns False, and leaves them, if no new one gets room or ready."""
        name = f"serve-{endpoint.name}"
        running = dict(self._named("deployments", name))
        if is_recreating(running):
            return False  # An interrupted `--replace` has left it so.
        spec = running["spec"]
        before = Object(spec["template"]).annotations.get(_RESTARTED)
        self._set_restarted(name, time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()))
        rounds_without_room = 0
        for _ in attempts(spec["replicas"] * spec["progressDeadlineSeconds"] + LONGEST_WAIT, _PAUSE):
            deployment = dict(self._named("deployments", name))
            pods = [dict(pod) for pod in self._items("pods", "-l", f"app.kubernetes.io/name={name}")]
            # A replica that ends may need the old login for its last requests.
            if is_rolled_out(deployment) and not any("deletionTimestamp" in pod["metadata"] for pod in pods):
                return True
            if Object(deployment).conditions.get("Progressing", {}).get("reason") == "ProgressDeadlineExceeded":
                break
            lacks_room = why_unscheduled(pods) or holds(Object(deployment), "ReplicaFailure")
            rounds_without_room = rounds_without_room + 1 if lacks_room else 0
            if rounds_without_room * _PAUSE > _LONGEST_WAIT_FOR_ROOM:
                break
        self._set_restarted(name, before)
        return False

    def accounts(self) -> list[Account]:
        present, busy = {Object(account).name for account in self._items("serviceaccounts")}, self._accounts_in_use()
        bound = bound_accounts(self._items("rolebindings"), self.name)
        return [Account(self.name, name, name in busy) for name in bound if name in present]

    def renew(self, account: Account) -> bool:
        """Creates an account anew, which ends all its tokens. Returns False, and leaves it, if a pod uses it."""
        if account.name in self._accounts_in_use():
            return False
        found = self._named("serviceaccounts", account.name, "--show-managed-fields")
        metadata = {key: found["metadata"].get(key) for key in ("name", "labels", "annotations", "ownerReferences")}
        again = {key: value for key, value in found.items() if key != "secrets"} | {"metadata": metadata}
        manager = FIELD_MANAGER if is_applied(found) else "mlops-infra-rotation"
        delete = join(("kubectl", "-n", self.name, "delete", "serviceaccount", account.name, "--ignore-not-found"))
        create = join(("kubectl", "-n", self.name, "apply", "--server-side", f"--field-manager={manager}", "-f", "-"))
        self.admin.run(f"{delete} && printf %s {quote(json.dumps(again))} | {create}")
        return True

    def restart_watchers(self) -> None:
        """Gives the endpoints' watchers new tokens and the new login. They go on where they were."""
        self.admin.kubectl("-n", self.name, "delete", "pods", "-l", WATCHES, "--wait=false")

    def _has_loaded(self, pod: str, fingerprint: str) -> bool:
        page = f"/api/v1/namespaces/{self.name}/pods/{pod}:{METRICS_PORT}/proxy/keys"
        try:
            return fingerprint in self.admin.run(join(("kubectl", "--request-timeout=10s", "get", "--raw", page)))
        except InfraError:
            return False

    def _accounts_in_use(self) -> set[str]:
        return {
            pod.spec.get("serviceAccountName", "")
            for pod in map(Pod, self._items("pods"))
            if not pod.has_ended
            and "serviceAccountToken" in json.dumps(pod.spec.get("volumes"))
            and WATCHES not in pod.labels
        }

    def _set_restarted(self, deployment: str, value: str | None) -> None:
        template = {"metadata": {"annotations": {_RESTARTED: value}}}
        self._patch(f"deployment/{deployment}", {"spec": {"template": template}})

    def _items(self, *words: str) -> list[Mapping[str, Any]]:
        return self.admin.items("-n", self.name, *words)

    def _named(self, kind: str, name: str, *options: str) -> Mapping[str, Any]:
        found = self._items(kind, f"--field-selector=metadata.name={name}", *options)
        if not found:
            raise self.admin.error(f"{kind}/{name} in {self.name} was deleted meanwhile")
        return found[0]

    def _patch(self, what: str, changes: Mapping[str, Any]) -> None:
        """Keys must not be among the arguments of a program. `printf` is part of the shell."""
        patch = join(("kubectl", "-n", self.name, "patch", what, "--type=merge", "--patch-file=/dev/stdin"))
        self.admin.run(f"printf %s {quote(json.dumps(changes))} | {patch}")
