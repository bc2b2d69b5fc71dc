"""Images of conda-forge's packages, which stand in for images and wheels that the lab cannot have."""

import shutil
import subprocess
from pathlib import Path

import pytest

from mlops_infra.builds.python_image import python_image
from mlops_infra.mirror import default_directory
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.oci import Image, LayerFile, files_below, layer_of_files


def conda_root(package):
    """Returns a cached folder with conda-forge's packages."""
    if not shutil.which("micromamba"):
        pytest.skip(f"micromamba is needed for conda-forge's {package}")
    layout = MirrorLayout(default_directory())

    def make(into):
        words = ["create", "-qy", "-p", into / "root", "--relocate-prefix", "/opt/conda", "-c", "conda-forge"]
        subprocess.run(["micromamba", *words, *package.split()], check=True)

    return layout.products.product("conda-environment", {"package": package}, make) / "root"


def stand_in(reference, package, program):
    """Puts conda-forge's packages into the lab's mirror, as an image with a program at this path."""
    layout = MirrorLayout(default_directory())
    root = conda_root(package)
    files = [one for one in files_below(root, "/opt/conda") if "/include/" not in one.path]
    files.append(LayerFile(b"", program, link=f"/opt/conda/bin/{Path(program).name}"))
    files += LayerFile(Path("/bin/dash"), "/usr/bin/sh"), LayerFile(Path("/bin/sleep"), "/usr/bin/sleep")
    layers = (*python_image(reference, layout.products, print).layers, layer_of_files(files, layout.products, "conda"))
    layout.registry.put(Image(reference, layers))


def frameworks_image():
    """Returns an image with PyTorch, transformers and Lightning for the CPU."""
    image = "docker.io/pytorch/pytorch:frameworks"
    stand_in(image, "pytorch=*=cpu_generic* transformers accelerate lightning", "/usr/local/bin/python")
    return image
