"""Notices about the places in a project that have dependencies and are not installed from."""

from __future__ import annotations

import posixpath
import re
import shlex
import tomllib
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from pathlib import PurePosixPath

from packaging.utils import canonicalize_name

from mlops_infra.client.project import requirements, uv_project
from mlops_infra.client.project.conda_files import conda_file_in, is_conda_file
from mlops_infra.client.project.declared import declared_lines
from mlops_infra.client.project.files import lenient_text_of, scripts_among, table_of, tool, upwards
from mlops_infra.client.project.imports import Imports, imports_of
from mlops_infra.client.project.tree import Tree
from mlops_infra.common.text import some_of
from mlops_infra.pod.common.providers import package_of
from mlops_infra.pod.contract.recipe import Needs

_LIST = re.compile(r"(requirements?|\breqs)[^/]*(/[^/]+)?\.(txt|in)$", re.IGNORECASE)
_OF_CONDA = re.compile(r"(^|/)(env|conda)[^/]*(/[^/]+)?\.ya?ml$|^[^/]*\.ya?ml$")
_DOCKERFILE = re.compile(r"(?i)(^|[/.])(docker|container)file[^/]*$")
_README = re.compile(r"(?i)(^|/)(readme|install)(\.md|\.rst|\.txt)?$")
_SETUP_SCRIPT = re.compile(r"(^|/)(install|setup)[\w-]*\.sh$")
_FOR_DEVELOPERS = re.compile(r"(?i)(?<![a-z])(dev(elop(ment)?)?|test(s|ing)?|docs?|lint|quality|style|typing)(?![a-z])")
_FOR_ANOTHER_SYSTEM = re.compile(r"(?i)(?<![a-z])(mac(os)?|osx|darwin|win(dows)?)(?![a-z])")
_OF_ALL_VERSIONS = re.compile(r"(?i)lock|freeze|frozen|pinned|constraints")
"""Such a list also has the packages that others bring along."""
_BRINGS_TORCH = re.compile(
    r".*torch.*|lightning|accelerate|peft|trl|timm|ultralytics|fastai|vllm|deepspeed|sentence-transformers|monai|kornia"
    r"|stable-baselines3|bitsandbytes|xformers|openai-whisper|unsloth"
)
_INSTALLATION = re.compile(r"(?m)\bpip3? +install +([^`\n]*)")
_TAKES_A_VALUE = re.compile(r"-[rcifptC]|--(.*-(url|host|binary|strategy)|requirement|constraint|find-links|timeout)")
_INSTALLERS = {"pip", "setuptools", "wheel", "uv", "poetry", "pipenv", "pdm", "python"}
_OF_A_PACKAGE = ("pyproject.toml", "setup.py", "setup.cfg")
_MOST_FILES = 3
_EXPORTS = {
    "Pipfile": "pipenv requirements >requirements.txt",
    "pylock.toml": "uv pip install -r pylock.toml && uv pip freeze >requirements.txt",
    "conda-lock.yml": "conda-lock render --kind env --platform linux-64 --filename-template environment",
}
"""The commands that convert the formats which are not read."""


def beside_scripts(tree: Tree, words: Sequence[str]) -> list[PurePosixPath]:
    """Returns the folders between the command's scripts and the current one, the innermost first."""
    scripts = scripts_among(tree, words, ".py", ".sh", ".ipynb")
    folders = (folder for script in scripts for folder in PurePosixPath(script).parents)
    return [folder for folder in dict.fromkeys(folders) if folder not in upwards(tree.folder)]


