"""What endpoints, schedules and unfinished runs need from the store. All that deletes or restores files asks here."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple
from urllib.parse import urlencode

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.endpoints import ENDPOINT, PREVIOUS, SERVES, THIRD
from mlops_infra.pod.contract.jobs import ID, SCHEDULE, exit_code_of, has_ended
from mlops_infra.pod.contract.model_sources import names_in, runs_with_results_in
from mlops_infra.pod.contract.names import NOTES_MAP, ORDER
from mlops_infra.pod.contract.notes import read_notes
from mlops_infra.pod.contract.stored_inputs import is_stored_input

RECIPE = "mlops.json"
ALL_ENVIRONMENTS = "all-environments"
"""Among the paths of archives, it stands for all shared archives of packages."""
UNFINISHED_PODS = "status.phase!=Succeeded,status.phase!=Failed"
_ARCHIVE = re.compile(r"[0-9]+/versions/[^/\"\\]+\.tar\.gz")
_RUN = re.compile(r"[0-9]+/([0-9a-f]{32})/artifacts")


class Query(NamedTuple):
    """The objects of a kind that have a label, or match a field selector."""

    kind: str
    labels: str = ""
    fields: str = ""

    @property
    def path(self) -> str:
        """Where the API has those of all namespaces."""
        group = {"jobs": "apis/batch", "cronjobs": "apis/batch", "deployments": "apis/apps"}.get(self.kind, "api")
        return f"/{group}/v1/{self.kind}?{urlencode({'labelSelector': self.labels, 'fieldSelector': self.fields})}"


QUERIES = (
    Query("jobs", ID),
    Query("pods", ID, UNFINISHED_PODS),
    Query("configmaps", fields=f"metadata.name={NOTES_MAP}"),
    Query("cronjobs", SCHEDULE),
    Query("deployments", ENDPOINT),
    Query("pods", ENDPOINT),
)
"""In the order in which one object hands a need on to the next, so that none is missed between two requests."""


class UnreadableNeedsError(ValueError):
    """An object does not tell what it needs."""


@dataclass(frozen=True)
class Served:
    """The archives of an endpoint's two versions, its model or command, and the time of its roll-out in ISO 8601."""

    present: tuple[str, ...]
    previous: tuple[str, ...]
    serves: str
    changed: str


@dataclass(frozen=True)
class Need:
    """What one `endpoint`, `schedule` or `run` needs. A path may lack the folder of its workspace."""

    kind: str
    namespace: str
    name: str
    runs: tuple[str, ...] = ()
    """MLflow's ids of the runs whose records and files have to stay."""
    files: tuple[str, ...] = ()
    """The recipes and the code without which it cannot start."""
    archives: tuple[str, ...] = ()
    """The served versions that it has, or is about to store."""
    resumed: tuple[str, ...] = ()
    """The run that it resumes. Once it has a snapshot of its own, it needs only the packs that it shares."""
    lacks_room: bool = False
    served: Served | None = None
    """Only that of an endpoint's Deployment has it, and not those of its canary and its pods."""
    named: tuple[str, ...] = ()
    """The runs and the logged models that its command and its variables name, as `names_in` returns them."""

    @property
    def title(self) -> str:
        return f"the {self.kind} {self.namespace}/{self.name}"

    def paths(self, teams: Collection[str]) -> list[str]:
        """Returns the paths of its `files` in MLflow's bucket."""
        return self.in_bucket(self.files, teams)

    def in_bucket(self, paths: Sequence[str], teams: Collection[str]) -> list[str]:
        root = f"workspaces/{self.namespace}/" if self.namespace in teams else ""
        return [path if path.startswith("workspaces/") else root + path for path in paths]


def needed_archives(needs: Sequence[Need]) -> list[str]:
    paths = [path for need in needs for path in need.archives]
    if any(need.kind == "run" and need.archives for need in needs):
        paths.append(ALL_ENVIRONMENTS)  # A release under way may have chosen any of them.
    return paths


def run_in(path: str) -> str:
    """Returns MLflow's id of the run among whose artifacts a path is, or nothing."""
    found = _RUN.search(path)
    return found[1] if found else ""


