"""Resolves and installs the dependencies of a project with uv."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from .contract import Needs
from .job import DISK_REMEDY, RunError

WORK = Path("/work")
CODE, SITE, CONTROL = WORK / "code", WORK / "site", WORK / ".mlops"
"""SITE has the packages of the working tree itself, so that an environment can serve many runs."""
SCRATCH = (WORK, Path("/tmp"))  # noqa: S108
"""The folders on the node's disk that go with the pod."""
DRIVER = WORK / ".driver"
"""What nvidia-smi says in the program's container, which alone has the GPUs."""
_LOCAL = re.compile(r"(-e |\.|/|file:|\S+ @ file:|\w[^\s:]*(/|\.whl\b))")
_OLDEST_DRIVERS = {13: 580, 12: 525}
"""By the major version of CUDA (NVIDIA's "CUDA Compatibility")."""


def uv(*words: str | Path, folder: Path, text: str = "", program: str | Path = "uv") -> str:
    """Runs uv, and returns its output. Raises RunError with its own explanation."""
    command = [program, "--quiet", "--color=never", *words]
    done = subprocess.run(command, cwd=folder, input=text, capture_output=True, encoding="utf-8", check=False)
    if not done.returncode:
        return done.stdout
    remedy = "Correct the requirements of the project or model, or use an image that has them: --image."
    if "No space left" in done.stderr:
        remedy = DISK_REMEDY
    elif re.search(r"not\s+found\s+in\s+the\s+package\s+registry|no\s+version\s+of|Failed to fetch", done.stderr):
        remedy += " If they are right, ask who runs the platform whether its package index has them."
    raise RunError(f"The dependencies cannot be installed.\n{done.stderr.strip()[-3000:]}", remedy)


def resolve(needs: Needs, code: Path, *options: str, program: str | Path = "uv") -> str:
    """Returns the exact versions, as a requirements.txt."""
    folder, plain = code / needs.folder, ("--no-header", "--no-annotate")
    lines = list(needs.packages)
    sources: list[str] = []
    if needs.source == "uv.lock":
        # Not `uv sync`, which would ask the addresses in the file instead of the site's index.
        words = ["export", "--frozen", "--no-hashes", *needs.options, *plain]
        if needs.member:
            words += ["--package", needs.member]
        lines = [*uv(*words, folder=folder, program=program).splitlines(), *lines]
    elif needs.source and needs.is_script:
        exported = uv("export", "--script", needs.source, "--no-hashes", *plain, folder=folder, program=program)
        lines = [*exported.splitlines(), *lines]
    elif needs.source:
        sources = [*needs.options, needs.source]
    if sources or needs.packages or (lines and options):
        # As pip does, it looks for a version in all indexes.
        words = ["pip", "compile", "--index-strategy=unsafe-best-match", *plain, *options, *sources, "-"]
        with TemporaryDirectory() as scratch:
            # uv keeps the versions that it finds in its output file, where they fit.
            result = Path(scratch, "versions.txt")
            result.write_text("\n".join(needs.preferred), "utf-8")
            uv(
                *words,
                "--output-file",
                result,
                folder=folder,
                text="\n".join((*needs.indexes, *lines)),
                program=program,
            )
            lines = result.read_text("utf-8").splitlines()
    return "".join(f"{line}\n" for line in (*needs.indexes, *lines, *needs.local))


def shared_part(locked: str) -> str:
    """Returns the lines that do not depend on the working tree."""
    return "".join(f"{line}\n" for line in locked.splitlines() if not _LOCAL.match(line))


def install(locked: str, environment: Path, folder: Path, options: Sequence[str] = ()) -> None:
    uv("venv", "--no-project", "--no-config", environment, folder=WORK)
    words = ("pip", "install", "--no-deps", "--index-strategy=unsafe-first-match", "--python", str(environment))
    uv(*words, *options, "-r", "-", folder=folder, text=shared_part(locked))
    (library,) = environment.glob("lib/*/site-packages")
    (library / "mlops.pth").write_text(f"import site; site.addsitedir({str(SITE)!r})\n", "utf-8")


def install_local(locked: str, environment: Path, folder: Path) -> None:
    # These build tools would ask git for the version, but the history is not here.
    for name in ("SETUPTOOLS_SCM_PRETEND_VERSION", "PDM_BUILD_SCM_VERSION", "UV_DYNAMIC_VERSIONING_BYPASS"):
        os.environ.setdefault(name, "0.0.0")
    if lines := [line for line in locked.splitlines() if _LOCAL.match(line)]:
        words = ("pip", "install", "--no-deps", "--python", str(environment), "--target", str(SITE))
        uv(*words, "-r", "-", folder=folder, text="\n".join(lines))


def check_driver(locked: str, report: str) -> None:
    """Raises RunError if the packages need a newer driver. `report` is the text of DRIVER."""
    driver = re.match(r"(\d{3,})\.\d+", report)
    majors = re.findall(r"(?m)^(?:nvidia-\S+-cu|cuda-toolkit\S*==|torch==\S+\+cu)(\d\d)", locked)
    cuda = max(map(int, majors), default=0)
    oldest = _OLDEST_DRIVERS.get(min(cuda, max(_OLDEST_DRIVERS)), 0)
    if driver and int(driver[1]) < oldest:
        raise RunError(
            f"These packages use CUDA {cuda}, which needs NVIDIA's driver {oldest}. This node has {driver[1]}.",
            "Ask who runs the platform for a newer driver, or take a torch for an older CUDA at download.pytorch.org.",
        )
