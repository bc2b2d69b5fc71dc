"""Installs packages so that those whose build needs torch come after it, and are built once for each node.

What is compiled against one build of torch cannot be loaded with another. uv's cache does not know that, so these
builds have entries of their own in the node's cache.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import unquote

from mlops_infra.pod.common import build_tools, environment
from mlops_infra.pod.common.uv_program import NO_TORCH, Uv, UvError
from mlops_infra.pod.install import conda
from mlops_infra.pod.node_cache import cache
from mlops_infra.pod.snapshots.restore import digest_of_file

_OF_BUILDS = re.compile(r"ARCH_LIST|CMAKE|NVCC|(FORCE|WITH|USE|NO)_(CUDA|CPU|OPS)|^(CC|CXX|[A-Z]+FLAGS)$")
_SWITCH = re.compile(r"(\w*BUILD\w*|\w+_EXT)=(?i:[01]|true|false|on|off|yes|no|debug|release|cuda|cpu)")
"""Such as DS_BUILD_OPS=1. The BUILD_NUMBER of a CI job must not give each run an environment of its own."""
_USUAL_GPUS = "7.5;8.0;8.6+PTX"
_NOT_COMPILED = (".py", ".pyc", ".ipynb", ".md", ".yaml", ".yml", ".json", ".sh", ".csv")
_PART_OF_BUILD = re.compile(rb"setuptools|cpp_extension|build_wheel|#include")


def settings_of_builds(packages: str, given: Mapping[str, str], driver: Callable[[], str]) -> dict[str, str]:
    """Returns the variables that decide what is compiled. `given` are the run's, and `driver` asks nvidia-smi."""
    if not _has_torch(packages):
        return {}
    names = [name for name, value in given.items() if _OF_BUILDS.search(name) or _SWITCH.fullmatch(f"{name}={value}")]
    settings = {name: given[name] for name in sorted(names)}
    if re.search("/(cuda-nvcc|cudatoolkit-dev)-", packages):
        capabilities = sorted(set(re.findall(r", *(\d\d?\.\d)\b", driver())))
        settings.setdefault("TORCH_CUDA_ARCH_LIST", ";".join(capabilities) or _USUAL_GPUS)
    return settings


def _has_torch(packages: str) -> bool:
    return bool(re.search(r"(?m)^torch(==| @)|/pytorch-\d", packages))


