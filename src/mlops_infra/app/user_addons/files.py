"""The files of an add-on: values, manifests and kustomizations. Errors are ConfigErrors that name the file."""

from __future__ import annotations

import re
import shutil
import subprocess
from base64 import b64encode
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from mlops_infra.errors import ConfigError
from mlops_infra.kube.objects import WORKLOAD_KINDS
from mlops_infra.model.limits import ADDON_BYTES, MONITORING_FILES
from mlops_infra.model.loading.files import Unreadable, read_text
from mlops_infra.model.loading.kubernetes import kubernetes_documents
from mlops_infra.model.references import Reference, referenced_path
from mlops_infra.model.sections.addons import MANIFEST_SUFFIXES, UserAddon
from mlops_infra.model.sections.base import FileName, Several
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.user_addons.objects import can_be_read, in_namespace

__all__ = ["manifests_of", "merged_values", "objects_in", "values_of"]

_KUSTOMIZATIONS = ("kustomization.yaml", "kustomization.yml", "Kustomization")
_REMOTE = re.compile(r"accumulating resources from '((?:\w+://|git@|github\.com/)[^']*)'")
_WORKLOAD = dict.fromkeys(("spec", "spec.selector", "spec.selector.matchLabels", "spec.updateStrategy"), dict)
_SHAPES: dict[str, Mapping[str, type]] = {
    "Service": {"spec": dict, "spec.ports": list},
    "Secret": {"data": dict, "stringData": dict},
    "ConfigMap": {"data": dict},
    "CustomResourceDefinition": {"spec": dict, "spec.names": dict, "spec.versions": list},
    **dict.fromkeys(WORKLOAD_KINDS, _WORKLOAD),
}


def values_of(addon: UserAddon, base: Path) -> dict[str, Any]:
    """Without the secrets."""
    values: dict[str, Any] = {}
    for name in addon.values:
        for document in _documents(_text(referenced_path(base, name), name), name):
            values = merged_values(values, document)
    return values


def merged_values(first: Mapping[str, Any], second: Mapping[str, Any]) -> dict[str, Any]:
    """As Helm merges files: mappings key by key; everything else is replaced."""
    both = {key for key, value in second.items() if isinstance(value, dict) and isinstance(first.get(key), dict)}
    return {**first, **second, **{key: merged_values(first[key], second[key]) for key in both}}


def manifests_of(addon: UserAddon, base: Path) -> tuple[Manifest, ...]:
    found: list[Manifest] = []
    for label, text in (pair for name in addon.manifests for pair in _sources(base, name)):
        for one in objects_in(text, label, addon.namespace):
            if not can_be_read(one):
                what = " ".join(str(word) for word in (one.get("kind"), one["metadata"].get("name")) if word)
                rule = "needs apiVersion, kind, and a metadata.name in lower case"
                raise ConfigError(f"{label}: {what or 'a document'} {rule}")
            found.append(_without_string_data(one))
    if not found:
        raise ConfigError(f"{', '.join(addon.manifests)} has no objects")
    return tuple(found)


def objects_in(text: str, label: str, namespace: str) -> Iterator[Manifest]:
    """With their namespace. A List stands for its items."""
    for document in _documents(text, label):
        is_list = str(document.get("kind")).endswith("List") and isinstance(document.get("items"), list)
        for one in document["items"] if is_list else (document,):
            placed = in_namespace(one if isinstance(one, dict) else {}, namespace)
            if mistake := _misshapen(placed):
                raise ConfigError(f"{label}: {placed.get('kind')} {placed['metadata'].get('name', '')}: {mistake}")
            yield placed


def _misshapen(one: Manifest) -> str:
    """A mistake in the fields that plans read. The API judges all others."""
    kind = one.get("kind") if one.get("apiVersion") in ("v1", "apps/v1", "apiextensions.k8s.io/v1") else None
    if kind == "Service" and not one.get("spec"):
        return "it has no `spec`"
    shapes = {"metadata.annotations": dict, "metadata.labels": dict, **_SHAPES.get(str(kind), {})}
    for path, shape in shapes.items():
        value: Any = one
        for key in path.split("."):
            value = value.get(key) if isinstance(value, dict) else None
        if value is not None and not isinstance(value, shape):
            return f"`{path}` is not a {'mapping' if shape is dict else 'list'}"
        if isinstance(value, list) and not all(isinstance(item, dict) for item in value):
            return f"`{path}` is not a list of mappings"
    return ""


def _sources(base: Path, name: FileName) -> Iterator[tuple[str, str]]:
    """Name and text of each file, or what a kustomization builds."""
    path = referenced_path(base, name)
    folder = path.parent if path.name in _KUSTOMIZATIONS else path
    if any((folder / file).is_file() for file in _KUSTOMIZATIONS):
        yield name, _kustomized(folder, name)
        return
    paths = Reference((), name, is_file=True, is_login=False, several=Several(MANIFEST_SUFFIXES)).paths(base)
    if not paths or len(paths) > MONITORING_FILES:
        raise ConfigError(
            f"{name} has more files than the limit of {MONITORING_FILES}" if paths else f"{name}: no such files"
        )
    for file in paths:
        label = str(file.relative_to(base) if file.is_relative_to(base) else file)
        if file.name in _KUSTOMIZATIONS:
            raise ConfigError(f"{label} is a kustomization: name its own folder in `manifests`")
        yield label, _text(file, label)


def _kustomized(folder: Path, name: str) -> str:
    program = next(
        (words for words in (["kustomize", "build"], ["kubectl", "kustomize"]) if shutil.which(words[0])), None
    )
    if program is None:
        raise ConfigError(f"{name} is a kustomization: install kubectl or kustomize on this workstation")
    try:
        done = subprocess.run([*program, str(folder)], capture_output=True, text=True, check=False, timeout=300)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ConfigError(f"{name}: {error}") from error
    if done.returncode and "--enable-helm" in done.stderr:
        instead = "list each chart as an add-on of its own, with `chart` and `values`"
        raise ConfigError(f"{name} has `helmCharts`, which are not supported: {instead}")
    if done.returncode and (remote := _REMOTE.search(done.stderr)):
        instead = "copy it into the folder, and name the copy in `resources`"
        raise ConfigError(f"{name}: its remote base {remote[1]} cannot be fetched; {instead}. {done.stderr.strip()}")
    if done.returncode:
        raise ConfigError(f"{name}: {done.stderr.strip()}")
    return done.stdout


def _text(path: Path, label: str) -> str:
    try:
        return read_text(path, ADDON_BYTES)
    except Unreadable as error:
        raise ConfigError(f"{label} {error}") from error


def _documents(text: str, label: str) -> list[dict[str, Any]]:
    try:
        return kubernetes_documents(text)
    except ValueError as error:
        raise ConfigError(f"{label}: {error}") from error


def _without_string_data(one: Manifest) -> Manifest:
    """The API keeps no record of `stringData`, so an entry that left it would stay."""
    if one["kind"] != "Secret" or not isinstance(plain := one.get("stringData"), dict):
        return one
    if wrong := [key for key, value in plain.items() if not isinstance(value, str)]:
        raise ConfigError(f"Secret {one['metadata']['name']}: stringData.{wrong[0]} is not text; put it in quotes")
    coded = {key: b64encode(value.encode()).decode() for key, value in plain.items()}
    return {**{k: v for k, v in one.items() if k != "stringData"}, "data": {**(one.get("data") or {}), **coded}}
