"""Adapts what `pip freeze` has written on another machine to the Linux of a run."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from urllib.parse import unquote

from packaging.utils import canonicalize_name

from mlops_infra.client.project.requirements import indexes_among
from mlops_infra.client.project.tree import Tree
from mlops_infra.common.text import some_of

_NOT_FOR_LINUX = re.compile(
    r"pywin32|pypiwin32|pywinpty|pywinhook|windows-curses|winsdk|winrt(-.*)?|wmi|win10toast|twisted-iocpsupport"
    r"|triton-windows|torch-directml|tensorflow-directml-plugin|pyobjc(-.*)?|appscript|(tensorflow|jax|mlx)-metal"
)
_NAMES_ON_LINUX = {
    "tensorflow-macos": "tensorflow",
    "tensorflow-intel": "tensorflow",
    "onnxruntime-directml": "onnxruntime",
    "onnxruntime-silicon": "onnxruntime",
    "python-magic-bin": "python-magic",
}
_ONLY_IN_A_DISTRIBUTION = re.compile(
    r"apturl|brlapi|cloud-init|command-not-found|cupshelpers|language-selector|python-apt|ufw|unattended-upgrades"
    r"|ubuntu-(advantage-tools|pro-client|drivers-common)|usb-creator|xkit|screen-resolution-extra|apt-listchanges"
    r"|reportbug|walinuxagent|ec2-hibinit-agent|hibagent|sepolicy|setools|subscription-manager|google-colab"
)
_ALSO_IN_A_DISTRIBUTION = re.compile(
    r"bcc|dbus-python|defer|distro-info|duplicity|gpg|gyp|iotop|libcomps|louis|pycairo|pycups|pygobject|python-debian"
    r"|python-systemd|systemd-python|rpm|dnf|selinux|sos|ssh-import-id"
)
"""A project may want these for itself, so they are left out only beside one of the above."""
_PART_OF_CONDA = re.compile(
    r"conda(-.*)?|anaconda-.*|aext-.*|navigator-updater|libmambapy|menuinst|clyent|pycosat|ruamel-yaml-conda"
    r"|mkl-(fft|random|service)"
)
_BUILT_BY_CONDA = re.compile(r"_\d{10,}/work\b|/(conda-bld|croot|feedstock_root)/")
_COPY_OF_A_RELEASE = re.compile(r"/pypoetry/(Cache/)?artifacts/|^/(System/Volumes/Data|AppleInternal)/")
_ON_A_LAPTOP = re.compile(r"/(home|Users|Volumes|private|root|tmp|content|opt|usr|var|mnt/[a-z])/|/?[A-Za-z]:/|~/")
_NAME = re.compile(r"[A-Za-z0-9][\w.-]*(?=\s*($|[\[=<>~!@]))")
_PATH = re.compile(
    r"(?P<start>(-e|--editable)[ =]*|[\w.\[\],-]+ *@ *)?(file:(//)?)?(?P<path>([/~]|\.\.[/\\]|[A-Za-z]:[/\\])[^#]*)"
)
_LOCAL_VERSION = re.compile(r"(\S+ *== *[\w.]+)\+(cpu|cu\d|cuda|rocm|pt\d|mkl|ubuntu|deb|dfsg|computecanada)[\w.]*")

_LEFT_OUT = "{file} has packages of another system, which are left out: {names}"
_RENAMED = "{file} has packages for macOS or Windows, which are replaced by those for Linux: {names}"
_BY_NAME = (
    "{file} has file:// paths of another machine in place of versions, so these come from the index: {names}. "
    "To record their versions, use `pip list --format=freeze`."
)
_ELSEWHERE = (
    "{file} has paths outside the project, which are left out: {names}. If the run needs such a package, copy it into "
    "the project and add --with ./PATH, or add --with NAME to take it from the index."
)
_OTHER_BUILD = (
    "{file} names no index for {names}, so another build of the same version may be installed. "
    "To get exactly that build, add its --extra-index-url to the file."
)


@dataclass
class Portable:
    """Requirements that a run can install. `preferred` has the exact builds, which a site's index may have."""

    lines: list[str] = field(default_factory=list)
    preferred: list[str] = field(default_factory=list)
    notices: list[str] = field(default_factory=list)


