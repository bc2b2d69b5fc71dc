"""The environment of a command: its packages with their Python, and what is missing before it starts."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import PurePosixPath

from packaging.utils import canonicalize_name

from mlops_infra.client.project import requirements
from mlops_infra.client.project.as_of import day_of, offer_day
from mlops_infra.client.project.conda_files import FORGE, name_in
from mlops_infra.client.project.files import lenient_text_of, path_of, scripts_among
from mlops_infra.client.project.imports import imports_from_above, imports_of
from mlops_infra.client.project.nvcc import name_nvcc
from mlops_infra.client.project.python import DEFAULT, WITH_IMAGE, choose_python, python_named
from mlops_infra.client.project.sources import find_source
from mlops_infra.client.project.tree import Tree
from mlops_infra.client.project.wheels import Index
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.common.environment import OFFERED_AS_OF
from mlops_infra.pod.common.providers import is_known, package_of
from mlops_infra.pod.contract.recipe import Needs

CONDA = "conda:"
"""The start of a value of --with that names a package of conda."""
_OLD_SETUPTOOLS = "setuptools==69.5.1"
"""The last with all of `pkg_resources`. Until Python 3.12 each environment had that, so old packages rely on it."""


@dataclass(frozen=True)
class Plan:
    """What a pod installs. `python` is that of its image, and empty if `needs` has one from conda."""

    needs: Needs
    python: str
    variables: dict[str, str]
    is_declared: bool
    tags: dict[str, str]
    has_other_sources: bool
    """Whether a notice has named a place with dependencies that is not used."""


def plan_environment(
    tree: Tree,
    words: Sequence[str],
    more: Sequence[str],
    *,
    python: str,
    index: Index,
    say: Callable[[str], None],
    as_of: str = "",
) -> Plan:
    """Returns the plan for a command. `more`, `python` and `as_of` are as the options give them. Raises InfraError."""
    of_pip = [package for package in more if not package.startswith(CONDA)]
    source = find_source(tree, words, [*of_pip, *_choices_of_uv_run(words)])
    for notice in (*source.notices, *source.passed_over):
        say(notice)
    needs = replace(source.needs, as_of=day_of(as_of, tree))
    tags = {}
    if as_of and source.lock:
        say("--as-of has no effect, because the lock file has the versions")
        needs = replace(needs, as_of="")
    elif not as_of and (day := offer_day(tree, source, say)):
        tags[OFFERED_AS_OF] = day
    source = replace(source, needs=needs)
    if re.search(r"//[^/\s:]+:(?!\$\{)[^/\s]+@", " ".join([*needs.indexes, *needs.packages, *needs.channels])):
        remedy = "Write ${NAME} in its place, and pass it with --secret NAME."
        raise UsageError("The address of an index or package has a password, which others could read", remedy=remedy)
    if python:
        python = python_named(python, "--python")
    elif not needs.conda:
        python = choose_python(tree, source, index, say) or DEFAULT
    elif not needs.conda_pins and not any(re.match(r"python *[=<>~\d]", package) for package in needs.conda):
        python = choose_python(tree, source, index, say)
    needs, python = with_python(needs, python, more)
    if python in ("3.10", "3.11") and not needs.preferred:
        needs = replace(needs, preferred=[_OLD_SETUPTOOLS])
    if not needs.conda:
        needs = replace(needs, preferred=[*needs.preferred, *source.builds])
    needs = _with_venv(needs, tree, words)
    if imports_from_above(tree, words):
        needs = replace(needs, paths=[tree.folder])
    name_nvcc(tree, source, needs, say)
    return Plan(needs, python, source.variables, source.is_declared, tags, bool(source.passed_over))


def with_python(needs: Needs, python: str, more: Sequence[str]) -> tuple[Needs, str]:
    """Returns these needs with the packages of conda among `more`, and the Python of the image.

    With conda's packages Python comes from there too, because only that one finds their libraries. If `python` is
    empty, it is the one that they ask for.
    """
    added = [package.removeprefix(CONDA).strip() for package in more if package.startswith(CONDA)]
    if wrong := [package for package in added if not re.match(r"\w", package)]:
        raise UsageError(f"--with {CONDA}{wrong[0]} names no package", remedy=f"Write it as --with {CONDA}ffmpeg.")
    if not (needs.conda or added) and python in WITH_IMAGE:
        return needs, python
    packages = needs.conda
    if python:
        packages = [f"python={python}", *(package for package in packages if name_in(package) != "python")]
    # What was typed goes before the file.
    packages = [*(package for package in packages if name_in(package) not in map(name_in, added)), *added]
    packages += (name for name in ("python", "pip") if name not in map(name_in, packages))
    return replace(needs, conda=packages, channels=needs.channels or [FORGE]), ""


def shell_text(tree: Tree, words: Sequence[str]) -> str:
    """Returns the command with the text of its shell scripts and Makefile, and of those that they name."""
    texts, seen = [" ".join(words)], set[str]()
    for text in texts:
        named = ["Makefile" if word == "make" else word for word in re.findall(r"[\w./-]+", text)]
        for script in scripts_among(tree, named, ".sh", ".bash", "Makefile"):
            if script not in seen:
                seen.add(script)
                texts.append(lenient_text_of(tree, PurePosixPath(script)))
    return "\n".join(texts)


def _choices_of_uv_run(words: Sequence[str]) -> list[str]:
    """Returns the extras and groups of `uv run --extra NAME …`, as --with would name them."""
    own = re.match(r"uv run((?: --(?:extra|group)[ =]\S+| --[\w-]+)*)", " ".join(words))
    return [f".[{name}]" for name in re.findall(r"--(?:extra|group)[ =](\S+)", own[1] if own else "")]


def _with_venv(needs: Needs, tree: Tree, words: Sequence[str]) -> Needs:
    """Returns these needs with the paths at which the command looks for its environment, unless it creates one."""
    text = shell_text(tree, words)
    creates = re.search(r"(?m)^[^#\n]*(-m +venv|\bvirtualenv|\buv +venv)\b", text)
    looks_first = re.search(r"-[def] +\W*\w*env\b", text)
    if creates and not looks_first:
        return replace(needs, creates_venv=True)
    names = re.findall(r"(?<![\w./$}~-])(?:\./)?([\w.-]+)/bin/activate", text) + re.findall(r"\.venv\b", text)
    return replace(needs, links=list(dict.fromkeys(path_of(tree, name) for name in names)))


def name_missing_imports(tree: Tree, words: Sequence[str], plan: Plan, say: Callable[[str], None]) -> None:
    """For a project without a dependency file, says what its scripts import and --with lacks.

    Raises InfraError if the command cannot even start.
    """
    if plan.is_declared:
        return
    text = shell_text(tree, words)
    if re.search(r"pip3? +install|\buv +(add|sync|run .*--with)", text):
        return
    scripts = scripts_among(tree, re.findall(r"(?<![\w./-])[\w./-]+\.py\b", text), ".py")
    is_direct = len(words) > 1 and words[0] in ("python", "python3") and path_of(tree, words[1]) in scripts
    # Further words may be its arguments.
    imports = imports_of(tree, [path_of(tree, words[1])] if is_direct else scripts)
    given = {canonicalize_name(requirement.name) for requirement in requirements.parsed(plan.needs.packages)}
    given |= set(map(canonicalize_name, map(name_in, plan.needs.conda))) - {"python", "pip"}

    def missing(modules: Sequence[str]) -> list[str]:
        names = ((module, canonicalize_name(package_of(module).partition("<")[0])) for module in modules)
        return [module for module, name in names if not any(name in other for other in given)]

    def options(modules: Sequence[str]) -> str:
        packages = dict.fromkeys(package_of(module) for module in modules if is_known(module))
        text = " ".join(f"--with {shlex.quote(package)}" for package in packages)
        if unknown := [module for module in modules if not is_known(module)]:
            # A package with such a module's name may be a stranger's.
            return f"{text} --with PACKAGE (look up which has {', '.join(unknown)})".strip()
        return text

    certain, possible = missing(imports.certain), missing(imports.possible)
    # It may find a module in the shared folder or in a data set.
    is_sure = is_direct and b"sys.path" not in tree.files[path_of(tree, words[1])] and certain != ["pkg_resources"]
    has_packages = bool(given or plan.needs.packages)
    if certain and is_sure and not has_packages:
        if plan.has_other_sources:
            raise InfraError(
                f"{words[1]} imports {', '.join(certain)}, and no dependency file is in use",
                remedy=f"Use the file that is named above, or add {options(certain)}.",
            )
        raise InfraError(
            f"{words[1]} imports {', '.join(certain)}, and no file of the project names its dependencies",
            details=f"In some cases it also imports {', '.join(possible)}." if possible else "",
            remedy=f"Add {options(certain)}, or write a requirements.txt.",
        )
    if certain:
        say(f"the code imports {', '.join(certain)}. Unless other packages bring that, add {options(certain)}")
    elif possible and not has_packages:
        say(f"the code may import {', '.join(possible)}, which is not installed. If it does, add {options(possible)}")
