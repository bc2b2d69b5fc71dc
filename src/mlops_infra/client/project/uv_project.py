"""What uv reads in pyproject.toml and uv.lock: extras, groups, indexes, and whether the lock is up to date."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from pathlib import PurePosixPath

from packaging.markers import InvalidMarker, Marker
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from mlops_infra.client.project.files import table_of, toml, tool
from mlops_infra.client.project.requirements import parsed
from mlops_infra.client.project.tree import Tree
from mlops_infra.client.project.wheels import pod_markers
from mlops_infra.common.json_types import Json

_OWN_PACKAGE = re.compile(r'(?m)^source = \{ (?:editable|virtual) = "([^"]*)" \}')
_PACKAGE = "\n[[package]]\n"


def is_choice(package: str) -> bool:
    """Whether a value of --with names extras or groups of the project."""
    return bool(re.fullmatch(r"\.\[.*\]", package))


def chosen_options(table: Json, more: Sequence[str], default_groups: Sequence[str] = ()) -> list[str]:
    """Returns uv's options for the default groups, and for each `.[NAME]` among the packages."""
    groups, default = table.get("dependency-groups", {}), tool(table, "uv").get("default-groups", default_groups)
    options = [f"--group={name}" for name in groups if default == "all" or name in default]
    only_groups = groups.keys() - table.get("project", {}).get("optional-dependencies", {})
    for name in re.findall(r"\w[\w.-]*", " ".join(filter(is_choice, more))):
        options.append(f"--group={name}" if name in only_groups else f"--extra={name}")
    return options


def indexes_of(table: Json, options: Sequence[str] = ()) -> list[str]:
    """Returns the project's indexes as lines of a requirements.txt.

    There each counts for all packages, and a pin such as `torch==2.9.0` also takes `2.9.0+cpu`. So an index is left out
    that the project uses only on other platforms, or only with extras and groups that are not among `options`.
    """
    uv = tool(table, "uv")
    sources = [source for given in uv.get("sources", {}).values() for source in _listed(given)]
    unused = {source.get("index") for source in sources}
    unused -= {source.get("index") for source in sources if _applies(source, options)}
    named = [index for index in uv.get("index", ()) if not (index.get("explicit") and index.get("name") in unused)]
    named += (*tool(table, "poetry").get("source", ()), *tool(table, "pdm").get("source", ()))
    urls = (*(index.get("url") for index in named), uv.get("index-url"), *uv.get("extra-index-url", ()))
    return [f"--extra-index-url {url}" for url in urls if url and "//pypi.org/" not in url]


def _listed(given: Json | list[Json]) -> list[Json]:
    return given if isinstance(given, list) else [given]


def _applies(source: Json, options: Sequence[str]) -> bool:
    if "extra" in source and f"--extra={source['extra']}" not in options:
        return False
    # `uv export` takes the group `dev` without an option.
    if "group" in source and source["group"] != "dev" and f"--group={source['group']}" not in options:
        return False
    try:
        marker = Marker(source.get("marker", "sys_platform == 'linux'"))
    except InvalidMarker:
        return True  # uv explains it.
    return any(marker.evaluate(pod_markers(f"3.{minor}")) for minor in range(8, 20))


def versions_in(lock: str) -> list[str]:
    """Returns the pins of the packages in uv.lock, poetry.lock or pdm.lock. Parsing all of it would delay each run."""
    return [f"{name}=={version}" for name, version in re.findall(r'(?m)^name = "(.*)"\nversion = "(.*)"$', lock)]


def changed_since(lock: str, tree: Tree, top: PurePosixPath) -> str:
    """Returns a pyproject.toml whose dependencies are not those that the uv.lock in `top` was made for, if any."""
    for own in _OWN_PACKAGE.finditer(lock):
        path = top / own[1] / "pyproject.toml"
        table = table_of(tree, path)
        if "project" not in table or {"dependencies", "optional-dependencies"} & {*table["project"].get("dynamic", ())}:
            continue
        start, end = lock.rfind(_PACKAGE, 0, own.start()), lock.find(_PACKAGE, own.end())
        (package,) = toml(str(top / "uv.lock"), lock[max(start, 0) : end if end > 0 else None])["package"]
        metadata = package.get("metadata", {})
        locked = [*metadata.get("requires-dist", ()), *_all_of(metadata.get("requires-dev", {}))]
        if not _are_same(locked, _declared(table)):
            return str(path)
    return ""


def _all_of(lists: Json) -> list[Json]:
    return [entry for entries in lists.values() for entry in entries]


def _declared(table: Json) -> list[str]:
    project = table["project"]
    entries = [*project.get("dependencies", ()), *_all_of(project.get("optional-dependencies", {}))]
    entries += (*_all_of(table.get("dependency-groups", {})), *tool(table, "uv").get("dev-dependencies", ()))
    return [entry for entry in entries if isinstance(entry, str)]


def _are_same(locked: Sequence[Json], declared: Iterable[str]) -> bool:
    # The lock has no range for a package from git, an address or a folder.
    places = {"git", "url", "path", "directory", "editable", "virtual"}
    without_range = {entry["name"] for entry in locked if places & entry.keys()}

    def essence(name: str, extras: Iterable[str], versions: SpecifierSet) -> object:
        name = canonicalize_name(name)
        return name, frozenset(map(canonicalize_name, extras)), None if name in without_range else versions

    before = {essence(old["name"], old.get("extras", ()), SpecifierSet(old.get("specifier", ""))) for old in locked}
    return before == {essence(new.name, new.extras, new.specifier) for new in parsed(declared)}
