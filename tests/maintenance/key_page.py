"""Writes the reference page and the JSON Schema of cluster.yaml: `make docs`."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from pathlib import Path
from types import UnionType
from typing import Annotated, Any, Union, get_args, get_origin

from pydantic_core import PydanticUndefined

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.suggest import allowed_values, section_at
from mlops_infra.model.loading.tree import Keys
from mlops_infra.model.schema import _attribute_docs, _doc, schema_text
from mlops_infra.model.sections.base import Section


def reference_page() -> str:
    """The text of docs/reference/cluster-yaml.md: every key with its type, default and meaning."""
    lines = [
        "# cluster.yaml",
        "",
        "One file describes a platform. `name`, `ssh.user` and `hosts.masters` are required; everything else has a",
        "default. `mlops-infra validate` checks the file, `mlops-infra config show` prints it with all defaults.",
        "[`cluster.yaml`](../../cluster.yaml) is a complete, commented example. With",
        "[`cluster.schema.json`](cluster.schema.json) an editor completes and checks keys while you type.",
        "Keys that begin with `x-` are ignored, and can hold anchors. [How values are read](files.md).",
        "",
        "<!-- Generated from the model: `make docs`. Do not edit. -->",
        "",
    ]
    # Sections of the same type, such as secrets, are described once.
    described: dict[type[Section], Keys] = {}
    for keys in _sections(Cluster, ()):
        described.setdefault(section_at(keys) or Cluster, keys)
    for keys in described.values():
        lines += _section(keys, described)
    return "\n".join(lines).rstrip() + "\n"


def _sections(section: type[Section], keys: Keys) -> list[Keys]:
    found: list[Keys] = [keys]
    for name in section.file_keys():
        for below in ((*keys, name), (*keys, name, 0)):
            part = section_at(below)
            if part is not None:
                found += _sections(part, below)
                break
    return found


def _title(keys: Keys) -> str:
    return "".join("[]" if isinstance(k, int) else f".{k}" for k in keys).lstrip(".")


def _section(keys: Keys, described: Mapping[type[Section], Keys]) -> list[str]:
    section, title = section_at(keys) or Cluster, _title(keys)
    lines = [f"## `{title}`" if title else "## Top level", ""]
    if doc := _doc(section):
        lines += [doc, ""]
    lines += ["| key | type | default | meaning |", "|---|---|---|---|"]
    docs = _attribute_docs(section)
    for name, info in section.file_keys().items():
        below = section_at((*keys, name)) or section_at((*keys, name, 0))
        kind = _kind((*keys, name), info.annotation, below)
        if below and described[below][: len(keys) + 1] != (*keys, name):
            kind += f" like `{_title(described[below])}`"
        meaning = " ".join(docs.get(name, "").split())
        lines.append(f"| `{name}` | {kind} | {_default(info, below)} | {meaning} |")
    return [*lines, ""]


def _kind(keys: Keys, annotation: Any, below: type[Section] | None) -> str:
    values = allowed_values(keys)
    if values:
        return " \\| ".join(f"`{v}`" for v in values)
    kind = _plain_kind(annotation)
    if below is None:
        return kind
    return f"{kind} of sections" if kind in ("list", "mapping") else "section"


def _plain_kind(annotation: Any) -> str:
    origin, parts = get_origin(annotation), get_args(annotation)
    if origin in (Annotated, Union, UnionType):
        return _plain_kind(parts[0])
    known = {tuple: "list", dict: "mapping", bool: "boolean", int: "number", float: "number"}
    return known.get(origin or annotation, "text")


def _default(info: Any, below: type[Section] | None) -> str:
    if info.is_required():
        return "**required**"
    default = info.get_default(call_default_factory=True)
    if below is not None and isinstance(default, Section):
        given = default.model_dump(exclude_defaults=True, by_alias=True)
        return f"`{json.dumps(given)}`" if given else "see below"
    if default in (None, PydanticUndefined, "", (), {}):
        return "none"
    return f"`{json.dumps(default)}`"


def _main(directory: str) -> None:
    (Path(directory) / "cluster.schema.json").write_text(schema_text(), "utf-8")
    (Path(directory) / "cluster-yaml.md").write_text(reference_page(), "utf-8")


if __name__ == "__main__":
    _main(sys.argv[1])
