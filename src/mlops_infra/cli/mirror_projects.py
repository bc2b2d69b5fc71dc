"""The work of `mirror add` for packages and projects: it resolves them as a pod does."""

from __future__ import annotations

import os
import platform
import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory

from mlops_infra.client.base.run_options import Options
from mlops_infra.client.project.as_of import day_of
from mlops_infra.client.project.code import Code
from mlops_infra.client.project.defaults import with_defaults
from mlops_infra.client.project.plan import CONDA, plan_environment, with_python
from mlops_infra.client.project.python import DEFAULT, usual_python
from mlops_infra.client.project.tree import read_tree
from mlops_infra.client.project.wheels import PYPI, Index
from mlops_infra.client.runs import inside, notebook
from mlops_infra.client.serving.served_model import SERVER_PACKAGES
from mlops_infra.mirror import MirrorError
from mlops_infra.mirror.conda_channels import add_conda_packages
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.progress import Say
from mlops_infra.mirror.uv import uv_program
from mlops_infra.mirror.wheels import Wheels
from mlops_infra.model.releases.addons import addon_images
from mlops_infra.pod.common.build_tools import TOOLS
from mlops_infra.pod.common.environment import headless, resolve, shared_part
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.uv_program import UvError
from mlops_infra.pod.contract.downloads import PUBLIC, end_of, with_python_of
from mlops_infra.pod.contract.recipe import Needs
from mlops_infra.pod.install import conda
from mlops_infra.pod.install.cuda import USUAL_CUDA


