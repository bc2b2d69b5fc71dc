"""The script that pins images on a node, and its removal, with a `ctr` that keeps each image's labels in a file."""

import json
import subprocess

import pytest

from ml_cluster import cluster
from mlops_infra.addons.workbench.needed_images import image_pins
from mlops_infra.core import Facts, Secret
from mlops_infra.phases.context import PhaseContext
from mlops_infra.resources.removals import MANIFEST, Removals

CTR = r"""
ctr() {
  shift 3
  case $1:$3 in
  list:*needed*) grep -l needed=true -- * || : ;;
  list:*'!=pinned') grep -L pinned=pinned -- * || : ;;
  label:*) echo "$3 $4" >"$2" ;;
  *) return 1 ;;
  esac
}
"""


@pytest.fixture
def node(tmp_path):
    """A function that runs a script, and returns the pinned images."""
    images = tmp_path / "images"
    images.mkdir()
    for name, labels in {"sha256:a": "", "sha256:b": "", "pause": "io.cri-containerd.pinned=pinned"}.items():
        (images / name).write_text(labels)

    def run(script):
        subprocess.run(["sh", "-euc", CTR + script], cwd=images, check=True)
        return sorted(image.name for image in images.iterdir() if "pinned=pinned" in image.read_text())

    return run


def test_pins_follow_the_list_and_end_with_the_workbench_and_those_of_others_stay(node, tmp_path):
    site, listed = cluster(workbench={"enabled": True}), tmp_path / "listed"
    script, *_ = image_pins(site, PhaseContext(Secret(""), None, None), site.host_named("w0"), str(listed))
    assert node(script.content) == ["pause"]
    for name in ("sha256:a", "sha256:b"):
        listed.write_text(f"{name}\npause\n")
        assert node(script.content) == ["pause", name]
    removal = Removals(frozenset()).diff(Facts({MANIFEST: json.dumps({"files": {script.path: ""}})}))
    (unpin,) = removal.notifies
    assert node(unpin.script) == ["pause"]
