"""conda's environment.yml and pixi's pixi.toml."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import PurePosixPath

from mlops_infra.client.project.conda_exports import for_conda_forge, for_linux, foreign_system, is_export_from_linux
from mlops_infra.client.project.files import lenient_text_of, table_of, text_of, tool, upwards
from mlops_infra.client.project.poetry import poetry_lines
from mlops_infra.client.project.tree import Tree
from mlops_infra.common.json_types import Json
from mlops_infra.errors import ConfigError, UsageError

FORGE = "conda-forge"
PIXI = "pixi:"
"""The start of a value of --with that names an environment of pixi."""
_NAMES = ("pixi.toml", "environment.yml", "environment.yaml", "conda.yaml", "conda.yml")
_OF_ANACONDA = ("defaults", "main", "pkgs/main")
"""The channels at repo.anaconda.com, for which many organisations need a licence."""
_PIXI_TARGETS = ("unix", "linux", "linux-64")


@dataclass(frozen=True, kw_only=True)
class CondaFile:
    """What such a file asks for. `pip` has lines of a requirements.txt, and the pins are tried first."""

    packages: list[str]
    channels: list[str]
    pip: list[str]
    variables: dict[str, str] = field(default_factory=dict)
    pins: list[str] = field(default_factory=list)
    pip_pins: list[str] = field(default_factory=list)
    asks_for_anaconda: bool = False
    exported_on: str = ""
    """The system on which it was exported, unless that is Linux."""


def name_in(specification: str) -> str:
    """Returns the package of a text such as `conda-forge::numpy >=2`."""
    return re.split(r"[\s=<>!~\[]", specification.rpartition("::")[2].strip())[0].lower()


def conda_file_in(tree: Tree, folder: PurePosixPath) -> PurePosixPath | None:
    for name in _NAMES:
        if is_conda_file(tree, folder / name):
            return folder / name
    if "tool.pixi.dependencies" in text_of(tree, folder / "pyproject.toml"):
        return folder / "pyproject.toml"
    return None


def is_conda_file(tree: Tree, path: PurePosixPath) -> bool:
    """Whether a file has conda's packages. Other tools use the same names, even requirements.txt."""
    text = lenient_text_of(tree, path)
    if path.suffix in (".txt", ".in"):
        return bool(re.search(r"(?m)^python=[\d.]+=\w+\s*$", text))
    return bool(re.search(r"(?m)^[^\w\n]*dependencies\W*:|^\[.*dependencies\]", text))


def read_conda_file(tree: Tree, path: PurePosixPath, environment: str = "default") -> CondaFile:
    """Reads a file of conda, or an environment of pixi. Raises InfraError."""
    if path.suffix == ".toml":
        return _of_pixi(tree, path, environment)
    if path.suffix in (".txt", ".in"):
        return _of_list(str(path), text_of(tree, path))
    return of_environment(str(path), text_of(tree, path))


def of_environment(name: str, text: str) -> CondaFile:
    """Reads an environment.yml. Raises ConfigError."""
    return _of_document(name, _yaml(name, text))


def _of_list(name: str, text: str) -> CondaFile:
    """Reads the output of `conda list --export`, in which pip's packages have the build `pypi_0`."""
    entries = re.sub("#.*", "", text).split()
    pip = ["==".join(entry.split("=")[:2]) for entry in entries if entry.endswith("=pypi_0")]
    packages = [entry for entry in entries if not entry.endswith(("=pypi_0", "=dev_0"))]
    return _of_document(name, {"dependencies": [*packages, {"pip": pip}]})