@dataclass(frozen=True)
class Additions:
    """Adds to a mirror. `python` is the value of --python. With `cuda` it also gets conda's builds for GPUs."""

    layout: MirrorLayout
    python: str
    cuda: bool
    say: Say
    as_of: str = ""

    @property
    def _micromamba(self) -> conda.Micromamba:
        return conda.Micromamba(self.layout.products.root / "micromamba")

    def add_packages(self, packages: Sequence[str]) -> None:
        """Adds packages as `--with` names them. Raises MirrorError."""
        day = day_of(self.as_of, None)
        needs = Needs(packages=[package for package in packages if not package.startswith(CONDA)], as_of=day)
        needs, python = with_python(needs, self.python or (usual_python(day) if day else DEFAULT), packages)
        with _explained(", ".join(packages)):
            if needs.conda:
                python = conda.python_of(self._add_conda(needs)[0])
            if needs.packages:
                options = [f"--exclude-newer={end_of(day)}"] if day else []
                self._add_wheels(self._wheels(python, day), needs.packages, Path.cwd(), *options)

    def add_project(self, project: Path, packages: Sequence[str]) -> None:
        """Adds what `mlops run` installs for a folder or a script, with these values of --with. Raises InfraError."""
        here = project if project.is_dir() else project.parent
        options = with_defaults(
            Options(python=self.python, as_of=self.as_of, packages=packages), "run", here, self.say.note
        )
        tree, words = read_tree(here), [] if project.is_dir() else [project.name]
        index = Index(os.environ.get("UV_DEFAULT_INDEX") or os.environ.get("UV_INDEX_URL") or PYPI)
        plan = plan_environment(
            tree, words, options.packages, python=options.python, index=index, say=self.say.note, as_of=options.as_of
        )
        if not (plan.is_declared or options.packages):
            self.say.note(f"{project} names no dependencies; if a script has them in its header, give its path")
        with TemporaryDirectory() as work, _explained(str(project)):
            code = Path(work, tree.root.name)
            Code(tree).write_to(code)
            (code / plan.needs.folder).mkdir(parents=True, exist_ok=True)
            if not plan.needs.conda:
                self._name_missing_image(plan.python)
                self._add_for_image(self._wheels(plan.python, plan.needs.as_of), plan.needs, code)
                return
            locks = self._add_conda(plan.needs)
            # pip's packages depend on those that conda has installed.
            local = conda.Micromamba(Path(work, ".micromamba"), self.layout.conda.as_uri())
            local.folder.mkdir()
            # It could not download itself from a folder.
            shutil.copy(self._micromamba.program(), local.folder)
            for number, locked in enumerate(locks):
                local.install(locked, installed := Path(work, f".conda-{number}"), "--no-pyc")
                wheels = self._wheels(conda.python_of(locked), plan.needs.as_of)
                self._add_resolved(replace(wheels, interpreter=f"{installed}/bin/python"), plan.needs, code, installed)

    def _add_for_image(self, wheels: Wheels, needs: Needs, code: Path) -> None:
        """Adds the packages for the Python of an image. An old setup.py may run only with that version."""
        try:
            self._add_resolved(wheels, needs, code, None)
        except UvError as error:
            is_same = platform.python_version().startswith(f"{wheels.python}.")
            if is_same or platform.system() != "Linux" or not (error.is_of_build or "ABI tag" in error.said):
                raise
            self.say.note(f"a package needs Python {wheels.python} to be resolved, which is fetched from conda-forge")
            only_python = Needs(conda=[f"python={wheels.python}"], channels=["conda-forge"])
            locked = conda.lock_of(self._micromamba.resolve(only_python, "", self.say.note), PUBLIC)
            prefix = code.with_name(".python")
            self._micromamba.install(locked, prefix, "--no-pyc")
            self._add_resolved(replace(wheels, interpreter=f"{prefix}/bin/python"), needs, code, None)

    def _wheels(self, python: str, as_of: str = "") -> Wheels:
        self.say("preparing uv")
        return Wheels(self.layout.python, uv_program(self.layout.products), python, self.say, as_of)

    def _name_missing_image(self, python: str) -> None:
        image = with_python_of(addon_images("workbench", None)["uv"], python)
        if python != DEFAULT and not self.layout.registry.has(image):
            self.say.note(f"the mirror lacks the image for Python {python}. To add it: mirror add --image {image}")

    def _add_conda(self, needs: Needs) -> list[str]:
        """Returns the lock for GPUs if it is wanted, and that for CPUs if there is another."""
        if (platform.system(), platform.machine()) != ("Linux", "x86_64"):
            raise MirrorError("conda's packages can be added only on Linux on x86_64", remedy="use such a machine")
        locks = list[str]()
        for cuda in (USUAL_CUDA, "") if self.cuda else ("",):
            try:
                packages = self._micromamba.resolve(needs, cuda, self.say.note)
            except RunError as error:
                if "__cuda" not in error.problem:
                    raise
                if not locks:
                    raise MirrorError("these packages need a GPU", details=error.problem, remedy="add --cuda") from None
                self.say.note("these packages of conda work only with --gpus")
                continue
            add_conda_packages(self.layout.conda, packages, needs.channels, self.say)
            locks.append(conda.lock_of(packages, PUBLIC))
        return list(dict.fromkeys(locks))

    def _add_resolved(self, wheels: Wheels, needs: Needs, code: Path, installed: Path | None) -> None:
        def add(needs: Needs) -> str:
            locked = resolve(needs, code, *wheels.options, conda=installed, program=wheels.uv)
            lines = [line for line in locked.splitlines() if line not in needs.local]
            self._add_wheels(wheels, lines, code / needs.folder, "--no-deps")
            return locked

        locked = add(needs)
        if re.search(r"(?m)^torch\b", locked) or (installed and any(installed.glob("conda-meta/pytorch-*"))):
            wheels.add_tools(TOOLS, code)
        if needs.local:
            wheels.add_build_tools(code / needs.folder, "editable")
        if needs.conda or inside.works_with(wheels.python):
            # `mlops` inside a run has an environment of its own, with the Python of the image.
            self._add_wheels(self._wheels(DEFAULT) if needs.conda else wheels, inside.PACKAGES, code)
        # A model that mlflow-skinny has logged asks for all of mlflow.
        whole = [("serve", (f"mlflow=={version}",)) for version in re.findall(r"mlflow-skinny==(\S+)", locked)]
        for command, more in (("serve", SERVER_PACKAGES), *whole, ("notebook", notebook.PACKAGES)):
            # Other versions than those of the run are the second choice.
            for pins in (shared_part(locked).splitlines(), []):
                with suppress(RunError):
                    add(replace(needs, packages=[*needs.packages, *pins, *more]))
                    break
            else:
                names = ", ".join(more)
                self.say.note(f"left out for `mlops {command}`: {names} cannot be resolved with the project")

    def _add_wheels(self, wheels: Wheels, lines: Sequence[str], folder: Path, *options: str) -> None:
        # A pod resolves OpenCV by its usual name, and installs its headless build.
        versions = "".join(f"{line}\n" for line in wheels.add(lines, folder, *options))
        if twins := set(headless(versions).splitlines()) - set(versions.splitlines()):
            wheels.add(sorted(twins), folder, "--no-deps")


@contextmanager
def _explained(what: str) -> Iterator[None]:
    try:
        yield
    except RunError as error:
        remedy = "correct its dependencies, or the settings of the index"
        raise MirrorError(f"could not resolve {what}", details=error.problem, remedy=remedy) from error
