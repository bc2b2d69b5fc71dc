"""Installs `mlops` for a run that starts other runs.

It has an environment of its own, because a project may need other versions of its packages.
"""

from __future__ import annotations

import compileall
import hashlib
import io
import os
import shlex
import sys
import zipfile
from collections.abc import Callable
from pathlib import Path

from mlops_infra.pod.common import environment
from mlops_infra.pod.common.environment import CODE, CONTROL, ENVIRONMENT, SENT_FILES, WORK
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.uv_program import Uv
from mlops_infra.pod.contract.recipe import Needs, StoredClient
from mlops_infra.pod.node_cache import cache

ACTIVATION = (
    f'export PATH="{CONTROL}/bin:$PATH" MLOPS_HOME={CONTROL}/client',
    # Its HTTP client knows no ranges of addresses in these variables.
    'export NO_PROXY="$NO_PROXY,$KUBERNETES_SERVICE_HOST" no_proxy="$no_proxy,$KUBERNETES_SERVICE_HOST"',
)
"""Lines for the script that the program's container reads first."""


def note_sent_files() -> None:
    """Lists the code for the inner runs. Without its history, git would ignore some files that it had tracked."""
    SENT_FILES.write_bytes(b"\0".join(os.fsencode(path.relative_to(CODE)) for path in CODE.rglob("*")))


def _resolve(client: StoredClient, preferred: list[str]) -> str:
    return environment.resolve(Needs(packages=client.packages, preferred=preferred), Path("/"))


def _stored_lock(client: StoredClient, tracking: Tracking) -> str:
    """Returns the versions of all of the client's packages. The first pod resolves them, and stores them beside it."""
    archive = Path(client.path)
    lock = archive.with_name(f"{archive.stem}-python3.{sys.version_info.minor}.lock")
    if lock.name in tracking.entries(str(lock.parent)):
        return tracking.download(str(lock)).decode()
    versions = _resolve(client, client.preferred)
    tracking.upload(str(lock), versions.encode())
    return versions


def install_client(client: StoredClient, tracking: Tracking, say: Callable[[str], None]) -> None:
    """Provides the command, and the Python API behind the project's own packages. Raises RunError."""
    versions = _stored_lock(client, tracking)

    def install(prefix: Path) -> None:
        say("installing `mlops` beside the project's packages")
        archive = tracking.download(client.path)
        if hashlib.sha256(archive).hexdigest() != Path(client.path).stem:
            raise RunError("The stored `mlops` is not the one that was sent.", "Start the run again.")
        Uv()("venv", "--no-project", "--no-config", prefix, folder=WORK)
        # So a version that the index has lost is replaced, and the stored file cannot add a package.
        locked = _resolve(client, versions.splitlines())
        environment.install(locked, prefix, Path("/"), ["--compile-bytecode"])
        with zipfile.ZipFile(io.BytesIO(archive)) as files:
            files.extractall(library := environment.library_of(prefix))
        compileall.compile_dir(library / "mlops_infra", quiet=2)

    own = cache.environment_for(f"mlops {sys.version} {Path(client.path).stem} {versions}", install, cache.CACHE, say)
    (command := CONTROL / "bin/mlops").parent.mkdir(exist_ok=True)
    command.write_text(f'#!/bin/sh\nexec {shlex.quote(f"{own}/bin/python")} -I -m mlops_infra.client "$@"\n', "utf-8")
    command.chmod(0o755)
    of_project, of_client = environment.library_of(ENVIRONMENT), environment.library_of(own)
    if of_project.parent.name == of_client.parent.name:
        # Python reads these files in the order of their names.
        (of_project / "zz-mlops-client.pth").write_text(f"{of_client}\n", "utf-8")
    else:
        say(f"only the command `mlops` works here: its Python API would need {of_client.parent.name}")
