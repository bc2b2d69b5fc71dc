"""The program of an earlier release, taken from git, for a lab that today's code also uses."""

import json
import subprocess
import tarfile
from dataclasses import dataclass
from functools import reduce
from io import BytesIO
from operator import getitem
from pathlib import Path

import pytest
from platform_lab import PlatformLab
from ruamel.yaml import YAML


@dataclass(frozen=True)
class Earlier(PlatformLab):
    """Runs the source of that release, with today's libraries."""

    source: Path = Path()

    @property
    def example(self):
        """Its way to train and serve, with an image and manifests."""
        return self.source / "examples/train-and-serve"

    def forget_later_keys(self):
        """Takes the keys that this release does not know out of the overlay that today's `lab up` has written."""
        overlay, yaml = self.state / "overlay.yaml", YAML()
        document = yaml.load(overlay)
        for problem in json.loads(self.run("--lab", "--json", "validate").stdout).get("error", {}).get("problems", ()):
            if problem["file"] == str(overlay) and problem["message"].startswith("unknown key"):
                *sections, key = problem["path"].split(".")
                del reduce(getitem, sections, document)[key]
        yaml.dump(document, overlay)

    @property
    def environment(self):
        return {**super().environment, "PYTHONPATH": str(self.source / "src")}


def extract(commit, directory, *more_folders):
    words = ["git", "archive", commit, "src", "templates", "examples", *more_folders]
    archive = subprocess.run(words, cwd=Path(__file__).parents[2], capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"this checkout lacks the commit {commit}")
    with tarfile.open(fileobj=BytesIO(archive.stdout)) as tar:
        tar.extractall(directory, filter="data")


def earlier_release(commit, lab, directory):
    extract(commit, directory)
    return Earlier(lab.config, lab.instance, directory)
