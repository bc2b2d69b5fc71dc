"""The resources of the user's add-ons: a Helm release, a set of manifests, and an add-on that cannot be applied."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from shlex import quote
from typing import Any

from mlops_infra.core import ABSENT, MASK, Action, ApiList, Change, Facts, Kind, Probe, PutFile, Shell
from mlops_infra.engine.apply import FINAL
from mlops_infra.engine.failed_reads import unread_custom_objects
from mlops_infra.kube.objects import selector_text
from mlops_infra.model.sections.addons import UserAddon
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.user_addons.helm import LABEL, PROGRAM, SECRETS, Revision, revisions
from mlops_infra.phases.user_addons.inputs import PreparedChart
from mlops_infra.phases.user_addons.objects import WITH_DATA, Lookup, keep_claims, pod_counts, wait_for, workloads
from mlops_infra.render import render
from mlops_infra.resources import ApiObjects, kubectl_prelude
from mlops_infra.resources.api_apply import FIELD_MANAGER
from mlops_infra.resources.api_drift import drift
from mlops_infra.resources.api_inventory import Owned, some
from mlops_infra.resources.api_leaves import differences, shown_object
from mlops_infra.resources.api_objects import NO_CLUSTER_YET
from mlops_infra.resources.api_ready import WAIT_FUNCTIONS, wait_action
from mlops_infra.resources.api_wait import LONGEST_WAIT

__all__ = ["BROKEN", "DIGEST", "INVENTORY", "Broken", "HelmRelease", "Manifests", "UserResource"]

BROKEN = "cannot be applied"
"""How the reason of such a change begins."""
DIGEST = "mlops-infra/digest"
"""An annotation on each object of `manifests`."""
INVENTORY = "addon-"
"""The prefix of their inventories."""
_HARMLESS = ("apiVersion", "kind", "name", "image", "replicas", "port", "containerPort", "cpu", "memory", "storage")


@dataclass(frozen=True, slots=True)
class UserResource:
    addon: UserAddon

    @property
    def id(self) -> str:
        return f"addon:{self.addon.name}"

    @property
    def title(self) -> str:
        return f"add-on {self.addon.name}"

    def state(self, facts: Facts) -> tuple[str, int, int] | None:
        """The installed version, and how many pods are ready and wanted; None if it is not installed."""
        return None

    def _ours(self, change: Change | None) -> Change | None:
        return change and replace(change, resource=self.id, title=self.title)

    def _refusal(self, problem: str) -> Change:
        """A change that fails, so that the plan shows it and all other steps go on."""
        fails = Shell(f"{self.title} {BROKEN}", f"cat; exit {FINAL}\n", stdin=f"{problem}\n".encode())
        return Change(self.id, self.title, Kind.RUN, f"{BROKEN}: {problem}", (fails,))


@dataclass(frozen=True, slots=True)
class Broken(UserResource):
    """What is installed of it stays as it is."""

    problem: str

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset()

    def diff(self, facts: Facts) -> Change | None:
        return self._refusal(self.problem)


@dataclass(frozen=True, slots=True)
class Manifests(UserResource):
    lookup: Lookup

    def probes(self) -> frozenset[Probe[Any]]:
        return self.lookup.probes() | self._objects(()).probes()

    def diff(self, facts: Facts) -> Change | None:
        facts, objects = self.lookup.resolved(facts), self._objects(self.lookup.objects)
        foreign = [one.title for one in objects.foreign(facts) if one.kind != "Namespace"]
        if foreign and not self.addon.adopt:
            return self._refusal(f"somebody else made {some(foreign)}; `adopt: true` overwrites them")
        unread = [one.title for one in objects.added(facts) if unread_custom_objects(facts, [one.probe])]
        if unread and not self.addon.adopt:
            return self._refusal(
                f"{some(unread)} could not be read, and may be somebody else's; `adopt: true` overwrites it"
            )
        if change := objects.diff(facts):
            return self._ours(replace(change, actions=(*keep_claims(change.deletes), *change.actions)))
        return self._ours(wait_for(self.addon, self.lookup.objects, facts))

    def state(self, facts: Facts) -> tuple[str, int, int] | None:
        (inventory,) = self._objects(()).probes()
        return ("", *pod_counts(self.lookup.objects, facts)) if facts.value(inventory) else None

    def _objects(self, manifests: tuple[Manifest, ...]) -> ApiObjects:
        name, inside = self.addon.name, quote(self.addon.namespace)
        create = f"kubectl get namespace {inside} >/dev/null 2>&1 || kubectl create namespace {inside}\n"
        is_declared = any(Owned.of(one).title == f"Namespace {self.addon.namespace}" for one in manifests)
        before = () if is_declared else (Shell(f"create the namespace {inside}", kubectl_prelude() + create),)
        return ApiObjects(name, manifests, inventory=INVENTORY + name, before=before, compare=_changed, owns_data=False)


def _changed(wanted: Mapping[str, Any], found: Mapping[str, Any]) -> list[str]:
    if (found["metadata"].get("annotations") or {}).get(DIGEST) == wanted["metadata"]["annotations"][DIGEST]:
        return drift(wanted, found, FIELD_MANAGER)
    return [line for line in differences(wanted, found) if DIGEST not in line] or ["its manifest has changed"]


@dataclass(frozen=True, slots=True)
class HelmRelease(UserResource):
    """`lookup`: of what the chart renders to. `hooks`: its hooks. `helm`: installs Helm."""

    chart: PreparedChart
    lookup: Lookup
    hooks: tuple[Manifest, ...] = field(repr=False)
    helm: Shell = field(repr=False)

    @property
    def _records(self) -> ApiList:
        return ApiList("secrets", f"owner=helm,name={self.addon.name},status!=superseded", "v1")

    def probes(self) -> frozenset[Probe[Any]]:
        return self.lookup.probes() | {self._records}

    def diff(self, facts: Facts) -> Change | None:
        facts, listed = self.lookup.resolved(facts), facts.value(self._records)
        if listed is None:
            return self._change(NO_CLUSTER_YET, [f"+ {Owned.of(one).title}" for one in self.lookup.objects], [])
        if moved := [one for one in revisions(listed) if one.namespace != self.addon.namespace and LABEL in one.labels]:
            return self._refusal(f"it is in the namespace {moved[0].namespace}; give it another name to replace it")
        history = self._history(facts)
        is_ours = bool(history) and LABEL in history[-1].labels
        if history and not is_ours and not self.addon.adopt:
            return self._refusal("somebody else installed this release; `adopt: true` upgrades it to these values")
        if not history:
            return self._change(f"{self.chart.name} {self.chart.version} is not installed", list(self._lines(())), [])
        last, installed = history[-1], self._installed(history[-1])
        if reason := self._reason(last) if is_ours else "it is adopted":
            return self._change(reason, list(self._lines(installed)), history)
        if lines := list(_drift(installed, facts)):
            return self._change("its objects were changed", lines, history)
        return self._ours(wait_for(self.addon, (one for one in installed if Owned.of(one).probe in facts), facts))

    def state(self, facts: Facts) -> tuple[str, int, int] | None:
        history = self._history(facts)
        return (history[-1].version, *pod_counts(self.lookup.objects, facts)) if history else None

    def _history(self, facts: Facts) -> list[Revision]:
        found = revisions(facts.value(self._records) or ())
        return [one for one in found if one.namespace == self.addon.namespace and one.status != "uninstalled"]

    def _installed(self, revision: Revision) -> Sequence[Manifest]:
        return self.chart.read(revision.release.get("manifest", ""))

    def _reason(self, last: Revision) -> str:
        """Why this revision is not the declared one; empty if it is."""
        before, after = dict(_leaves(last.release.get("config") or {})), dict(_leaves(self.chart.values))
        values = sorted(key for key in before | after if before.get(key, ...) != after.get(key, ...))
        said = [] if last.status == "deployed" else [f"revision {last.number} is {last.status}"]
        if last.version != self.chart.version:
            said.append(f"version {last.version} → {self.chart.version}")
        elif last.labels.get(LABEL) != self.chart.digest:
            said.append("the chart has changed")
        return "; ".join([*said, *([f"values differ: {some(values)}"] if values else [])])

    def _lines(self, installed: Sequence[Manifest]) -> Iterator[str]:
        before = {Owned.of(one).identity: one for one in installed if not self.chart.unrendered}
        for one in self.lookup.objects:
            old, title = before.pop(Owned.of(one).identity, None), Owned.of(one).title
            if one["kind"] == "CustomResourceDefinition" and old != one:
                yield from [f"{'~' if old else '+'} {title}"] if old or not installed else []
            elif old is None:
                yield from (f"+ {title}", *(f"    + {line}" for line in shown_object(one)))
            elif old != one:
                yield from (f"~ {title}", *(f"    {line}" for line in differences(one, old) or ["fields are removed"]))
        for owned in map(Owned.of, before.values()):
            yield f"= {owned.title} stays: it may hold data" if owned.kind in WITH_DATA else f"- {owned.title}"

    def _change(self, reason: str, lines: list[str], history: Sequence[Revision]) -> Change:
        addon, objects = self.addon, self.lookup.objects
        installed = self._installed(history[-1]) if history else ()
        kept = dict.fromkeys(Owned.of(one) for one in (*installed, *objects) if one["kind"] in WITH_DATA)
        needs_cluster = bool(self.chart.unrendered) or self.chart.has_read_cluster
        has_secrets = bool(addon.secrets) or needs_cluster
        archive = f"/run/mlops-infra/chart-{addon.name}.tgz"
        script = render(
            "addons/upgrade.sh.j2",
            program=PROGRAM, name=addon.name, namespace=addon.namespace, archive=archive, final=FINAL,
            label=f"{LABEL}={self.chart.digest},{SECRETS}={str(has_secrets).lower()}",
            adopt=addon.adopt, wait=addon.wait, patience=addon.timeout,
            longest=LONGEST_WAIT, pods="\n".join(self._pods()), kept=[one.document().decode() for one in kept],
            stuck=[one.secret["metadata"]["name"] for one in history if one.status.startswith("pending")],
            good=max((one.number for one in history if one.status == "deployed"), default=0),
        )  # fmt: skip
        upgrade = wait_action(f"helm upgrade --install {addon.name}", WAIT_FUNCTIONS + script)
        values = json.dumps(self.chart.values).encode()
        actions: tuple[Action, ...] = (
            self.helm,
            PutFile(archive, self.chart.archive, 0o600, sensitive=True),
            replace(upgrade, stdin=values),
        )
        deletes = tuple(line[2:] for line in lines if line.startswith("- "))
        if deletes and self.chart.has_read_cluster:
            # They depend on the cluster, and a saved plan is compared by its reasons.
            reason += f"; it drops {', '.join(deletes)}"
        kind = Kind.UPDATE if history else Kind.CREATE
        if has_secrets or (history and history[-1].labels.get(SECRETS) != "false"):
            lines = [*map(_without_values, lines)]
        at_risk = tuple(Owned.of(one).title for one in installed) if needs_cluster else deletes
        if self.chart.unrendered:
            lines = ["? Helm renders it on a master", f"    without the cluster: {self.chart.unrendered}"]
        actions = (*keep_claims(at_risk), *actions)
        return Change(self.id, self.title, kind, reason, actions, "\n".join(lines), deletes=deletes)

    def _pods(self) -> Iterator[str]:
        """Lines `NAMESPACE SELECTOR`."""
        for one in workloads(self.lookup.objects) if self.addon.wait else ():
            labels = one["spec"]["selector"]["matchLabels"]
            yield f"{Owned.of(one).namespace} {selector_text(labels)}"
        # A master renders anew for each plan, and a hook with a random name would outdate every saved one.
        hooks = () if self.chart.has_read_cluster else self.hooks
        yield from (f"{job.namespace} job-name={job.name}" for job in map(Owned.of, hooks) if job.kind == "Job")


def _without_values(line: str) -> str:
    """Templates can put a secret into any text, in any encoding."""
    path, colon, _ = line.partition(": ")
    is_harmless = not line.startswith(" ") or path.rpartition(".")[2].strip(" +") in _HARMLESS
    return line if is_harmless or not colon else f"{path}: {MASK}"


def _drift(installed: Sequence[Manifest], facts: Facts) -> Iterator[str]:
    for one in installed:
        answer, title = facts.answer(Owned.of(one).probe), Owned.of(one).title
        # A Job may delete itself when it has finished.
        if answer == ABSENT and one["kind"] != "Job":
            yield f"+ {title}"
        elif isinstance(answer, Mapping) and (lines := drift(one, answer, "helm")):
            yield from (f"~ {title}", *(f"    {line}" for line in lines))


def _leaves(values: Mapping[str, Any], path: str = "") -> Iterator[tuple[str, Any]]:
    """Helm reads all numbers as floats."""
    for key, value in values.items():
        if isinstance(value, Mapping):
            yield from _leaves(value, f"{path}{key}.")
        else:
            yield f"{path}{key}", json.loads(json.dumps(value), parse_int=float)