def _of_document(name: str, document: object) -> CondaFile:
    if not isinstance(document, dict) or not isinstance(document.get("dependencies"), list):
        raise ConfigError(f"{name} has no list of `dependencies`")
    named = document.get("channels") or []
    packages, pip = list[str](), list[str]()
    for entry in document["dependencies"]:
        if isinstance(entry, str):
            packages.append(entry)
        elif isinstance(entry, dict):
            pip += entry.get("pip") or ()
            packages += (entry[key] for key in ("sel(linux)", "sel(unix)") if key in entry)
    if not isinstance(named, list) or not all(isinstance(entry, str) for entry in (*named, *packages, *pip)):
        raise ConfigError(f"`channels`, `dependencies` and `pip` in {name} have to be lists of strings")
    asks_for_anaconda = any(channel in _OF_ANACONDA for channel in named)
    pins: list[str] = []
    exported_on = foreign_system(packages, str(document.get("prefix", "")))
    if exported_on:
        packages, pins = for_linux(packages)
    elif asks_for_anaconda or not named:
        packages, pins = for_conda_forge(packages)
    elif is_export_from_linux(packages):
        # A channel withdraws broken builds, and a mirror may never have had them.
        pins = [entry.removeprefix("defaults::") for entry in packages if entry]
        packages, _ = for_conda_forge(packages)
    channels = [channel for channel in named if channel not in (*_OF_ANACONDA, "nodefaults")]
    return CondaFile(
        packages=[entry.removeprefix("defaults::") for entry in packages if entry],
        channels=list(dict.fromkeys([*channels, FORGE])),
        pip=pip,
        pins=pins,
        variables={key: str(value) for key, value in (document.get("variables") or {}).items()},
        asks_for_anaconda=asks_for_anaconda,
        exported_on=exported_on,
    )


def _yaml(name: str, text: str) -> object:
    """Returns a document in which all values are texts, so that 3.10 stays 3.10."""
    # Most projects do not need these.
    from ruamel.yaml import YAML
    from ruamel.yaml.error import YAMLError

    try:
        return YAML(typ="base").load(text)
    except YAMLError as error:
        raise ConfigError(f"{name} is not valid YAML", details=str(error)) from None


def pixi_manifest(tree: Tree) -> PurePosixPath | None:
    """Returns the file that pixi would use in the current folder."""
    paths = (folder / name for folder in upwards(tree.folder) for name in ("pixi.toml", "pyproject.toml"))
    return next((path for path in paths if _pixi_settings(tree, path)), None)


def _pixi_settings(tree: Tree, path: PurePosixPath) -> Json:
    table = table_of(tree, path)
    return tool(table, "pixi") if path.name == "pyproject.toml" else table


def _pixi_environment(tree: Tree, path: PurePosixPath, name: str) -> Json:
    environments = {"default": [], **_pixi_settings(tree, path).get("environments", {})}
    if name not in environments:
        raise UsageError(f"{path} has no environment `{name}`", remedy=f"Use one of these: {', '.join(environments)}.")
    given = environments[name]
    return {"features": given} if isinstance(given, list) else {"features": [], **given}


def pixi_tables(tree: Tree, path: PurePosixPath, environment: str) -> list[Json]:
    """Returns the tables that make up an environment of pixi on Linux. Later ones go before earlier ones."""
    top = _pixi_settings(tree, path)
    chosen = _pixi_environment(tree, path, environment)
    features = [top.get("feature", {}).get(name, {}) for name in chosen["features"]]
    if chosen.get("no-default-feature"):
        top = {key: top[key] for key in ("workspace", "project") if key in top}
    tables = [top, *features]
    return [
        part for table in tables for part in (table, *(table.get("target", {}).get(key, {}) for key in _PIXI_TARGETS))
    ]


