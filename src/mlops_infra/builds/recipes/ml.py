"""The recipe for the add-on `ml`. All its programs are the real ones: from Go modules, Debian, conda-forge and PyPI."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from mlops_infra.builds.addon_images import AddonImages
from mlops_infra.builds.conda import program_from_conda
from mlops_infra.builds.golang import GoProgram
from mlops_infra.builds.haproxy import haproxy_layer
from mlops_infra.builds.prebuilt import CONDA_GARAGE
from mlops_infra.builds.python_image import python_image, with_packages
from mlops_infra.builds.recipes import AddonRecipe
from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.debian import base_packages, image_packages
from mlops_infra.mirror.oci import Image, LayerFile, files_below, layer_of_files
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.versions import Versions
from mlops_infra.model.releases.addons import addon_images

__all__ = ["RECIPE", "garage_program", "rclone_program"]

_OPERATOR = "github.com/cloudnative-pg/cloudnative-pg"
_REGISTRY = "github.com/distribution/distribution/v3"
_CONDA = {
    "seaweedfs": (
        "/usr/bin/weed",
        "seaweedfs-4.18-hfc2019e_0",
        "9267bfd6eaa3b3c0fd8278f28cca98b8f63c8593b1ab02b309aad26043445288",
    ),
    "rclone": (
        "/usr/local/bin/rclone",
        "rclone-1.73.3-h519d9b9_0",
        "62d4238a154f04d6c925a80912dc4c7622e7366c8395f6ed819466c99c778dd1",
    ),
}
"""The path in the image, the package and its sha256."""
_GARAGE = (f"garage-{CONDA_GARAGE}-he16cf4b_0", "57da8bd12c48db813a0874949e30238f90bcf53194957f5cee1d37f8624e84c9")
_ONLY_FOR_JIT = ("libllvm", "libz3", "libxml2-utils")


def _programs(versions: Versions, part: str) -> Iterator[GoProgram]:
    if part == "postgres":
        version, commands = versions.cloudnative_pg, {"manager": f"{_OPERATOR}/cmd/manager"}
        stamps = {f"{_OPERATOR}/pkg/versions.buildVersion": version}
        yield GoProgram("cloudnative-pg", _OPERATOR, f"v{version}", commands, stamps=stamps, own=("",))
    if part == "registry":
        commands = {"registry": f"{_REGISTRY}/cmd/registry"}
        yield GoProgram("distribution", _REGISTRY, f"v{versions.distribution}", commands, own=("",))


def _images(maker: AddonImages, part: str) -> Iterator[Image]:
    for purpose, reference in addon_images("ml", maker.versions, [part]).items():
        if purpose == "operator":
            image = maker.bare(reference, "cloudnative-pg", "manager", "/operator/manager_amd64")
            link = layer_of_files([LayerFile(b"", "/manager", link="operator/manager_amd64")], maker.cache, "manager")
            yield Image(reference, (*image.layers, link))
        elif purpose == "registry":
            yield maker.bare(reference, "distribution", "registry", "/bin/registry")
        elif purpose == "gateway":
            maker.say(f"image {reference} (Debian's program)")
            yield Image(reference, (haproxy_layer(maker.cache, maker.say),))
        elif purpose == "postgres":
            yield _postgres(maker, reference)
        elif purpose == "garage":
            yield _garage(maker, reference)
        elif purpose == "python":
            yield python_image(reference, maker.cache, maker.say)
        elif purpose == "mlflow":
            # The official image has more extras, which the server does not use.
            wanted = (f"mlflow[auth]=={maker.versions.mlflow}", "psycopg2-binary", "boto3")
            yield with_packages(reference, wanted, maker.cache, maker.say)
        else:
            path, file, sha256 = _CONDA[purpose]
            maker.say(f"image {reference} (conda-forge's {file})")
            program = program_from_conda(file, sha256, path.rpartition("/")[2], maker.cache)
            # conda-forge's static programs need the loader of the C library.
            yield Image(reference, (maker.library(), layer_of_files([LayerFile(program, path)], maker.cache, purpose)))


def garage_program(version: str, cache: Cache) -> Path:
    """conda-forge's Garage, or another release compiled from crates.io, which needs `cargo`."""
    if version == CONDA_GARAGE:
        return program_from_conda(*_GARAGE, "garage", cache)

    def make(into: Path) -> None:
        run(["cargo", "install", "--locked", "--root", into, f"garage@{version}"], what=f"compile Garage {version}")

    return cache.product("garage", {"kind": "cargo", "version": version}, make) / "bin" / "garage"


def rclone_program(cache: Cache) -> Path:
    return program_from_conda(*_CONDA["rclone"][1:], "rclone", cache)


def _garage(maker: AddonImages, reference: str) -> Image:
    """Unlike upstream's static program, it needs the C library and GCC's."""
    version = maker.versions.garage
    maker.say(f"image {reference} ({'from conda-forge' if version == CONDA_GARAGE else 'compiled from crates.io'})")
    root = maker.unpacked("libgcc-root", sorted(base_packages(maker.cache, maker.say).glob("libgcc-s1_*.deb")))
    parts = [*files_below(root), LayerFile(garage_program(version, maker.cache), "/garage")]
    return Image(reference, (maker.library(), layer_of_files(parts, maker.cache, "garage")))


def _postgres(maker: AddonImages, reference: str) -> Image:
    """Debian's PostgreSQL 17, whichever its minor release is, without the compiler for queries."""
    maker.say(f"image {reference} (Debian's PostgreSQL)")
    folder = image_packages("postgres", ("postgresql-17", "dash", "coreutils"), maker.cache, maker.say)
    root = maker.unpacked(
        "postgres-root", [d for d in sorted(folder.glob("*.deb")) if not d.name.startswith(_ONLY_FOR_JIT)]
    )
    files = {one.path: one for one in files_below(root) if "llvmjit" not in one.path and "/bitcode/" not in one.path}
    links = {f"/{name}": f"usr/{name}" for name in ("bin", "sbin", "lib", "lib64")}
    links |= {f"/usr/bin/{path.name}": f"/{path.relative_to(root)}" for path in root.glob("usr/lib/postgresql/*/bin/*")}
    files |= {path: LayerFile(b"", path, link=target) for path, target in links.items()}
    return Image(reference, (layer_of_files(files.values(), maker.cache, "postgres"),))


RECIPE = AddonRecipe(_programs, _images)
