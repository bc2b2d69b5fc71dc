"""The folders of a pod, and how uv resolves and installs the Python packages of a project."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import sysconfig
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import parse_qs

from mlops_infra.pod.common import build_tools
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.uv_program import Uv, UvError
from mlops_infra.pod.contract.recipe import Needs

WORK = Path("/work")
CODE, CONTROL = WORK / "code", WORK / ".mlops"
ENVIRONMENT = WORK / "environment"
"""The pod's own environment."""
SCRATCH = (WORK, Path("/tmp"))  # noqa: S108
"""The folders on the node's disk that go with the pod."""
DRIVER = WORK / ".driver"
"""What nvidia-smi says in the program's container, which alone has the GPUs."""
SENT_FILES = CONTROL / "sent"
"""The list of the project's files, for `mlops` inside a run."""
OFFERED_AS_OF = "mlops.offered_as_of"
"""The tag of a run with the day to offer for --as-of, if the run fails for its packages."""
UNKNOWN_DAY = "YYYY-MM-DD"
"""The value of that tag for a project without a history."""
_PRERELEASE = re.compile(r"(?m)^(\S+)==[\d.!]+(?:a|b|rc|(?:post\d+\.)?dev)\d\S*")
_UV = Uv()
_LOCAL = re.compile(r"(-e |\.|/|file:|\S+ @ file:|\w[^\s:]*(/|\.whl\b))")
_FROM_GIT = re.compile(r"(?m)^(\S+) @ git\+(\S+)@([0-9a-f]{40})(?:#(\S*))?")
_OPENCV = re.compile(r"(?m)^(opencv-(?:contrib-)?python)(?===)")
_PLAIN = ("--no-header", "--no-annotate")


def resolve(
    needs: Needs,
    code: Path,
    *options: str,
    conda: Path | None = None,
    program: str | Path = "uv",
    say: Callable[[str], None] = lambda _: None,
) -> str:
    """Returns the exact versions, as a requirements.txt. It lacks what the environment `conda` has already."""
    run = Uv(program, needs.as_of, say=say)
    try:
        return _resolve(run, needs, code, options, conda)
    except UvError as error:
        if not error.lacks_torch:
            raise
    say("a package needs torch to tell its dependencies, so they are resolved again with it")
    python = f"--python={conda}/bin/python" if conda else f"--python={sys.executable}"
    python = next((option for option in options if option.startswith("--python=")), python)
    with TemporaryDirectory() as scratch:
        tools = Path(scratch)
        with_torch = tools
        if conda and (library_of(conda) / "torch").exists():
            with_torch = library_of(conda)
        else:
            words = ["pip", "install", python, "--index-strategy=unsafe-best-match", "--link-mode=symlink"]
            text = "\n".join([*needs.indexes, _torch_of(needs, code)])
            run(*words, f"--target={tools}", "-r", "-", folder=code / needs.folder, text=text)
        build_tools.install_tools(run, python, tools)
        run = replace(run, variables=build_tools.variables_for_build(conda, tools))
        try:
            return _resolve(run, needs, code, options, conda)
        except UvError as error:
            raise build_tools.explained(error, with_torch) from None


def _torch_of(needs: Needs, code: Path) -> str:
    """Returns the project's requirement for torch as far as it can be seen, which spares the download of another."""
    text = "\n".join([*needs.packages, *needs.preferred, _text_of(code / needs.folder / needs.source)])
    found = re.search(r"""(?m)(?:^|["'])(torch(?:[ ,]*[=<>~!]=? *\d[\w.+*]*)+)""", text)
    return found[1] if found else "torch"


def _text_of(file: Path) -> str:
    return file.read_text("utf-8-sig", "replace") if file.is_file() else ""


def _resolve(run: Uv, needs: Needs, code: Path, options: Sequence[str], conda: Path | None) -> str:
    folder, lines = code / needs.folder, list(needs.packages)
    sources: list[str] = []
    if needs.source == "uv.lock":
        # Not `uv sync`, which would ask the addresses in the file instead of the site's index.
        words = ["export", "--frozen", "--no-hashes", *needs.options, *_PLAIN]
        if needs.member:
            words += ["--package", needs.member]
        lines = [*Uv(run.program)(*words, folder=folder).splitlines(), *lines]
    elif needs.source and needs.is_script:
        exported = run("export", "--script", needs.source, "--no-hashes", *_PLAIN, folder=folder)
        lines = [*exported.splitlines(), *lines]
    elif needs.source:
        sources = [*needs.options, needs.source]
    if sources or needs.packages or (lines and options):
        text, provided = "\n".join((*needs.indexes, *lines)), list[str]()
        if conda:
            options = options or (f"--python={conda}/bin/python",)
            provided, added = _on_top_of(conda, sources, text, folder, run)
            needs = replace(needs, preferred=needs.preferred or added)
        lines = _compile([*options, *sources], text, needs.preferred, provided, folder=folder, run=run)
    return "".join(f"{line}\n" for line in (*needs.indexes, *lines, *needs.local))


