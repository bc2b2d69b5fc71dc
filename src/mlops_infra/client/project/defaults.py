"""A project's defaults for the options, in `[tool.mlops]` of its pyproject.toml."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

from mlops_infra.client.base.run_options import Options
from mlops_infra.client.project.decoding import decode_leniently
from mlops_infra.client.project.env_files import EnvFiles, read_env_files
from mlops_infra.client.project.files import toml
from mlops_infra.client.project.tree import root_of
from mlops_infra.errors import ConfigError, UsageError

_SINGLE = (
    "gpus",
    "cpus",
    "memory",
    "nodes",
    "time",
    "priority",
    "save-limit",
    "allow-oom-kills",
    "python",
    "as-of",
    "image",
    "experiment",
)
_FIELDS = {key: key.replace("-", "_") for key in (*_SINGLE, "data", "env")} | {"with": "packages"}
"""The field of `Options` for each key. With one for --secret or --env-file, a project could take any variable."""
_KEYS = {
    "run": {*_FIELDS},
    "notebook": _FIELDS.keys() - {"nodes", "allow-oom-kills"},
    "release": {"with", "python", "as-of", "image"},
}
"""What counts for each kind. An endpoint must not hold the GPUs that a training needs."""


def completed(options: Options, kind: str, folder: Path, say: Callable[[str], None]) -> tuple[Options, EnvFiles]:
    """Returns the options with the project's defaults and the names in --env-file, and what those files have."""
    env_files = read_env_files(options, folder, say)
    return env_files.add_to(with_defaults(options, kind, folder, say)), env_files


def with_defaults(options: Options, kind: str, folder: Path, say: Callable[[str], None]) -> Options:
    """Returns the options with the defaults of the project around a folder. Raises ConfigError."""
    path, table = _nearest_table(folder.resolve())
    if unknown := table.keys() - _FIELDS.keys():
        raise ConfigError(
            f"[tool.mlops] in {path} has the unknown key {min(unknown)}", remedy=f"Use {', '.join(_FIELDS)}."
        )
    try:
        defaults = Options(**{_FIELDS[key]: value for key, value in table.items()})
    except (UsageError, TypeError) as error:
        brief = f"[tool.mlops] in {path} has a wrong value"
        remedy = 'Put strings in quotes, as in: python = "3.10", with = ["six"], env = {A = "1"}.'
        raise ConfigError(brief, details=str(error), remedy=getattr(error, "remedy", "") or remedy) from None
    merged, taken = merged_with(options, defaults, [_FIELDS[key] for key in table if key in _KEYS[kind]])
    if keys := [key for key in table if _FIELDS[key] in taken]:
        say("from [tool.mlops]: " + ", ".join(f"{key} = {table[key]}" if key in _SINGLE else key for key in keys))
    return merged


def merged_with(options: Options, defaults: Options, fields: Iterable[str]) -> tuple[Options, list[str]]:
    """Returns the options with these fields of the defaults, and the names of those that have counted."""
    # What was typed goes first, also in the choice between an image and packages.
    if options.models:
        fields = [name for name in fields if name not in ("packages", "python", "as_of", "image")]
    elif options.image:
        fields = [name for name in fields if name not in ("packages", "python", "as_of")]
    elif options.packages or options.python or options.as_of:
        fields = [name for name in fields if name != "image"]
    merged: dict[str, Any] = {}
    for name in fields:
        default, given = getattr(defaults, name), getattr(options, name)
        if name == "env":
            merged[name] = {key: value for key, value in default.items() if key not in options.secrets} | dict(given)
        elif name == "data":
            folders = {text.rpartition(":")[2] for text in given}
            merged[name] = [*(text for text in default if text.rpartition(":")[2] not in folders), *given]
        elif name in ("packages", "secrets"):
            merged[name] = list(dict.fromkeys([*default, *given]))
        elif given in (None, ""):
            merged[name] = default
    return replace(options, **merged), list(merged)


def _nearest_table(here: Path) -> tuple[Path, dict[str, Any]]:
    root = root_of(here)
    for folder in (here, *here.parents):
        path = folder / "pyproject.toml"
        text = decode_leniently(path.read_bytes()) if path.is_file() else ""
        if "tool.mlops" in text:
            table = toml(str(path), text).get("tool", {}).get("mlops", {})
            if not isinstance(table, dict):
                raise ConfigError(f"[tool.mlops] in {path} is not a table")
            return path, table
        if folder == root:
            break
    return here, {}
