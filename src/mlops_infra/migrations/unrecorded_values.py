"""Releases before 0.6 stored only cluster.yaml. This derives the values that their platforms run with."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from mlops_infra.errors import ConfigError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.defaults import ARRIVING, KEPT
from mlops_infra.model.load import read_as_released
from mlops_infra.model.loading.tree import parse_tree
from mlops_infra.model.omitted import Values, earlier_defaults, is_omitted
from mlops_infra.model.site import Site
from mlops_infra.phases.record import values_to_record

__all__ = ["earlier_values", "values_of_site"]


def values_of_site(site: Site) -> Values | None:
    """Returns what a site without a note suggests until the masters are asked, or None if it has no platform."""
    # `reset` removed the kubeconfig.
    if not site.kubeconfig.exists():
        return None
    applied: list[str] = []
    with suppress(OSError, ValueError, TypeError):
        applied = [text for text in json.loads(site.applied.read_text("utf-8")) if isinstance(text, str)]
    with suppress(OSError, ValueError):
        return earlier_values(*reversed(applied), site.config.read_text("utf-8-sig"))
    return None


def earlier_values(*configs: str) -> dict[str, Any]:
    """Returns the values of a platform that was built from the first readable of these files."""
    for text in filter(None, configs):
        with suppress(ConfigError, ValidationError):
            cluster, document = read_as_released(parse_tree(text, Path("cluster.yaml")))
            return _earlier_values(cluster, document)
    return earlier_defaults({})


def _earlier_values(cluster: Cluster, document: Mapping[str, Any]) -> dict[str, Any]:
    values = values_to_record(cluster, {})
    for kept in KEPT:
        if callable(kept.earlier) and kept.key in values and is_omitted(document, kept.key):
            values[kept.key] = kept.earlier(cluster)
    for one in ARRIVING:
        if values[one.key] is None or is_omitted(document, one.key):
            values[one.key] = True if one.was_on(cluster) else one.declined_by
    return values
