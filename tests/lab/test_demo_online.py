"""`make demo-ml` on a machine with internet: here the stand-in for the public sites.

The demo runs in a copy of the Makefile and the examples, with a cache of its own, so its mirror starts empty.
docs/reference/public-sites.md says how to resume after a failure.
"""

import shutil
import sys

import pytest
from online_lab import PROGRAM, ROOT, build_shared_mirror, resumable_lab, say, shown, substitutes
from public_sites.pinned_copy import pinned_package
from public_sites.sites import PublicSites

from mlops_infra.lab.rootfs import rootfs_path
from mlops_infra.lab.twin import make_twin
from mlops_infra.mirror import default_directory
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.model.load import load_cluster
from mlops_infra.model.releases.addons import addon_images

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(7200),
    pytest.mark.covers("lab", "mirror", "examples/train-and-serve"),
]

CONFIG = "examples/train-and-serve/cluster.yaml"
"""The file that `make demo-ml` builds."""


def fill_shared_mirror(lab):
    """Puts all that the demo will download into the mirror that the stand-in serves."""
    build_shared_mirror(lab.config)
    uv = addon_images("workbench", None)["uv"].partition(":")[2].partition("-")[0]
    shown(*PROGRAM, "mirror", "add", f"--package=uv=={uv}", f"--project={(ROOT / CONFIG).parent}", env=lab.environment)


def share_root_file_systems(cluster, cache):
    """Links them into the demo's cache: the stand-in's archive has too few packages to build them."""
    cache.mkdir(parents=True, exist_ok=True)
    for host in make_twin(cluster).hosts:
        shared = rootfs_path(host.codename)
        if not (cache / shared.name).exists():
            (cache / shared.name).symlink_to(shared)


def test_the_demo_downloads_its_mirror_and_ends_with_a_prediction(tmp_path_factory, can_have_a_lab):
    with resumable_lab("demo", tmp_path_factory, CONFIG) as (folder, lab):
        ignored = shutil.ignore_patterns(".mlops-infra")
        shutil.copytree(ROOT / "examples", folder / "examples", ignore=ignored, dirs_exist_ok=True)
        for name in ("Makefile", "pyproject.toml"):
            shutil.copy(ROOT / name, folder)
        cluster = load_cluster(lab.config, strict=False).cluster
        say("filling the lab's mirror")
        fill_shared_mirror(lab)
        # The stand-in listens in the lab's network, so the hosts are booted before the demo starts.
        shown(*PROGRAM, "lab", "up", "--install", "--no-mirror", "--yes", env=lab.environment)
        cache = folder / "cache/mlops-infra/lab"
        share_root_file_systems(cluster, cache)
        # It listens on a loopback address, so the hosts have nothing but the demo's mirror.
        sites = PublicSites(folder / "sites", default_directory(), f"lab{lab.instance}-net", token_uses=3)
        say("publishing it as the public sites")
        sites.publish(substitutes(lab.config))
        environment = sites.environment(lab.environment) | {"XDG_CACHE_HOME": str(folder / "cache")}
        environment["PYTHONPATH"] = str(pinned_package(sites.pins, folder / "program"))
        del environment["MLOPS_INFRA_CONFIG"]
        # The machine was found fit, and the tests' own environment takes the place of the one that make would install.
        done = ("--old-file=fit", f"--old-file={sys.prefix}/.done", f"VENV={sys.prefix}")
        with sites.serving():
            printed = shown(*sites.command("make", "--directory", folder, *done, "demo-ml"), env=environment)

        assert '"predictions"' in printed
        assert MirrorLayout(cache / "mirror").note()["source"] == "upstream"
        assert sites.requests(status=429) and sites.requests(host="files.pythonhosted.org", status=200)
