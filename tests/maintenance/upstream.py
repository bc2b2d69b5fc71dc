"""Checks that the public sources have every package, image and release file of the catalogue. Needs the internet, gpg
and dpkg-deb, and Linux on amd64 to run kubeadm.

PYTHONPATH=tests python -m maintenance.upstream [--home PUBLIC=URL]...     # or `make upstream`

Prints a line for each. Exit status 0: all are there; 1: something is missing; 2: something could not be checked.
"""

from __future__ import annotations

import argparse
import hashlib
import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Literal

from mlops_infra.common.image_name import ImageName
from mlops_infra.common.registry import Endpoint, HttpRequest, HttpResponse, complete, look_up, nearest_tags, origin_of
from mlops_infra.core import SystemFact
from mlops_infra.errors import InfraError
from mlops_infra.mirror.homes import Homes, NotFoundError
from mlops_infra.mirror.kubeadm_images import with_images_of
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.upstream import docker_repository, kubernetes_repository
from mlops_infra.mirror.upstream_apt import SignedRepository, pick
from mlops_infra.mirror.versions import MirrorPlan
from mlops_infra.model.releases.addons import engine_images, pinned_digests
from mlops_infra.model.releases.data import releases
from mlops_infra.model.releases.upgrade_path import is_older, upgrade_path
from mlops_infra.model.sections.versions import Versions, tested_with
from mlops_infra.phases.host.distribution import SUPPORTED, oldest_containerd
from mlops_infra.phases.kubeadm.releases import pause_image
from mlops_infra.render.catalogue import Artifact
from mlops_infra.terminal.console import write
from pinned import ARTIFACTS, all_images

__all__ = ["Checked", "check", "kubernetes_versions", "main", "packaged"]

_ARCHITECTURES = ("amd64", "arm64")


@dataclass(frozen=True, slots=True)
class Checked:
    state: Literal["ok", "missing", "unknown"]
    what: str
    detail: str = ""


def kubernetes_versions() -> tuple[str, ...]:
    """The reference platform's, the default, and those that `upgrade` chooses."""
    known = releases()
    oldest = known.earlier_defaults["kubernetes"]
    return tuple(dict.fromkeys((oldest, *upgrade_path(oldest, known.upgrade_to), known.newest_platform)))


def check(homes: Homes) -> Iterator[Checked]:
    """The whole catalogue. One source that fails does not keep the others from being checked."""
    images = [f"{image}@{pinned_digests()[image]}" if image in pinned_digests() else image for image in all_images()]
    images += engine_images(Versions()).values()
    for version in kubernetes_versions():
        wanted = [
            *((name, version) for name in ("kubelet", "kubeadm", "kubectl")),
            ("cri-tools", ""),
            ("kubernetes-cni", ""),
        ]
        yield from _packages(homes, kubernetes_repository(version), wanted, _ARCHITECTURES)
        try:
            images += (*_kubeadm_images(homes, version), pause_image(version))
        except (InfraError, OSError) as error:
            yield Checked("unknown", f"images of Kubernetes {version}", _why(error))
    containerd = dict.fromkeys(tested_with(version)["containerd"] for version in kubernetes_versions())
    for system, release, codename in SUPPORTED:
        oldest = (
            oldest_containerd(SystemFact(system, release, codename, "", "", "", "", 0, 0, 0.0, 2, (), "")) or "0.0.0"
        )
        wanted = [("containerd.io", version) for version in containerd if not is_older(version, oldest)]
        for architecture in _ARCHITECTURES:
            yield from _packages(homes, _docker(codename, architecture), wanted, (architecture,))
    yield from _images(homes, [*map(ImageName.of, dict.fromkeys(images))])
    yield from (_file(homes, item) for item in {item.url: item for item in ARTIFACTS}.values())


def packaged(homes: Homes) -> Mapping[str, frozenset[str]]:
    """The releases of `kubernetes` and `containerd` that have packages. Raises InfraError without an index."""
    known = (minor.last for minor in releases().kubernetes.values() if not minor.final)
    sources = {
        "kubernetes": ("kubeadm", [*map(kubernetes_repository, known)]),
        "containerd": ("containerd.io", [_docker("bookworm", "amd64")]),
    }
    return {
        component: frozenset(p.version.partition("-")[0] for one in some for p in one.packages(homes) if p.name == name)
        for component, (name, some) in sources.items()
    }