def portable_lines(tree: Tree, lines: Sequence[str], file: PurePosixPath, folder: PurePosixPath) -> Portable:
    """Returns the lines of a file without what belongs to another machine. They are installed from `folder`."""
    result = Portable()
    unwanted = _packages_of_the_system(lines)
    has_index = bool(indexes_among(lines))
    changes: dict[str, list[str]] = {}
    for line in lines:
        name = _name_of(line)
        subject = name or line
        if ";" in line:
            # With a marker, its author has thought of other systems.
            result.lines.append(line)
            continue
        new, notice = _without_foreign_path(tree, line, folder)
        if name in unwanted:
            new = ""
            notice = _LEFT_OUT
        elif name in _NAMES_ON_LINUX and new:
            new = _NAME.sub(_NAMES_ON_LINUX[name], new.partition(" --")[0], count=1)
            notice = _RENAMED
        elif not has_index and (local := _LOCAL_VERSION.fullmatch(line)):
            result.preferred.append(line)
            new = local[1]
            notice = _OTHER_BUILD
            subject = line
        if new:
            result.lines.append(new)
        if notice:
            changes.setdefault(notice, []).append(subject)
    result.notices = [notice.format(file=file, names=some_of(names)) for notice, names in changes.items()]
    return result


def _name_of(line: str) -> str:
    """Returns the package of a line, even with a version such as `0.23ubuntu1`, which `packaging` refuses."""
    found = _NAME.match(line)
    return canonicalize_name(found[0]) if found else ""


def _packages_of_the_system(lines: Sequence[str]) -> set[str]:
    # A package from a repository or a relative path was chosen on purpose.
    names = {_name_of(line) for line in lines if "@" not in line or "file:///" in line}
    kinds = [_NOT_FOR_LINUX, re.compile("pkg-resources")]
    if any(map(_ONLY_IN_A_DISTRIBUTION.fullmatch, names)):
        kinds += (_ONLY_IN_A_DISTRIBUTION, _ALSO_IN_A_DISTRIBUTION)
    has_numpy_of_anaconda = names >= {"mkl-fft", "mkl-random", "mkl-service"} and "mkl" not in names
    if "conda" in names or has_numpy_of_anaconda or any(map(_BUILT_BY_CONDA.search, lines)):
        kinds.append(_PART_OF_CONDA)
    return {name for name in names if any(kind.fullmatch(name) for kind in kinds)}


def _without_foreign_path(tree: Tree, line: str, folder: PurePosixPath) -> tuple[str, str]:
    """Returns what takes the place of a line, and the notice about it. Either may be empty."""
    found = _PATH.match(line)
    if not found or "${" in line:
        return line, ""
    path = unquote(found["path"]).replace("\\", "/")
    name = _name_of(line)
    if name and (_BUILT_BY_CONDA.search(path) or _COPY_OF_A_RELEASE.search(path)):
        if version := re.search(r"/[\w.-]+?-(\d[\w.]*)([-+][^/]*\.whl|\.tar\.gz)$", path):
            return f"{name}=={version[1]}", _BY_NAME
        return name, _BY_NAME
    place, bracket, extras = posixpath.normpath(folder / path).partition("[")
    if PurePosixPath(place).is_relative_to(tree.root):
        relative = posixpath.relpath(place, tree.root / folder)
        return f"{found['start'] or ''}./{relative}{bracket}{extras}", ""
    if _ON_A_LAPTOP.match(path) or PurePosixPath(place).is_relative_to(".."):
        # The index may have a stranger's package of that name.
        return "", _ELSEWHERE
    return line, ""
