"""Generates the JSON Schema of cluster.yaml, for editors."""

from __future__ import annotations

import ast
import inspect
import json
from functools import cache
from typing import Any

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.base import Section

__all__ = ["cluster_schema", "schema_text"]

DRAFT = "https://json-schema.org/draft/2020-12/schema"


def cluster_schema() -> dict[str, Any]:
    """The schema; every key has a description."""
    schema = Cluster.model_json_schema()
    sections = {section.__name__: section for section in _all_sections(Section)}
    parts = {"Cluster": schema, **schema.get("$defs", {})}
    for name, part in parts.items():
        if name not in sections:
            continue
        part["description"] = _doc(sections[name])
        part["patternProperties"] = {"^x-": {}}
        for key, text in _attribute_docs(sections[name]).items():
            if key in part.get("properties", {}):
                part["properties"][key]["description"] = text
    short = {
        "SecretSource": {"type": "string", "description": "The secret itself, in clear text."},
        "Pool": schema["$defs"]["Pool"]["properties"]["addresses"],
    }
    for name, value in short.items():
        schema["$defs"][name] = {"anyOf": [schema["$defs"][name], value], "title": name}
    return {"$schema": DRAFT, **schema, "title": "cluster.yaml of mlops-infra"}


def schema_text() -> str:
    """The output of `config schema`."""
    return json.dumps(cluster_schema(), indent=2) + "\n"


def _doc(section: type[Section]) -> str:
    """The docstring of the class itself; `inspect.getdoc` would return the inherited one."""
    return inspect.cleandoc(section.__dict__.get("__doc__") or "")


def _all_sections(base: type[Section]) -> list[type[Section]]:
    return [n for sub in base.__subclasses__() for n in (sub, *_all_sections(sub))]


@cache
def _attribute_docs(section: type[Section]) -> dict[str, str]:
    """The docstring below each attribute, read from the source code only when it is needed: that is slow."""
    body = ast.parse(inspect.getsource(section)).body[0]
    docs: dict[str, str] = {}
    written = {name: info.alias or name for name, info in section.model_fields.items()}
    previous = ""
    for node in getattr(body, "body", []):
        if isinstance(node, ast.AnnAssign) and isinstance(node.target, ast.Name):
            previous = written.get(node.target.id, node.target.id)
        elif isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) and previous:
            docs[previous] = inspect.cleandoc(str(node.value.value))
            previous = ""
        else:
            previous = ""
    return docs
