"""The requirements in a project's pyproject.toml, setup.py or setup.cfg, as far as they can be read without a build."""

from __future__ import annotations

import ast
import configparser
import warnings
from collections.abc import Iterator
from pathlib import PurePosixPath

from packaging.utils import canonicalize_name

from mlops_infra.client.project.files import lenient_text_of, table_of, tool, upwards
from mlops_infra.client.project.requirements import parsed
from mlops_infra.client.project.tree import Tree
from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.recipe import Needs

_Lists = dict[str, list[str]]
"""Requirements by the option of uv that chooses them, such as `--extra=train`."""
_ALWAYS = ""


def project_folder(tree: Tree, needs: Needs) -> PurePosixPath:
    """Returns the folder of the project, which in a workspace is not that of the lock."""
    if needs.member:
        for folder in upwards(tree.folder):
            if str(folder / "pyproject.toml") in tree.files:
                return folder
    return PurePosixPath(needs.folder)


def declared_lines(tree: Tree, needs: Needs) -> list[str]:
    """Returns those that a run gets. A lock would not tell them, as it also has the extras that are not chosen."""
    if needs.source not in ("uv.lock", "pyproject.toml", "setup.py"):
        return []
    folder = project_folder(tree, needs)
    table = table_of(tree, folder / "pyproject.toml")
    lists = _of_setup_cfg(lenient_text_of(tree, folder / "setup.cfg"))
    lists |= _of_setup_py(lenient_text_of(tree, folder / "setup.py"))
    lists |= _of_pyproject(table)
    chosen = [_ALWAYS, *needs.options]
    if needs.source == "uv.lock" and "default-groups" not in tool(table, "uv"):
        chosen.append("--group=dev")
    own_name = canonicalize_name(table.get("project", {}).get("name", ""))
    lines: list[str] = []
    for option in chosen:
        found = lists.pop(option, [])
        lines += found
        for requirement in parsed(found):
            # An extra such as `all` names other extras of the project.
            if canonicalize_name(requirement.name) == own_name:
                chosen += (f"--extra={extra}" for extra in requirement.extras)
    return lines


def _of_pyproject(table: Json) -> _Lists:
    project = table.get("project", {})
    lists = {f"--extra={name}": lines for name, lines in project.get("optional-dependencies", {}).items()}
    lists |= {f"--group={name}": lines for name, lines in table.get("dependency-groups", {}).items()}
    if "dependencies" in project:
        lists[_ALWAYS] = project["dependencies"]
    return {
        option: [line for line in lines if isinstance(line, str)]
        for option, lines in lists.items()
        if isinstance(lines, list)
    }


def _of_setup_cfg(text: str) -> _Lists:
    parser = configparser.ConfigParser(interpolation=None)
    try:
        parser.read_string(text)
    except configparser.Error:
        return {}  # The build explains it.
    lists = {_ALWAYS: parser.get("options", "install_requires", fallback="").splitlines()}
    if parser.has_section("options.extras_require"):
        lists |= {f"--extra={name}": lines.splitlines() for name, lines in parser.items("options.extras_require")}
    return lists


def _of_setup_py(text: str) -> _Lists:
    try:
        with warnings.catch_warnings(action="ignore"):
            top = ast.parse(text)
    except (SyntaxError, ValueError, RecursionError):
        return {}  # It may be written for a later Python than that of this machine.
    variables = {ast.unparse(node.targets[0]): node.value for node in top.body if isinstance(node, ast.Assign)}
    arguments = {node.arg: node.value for node in ast.walk(top) if isinstance(node, ast.keyword)}

    def value_of(node: ast.expr | None) -> ast.expr | None:
        if isinstance(node, ast.Name):
            return variables.get(node.id)
        return node

    lists = {}
    if "install_requires" in arguments:
        lists[_ALWAYS] = list(_strings_in(value_of(arguments["install_requires"])))
    extras = value_of(arguments.get("extras_require"))
    if isinstance(extras, ast.Dict):
        for name, lines in zip(extras.keys, extras.values, strict=True):
            if isinstance(name, ast.Constant) and isinstance(name.value, str):
                lists[f"--extra={name.value}"] = list(_strings_in(value_of(lines)))
    return lists


def _strings_in(node: ast.expr | None) -> Iterator[str]:
    if isinstance(node, ast.List | ast.Tuple):
        yield from (item.value for item in node.elts if isinstance(item, ast.Constant) and isinstance(item.value, str))