@dataclass(frozen=True, kw_only=True)
class OtherSources:
    """What a project has besides `needs`. `declared` is the text of their lines and lock, `more` is from --with."""

    tree: Tree
    words: Sequence[str]
    more: Sequence[str]
    needs: Needs
    declared: str
    has_packages: bool
    """Whether the file in use names any. Then only what the command is likely to miss is named."""

    def notices(self) -> list[str]:
        return [
            *self._about_files(),
            *self._about_other_formats(),
            *self._about_missed_packages(),
            *self._about_extras(),
            *self._about_instructions(),
        ]

    @cached_property
    def _folder(self) -> PurePosixPath:
        return PurePosixPath(self.needs.folder)

    @cached_property
    def _searched(self) -> list[PurePosixPath]:
        return [*upwards(self.tree.folder), *beside_scripts(self.tree, self.words)]

    @cached_property
    def _installed(self) -> set[str]:
        """The names of the packages that are asked for, among other words of their files."""
        table = table_of(self.tree, self._folder / "pyproject.toml")
        own_name = (tool(table, "poetry") | table.get("project", {})).get("name", "")
        texts = [self.declared, own_name, *self.needs.packages, *self.needs.conda]
        texts += declared_lines(self.tree, self.needs)
        if self.needs.local:
            texts += (lenient_text_of(self.tree, self._folder / name) for name in ("setup.py", "setup.cfg"))
        names = {str(canonicalize_name(word)) for word in re.findall(r"[\w.-]+", " ".join(texts))}
        if "pytorch" in names:
            names.add("torch")
        if self.needs.conda:
            names |= {name.removesuffix("-base") for name in names}
            if names & {"opencv", "py-opencv"}:
                names.add(package_of("cv2"))
        return names | _INSTALLERS

    def _as_typed(self, path: PurePosixPath | str) -> str:
        return shlex.quote(posixpath.relpath(path, self.tree.folder))

    def _named(self, pattern: re.Pattern[str], folders: Collection[PurePosixPath]) -> list[PurePosixPath]:
        paths = map(PurePosixPath, filter(pattern.search, self.tree.files))
        return [path for path in paths if path.parent in folders]

    def _about_files(self) -> Iterator[str]:
        if self.needs.conda:
            return
        found = {posixpath.normpath(path): None for path in self._files()}
        found.pop(str(self._folder / self.needs.source), None)
        paths = [self._as_typed(path) for path in found if path in self.tree.files and "pyproject" not in path]
        paths = [path for path in paths if not _FOR_ANOTHER_SYSTEM.search(path)] or paths
        paths.sort(key=lambda path: bool(_FOR_DEVELOPERS.search(path)))
        for path in paths[:_MOST_FILES]:
            yield f"{path} is not used. To install from it, add --with {path}"
        if rest := paths[_MOST_FILES:]:
            yield f"more files have dependencies: {some_of(rest)}"

    def _files(self) -> Iterator[PurePosixPath]:
        tree = self.tree
        yield from (place / "requirements.txt" for place in beside_scripts(tree, self.words) if place != self._folder)
        if file := conda_file_in(tree, self._folder):
            yield file
        if self.has_packages:
            yield from self._lists_in_the_readme()
            yield from (path for path in self._further_lists() if self._missed_in(path))
            return
        for name in sorted(tree.files, key=lambda name: name.count("/")):
            if _LIST.search(name) or (_OF_CONDA.search(name) and is_conda_file(tree, PurePosixPath(name))):
                yield PurePosixPath(name)

    def _lists_in_the_readme(self) -> Iterator[PurePosixPath]:
        for readme in self._named(_README, [self._folder]):
            for option, name in _arguments_of_pip(self.tree, readme):
                if option in ("-r", "--requirement") and not _FOR_ANOTHER_SYSTEM.search(name):
                    lines = lenient_text_of(self.tree, self._folder / name).splitlines()
                    if self._wanted(self._lacking(line.partition("#")[0] for line in lines)):
                        yield self._folder / name

    def _further_lists(self) -> list[PurePosixPath]:
        """Returns the lists such as requirements-train.txt and requirements/train.txt."""
        if self.needs.source in ("setup.py", "pyproject.toml"):
            texts = (lenient_text_of(self.tree, self._folder / name) for name in _OF_A_PACKAGE)
            if re.search(r"(?i)(requirements?|\breqs)\S*\.(txt|in)\b", " ".join(texts)):
                return []  # Only the build knows which of them it reads.
        places = {folder / below for folder in self._searched for below in (".", "requirements", "reqs")}
        for_others = (_FOR_DEVELOPERS, _FOR_ANOTHER_SYSTEM, _OF_ALL_VERSIONS)
        return [path for path in self._named(_LIST, places) if not any(kind.search(path.name) for kind in for_others)]

    def _missed_in(self, path: PurePosixPath) -> list[str]:
        """Returns the requirements in a list or a Pipfile that the command uses, and that are not asked for."""
        text = lenient_text_of(self.tree, path)
        if path.name == "Pipfile":
            lacking = self._lacking(_lines_of_pipfile(text))
        else:
            lacking = self._lacking(line.partition("#")[0] for line in text.splitlines())
        missed = self._wanted(lacking)
        # It is often kept in a list of its own, with a build for GPUs.
        needs_torch = "torch" in lacking and "torch" in self._imports.certain
        if needs_torch and not any(map(_BRINGS_TORCH.fullmatch, self._installed)):
            missed["torch"] = lacking["torch"]
        return list(missed.values())

    def _about_missed_packages(self) -> Iterator[str]:
        """Yields a notice for each file that cannot be added as a whole, and has what the run may miss."""
        if not self.has_packages:
            return
        paths = [folder / "Pipfile" for folder in self._searched]
        if self.needs.conda:
            # With one of pip's files in --with, that of conda would be passed over.
            paths += self._further_lists()
        for path in paths:
            if lines := self._missed_in(path):
                options = " ".join(f"--with {shlex.quote(line)}" for line in lines)
                yield f"{self._as_typed(path)} has packages that the run may lack. To get them, add {options}"

    def _about_other_formats(self) -> Iterator[str]:
        paths = (folder / name for folder in self._searched for name in _EXPORTS)
        file = next((path for path in paths if str(path) in self.tree.files), None)
        if self.has_packages or file is None:
            return
        command = _EXPORTS[file.name]
        if file.name == "Pipfile" and f"{file}.lock" not in self.tree.files:
            command = f"pipenv lock && {command}"
        if str(file.parent) != self.tree.folder:
            command = f"(cd {self._as_typed(file.parent)} && {command})"
        yield f"{self._as_typed(file)} is not read. To use it: {command}"

    def _about_extras(self) -> Iterator[str]:
        if any(map(uv_project.is_choice, self.more)) or any(".[" in line for line in self.needs.packages):
            return
        defined = "\n".join(lenient_text_of(self.tree, self._folder / name) for name in _OF_A_PACKAGE)
        for readme in self._named(_README, [self._folder]):
            text = lenient_text_of(self.tree, readme)
            written = re.findall(r"""pip3? +install .*?(?<![\w./])\.["']?\[([\w, -]+)\]""", text)
            for options in re.findall(r"uv sync([^`\n]*)", text):
                written += re.findall(r"--(?:extra|group)[ =]([\w-]+)", options)
            names = [
                name
                for name in dict.fromkeys(re.findall(r"[\w-]+", " ".join(written)))
                if re.search(rf"""\b{name}["'\] ]*[=:]""", defined)
                and not _FOR_DEVELOPERS.fullmatch(name)
                and f"--group={name}" not in self.needs.options
                and f".[{name}]" not in self.declared
            ]
            if names:
                choices = " or ".join(f"--with '.[{name}]'" for name in names)
                yield f"{self._as_typed(readme)} installs optional dependencies. If the run needs them, add {choices}"
                return

    def _about_instructions(self) -> Iterator[str]:
        """Yields a notice for each Dockerfile, README or script whose `pip install` has what the run may miss."""
        places = {folder / below for folder in self._searched for below in (".", "docker", ".devcontainer", "scripts")}
        dockerfiles = self._named(_DOCKERFILE, places)
        readmes = self._named(_README, self._searched)
        texts = [lenient_text_of(self.tree, script) for script in scripts_among(self.tree, self.words, ".sh")]
        started = " ".join([*self.words, *texts])
        scripts = [path for path in self._named(_SETUP_SCRIPT, places) if path.name not in started]
        mentioned: set[str] = set()
        for path in (*dockerfiles[:_MOST_FILES], *scripts, *readmes):
            arguments = _arguments_of_pip(self.tree, path)
            lacking = self._lacking(word for before, word in arguments if not _TAKES_A_VALUE.fullmatch(before))
            if self.has_packages or path not in dockerfiles:
                lacking = self._wanted(lacking)
            if lines := [line for name, line in lacking.items() if name not in mentioned]:
                options = " ".join(f"--with {shlex.quote(line)}" for line in lines)
                yield f"{self._as_typed(path)} installs packages that the run may lack. To get them, add {options}"
            mentioned.update(lacking)

    def _lacking(self, lines: Iterable[str]) -> dict[str, str]:
        """Returns by name the requirements that are not asked for, without builds that need an index of their own."""
        lacking: dict[str, str] = {}
        for requirement in requirements.parsed(lines):
            name = canonicalize_name(requirement.name)
            if not (requirement.url or name.endswith(("-whl", "-gz", "-txt")) or name in self._installed):
                lacking.setdefault(name, str(requirement).partition("+")[0])
        return lacking

    def _wanted(self, packages: dict[str, str]) -> dict[str, str]:
        return {name: line for name, line in packages.items() if name in self._used}

    def _is_own_module(self, name: str) -> bool:
        files = (f"{name}.py", f"{name}/__main__.py", f"{name}/__init__.py")
        paths = (folder / top / file for folder in self._searched for top in (".", "src") for file in files)
        return any(str(path) in self.tree.files for path in paths)

    @cached_property
    def _imports(self) -> Imports:
        return imports_of(self.tree, scripts_among(self.tree, self.words, ".py"))

    @cached_property
    def _used(self) -> set[str]:
        """The packages that the command names, as in `--env crafter`, or that its scripts import."""
        names = [word.rpartition("=")[2] for word in self.words if not self._is_own_module(word)]
        names += map(package_of, self._imports.certain)
        if not self.has_packages:
            names += map(package_of, self._imports.possible)
        used = {str(canonicalize_name(name)) for name in names}
        if self.has_packages:
            # Nearly any list of packages brings these along.
            used -= {"numpy", "torch"}
        return used


def _lines_of_pipfile(text: str) -> Iterator[str]:
    """Yields the packages of a Pipfile that come from an index, as lines of a requirements.txt."""
    try:
        packages = dict(tomllib.loads(text).get("packages", {}))
    except (TypeError, ValueError):
        return  # The run does not depend on this file.
    for name, given in packages.items():
        version = given.get("version") if isinstance(given, dict) else given
        if version == "*":
            yield name
        elif version:
            yield f"{name}{version}"


def _arguments_of_pip(tree: Tree, path: PurePosixPath) -> Iterator[tuple[str, str]]:
    """Yields the arguments of each `pip install` in a file, each after the word before it."""
    text = re.sub(r"(?m)^[ \t]*#.*\n?", "", lenient_text_of(tree, path))
    text = re.sub(r"\\[ \t]*\n", " ", text)
    for arguments in _INSTALLATION.findall(re.sub(r"&&|[|;]| \d?> ?/", "\n", text)):
        try:
            words = shlex.split(arguments, comments=True)
        except ValueError:
            continue  # It is prose.
        yield from pairwise(["", *words])
