"""The environment of one pod: its packages are resolved once for the run, and installed once for the node."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
from collections.abc import Callable, Container, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from mlops_infra.pod.common import environment
from mlops_infra.pod.common.environment import CODE, ENVIRONMENT, OFFERED_AS_OF, WORK
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.uv_program import Uv, UvError
from mlops_infra.pod.common.wait_for_platform import Waiting
from mlops_infra.pod.contract.downloads import PUBLIC, micromamba_package
from mlops_infra.pod.contract.names import CONDA_LOCK, CONDA_MIRROR, PYTHON_LOCK, RUNS_FOLDER
from mlops_infra.pod.contract.order import Order
from mlops_infra.pod.contract.recipe import Needs
from mlops_infra.pod.install import cloning, conda, cuda, stored_environment
from mlops_infra.pod.install.builds import Installer, settings_of_builds
from mlops_infra.pod.install.frameworks import check_frameworks
from mlops_infra.pod.install.resolutions import resolve_or_reuse
from mlops_infra.pod.install.spare import Spare
from mlops_infra.pod.install.stored_environment import Base
from mlops_infra.pod.node_cache import cache
from mlops_infra.pod.node_cache.prepared import PREPARED

_WELL_KNOWN = re.compile(r"(?m)^(?:jax|numpy|tensorflow|torch|transformers)==\S+")


@dataclass(frozen=True)
class Installed:
    """An environment that is ready. `original` is the cached one of which it is a clone."""

    variables: dict[str, str]
    """What activates it, besides PATH."""
    original: Path | None = None
    base: Base | None = None
    packages: str = ""
    """The exact versions of all but the project's own."""
    spare: Spare | None = None

    def prepare_next_run(self) -> None:
        if self.spare:
            self.spare.make_soon()

    def leave_to_next_run(self) -> None:
        """Completes the spare, and keeps what the program has compiled."""
        if self.original and self.spare:
            self.spare.complete()
            cloning.keep_compiled(ENVIRONMENT, self.original, self.spare.path)