def _compile(
    words: Sequence[str],
    text: str,
    preferred: Sequence[str],
    excluded: Sequence[str],
    *,
    folder: Path,
    run: Uv,
) -> list[str]:
    with TemporaryDirectory() as scratch:
        # uv keeps the versions that it finds in its output file, where they fit.
        result = Path(scratch, "versions.txt")
        # As pip does, it looks for a version in all indexes.
        options = ["--index-strategy=unsafe-best-match", *_PLAIN, f"--output-file={result}"]
        if excluded:
            Path(scratch, "excluded.txt").write_text("\n".join(excluded), "utf-8")
            options.append(f"--excludes={scratch}/excluded.txt")

        def versions(released: Sequence[str]) -> str:
            result.write_text("\n".join(preferred), "utf-8")
            command = ["pip", "compile", *options, *(f"--prerelease-package={name}=disallow" for name in released)]
            run(*command, *words, "-", folder=folder, text="\n".join([text, *released]))
            if released:
                # Without the added lines, uv keeps these versions and drops what only those lines have asked for.
                run(*command, *words, "-", folder=folder, text=text)
            return result.read_text("utf-8")

        settings = _text_of(folder / "pyproject.toml") + _text_of(folder / "uv.toml")
        if "UV_PRERELEASE" in os.environ or re.search(r"(?m)^prerelease(-package)? *= *[^tf ]", settings):
            return versions([]).splitlines()
        return _with_fewest_prereleases(versions, preferred).splitlines()


def _with_fewest_prereleases(versions: Callable[[Sequence[str]], str], preferred: Sequence[str]) -> str:
    """Replaces each pre-release for which a release fits. `versions` resolves with releases of the named packages.

    To keep the newest numpy, uv takes an old beta of numba that has no upper bound. Forbidding all pre-releases would
    not do: some packages have nothing else, and uv would go back by years to versions that do not require those.
    """
    released: list[str] = []
    tried = set[str]()
    locked = versions(released)
    while names := {found[1] for found in _PRERELEASE.finditer(locked) if found[0] not in preferred} - tried:
        name = min(names)
        tried.add(name)
        try:
            retried = versions([*released, name])
        except UvError as error:
            if "No solution found" not in error.said and not error.is_of_build:
                raise
            continue
        # If it is gone, uv has gone back to a version of its dependent that does without it.
        if any(line.startswith(f"{name}==") for line in retried.splitlines()):
            locked = retried
            released.append(name)
    return locked


def _on_top_of(conda: Path, sources: Sequence[str], text: str, folder: Path, run: Uv) -> tuple[list[str], list[str]]:
    """Returns the names of conda's Python packages that pip would leave in place, and the versions that it would add.

    Only `uv pip install` takes installed packages into account, and only `uv pip compile` tells their addresses.
    """
    python = f"--python={conda}/bin/python"
    installed = json.loads(Uv(run.program)("pip", "list", python, "--format=json", folder=folder))
    words = ["pip", "install", python, "--dry-run", "--output-format=json", "--index-strategy=unsafe-best-match"]
    if sources:
        words += [*sources[:-1], "-r", sources[-1]]
    changes = json.loads(run(*words, "-r", "-", folder=folder, text=text) or "{}").get("changes", ())
    new = {change["name"]: change.get("version") for change in changes if change["action"] != "uninstalled"}
    provided = [package["name"] for package in installed if package["name"] not in new]
    pins = [f"{name}=={version}" for name, version in new.items() if version]
    return provided, [pin for pin in pins if not _PRERELEASE.match(pin)]


def shared_part(locked: str) -> str:
    """Returns the lines that do not depend on the working tree."""
    return "".join(f"{line}\n" for line in locked.splitlines() if not _LOCAL.match(line))


def headless(locked: str) -> str:
    """Returns these lines with the builds of OpenCV that have no windows: the others need libGL, which images lack."""
    for name in set(_OPENCV.findall(locked)):
        if f"{name}-headless==" in locked:
            locked = re.sub(rf"(?m)^{name}==.*\n", "", locked)
    return _OPENCV.sub(r"\1-headless", locked)


