"""The manifests of add-ons: our own templates, and upstream's pinned files."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import PYTHON, addon_images, components
from mlops_infra.phases.addon import objects
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.addon.placement import EVICT_EARLY, away_from
from mlops_infra.phases.context import PhaseContext
from mlops_infra.render import parse_documents
from mlops_infra.render.catalogue import Artifact
from mlops_infra.render.environment import render_objects
from mlops_infra.resources.api_ownership import ADOPTED, KEEP

__all__ = ["brief_documents", "find_object", "images_in", "manifests", "pinned_files", "unknown_manifest"]

_FUNCTIONS = "balanced binding budget config_map data_volume digest encoded namespace secret volume_claim web_service"
_SHARED = {
    **{name: getattr(objects, name) for name in _FUNCTIONS.split()},
    "run_as": objects.pod_security,
    "nobody": objects.NOBODY,
    "restricted": {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
    },
    "never_deleted": {ADOPTED: KEEP},
    "evict_early": EVICT_EARLY,
    "away_from": away_from,
}
"""What every template can use, besides `cluster` and the `images` of its add-on."""


def manifests(template: str, cluster: Cluster, **values: Any) -> tuple[Manifest, ...]:
    """The objects of a template: `ml/keeper` is addons/ml/templates/manifests/keeper.yaml.j2."""
    addon, name = template.split("/")
    own = {"cluster": cluster, "images": {"python": PYTHON, **addon_images(addon, cluster.versions)}}
    return tuple(render_objects(f"{addon}/manifests/{name}.yaml.j2", **(_SHARED | own | values)))


def find_object(documents: Iterable[Manifest], kind: str, name: str, *, what: str) -> dict[str, Any]:
    """The object in an upstream manifest. Raises InfraError where it has none of this name."""
    for document in documents:
        if document.get("kind") == kind and document["metadata"]["name"] == name:
            return document
    raise unknown_manifest(what, f"no {kind} {name} in it")


def brief_documents(context: PhaseContext, name: str, version: str) -> list[dict[str, Any]]:
    """A release manifest without the help texts of its CRDs: they are three quarters of what `plan` would read."""

    def shorten() -> bytes:
        documents = parse_documents(context.manifest(name).decode())
        brief = [_without_descriptions(one) if one["kind"] == "CustomResourceDefinition" else one for one in documents]
        return json.dumps(brief).encode()

    return parse_documents(context.cached(f"{name} {version} without descriptions".encode(), shorten).decode())


def _without_descriptions(schema: Any) -> Any:
    if isinstance(schema, list):
        return [_without_descriptions(one) for one in schema]
    if not isinstance(schema, dict):
        return schema
    return {k: _without_descriptions(v) for k, v in schema.items() if k != "description" or not isinstance(v, str)}


def unknown_manifest(what: str, why: str) -> InfraError:
    return InfraError(
        f"the manifest of {what} is not supported by this version of mlops-infra",
        details=why,
        cause="`versions` in cluster.yaml names a release with another manifest",
        remedy="use the version that `mlops-infra init` writes",
    )


# In a pod, in a text such as the pod of local-path's helper, or in a Cluster of CloudNativePG.
_IMAGE = re.compile(r'"image(?:Name)?\\*": \\*"([^"\\]+)')


def images_in(manifest: Mapping[str, Any]) -> tuple[str, ...]:
    if manifest.get("kind") == "CustomResourceDefinition":  # large, and nothing runs its defaults
        return ()
    return tuple(_IMAGE.findall(json.dumps(manifest)))


def pinned_files(*names: str) -> Iterator[Artifact]:
    """Upstream's files of these components in all pinned versions. Go's checksum database confirms their sha256."""
    for name in names:
        one = components()[name]
        for version, files in one.files.items():
            source, folder = one.files_at.format(version=version), one.mirror_folder or f"{name}/v{version}"
            for path, sha256 in files.items():
                own = f"{name}/{Path(path).stem}" if len(files) > 1 else name
                yield Artifact(own, version, source + path, sha256, f"{folder}/{Path(path).name}")