def read_needs(items: Callable[[Query], Sequence[Mapping[str, Any]]]) -> list[Need]:
    """Returns all needs. `items` lists objects of Kubernetes, or raises. Raises UnreadableNeedsError."""
    needs: list[Need] = []
    for query in QUERIES:
        for item in items(query):
            try:
                needs += _needs_of(query, dict(item))
            except (ValueError, LookupError, TypeError, AttributeError) as error:
                name = f"{query.kind}/{item['metadata']['name']} in the namespace {item['metadata']['namespace']}"
                raise UnreadableNeedsError(f"{name} does not tell which files it needs ({error!r})") from None
    return list(dict.fromkeys(needs))


def _needs_of(query: Query, item: Json) -> Iterator[Need]:
    namespace = item["metadata"]["namespace"]
    if query.kind == "configmaps":
        for note in read_notes(lambda *_: item):
            if not note.is_lost:
                recipe = f"{note.origin.artifacts}/{RECIPE}"
                yield Need("run", namespace, note.origin.id, (note.origin.run,), (recipe,), lacks_room=note.lacks_room)
        return
    name = item["metadata"]["labels"][query.labels]
    if query.kind == "deployments":
        yield need_of_deployment(item)
    elif query.labels == ENDPOINT:
        yield _with_named(Need("endpoint", namespace, name, archives=_archives_in(item)), _program_of(item))
    elif query.kind == "cronjobs":
        yield _need_of_pod("schedule", namespace, name, item["spec"]["jobTemplate"]["spec"]["template"])
    elif query.kind == "jobs" and exit_code_of(item) is None:
        yield _need_of_pod("run", namespace, name, item["spec"]["template"])
    elif query.kind == "pods" and not has_ended(item):
        yield _need_of_pod("run", namespace, name, item)


def need_of_deployment(deployment: Mapping[str, Any]) -> Need:
    metadata = deployment["metadata"]
    need = Need(
        "endpoint", metadata["namespace"], metadata["labels"][ENDPOINT], archives=_archives_in(dict(deployment))
    )
    template = deployment["spec"]["template"]
    previous = json.loads(metadata.get("annotations", {}).get(PREVIOUS) or "{}")
    third = json.loads(metadata.get("annotations", {}).get(THIRD) or "{}")
    need = _with_named(need, [_program_of(template), _program_of(previous), _program_of(third)])
    # A first version belongs to its release's Job until its packages are stored.
    is_being_stored = any(owner["kind"] == "Job" for owner in metadata.get("ownerReferences", ()))
    if is_being_stored or not metadata["name"].startswith("serve-"):
        return need
    conditions = {one["type"]: one for one in deployment.get("status", {}).get("conditions", ())}
    served = Served(
        present=_archives_in(template),
        previous=_archives_in(previous),
        serves=template["metadata"].get("annotations", {}).get(SERVES, ""),
        changed=conditions.get("Progressing", {}).get("lastUpdateTime", ""),
    )
    return replace(need, served=served)


def _need_of_pod(kind: str, namespace: str, name: str, pod: Json) -> Need:
    # Not as an Order: that of any release counts.
    order = json.loads(pod["metadata"].get("annotations", {}).get(ORDER, "{}"))
    folders = [part["artifacts"] for part in (order, order.get("resumes")) if part]
    inputs = list(filter(is_stored_input, (order.get("data") or {}).values()))
    runs = map(run_in, (*folders[:1], order.get("model") or "", *inputs))
    files = [f"{folder}/{RECIPE}" for folder in folders[:1]]
    files += (order.get("code", ""), (order.get("client") or {}).get("path", ""))
    resumed = tuple(map(run_in, folders[1:]))
    need = Need(
        kind, namespace, name, tuple(filter(None, runs)), tuple(filter(None, files)), _archives_in(order), resumed
    )
    return _with_named(need, [inputs, *(order.get(key) for key in ("command", "env", "sweep", "model"))])


def _program_of(pod: Json) -> list[Json]:
    return [container for container in pod.get("spec", {}).get("containers", ()) if container["name"] == "program"]


def _with_named(need: Need, given: object) -> Need:
    """Adds what a program may load from MLflow whenever it starts."""
    text = json.dumps(given, ensure_ascii=False)
    runs = dict.fromkeys((*need.runs, *sorted(runs_with_results_in(text))))
    return replace(need, runs=tuple(runs), named=tuple(sorted(names_in(text))))


def _archives_in(value: Json) -> tuple[str, ...]:
    """Annotations name them, some within JSON: the earlier template of a Deployment, and the plan of a release."""
    return tuple(sorted(set(_ARCHIVE.findall(json.dumps(value)))))
