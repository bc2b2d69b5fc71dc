"""Programs from conda-forge: compiling Kubernetes takes us five minutes."""

from __future__ import annotations

import io
import zipfile
from pathlib import Path

from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import Say
from mlops_infra.render.catalogue import HELM_FROM_CONDA, Artifact, ArtifactError, fetch

__all__ = ["helm_from_conda", "kubernetes_from_conda", "program_from_conda", "unpack_from_conda"]

CHANNEL = "https://conda.anaconda.org/conda-forge/linux-64"
PROGRAMS = {
    "kubernetes-node": ("kubeadm", "kubelet", "kube-proxy"),
    "kubernetes-server": ("kube-apiserver", "kube-controller-manager", "kube-scheduler"),
    "kubernetes-client": ("kubectl",),
}
"""The programs that are used of each package."""
PACKAGES = {
    "kubernetes-node-1.31.4-h6d84b8b_0": "9e274292d2ea18eafc4901e1343a4efd36bb8ed441d2cdd24498a3ec4d421006",
    "kubernetes-server-1.31.4-h6d84b8b_0": "ff4ff75dcfa1b8642d89129c31eca5b10898364553d1e4a8815766a5e8a636f8",
    "kubernetes-client-1.31.4-h6d84b8b_0": "88cc0f8eec6115f9139d5d30ebad3f3e1c67480bb327ace3e45e1853258b5a56",
    "kubernetes-node-1.32.3-h6d84b8b_0": "063ee1d817ee574d52bc037651c96b7dcb7c832fc228fb705bc52a88fec86786",
    "kubernetes-server-1.32.3-h6d84b8b_0": "2eef4c59ad4505b7b42c3e5aff72bb62fffa1d1c58f8ed8c90a339ff5f58cf6d",
    "kubernetes-client-1.32.3-h6d84b8b_0": "387729132844fb0c71fce73adeb1502a05d52b1ec94299d3794b7d842e96cc0c",
    "kubernetes-node-1.33.4-hc050d84_0": "9b18045f00f969cfd1691a7744bdd536e531c80b01178b73fadfc3fc181cb8aa",
    "kubernetes-server-1.33.4-hc050d84_0": "a961963d4f91b4763933e3ca79fe67572a9a3a3826b1dfea4e159d0aca2f4cb9",
    "kubernetes-client-1.33.4-hc050d84_0": "70e226ee1a834aa3d9d7010cdeebc5f51f52b0c370fb34e62a8ff1c8b4af32a1",
    "kubernetes-node-1.34.3-h6950dcc_0": "d1f62e267993e810823d9feecd9937b0295115d285a703e345630a9df4131c16",
    "kubernetes-server-1.34.3-h6950dcc_0": "631a0431adb3dde7c9599b4dc0f8b8b2c53d2c7bb3b1dc558f66adef0024c907",
    "kubernetes-client-1.34.3-h6950dcc_0": "1d64241b9bc5bd6513094543b98e19ce80918b9df392cee6e001aebaafadcc8e",
}
"""The sha256 of each package, from the index of the channel: the newest release that it has of each minor."""
_HELM = "3ffe57d53a8e727ac8c896efad0c2cd334bda2aa9d79332a0b63beccbbff693b"


def kubernetes_from_conda(version: str, cache: Cache, say: Say) -> Path | None:
    """The directory with the programs of a release such as 1.31.4, or None where conda-forge does not have it or cannot
    be reached."""
    packages = {
        name: _package("kubernetes", version, file, PACKAGES[file])
        for name in PROGRAMS
        for file in PACKAGES
        if file.startswith(f"{name}-{version}-")
    }
    if not packages:
        return None

    def make(into: Path) -> None:
        say(f"Kubernetes {version} from conda-forge")
        for name, item in packages.items():
            _unpack(item, PROGRAMS[name], into, cache)

    digests = {name: item.sha256 for name, item in packages.items()}
    try:
        return cache.product("kubernetes", {"kind": "conda", "version": f"v{version}", "packages": digests}, make)
    except ArtifactError as error:
        say.note(f"{error.brief}: compiling Kubernetes instead")
        return None


def helm_from_conda(cache: Cache) -> Path:
    """The program. Raises ArtifactError."""
    return program_from_conda(Path(HELM_FROM_CONDA.url).stem, _HELM, "helm", cache)


def program_from_conda(file: str, sha256: str, program: str, cache: Cache) -> Path:
    """A static program of the package `file`.conda. Raises ArtifactError."""
    item = _package(program, file, file, sha256)
    recipe = {"kind": "conda", "sha256": sha256}
    return cache.product(program, recipe, lambda into: _unpack(item, (program,), into, cache)) / program


def unpack_from_conda(file: str, sha256: str, into: Path, cache: Cache) -> None:
    """Unpacks all files of the package `file`.conda, and its folder `info`. Raises ArtifactError."""
    name, version, _ = file.rsplit("-", 2)
    item = _package(name, version, file, sha256)
    for part in ("pkg", "info"):
        unpack = ["tar", "--extract", "--zstd", "--no-same-owner"]
        run(unpack, cwd=into, stdin=_tarball(item, part, cache), what=f"unpack {item.filename}")


def _tarball(item: Artifact, part: str, cache: Cache) -> bytes:
    with zipfile.ZipFile(io.BytesIO(fetch(item, None, cache.root / "downloads"))) as package:
        return package.read(f"{part}-{item.filename.removesuffix('.conda')}.tar.zst")


def _unpack(item: Artifact, programs: tuple[str, ...], into: Path, cache: Cache) -> None:
    content = _tarball(item, "pkg", cache)
    unpack = ["tar", "--extract", "--zstd", "--strip-components=1", "--no-same-owner"]
    run([*unpack, *(f"bin/{name}" for name in programs)], cwd=into, stdin=content, what=f"unpack {item.filename}")


def _package(name: str, version: str, file: str, sha256: str) -> Artifact:
    return Artifact(name, version, f"{CHANNEL}/{file}.conda", sha256, f"conda-forge/{file}.conda")
