"""What the tests with a guest share: the wheel, a cluster.yaml for one machine, and the mirror for it."""

from __future__ import annotations

import os
import platform
import shutil
import sys
from pathlib import Path

import pytest

from mlops_infra.builds.mirror import ensure_built
from mlops_infra.lab.requirements import missing_packages
from mlops_infra.mirror import MirrorPlan, default_directory
from mlops_infra.mirror.versions import OPTIONAL_COMPONENTS
from mlops_infra.model.load import load_cluster
from reference_platform import pinned_text
from vm.guest import QEMU
from vm.guest_disk import run

SMALLEST = """\
name: one
metallb: {enabled: false}
ingress: {controller: none}
storage: {class: none}
metrics: {enabled: false}
monitoring: {enabled: false}
"""


@pytest.fixture(scope="session", autouse=True)
def _can_have_a_guest() -> None:
    if os.geteuid() != 0 or platform.machine() != "x86_64":
        pytest.skip("a guest needs root on an x86-64 machine")
    if missing := [*missing_packages(), *([] if shutil.which(QEMU) else ["qemu-system-x86"])]:
        pytest.skip(f"not installed: {', '.join(missing)} (make test-vm)")


@pytest.fixture(scope="session")
def smallest() -> str:
    """A cluster.yaml without `ssh` and `hosts`. Flannel is its only add-on."""
    return pinned_text(SMALLEST)


@pytest.fixture(scope="session")
def wheel(root: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("wheel")
    run(sys.executable, "-m", "build", "--wheel", "--no-isolation", "--outdir", directory, root)
    return next(directory.glob("*.whl"))


@pytest.fixture(scope="session")
def mirror(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The lab's mirror, with all that `lab up` would build."""
    config = tmp_path_factory.mktemp("mirror") / "cluster.yaml"
    config.write_text(
        pinned_text(SMALLEST) + "ssh: {user: admin}\nhosts: {masters: [{name: one, address: 10.0.0.2}]}\n"
    )
    plan = MirrorPlan.of(load_cluster(config).cluster).with_components(*OPTIONAL_COMPONENTS)
    return ensure_built(default_directory(), plan=plan).directory
