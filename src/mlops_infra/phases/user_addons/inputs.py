"""An add-on of the user as the workstation has read it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.model.sections.addons import UserAddon

__all__ = ["Prepared", "PreparedChart"]


@dataclass(frozen=True, slots=True)
class PreparedChart:
    """`digest`: of the chart's content. `values`: with the secrets.

    `read` parses the manifest of a release. `unrendered`: the error of a chart that may need the cluster to be
    rendered; its objects are not known. `has_read_cluster`: its objects may contain any Secret of the cluster.
    """

    name: str
    version: str
    digest: str
    archive: bytes = field(repr=False)
    values: Mapping[str, Any] = field(repr=False)
    read: Callable[[str], Sequence[dict[str, Any]]] = field(repr=False, compare=False)
    unrendered: str = ""
    has_read_cluster: bool = False


@dataclass(frozen=True, slots=True)
class Prepared:
    """`objects`: its manifests, or what its chart renders to, with hooks. `problem`: why it has none."""

    declared: UserAddon
    objects: tuple[dict[str, Any], ...] = field(default=(), repr=False)
    chart: PreparedChart | None = None
    problem: str = ""