@dataclass(frozen=True, kw_only=True)
class Installation:
    """Installs what a run or release needs.

    `stored` has the names of the run's artifacts, and `driver` returns what nvidia-smi says.
    """

    order: Order
    needs: Needs
    stored: Container[str]
    tracking: Tracking
    waiting: Waiting
    driver: Callable[[], str]
    say: Callable[[str], None]

    def install(self) -> Installed:
        """Raises RunError."""
        try:
            return self._install_all()
        except UvError as error:
            day = self.order.recipe.tags.get(OFFERED_AS_OF)
            if day and error.is_of_build and not error.lacks_torch:
                error.remedy = (
                    f"For the Python and build tools of the project's time, add --as-of {day}. {error.remedy}"
                )
            raise

    def _install_all(self) -> Installed:
        needs = self.needs
        shutil.rmtree(ENVIRONMENT, ignore_errors=True)
        of_conda, base = "", None
        if needs.conda:
            of_conda = self._locked(CONDA_LOCK, self._resolve_conda)
            cuda.check_driver(of_conda, self.driver())
            base = self._conda_environment(of_conda)
        locked = self._locked(PYTHON_LOCK, lambda: self._resolve(base))
        cuda.check_driver(locked, self.driver())
        packages = of_conda + environment.shared_part(locked)
        if needs.as_of and (chosen := _WELL_KNOWN.findall(locked)):
            self.say(f"the versions as of {needs.as_of} include {', '.join(chosen)}")
        installer = Installer(
            uv=Uv(as_of=needs.as_of, say=self.say),
            code=CODE,
            folder=CODE / needs.folder,
            packages=packages,
            settings=settings_of_builds(packages, self.order.recipe.env, self.driver),
        )
        original = None
        shared = None
        spare = None
        if self.order.rollout:
            shared = self._for_release(installer, locked, packages)
        else:
            original = self._cached(installer, locked, of_conda, base)
            spare = self._clone(original)
            self._check_torch(packages)
        self._install_project(installer, locked)
        self._make_reachable()
        return Installed(self._variables(), original, shared, packages, spare)

    def _resolve(self, base: Path | None) -> str:
        resolve = partial(environment.resolve, self.needs, CODE, conda=base, say=self.say)
        # Only the pod of a program has the volume of the runs.
        if not self.order.recipe.has_program:
            return resolve()
        own_variables = {*self.order.recipe.env, *self.order.recipe.secrets}
        return resolve_or_reuse(self.needs, CODE, Path(RUNS_FOLDER, PREPARED), resolve, own_variables)

    def _clone(self, original: Path) -> Spare | None:
        """Gives the pod its own environment. Returns the spare that it can make for the next run."""
        if not self.order.recipe.has_program:
            cloning.clone(original, ENVIRONMENT)
            return None
        spare = Spare(original, Path(RUNS_FOLDER, PREPARED), ENVIRONMENT, has_gpus=bool(self.order.recipe.gpus))
        # The same folder as ENVIRONMENT, but a rename cannot cross mounts.
        if not spare.take(Path(RUNS_FOLDER, os.environ["POD"], WORK.name, ENVIRONMENT.name)):
            cloning.clone(original, ENVIRONMENT)
        return spare

    def _for_release(self, installer: Installer, locked: str, packages: str) -> Base:
        """Returns the environment that is stored, or that the release has to store."""
        needs = self.needs
        folder = f"{self.order.identity.experiment_id}/versions"
        key = stored_environment.key_of(packages + installer.variant, has_gpus=bool(self.order.recipe.gpus))
        path = stored_environment.find(self.tracking, folder, key)
        if path:
            self.say("its packages are stored already")
        if path and not (needs.conda or needs.editable or environment.local_part(locked)):
            (ENVIRONMENT / f"lib/python3.{sys.version_info.minor}/site-packages").mkdir(parents=True)
            return Base(path, {})
        if not needs.conda:
            environment.create(ENVIRONMENT, ["--link-mode=copy"])
        self._install(installer, locked, ENVIRONMENT, "--link-mode=copy")
        self._check_torch(packages)
        if not path:
            self.say("compressing its packages")
            return stored_environment.prepare(folder, key, self.say)
        return Base(path, stored_environment.stamps())

    def _check_torch(self, packages: str) -> None:
        if self.order.recipe.gpus:
            check_frameworks(environment.library_of(ENVIRONMENT), packages, self.driver(), self.order.recipe, self.say)

    def _locked(self, name: str, resolve: Callable[[], str]) -> str:
        """Returns the versions of the run's first pod, which records them."""
        path = f"{self.order.identity.artifacts}/{name}"
        if name in self.stored:
            return self.tracking.download(path).decode()
        locked = resolve()
        self.waiting.when_possible(lambda: self.tracking.upload(path, locked.encode()))
        return locked

    @contextmanager
    def _micromamba(self) -> Iterator[conda.Micromamba]:
        """Yields the node's micromamba, which one pod uses at a time."""
        with cache.entry("environments", micromamba_package()[1], cache.CACHE, self.say) as folder:
            yield conda.Micromamba(folder, os.environ.get(CONDA_MIRROR, PUBLIC).rstrip("/"))

    def _resolve_conda(self) -> str:
        # Without this the solver, which sees no GPU in this container, would choose builds for the CPU.
        newest = cuda.newest_cuda(self.driver()) if self.order.recipe.gpus else ""
        with self._micromamba() as micromamba:
            return conda.lock_of(micromamba.resolve(self.needs, newest, self.say), micromamba.address)

    def _conda_environment(self, locked: str) -> Path:
        def install(prefix: Path, *options: str) -> None:
            self.say(f"installing conda's packages ({locked.count('#')}) on {os.environ['NODE']}")
            with self._micromamba() as micromamba:
                micromamba.install(locked, prefix, *options)

        if self.order.rollout:
            install(ENVIRONMENT, "--always-copy")
            return ENVIRONMENT
        # Its programs have its path compiled in, so it stays in use beside its clones.
        return cache.environment_for(locked, install, cache.CACHE, self.say)

    def _cached(self, installer: Installer, locked: str, of_conda: str, base: Path | None) -> Path:
        def install(prefix: Path) -> None:
            if base:
                cloning.clone(base, prefix)
            else:
                environment.create(prefix)
            self._install(installer, locked, prefix)

        # The first word keeps these apart from the cached environments that runs use in place, and so change.
        key = f"cloned {of_conda or sys.version}{environment.shared_part(locked)}{installer.variant}"
        return cache.environment_for(key, install, cache.CACHE, self.say)

    def _install(self, installer: Installer, locked: str, prefix: Path, *options: str) -> None:
        if count := locked.count("=="):
            self.say(f"installing the packages ({count}) on {os.environ['NODE']}")
        installer.install(locked, prefix, *options)

    def _install_project(self, installer: Installer, locked: str) -> None:
        """Installs the packages of the working tree. Those that the project's files do not ask for may fail."""
        needs, folder = self.needs, CODE / self.needs.folder
        asked_for = environment.local_part(locked)
        for line in needs.local:
            asked_for.remove(line)
        clones = environment.check_out(locked, needs.editable, ENVIRONMENT)
        installer.install_local([*asked_for, *(f"-e {clone}" for clone in clones)], ENVIRONMENT)
        # `setup.py develop` put all of such a clone on the path, and old projects import what its setup.py leaves out.
        paths = [*(CODE / path for path in needs.paths), *clones]
        try:
            installer.install_local([line for line in needs.local if line not in asked_for], ENVIRONMENT)
        except RunError as error:
            self.say(f"the project's own package cannot be built, so it is imported from its folder: {_gist(error)}")
            if not isinstance(error, UvError) or error.lacks_torch:
                self.say(error.remedy)
            paths += [folder, folder / "src"]
        if paths:
            (environment.library_of(ENVIRONMENT) / "mlops.pth").write_text(
                "".join(f"{path}\n" for path in paths), "utf-8"
            )

    def _make_reachable(self) -> None:
        """Lets scripts find the environment where they expect it, and login shells, in which Debian resets PATH."""
        for name in self.needs.links:
            with suppress(OSError):  # The project may have something of its own there.
                (CODE / name).symlink_to(ENVIRONMENT)
        activation = f'export PATH={shlex.quote(f"{ENVIRONMENT}/bin")}:"$PATH"\n'
        (WORK / ".profile").write_text(activation, "utf-8")
        if self.needs.conda and not (ENVIRONMENT / "bin/activate").exists():
            (ENVIRONMENT / "bin/activate").write_text(f"{activation}deactivate() {{ :; }}\n", "utf-8")

    def _variables(self) -> dict[str, str]:
        # A hard link to uv's cache would let this run change what others install.
        variables = {"UV_LINK_MODE": "copy"}
        if self.needs.conda:
            variables |= conda.activation(ENVIRONMENT)
        if self.needs.creates_venv:
            return variables
        variables |= {"UV_PROJECT_ENVIRONMENT": str(ENVIRONMENT), "UV_PYTHON": f"{ENVIRONMENT}/bin/python"}
        if not self.needs.conda:
            variables["VIRTUAL_ENV"] = str(ENVIRONMENT)
        # Either keeps `uv run` from locking again for the site's index, which may lack the packages of other platforms.
        # The first does that for `uv sync` too, but lets uv download, which a replica must not depend on.
        is_frozen = self.needs.source == "uv.lock" and self.order.recipe.kind == "run"
        return variables | {"UV_FROZEN" if is_frozen else "UV_NO_SYNC": "1"}


def _gist(error: RunError) -> str:
    """Returns the line of uv's message that tells most: the build tool's last error, or else uv's first line."""
    lines = [line.strip() for line in error.problem.splitlines()[1:]]
    errors = [line for line in lines if re.search("(?i)error: |nvcc fatal|ld: cannot find", line)]
    return errors[-1] if errors else "".join(lines[:1])
