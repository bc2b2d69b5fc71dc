"""Gives an image that was built for the lab what the official one has, as listed in official_images.toml."""

from __future__ import annotations

import re
import shlex
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from fnmatch import fnmatch
from functools import cache
from importlib.resources import files
from pathlib import Path, PurePosixPath
from typing import Any

from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.oci import Image, LayerFile, layer_of_files, split_reference
from mlops_infra.mirror.progress import MirrorError

__all__ = ["Official", "like_official", "official"]

_PROGRAM_FOLDERS = ("/bin", "/sbin", "/usr/bin", "/usr/sbin", "/usr/local/bin")
_TINI = b'#!/bin/sh\n# A stand-in for `tini --`.\nshift\nexec "$@"\n'
_START = '#!/bin/sh\n# A stand-in for the start script.\ncase $1 in [!-]*) shift ;; esac\nexec {} "$@"\n'


@dataclass(frozen=True, slots=True)
class Official:
    """The facts about one official image and its base; official_images.toml explains the fields."""

    source: str
    users: Mapping[str, int] = field(default_factory=dict)
    shell: str = ""
    tools: str = ""
    user: str = ""
    entrypoint: tuple[str, ...] = ()
    cmd: tuple[str, ...] = ()
    workdir: str = ""
    volumes: tuple[str, ...] = ()
    stop_signal: str = ""
    programs: tuple[str, ...] = ()
    only: bool = False
    may_bind: tuple[str, ...] = ()
    start_script: str = ""
    left_out: tuple[str, ...] = ()


@cache
def _data() -> dict[str, Any]:
    return tomllib.loads(files("mlops_infra.builds").joinpath("official_images.toml").read_text("utf-8"))


def _numbers(tag: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", tag)]


def official(reference: str) -> Official:
    """The facts about the image with this name and tag. Raises MirrorError if there are none."""
    where = split_reference(reference)
    for entry in reversed(_data()["image"]):
        if entry["repository"] == where.repository and _numbers(where.tag) >= _numbers(entry.get("since", "")):
            facts = {**_data()["base"][entry["base"]], **entry}
            kept = {key: value for key, value in facts.items() if key not in ("repository", "since", "base")}
            return Official(**{key: tuple(v) if isinstance(v, list) else v for key, v in kept.items()})  # type: ignore[arg-type]
    raise MirrorError(f"nothing is known about the official image {reference}", remedy="add it to official_images.toml")


def like_official(image: Image, shells: Path, store: Cache) -> Image:
    """The image with the settings, users and tools of the official one, and without programs that it lacks.

    The entry point of `image` is what its start script runs, where the official image has one. `shells` is a directory
    with static builds of busybox and bash. Raises MirrorError if the image lacks a program or a file capability.
    """
    facts = official(image.reference)
    paths = {path for layer in image.layers for path in layer.paths}
    binding = {path for layer in image.layers for path in layer.binding}
    lacking = [pattern for pattern in facts.programs if not any(fnmatch(path, pattern) for path in paths)]
    lacking += [f"the capability of {path}" for path in facts.may_bind if path not in binding]
    if lacking:
        raise MirrorError(f"{image.reference} lacks {', '.join(lacking)}", cause=f"see {facts.source}")
    added = list(_additions(facts, image.entrypoint, paths, shells))
    if facts.only:
        added += _whiteouts(facts, paths - {one.path for one in added})
    top = (layer_of_files(added, store, "official"),) if added else ()
    return replace(
        image,
        layers=(*image.layers, *top),
        entrypoint=facts.entrypoint,
        user=facts.user,
        cmd=facts.cmd,
        workdir=facts.workdir,
        volumes=facts.volumes,
        stop_signal=facts.stop_signal,
    )


def _additions(facts: Official, program: tuple[str, ...], paths: set[str], shells: Path) -> Iterator[LayerFile]:
    if facts.users and "/etc/passwd" not in paths:
        users = facts.users.items()
        yield LayerFile("".join(f"{n}:x:{i}:{i}::/:/sbin/nologin\n" for n, i in users).encode(), "/etc/passwd", 0o644)
        yield LayerFile("".join(f"{n}:x:{i}:\n" for n, i in users).encode(), "/etc/group", 0o644)
    folder = "/usr/bin" if "/bin" in paths else "/bin"  # as a path of a layer, /bin is a link
    links = dict.fromkeys(facts.tools.split(), "busybox") | ({"sh": facts.shell} if facts.shell else {})
    for name in set(links.values()):
        yield LayerFile(shells / name, f"/.lab/{name}")
    for name, target in links.items():
        yield LayerFile(b"", f"{folder}/{name}", link=f"/.lab/{target}")
    if facts.start_script:
        yield LayerFile(_START.format(shlex.join(program)).encode(), facts.start_script)
        if facts.entrypoint[0].endswith("tini"):
            yield LayerFile(_TINI, f"{folder}/tini")


def _whiteouts(facts: Official, paths: set[str]) -> Iterator[LayerFile]:
    """The entries that delete programs of lower layers (OCI image specification, "Whiteouts")."""
    for path in map(PurePosixPath, paths):
        if str(path.parent) in _PROGRAM_FOLDERS and not any(fnmatch(str(path), one) for one in facts.programs):
            yield LayerFile(b"", str(path.with_name(f".wh.{path.name}")), 0o644)