def _docker(codename: str, architecture: str) -> SignedRepository:
    amd64 = docker_repository(codename)
    return replace(amd64, index=amd64.index.replace("amd64", architecture))


def _packages(
    homes: Homes, repository: SignedRepository, wanted: Iterable[tuple[str, str]], architectures: Sequence[str]
) -> Iterator[Checked]:
    """`wanted`: names with a version, or with "" for any."""
    where = f"{repository.root}/{repository.release}".rstrip("/")
    try:
        offered = repository.packages(homes)
    except (InfraError, OSError) as error:
        state: Literal["missing", "unknown"] = "missing" if isinstance(error, NotFoundError) else "unknown"
        yield Checked(state, f"repository {where} ({', '.join(architectures)})", _why(error))
        return
    for name, version in wanted:
        for architecture in architectures:
            fitting = (one for one in offered if one.name == name and one.architecture in (architecture, "all"))
            there = [one.version.partition("-")[0] for one in fitting]
            what = f"package {name}{version and ' ' + version} ({architecture}) in {where}"
            if version in there or (there and not version):
                yield Checked("ok", what)
            else:
                yield Checked("missing", what, f"it has {', '.join(nearest_tags(version, there)) or 'no version'}")


def _kubeadm_images(homes: Homes, version: str) -> tuple[str, ...]:
    repository = kubernetes_repository(version)
    plan = MirrorPlan(components=frozenset({"kubernetes", "etcd", "coredns"})).with_kubernetes(version)
    with tempfile.TemporaryDirectory() as directory:
        package = repository.fetch(pick(repository.packages(homes), "kubeadm", version), homes, Path(directory))
        run(["dpkg-deb", "-x", package, Path(directory, "root")], what=f"unpack {package.name}")
        return with_images_of(Path(directory, "root/usr/bin/kubeadm"), plan).images


def _images(homes: Homes, images: Sequence[ImageName]) -> Iterator[Checked]:
    lookups = [look_up(image, [Endpoint(f"{origin_of(image.registry)}/v2")]) for image in images]
    with ThreadPoolExecutor(4) as pool:
        results = complete(lookups, lambda requests: [*pool.map(partial(_send, homes), requests)])
    for image, (said,) in zip(images, results, strict=True):
        if said.state == "missing":
            yield Checked("missing", f"image {image}", said.instead(image))
        else:
            yield Checked("ok" if said.state == "found" else "unknown", f"image {image}", said.detail)


def _send(homes: Homes, request: HttpRequest) -> HttpResponse:
    try:
        answer = homes.get(request.url, request.headers, request.method)
    except InfraError as error:
        return HttpResponse(0, error=error.details or error.brief)
    return HttpResponse(answer.status, answer.headers, answer.body)


def _file(homes: Homes, item: Artifact) -> Checked:
    what = f"file {item.url}"
    try:
        found = hashlib.sha256(homes.document(item.url)).hexdigest()
    except InfraError as error:
        return Checked("missing" if isinstance(error, NotFoundError) else "unknown", what, _why(error))
    if found != item.sha256:
        return Checked("missing", what, f"its sha256 is {found}, the pinned one {item.sha256}")
    return Checked("ok", what)


def _why(error: Exception) -> str:
    said = (error.brief, error.details) if isinstance(error, InfraError) else (str(error),)
    return " ".join(": ".join(filter(None, said)).split())


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--home", action="append", default=[], metavar="PUBLIC=URL", help="ask URL in place of PUBLIC")
    homes = parser.parse_args(arguments).home
    if not all("=" in pair for pair in homes):
        parser.error("--home is PUBLIC=URL")
    counts = {"ok": 0, "missing": 0, "unknown": 0}
    for one in check(Homes(dict(pair.split("=", 1) for pair in homes))):
        counts[one.state] += 1
        write(sys.stdout, f"{one.state:8}{one.what}{one.detail and ': ' + one.detail}\n")
    write(sys.stdout, f"{counts['ok']} found, {counts['missing']} missing, {counts['unknown']} could not be checked\n")
    return 1 if counts["missing"] else 2 if counts["unknown"] else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
