"""The recipe for the add-on `gpu`: NVIDIA's toolkit and device plugin from source, and a stand-in for the driver."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from mlops_infra.builds.addon_images import AddonImages
from mlops_infra.builds.golang import GoProgram, Toolchain
from mlops_infra.builds.recipes import AddonRecipe
from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.deb import Deb, DebFile
from mlops_infra.mirror.oci import Image
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.versions import DRIVER_PACKAGE, Versions
from mlops_infra.model.releases.addons import addon_images
from mlops_infra.phases.addon.capabilities import addon_packages

__all__ = ["DRIVER_PACKAGE", "DRIVER_VERSIONS", "RECIPE", "driver_package"]

_PLUGIN_MODULE = "github.com/NVIDIA/k8s-device-plugin"
DRIVER_VERSIONS = ("580.95.05", "580.105.08")
"""Lab hosts get the first. The second is in the mirror, as an update for `hosts patch`."""
_TOOLKIT_MODULE = "github.com/NVIDIA/nvidia-container-toolkit"
_NVML = ("github.com/NVIDIA/go-nvml", "v0.13.4-1")
_STAND_INS = Path(__file__).parents[1] / "stand_ins"
_LIBRARIES = "/usr/lib/x86_64-linux-gnu"
_CURRENT = f"{_LIBRARIES}/nvidia/current"
"""Debian's place for the driver's libraries, which programs in containers find less easily than Ubuntu's."""
_DEVICES = ("nvidiactl", "nvidia-uvm", "nvidia-uvm-tools", "nvidia0", "nvidia1")
"""All are /dev/null."""
_SET_UP = "#!/bin/sh\nset -e\nldconfig\nsystemd-tmpfiles --create nvidia-stand-in.conf\n"


def _programs(versions: Versions, _: str) -> tuple[GoProgram, ...]:
    def program(name: str, module: str, version: str, *commands: str) -> GoProgram:
        built = {one: f"{module}/cmd/{one}" for one in commands}
        return GoProgram(name, module, f"v{version}", built, own=("",), cgo=True)

    return (
        program("nvidia-toolkit", _TOOLKIT_MODULE, versions.nvidia_toolkit, "nvidia-ctk", "nvidia-cdi-hook"),
        program("nvidia-plugin", _PLUGIN_MODULE, versions.nvidia_device_plugin, "nvidia-device-plugin"),
    )


def _images(maker: AddonImages, _: str) -> Iterable[Image]:
    reference = addon_images("gpu", maker.versions)["plugin"]
    image = maker.bare(reference, "nvidia-plugin", "nvidia-device-plugin", "/usr/bin/nvidia-device-plugin")
    yield Image(reference, (maker.library(), *image.layers))


def _packages(maker: AddonImages) -> Iterator[Deb]:
    """The toolkit's package, without the runtime and the unit that nothing here uses, and the driver's update."""
    names = ("nvidia-ctk", "nvidia-cdi-hook")
    programs = tuple(DebFile(f"/usr/bin/{name}", maker.programs["nvidia-toolkit"] / name, 0o755) for name in names)
    package = next(name for name, component in addon_packages().items() if component == "nvidia_toolkit")
    yield Deb(package, f"{maker.versions.nvidia_toolkit}-1", "NVIDIA Container Toolkit Base", programs, section="utils")
    yield driver_package(DRIVER_VERSIONS[-1], maker.cache, maker.toolchain)


def driver_package(version: str, cache: Cache, toolchain: Toolchain) -> Deb:
    source = _STAND_INS / "nvml.c"

    def make(into: Path) -> None:
        headers = toolchain.module(*_NVML, into) / "gen/nvml"
        # Programs end at a function that the library lacks. 3 is NVML_ERROR_NOT_SUPPORTED.
        names = sorted(set(re.findall(r"DECLDIR (nvml\w+)\(", (headers / "nvml.h").read_text("utf-8"))))
        (into / "rest.c").write_text("".join(f"__attribute__((weak)) int {n}(void) {{ return 3; }}\n" for n in names))
        for name, files in (("nvidia-ml", (source, "rest.c")), ("cuda", ("-x", "c", "/dev/null"))):
            options = ("-shared", "-fPIC", f'-DVERSION="{version}"', f"-I{headers}", f"-Wl,-soname,lib{name}.so.1")
            run(["gcc", *options, "-o", name, *files], cwd=into, what=f"compile the stand-in for lib{name}")

    home = cache.product("nvml", {"kind": "nvml", "source": source.read_text("utf-8"), "version": version}, make)
    smi = (_STAND_INS / "nvidia-smi").read_text("utf-8").replace("@VERSION@", version)
    devices = "".join(f"c /dev/{name} 0666 - - - 1:3\n" for name in _DEVICES) + "d /run/nvidia-stand-in\n"
    files = (
        *(DebFile(f"{_CURRENT}/lib{name}.so.{version}", home / name) for name in ("nvidia-ml", "cuda")),
        DebFile("/usr/bin/nvidia-smi", smi.encode(), 0o755),
        DebFile("/usr/lib/tmpfiles.d/nvidia-stand-in.conf", devices.encode()),
    )
    links: dict[str, str] = {}
    for name in ("libnvidia-ml.so", "libcuda.so"):
        alternative = f"/etc/alternatives/nvidia--{name}.1-x86_64-linux-gnu"
        links |= {f"{_LIBRARIES}/{name}.1": alternative, alternative: f"{_CURRENT}/{name}.1"}
        links[f"{_CURRENT}/{name}.1"] = f"{name}.{version}"
    return Deb(
        DRIVER_PACKAGE, version, "A stand-in for NVIDIA's driver", files, scripts={"postinst": _SET_UP}, links=links
    )


RECIPE = AddonRecipe(_programs, _images, _packages)