def create(environment: Path, options: Sequence[str] = ()) -> None:
    """Creates a virtual environment of this Python, with pip and whatever else `python -m venv` would install."""
    _UV("venv", "--no-project", "--no-config", environment, folder=WORK)
    if wheels := sorted(Path(sysconfig.get_path("stdlib"), "ensurepip", "_bundled").glob("*.whl")):
        _UV("pip", "install", "--no-config", "--no-index", f"--python={environment}", *options, *wheels, folder=WORK)


def install(locked: str, environment: Path, folder: Path, options: Sequence[str] = (), run: Uv = _UV) -> None:
    """Installs the packages that do not depend on the working tree."""
    words = ("pip", "install", "--no-deps", "--index-strategy=unsafe-first-match", f"--python={environment}")
    run(*words, *options, "-r", "-", folder=folder, text=headless(shared_part(locked)))
    for name in _OPENCV.findall(locked):
        _record_as_installed(name, environment)


def library_of(environment: Path) -> Path:
    """Returns its folder `site-packages`. conda also has a link such as lib/python3.1 to it."""
    return next(environment.glob("lib/python3*/site-packages")).resolve()


def _record_as_installed(name: str, environment: Path) -> None:
    """Gives the files of the headless OpenCV to the name that the project asks for.

    So its own `pip install` does not put the other build over them, and its `uv sync` does not remove them.
    """
    for twin in library_of(environment).glob(f"{name.replace('-', '_')}_headless-*.dist-info"):
        record = twin.with_name(twin.name.replace("_headless", ""))
        version = twin.name.removesuffix(".dist-info").partition("-")[2]
        if record.exists():
            continue
        record.mkdir()
        (record / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n", "utf-8")
        lines = (twin / "RECORD").read_text("utf-8").splitlines()
        files = [line for line in lines if not line.startswith(twin.name)]
        (twin / "RECORD").unlink()  # It may be a link to uv's cache.
        (twin / "RECORD").write_text("\n".join(line for line in lines if line not in files), "utf-8")
        (record / "RECORD").write_text(
            "\n".join([*files, f"{record.name}/METADATA,,", f"{record.name}/RECORD,,"]), "utf-8"
        )


def local_part(locked: str) -> list[str]:
    """Returns the lines that install packages of the working tree."""
    return [line for line in locked.splitlines() if _LOCAL.match(line)]


def install_local(lines: Sequence[str], environment: Path, folder: Path, options: Sequence[str], run: Uv) -> None:
    # These build tools would ask git for the version, but the history is not here.
    for name in ("SETUPTOOLS_SCM_PRETEND_VERSION", "PDM_BUILD_SCM_VERSION", "UV_DYNAMIC_VERSIONING_BYPASS"):
        os.environ.setdefault(name, "0.0.0")
    if lines:
        words = ("pip", "install", "--no-deps", "--link-mode=copy", f"--python={environment}")
        run(*words, *options, "-r", "-", folder=folder, text="\n".join(lines))


def check_out(locked: str, repositories: Sequence[str], environment: Path) -> list[Path]:
    """Clones these repositories at their locked commits, as pip does for `-e git+…`. Returns the packages' folders."""
    wanted, folders = {without_login(url).removesuffix(".git"): url for url in repositories}, []
    for name, url, commit, fragment in _FROM_GIT.findall(locked):
        if not (written := wanted.get(without_login(url).removesuffix(".git"))):
            continue
        target, plain = environment / "src" / name, without_login(written)
        # A login must be neither among git's arguments nor in the clone, which may go into an endpoint's archive.
        login = {"COUNT": "1", "KEY_0": f"url.{os.path.expandvars(written)}.insteadOf", "VALUE_0": plain}
        variables = os.environ | {f"GIT_CONFIG_{key}": value for key, value in login.items()}
        _git(variables, "clone", "--no-checkout", "--", plain, target)
        _git(variables, "-C", target, "checkout", commit)
        _git(variables, "-C", target, "submodule", "update", "--init", "--recursive")
        folders.append(target / parse_qs(fragment).get("subdirectory", [""])[0])
    return folders


def without_login(text: str) -> str:
    return re.sub(r"//[^/\s]*@", "//", text)


def _git(variables: Mapping[str, str], *words: str | Path) -> None:
    done = subprocess.run(["git", *words], env=variables, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode:
        said = without_login(done.stderr.strip())[-1000:]
        remedy = "Check that the nodes can reach it, or leave out `-e` before its address."
        raise RunError(f"A repository in the requirements cannot be cloned.\n{said}", remedy)