def _of_pixi(tree: Tree, path: PurePosixPath, environment: str) -> CondaFile:
    tables = pixi_tables(tree, path, environment)
    packages: Json = {}
    pip: Json = {}
    variables, channels = dict[str, str](), list[str]()
    for table in tables:
        packages |= table.get("dependencies", {})
        pip |= table.get("pypi-dependencies", {})
        # Values that need a shell are left to the project's scripts.
        variables |= {key: text for key, text in table.get("activation", {}).get("env", {}).items() if "$" not in text}
        for channel in (table.get("workspace") or table.get("project") or table).get("channels", ()):
            channels.append(channel if isinstance(channel, str) else channel["channel"])
    lines = [*(f"--extra-index-url {url}" for url in _pixi_indexes(tables, pip)), *_pixi_lines(pip)]
    if path.name == "pyproject.toml":
        lines += _lines_of_the_project(table_of(tree, path), _pixi_environment(tree, path, environment))
    pins, pip_pins = _pixi_pins(tree, path.with_name("pixi.lock"), environment)
    # Some workspaces name conda-forge by the address of prefix.dev's copy, which a site's mirror would not stand for.
    channels = [FORGE if channel.rstrip("/").endswith(f"/{FORGE}") else channel for channel in channels]
    return CondaFile(
        packages=[_specification(name, given) for name, given in packages.items()],
        channels=list(dict.fromkeys([*channels, FORGE])),
        pip=lines,
        variables=variables,
        pins=pins,
        pip_pins=pip_pins,
    )


def _lines_of_the_project(table: Json, environment: Json) -> Iterator[str]:
    """Yields the requirements outside [tool.pixi]. For pixi, each extra and dependency group is a feature."""
    project = table.get("project", {})
    if not environment.get("no-default-feature"):
        yield from project.get("dependencies", ())
    lists = project.get("optional-dependencies", {}) | table.get("dependency-groups", {})
    names = list(environment["features"])
    for name in names:
        for entry in lists.get(name, ()):
            if isinstance(entry, dict):
                included = [entry["include-group"]]
            elif entry.startswith(f"{project.get('name')}["):
                included = re.findall(r"[\w.-]+", entry)[1:]
            else:
                included = []
                yield entry
            names += [other for other in included if other not in names]


def _specification(name: str, given: str | Json) -> str:
    table = {"version": given} if isinstance(given, str) else given
    channel = f"{table['channel']}::" if "channel" in table else ""
    return f"{channel}{name} {table.get('version', '*').replace(' ', '')} {table.get('build', '')}".strip()


def _pixi_indexes(tables: list[Json], packages: Json) -> list[str]:
    urls = [given.get("index") for given in packages.values() if isinstance(given, dict)]
    for table in tables:
        options = table.get("pypi-options") or table.get("workspace", {}).get("pypi-options", {})
        urls += (options.get("index-url"), *options.get("extra-index-urls", ()))
    return [url for url in urls if url]


def _pixi_lines(packages: Json) -> Iterator[str]:
    for name, given in packages.items():
        if isinstance(given, dict) and given.get("editable") and "path" in given:
            extras = f"[{','.join(given['extras'])}]" if given.get("extras") else ""
            yield f"-e {given['path']}{extras}"
        else:
            yield from poetry_lines({name: given})


def _pixi_pins(tree: Tree, path: PurePosixPath, environment: str) -> tuple[list[str], list[str]]:
    """Returns the versions of conda's and of pip's packages in an environment."""
    # The descriptions of the packages are most of the file.
    document = _yaml(str(path), text_of(tree, path).partition("\npackages:")[0])
    environments = document.get("environments", {}) if isinstance(document, dict) else {}
    pins, pip_pins = [], []
    for entry in environments.get(environment, {}).get("packages", {}).get("linux-64", ()):
        if found := re.search(r"/([^/]+)-([^-/]+)-([^-/]+)\.(conda|tar\.bz2)$", entry.get("conda", "")):
            pins.append(f"{found[1]} =={found[2].replace('%21', '!')} {found[3]}")
        elif found := re.search(r"/(\w+)-(\d[^-/]*)(-[^/]*\.whl|\.tar\.gz)$", entry.get("pypi", "")):
            pip_pins.append(f"{found[1]}=={found[2].replace('%2B', '+')}")
    return pins, pip_pins
