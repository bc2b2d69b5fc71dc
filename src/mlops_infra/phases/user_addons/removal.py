"""Uninstalls the add-ons that have left cluster.yaml."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any

from mlops_infra.core import ApiList, Change, Facts, Kind, Probe, Shell
from mlops_infra.model.loading.kubernetes import kubernetes_documents
from mlops_infra.model.sections.addons import UserAddon
from mlops_infra.phases.user_addons.helm import LABEL, PROGRAM, Revision, revisions
from mlops_infra.phases.user_addons.objects import WITH_DATA, keep_claims
from mlops_infra.phases.user_addons.resources import INVENTORY
from mlops_infra.render import render
from mlops_infra.resources import ApiObjects, kubectl_prelude

__all__ = ["Removed"]

_INVENTORIES = ApiList("configmaps", "app.kubernetes.io/component=inventory", "v1", "metadata.namespace=kube-system")
_PREFIX = f"mlops-infra-{INVENTORY}"
_PLAIN = re.compile(r""" +(["']?)(?!null\b)(\w[\w.:-]*)\1\s*(?: #.*)?""")


@dataclass(frozen=True, slots=True)
class Removed:
    """Only the `wanted` add-ons are installed. The newest goes first: it may need others. `helm` installs Helm."""

    wanted: tuple[UserAddon, ...]
    helm: Shell = field(repr=False)

    id = "addon:@removed"
    title = "add-ons that are not in cluster.yaml"

    @property
    def _releases(self) -> ApiList:
        charts = ",".join(addon.name for addon in self.wanted if addon.chart)
        return ApiList(
            "secrets", f"owner=helm,{LABEL},status!=superseded" + f",name notin ({charts})" * bool(charts), "v1"
        )

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({self._releases, _INVENTORIES})

    def diff(self, facts: Facts) -> Change | None:
        found = sorted((*self._charts(facts), *self._manifests(facts)), key=lambda pair: pair[0], reverse=True)
        changes = [change for _, change in found]
        if not changes:
            return None
        return Change(
            self.id, self.title, Kind.REMOVE, ", ".join(one.title for one in changes),
            tuple(action for one in changes for action in one.actions), "\n".join(one.diff for one in changes),
            disruptive=True, wants=frozenset(probe for one in changes for probe in one.wants),
            deletes=tuple(title for one in changes for title in one.deletes),
        )  # fmt: skip

    def _manifests(self, facts: Facts) -> Iterator[tuple[str, Change]]:
        for found in facts.value(_INVENTORIES) or ():
            meta = found["metadata"]
            name = meta["name"].removeprefix(_PREFIX)
            if meta["name"].startswith(_PREFIX) and not any(a.name == name and a.manifests for a in self.wanted):
                objects = ApiObjects(name, (), inventory=INVENTORY + name)
                if change := objects.diff(facts.merged(dict.fromkeys(objects.probes(), found))):
                    yield (
                        meta["creationTimestamp"],
                        replace(change, title=name, actions=(*keep_claims(change.deletes), *change.actions)),
                    )

    def _charts(self, facts: Facts) -> Iterator[tuple[str, Change]]:
        newest = {(one.namespace, one.labels["name"]): one for one in revisions(facts.value(self._releases) or ())}
        for (namespace, name), last in newest.items():
            documents = re.split(r"(?m)^---[ \t]*\n", last.release.get("manifest", ""))
            gone = [
                text for text in documents if _head(text)[0] not in WITH_DATA and not _head(text)[0].endswith("List")
            ]
            lines = [
                f"- Helm release {namespace}/{name}",
                *(f"    - {' '.join(_head(text)[:2])}" for text in gone if _head(text)[0]),
            ]
            stay = (_head(text) for text in documents if text not in gone)
            lines += (f"= {kind} {kept} stays: it may hold data" for kind, kept, _ in stay)
            owners = (f"{kind} {own or namespace}/{owner}" for kind, owner, own in map(_head, gone) if kind)
            actions = (self.helm, *keep_claims(owners), _uninstall(last, gone))
            change = Change("", name, Kind.REMOVE, "", actions, "\n".join(lines), deletes=(lines[0][2:],))
            first = last.release.get("info", {}).get("first_deployed")
            yield (datetime.fromisoformat(first).astimezone(UTC).isoformat() if first else ""), change


@lru_cache(maxsize=1024)
def _head(document: str) -> tuple[str, str, str]:
    """Kind, name, and the namespace if the object names one. Only what is not in the usual block style is parsed: large
    charts would take seconds."""
    block = re.search(r"(?m)^metadata:(?:\n(?:[ #].*)?$)+", document)
    own = dict(re.findall(r"(?m)^  (name|namespace|<<):(.*)$", block[0] if block else ""))
    kind = re.search(r"(?m)^kind:(.*)$", document)
    values = (kind[1] if kind else "", own.get("name", ""), own.get("namespace"))
    found = [_PLAIN.fullmatch(value) for value in values if value is not None]
    if all(found) and "<<" not in own:
        first, name, *namespace = (one[2] for one in found if one)
        return first, name, "".join(namespace)
    parsed = next(iter(kubernetes_documents(document)), {})
    meta = parsed.get("metadata") or {}
    return str(parsed.get("kind", "")), str(meta.get("name", "")), str(meta.get("namespace") or "")


def _uninstall(last: Revision, documents: Sequence[str]) -> Shell:
    """Helm deletes what its record lists, so what is to stay is taken out of the record first."""
    name, secret = last.labels["name"], last.secret["metadata"]["name"]
    script = render(
        "addons/uninstall.sh.j2",
        program=PROGRAM,
        name=name,
        namespace=last.namespace,
        secret=secret,
        number=last.number,
        label=LABEL,
    )
    return Shell(f"helm uninstall {name}", kubectl_prelude() + script, 700, last.with_manifest("---\n".join(documents)))
