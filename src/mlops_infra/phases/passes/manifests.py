"""Reads and rewrites the manifests that phases apply."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace

from mlops_infra.core import Phase, Resource
from mlops_infra.resources.api_objects import ApiObjects, Manifest

__all__ = ["manifests_in", "map_manifests"]


def manifests_in(phases: Iterable[Phase]) -> Iterator[Manifest]:
    for resource in (resource for phase in phases for step in phase.steps for resource in step.resources):
        if isinstance(resource, ApiObjects):
            yield from resource.manifests


def map_manifests(phase: Phase, change: Callable[[Manifest], Manifest]) -> Phase:
    def applied(resource: Resource) -> Resource:
        if not isinstance(resource, ApiObjects):
            return resource
        return replace(resource, manifests=tuple(map(change, resource.manifests)))

    return phase.map_resources(applied)
