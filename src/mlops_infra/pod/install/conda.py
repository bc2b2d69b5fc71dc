"""Resolves and installs conda's packages with micromamba, which comes from conda-forge itself."""

from __future__ import annotations

import hashlib
import json
import os
import re
import subprocess
import tarfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory

from mlops_infra.common.files import write_atomically
from mlops_infra.common.json_types import Json
from mlops_infra.common.tls import REFUSED
from mlops_infra.pod.common.run_error import DISK_REMEDY, RunError
from mlops_infra.pod.common.web import RequestError, Server
from mlops_infra.pod.contract.downloads import PUBLIC, micromamba_package
from mlops_infra.pod.contract.recipe import Needs

_UNTRUSTED = "Ask your administrator to add the CA of the site's proxy or mirror to `workbench.ca_file`."
_UNREACHABLE = (
    "Ask your administrator whether the nodes reach conda's channels. An offline site needs `mirror add --project` "
    "and `workbench.conda_mirror`."
)
_OPEN_ENDED = re.compile(r"(?:[\w/-]+::)?([\w.-]+) *(?:>=? *[\w.]+|\*)?")
_BREAKING = ("mkl", "numpy", "setuptools")
"""Dependencies whose later versions are known to break old packages that allow them."""
_ACTIVATE = 'for script in "$CONDA_PREFIX"/etc/conda/activate.d/*.sh; do . "$script"; done >&2; env -0'


def python_of(locked: str) -> str:
    """Returns the minor version of the Python in a lock."""
    return str(re.findall(r"/python-(\d+\.\d+)\.", locked)[0])


def lock_of(packages: Sequence[Json], address: str) -> str:
    """Returns the text that `micromamba create --file` takes, for packages that were found below this address."""
    lines = ["@EXPLICIT"]
    for package in packages:
        url = package["url"].replace(address, PUBLIC, 1)
        lines.append(f"{url}#{package.get('sha256') or package['md5']}")
    return "".join(f"{line}\n" for line in lines)


