"""Loosens what `conda env export` has written, whose exact builds a run may not get."""

from __future__ import annotations

import re
from collections.abc import Sequence

_EXPORTED = re.compile(r"(?:[\w/-]+::)?([\w.-]+)==?([\w.+!]+)(?:=([\w.+]+))?")
_OF_ANY_ENVIRONMENT = ("pip", "setuptools", "wheel", "certifi")
_OF_LINUX = re.compile(r"ld_impl_linux-.*|_libgcc_mutex|libgcc-ng|libstdcxx(-ng)?")
_OF_WINDOWS = re.compile(
    r"vc|vc\d+_runtime|vcomp\d+|vs20\d\d_.*|ucrt|m2(w64)?-.*|msys2-.*|libwinpthread|pthreads-win32|icc_rt"
    r"|pywin32|(py)?winpty|win_inet_pton|wincertstore|win32_setctime|pyreadline3?|(console|powershell)_shortcut"
    r"|comtypes|khronos-opencl-icd-loader|.*_win-64"
)
_OF_MACOS = re.compile(r"libcxx(abi)?|appnope|appscript|pyobjc-.*|python\.app|tensorflow-deps|.*_osx-(arm)?64")
_ONLY_AT_ANACONDA = re.compile(r"_.*|intel-openmp|anaconda|anaconda-navigator|navigator-updater")
_SUPPORTING = re.compile(
    r"lib(?!rosa|cst|pysal|sass|svm).*|(open)?blas(-devel)?|mkl.*|tbb(-devel)?|llvm-openmp|ca-certificates|openssl"
    r"|tzdata|ncurses|readline|sqlite|tk|bzip2|xz(-.*)?|zlib|zstd|lz4-c|brotli(-bin)?|snappy|expat|icu|krb5|c-ares"
    r"|jpeg|openjpeg|giflib|lcms2|lerc|freetype|gettext|glib(-tools)?|pcre2?|re2|yaml|zeromq|qt(6?-main)?"
    r"|(abseil|grpc)-cpp|aws-(c-.*|checksums|.*-cpp)|xorg-.*|python_abi"
)
"""What other packages bring along, in the versions that fit the system."""


def foreign_system(packages: Sequence[str], prefix: str) -> str:
    """Returns the system on which a list was exported; nothing if that was Linux, or if a person has written it."""
    builds = {found[1]: found[3] for found in map(_EXPORTED.fullmatch, packages) if found}
    is_complete = builds.keys() >= {"python", "openssl", "ca-certificates"}
    if any(map(_OF_LINUX.fullmatch, builds)) or not (is_complete or builds.get("python")):
        return ""
    if re.match(r"[A-Za-z]:[/\\]", prefix) or any(map(_OF_WINDOWS.fullmatch, builds)):
        return "Windows"
    if prefix.startswith(("/Users/", "/opt/homebrew/")) or any(map(_OF_MACOS.fullmatch, builds)):
        return "macOS"
    # On Linux, Python brings the libraries of GCC. On macOS it brings nothing that would tell.
    if is_complete and builds["python"] and not prefix.startswith("/home/"):
        return "macOS"
    return ""


def is_export_from_linux(packages: Sequence[str]) -> bool:
    return any(found and found[3] and _OF_LINUX.fullmatch(found[1]) for found in map(_EXPORTED.fullmatch, packages))


def for_linux(packages: Sequence[str]) -> tuple[list[str], list[str]]:
    """Returns what must hold of an export from macOS or Windows, and the versions that are tried first."""
    needed = []
    pins = []
    for entry in map(_with_name_at_conda_forge, packages):
        exported = _EXPORTED.fullmatch(entry)
        if not exported:
            needed.append(entry)
            continue
        name, version, build = exported.groups("")
        if any(kind.fullmatch(name) for kind in (_OF_WINDOWS, _OF_MACOS, _ONLY_AT_ANACONDA)):
            continue
        is_for_python = "py" in build and not name.startswith("mkl")
        if _SUPPORTING.fullmatch(name) and not is_for_python:
            continue
        pins.append(f"{name}={version}")
        if name not in _OF_ANY_ENVIRONMENT and (is_for_python or not build or name == "python" or "cuda" in name):
            needed.append(_minor_version(name, version))
        else:
            needed.append(name)
    return list(dict.fromkeys(needed)), list(dict.fromkeys(pins))


def for_conda_forge(packages: Sequence[str]) -> tuple[list[str], list[str]]:
    """Returns what must hold of a list that may be an export from Linux, and the versions that are tried first.

    It names the builds of Anaconda, and system libraries in versions that conda-forge may never have had.
    """
    needed = []
    pins = []
    for entry in map(_with_name_at_conda_forge, packages):
        exported = re.fullmatch(r"([\w.-]+)=([\w.+]+)=([\w.]+)", entry)
        if not exported or re.search("cuda|cpu|cu1", exported[3]):
            needed.append(entry)
            continue
        name, version, build = exported.groups()
        if _ONLY_AT_ANACONDA.fullmatch(name):
            continue
        pins.append(f"{name}={version}")
        if name in ("python", "cudatoolkit") or (build.startswith("py") and name not in _OF_ANY_ENVIRONMENT):
            needed.append(_minor_version(name, version))
        elif not name.startswith("lib"):
            needed.append(name)
    return list(dict.fromkeys(needed)), list(dict.fromkeys(pins))


def _with_name_at_conda_forge(entry: str) -> str:
    return re.sub("^numpy-base=", "numpy=", entry)


def _minor_version(name: str, version: str) -> str:
    return f"{name}={'.'.join(version.split('.')[:2])}"