@dataclass(frozen=True, kw_only=True)
class Installer:
    """Installs lines of a requirements.txt in `folder` of the project `code`. `packages` has both locks."""

    uv: Uv
    code: Path
    folder: Path
    packages: str
    settings: Mapping[str, str]

    @property
    def variant(self) -> str:
        """Returns what decides the installed files besides `packages`. For most projects that is nothing."""
        return "".join(f"{name}={value}\n" for name, value in self.settings.items())

    def install(self, locked: str, prefix: Path, *options: str) -> None:
        """Installs the packages that do not depend on the working tree. Raises RunError."""
        lines = environment.shared_part(locked).splitlines()
        later = []
        while True:
            try:
                with self._without_torch() as constraints:
                    environment.install("\n".join([*lines, ""]), prefix, self.folder, [*options, *constraints], self.uv)
                break
            except UvError as error:
                names = re.findall(r"build `([\w.-]+)", error.said)[:1]
                failed = [line for line in lines if _name_in(line) in names]
                if not (failed and error.lacks_torch and _has_torch(self.packages)):
                    raise
                later += failed
                lines = [line for line in lines if line not in failed]
        indexes = [line for line in lines if line.startswith("-")]
        for line in later:
            text = "\n".join([*indexes, line])
            with cache.entry("environments", self._key(prefix, text), cache.CACHE, self.uv.say) as entry:
                if not (entry / "used").exists():
                    shutil.rmtree(entry, ignore_errors=True)
                    self._announce(_name_in(line))
                self._build(text, prefix, f"--cache-dir={entry}/uv")

    def install_local(self, lines: Sequence[str], prefix: Path) -> None:
        """Installs packages of the working tree. Raises RunError."""
        try:
            with self._without_torch() as constraints:
                environment.install_local(lines, prefix, self.folder, constraints, self.uv)
        except UvError as error:
            if not (error.lacks_torch and _has_torch(self.packages)):
                raise
            if len(lines) == 1:
                self._build_local(lines[0], prefix)
                return
            for line in lines:
                self.install_local([line], prefix)

    @contextmanager
    def _without_torch(self) -> Iterator[list[str]]:
        """Yields uv's options that keep an isolated build from taking another torch than the project's."""
        with TemporaryDirectory() as scratch:
            file = Path(scratch, "constraints.txt")
            file.write_text(NO_TORCH, "utf-8")
            # The option would take the place of the variable.
            files = [file, *os.environ.get("UV_BUILD_CONSTRAINT", "").split()]
            yield [f"--build-constraints={path}" for path in files] if _has_torch(self.packages) else []

    def _build_local(self, line: str, prefix: Path) -> None:
        """A build in place leaves no wheel. So the node keeps the files that it has written, and copies them later."""
        path = re.sub(r"^(-e |\S+ @ )?(file:(//)?)?|(\[.*\])?( *;.*)?$", "", line)
        source = (self.folder / unquote(path)).resolve()
        places = {"environment": prefix}
        inputs = {file for top in (self.code, source) for file in _files_in(top) if _may_be_compiled(file)}
        if line.startswith("-e "):
            places["code"] = self.code
        else:
            inputs.update(_files_in(source))
        digests = [(str(file), digest_of_file(file)) for file in sorted(inputs)]
        modules = sorted(map(str, source.rglob("__init__.py")))

        def build(entry: Path) -> None:
            self._announce(line.removeprefix("-e ") if source != self.folder else "the project's own package")
            before = {file: file.lstat().st_ctime_ns for top in places.values() for file in _files_in(top)}
            self._build(line, prefix, "--no-cache")
            for name, top in places.items():
                written = [file for file in _files_in(top) if before.get(file) != file.lstat().st_ctime_ns]
                _copy(written, top, entry / name)

        key = self._key(prefix, line, source, digests, modules)
        built = cache.environment_for(key, build, cache.CACHE, self.uv.say)
        for name, top in places.items():
            _copy(list(_files_in(built / name)), built / name, top)

    def _announce(self, name: str) -> None:
        self.uv.say(f"building {name} with the installed torch, once for {os.environ['NODE']}. This may take long.")

    def _key(self, prefix: Path, *source: object) -> str:
        library = environment.library_of(prefix)
        # Only this file tells apart the builds of one version.
        builds = [file.read_text("utf-8") for file in library.glob("torch/version.py")]
        linked = re.findall(r"(?m)^(?:torch|numpy)[= ].*|/(?:python|pytorch|numpy|cuda-nvcc|gxx)-\d.*", self.packages)
        return repr(("built", library.parent.name, builds, linked, self.settings, source))

    def _build(self, text: str, prefix: Path, cache_option: str) -> None:
        python = f"--python={prefix}"
        words = ["pip", "install", "--no-deps", "--index-strategy=unsafe-first-match", "--link-mode=copy"]
        words += [python, cache_option, "-r", "-"]
        with TemporaryDirectory() as tools:
            build_tools.install_tools(self.uv, python, Path(tools))
            variables = conda.activation(prefix) if (prefix / "conda-meta").exists() else {}
            variables |= build_tools.variables_for_build(prefix, Path(tools)) | dict(self.settings)
            uv = replace(self.uv, variables=variables)
            try:
                self._build_with_fallback(uv, words, text)
            except UvError as error:
                raise build_tools.explained(error, environment.library_of(prefix)) from None

    def _build_with_fallback(self, uv: Uv, words: Sequence[str], text: str) -> None:
        try:
            uv(*words, "--no-build-isolation", folder=self.folder, text=text)
        except UvError as error:
            if re.search("ninja: build stopped|error: command|CUDA_HOME|CUDA version|No space left", error.said):
                raise
            # This brings the tools that the package declares. PYTHONPATH still puts the installed torch first.
            uv(*words, folder=self.folder, text=text)


def _name_in(line: str) -> str:
    return re.split(r"[^\w.-]", line)[0]


def _files_in(top: Path) -> Iterator[Path]:
    """Yields a file or those below a folder, without those that Python and git keep for themselves."""
    if top.is_file():
        yield top
    for folder, folders, names in os.walk(top):
        folders[:] = [name for name in folders if name not in ("__pycache__", ".git")]
        yield from filter(Path.is_file, (Path(folder, name) for name in names))


def _may_be_compiled(file: Path) -> bool:
    """Whether a change of this file calls for a new build. That of a training script must not."""
    if file.suffix == ".py":
        return bool(_PART_OF_BUILD.search(file.read_bytes()))
    return file.suffix not in _NOT_COMPILED


def _copy(files: Sequence[Path], origin: Path, target: Path) -> None:
    target.mkdir(parents=True, exist_ok=True)
    for file in files:
        copy = target / file.relative_to(origin)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.unlink(missing_ok=True)  # It may be a link into a cached environment.
        shutil.copy2(file, copy)