@dataclass(frozen=True)
class Micromamba:
    """The program with its downloads in `folder`, for the channels below `address`."""

    folder: Path
    address: str = PUBLIC

    def resolve(self, needs: Needs, cuda: str, say: Callable[[str], None]) -> list[Json]:
        """Returns the records of the packages. `cuda` is the newest version that the GPUs can run, if there are any."""
        if needs.conda_pins:
            try:
                # A lock for GPUs can be installed without any.
                return self._solve([*needs.conda, *needs.conda_pins], needs.channels, "99")
            except RunError as error:
                if "Could not solve" not in error.problem:
                    raise
                say("the exact versions of conda's packages conflict or are unavailable, so others are chosen")
        if needs.as_of:
            try:
                return self._solve_as_of(needs, cuda)
            except RunError as error:
                if "Could not solve" not in error.problem:
                    raise
                say(f"conda's versions of {needs.as_of} conflict or are unavailable, so later ones are chosen")
        return self._solve(needs.conda, needs.channels, cuda)

    def _solve_as_of(self, needs: Needs, cuda: str) -> list[Json]:
        """micromamba takes no date. So the named packages get upper bounds, and most of their dependencies follow."""
        names = [found[1].lower() for found in map(_OPEN_ENDED.fullmatch, needs.conda) if found]
        end = datetime.fromisoformat(f"{needs.as_of}T23:59:59+00:00").timestamp()
        listed = self._run("search", *self._channel_options(needs.channels), *sorted({*names, *_BREAKING}))
        bounds: dict[str, str] = {}
        for record in listed["result"]["pkgs"]:  # The highest version comes first.
            if 0 < record.get("timestamp", 0) <= end:
                bounds.setdefault(record["name"], f"{record['name']}<={record['version']}")
        wanted = [*needs.conda, *(bounds[name] for name in names if name in bounds)]
        packages = self._solve(wanted, needs.channels, cuda)
        later = {package["name"] for package in packages if package.get("timestamp", 0) > end}
        if further := [bounds[name] for name in _BREAKING if name in later and name in bounds and name not in names]:
            return self._solve([*wanted, *further], needs.channels, cuda)
        return packages

    def install(self, locked: str, environment: Path, *options: str) -> None:
        with TemporaryDirectory() as scratch:
            file = Path(scratch, "explicit.txt")
            file.write_text(locked.replace(PUBLIC, self.address), "utf-8")
            self._run("create", f"--prefix={environment}", f"--file={file}", *options)

    def _solve(self, specifications: Sequence[str], channels: Sequence[str], cuda: str) -> list[Json]:
        words = ["create", "--dry-run", f"--prefix={self.folder}/planned", *self._channel_options(channels)]
        return list(self._run(*words, *specifications, CONDA_OVERRIDE_CUDA=cuda)["actions"]["LINK"])

    def _channel_options(self, channels: Sequence[str]) -> list[str]:
        named = [f"--channel={channel}" for channel in channels]
        # It would trust its copy of a channel's list for a while, and miss what was just added to a mirror.
        return ["--override-channels", f"--channel-alias={self.address}", *named, "--repodata-ttl=0"]

    def _run(self, *words: str, **variables: str) -> Json:
        command = [str(self.program()), *words, "--yes", "--json", "--no-rc", f"--root-prefix={self.folder}/root"]
        if trusted := os.environ.get("SSL_CERT_FILE"):
            command.append(f"--ssl-verify={trusted}")
        # It keeps a list of environments and its locks in HOME.
        environment = os.environ | {"HOME": str(self.folder), "XDG_CACHE_HOME": f"{self.folder}/cache"} | variables
        done = subprocess.run(command, env=environment, capture_output=True, text=True, errors="replace", check=False)
        try:
            answer = dict(json.loads(done.stdout))
        except ValueError:
            answer = {}
        if not done.returncode:
            return answer
        messages = [entry["message"] for entry in answer.get("log_history", ()) if entry["level"] != "info"]
        said = "\n".join([*messages, done.stderr]).strip()[-3000:]
        if "No space left" in said:
            remedy = DISK_REMEDY
        elif "__cuda" in said:
            remedy = "These packages need a GPU: add --gpus 1. With GPUs, their CUDA may be too new for the driver."
        elif re.search("(?i)download|transfer|subdir|repodata|curl", said) and "Could not solve" not in said:
            remedy = _UNREACHABLE
        else:
            remedy = "Correct the names and versions. If they are right, ask whether the platform's mirror has them."
        raise RunError(f"conda's packages cannot be installed.\n{said}", remedy)

    def program(self) -> Path:
        """Returns the path of micromamba itself, which is downloaded at its first use."""
        program = self.folder / "micromamba"
        if program.exists():
            return program
        path, digest = micromamba_package()
        try:
            package = Server(self.address, retry_seconds=10, uses_proxy=True).send("GET", f"/{path}")
        except RequestError as error:
            remedy = _UNTRUSTED if REFUSED in error.message else _UNREACHABLE
            raise RunError(f"micromamba cannot be downloaded from {error}.", remedy) from None
        if hashlib.sha256(package).hexdigest() != digest:
            raise RunError(f"{self.address}/{path} is not the file that conda-forge has published.", _UNREACHABLE)
        self.folder.mkdir(parents=True, exist_ok=True)
        with tarfile.open(fileobj=BytesIO(package)) as files:
            content = files.extractfile("bin/micromamba")
            assert content
            write_atomically(program, content.read(), 0o755)
        return program


def activation(environment: Path) -> dict[str, str]:
    """Returns the variables that `conda activate` would set, such as GDAL_DATA and JAVA_HOME, without PATH."""
    variables = {"CONDA_PREFIX": str(environment), "CONDA_DEFAULT_ENV": str(environment)}
    if not any(environment.glob("etc/conda/activate.d/*.sh")):
        return variables
    before = variables | {"PATH": f"{environment}/bin:{os.environ['PATH']}", "HOME": os.environ["HOME"]}
    listed = subprocess.run(["bash", "-c", _ACTIVATE], env=before, capture_output=True, check=False).stdout
    after = dict(os.fsdecode(entry).partition("=")[::2] for entry in listed.split(b"\0") if entry)
    own = {"_", "PWD", "OLDPWD", "SHLVL", *before}
    return variables | {name: value for name, value in after.items() if name not in own and name.isidentifier()}
