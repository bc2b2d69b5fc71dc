"""What the tests with the stand-in for the public sites share: a lab that can be kept, and commands with progress."""

import os
import shutil
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

from instances import free_instance
from platform_lab import MAIN, PlatformLab

from mlops_infra.builds.mirror import ensure_built
from mlops_infra.builds.prebuilt import buildable
from mlops_infra.lab.lifecycle import mirror_plan
from mlops_infra.lab.twin import make_twin
from mlops_infra.mirror import MirrorPlan, default_directory
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.oci import split_reference
from mlops_infra.model.load import load_cluster

ROOT = Path(__file__).parents[2]
KEEP = os.environ.get("MLOPS_INFRA_TEST_KEEP")
"""A folder. With it the lab and its files stay after the tests, and the next run resumes on them."""
KEPT_INSTANCE = "kept"
PROGRAM = (sys.executable, "-c", MAIN)


def say(text):
    """Shows progress, if pytest runs with `-s`."""
    print(f"{time.strftime('%H:%M:%S')} {text}", flush=True)  # noqa: T201


def shown(*command, stdin=subprocess.DEVNULL, **options):
    """Runs a command, shows its output as it comes, and returns it. The test fails if the command does."""
    lines = []
    streams = {"stdin": stdin, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(command, text=True, errors="replace", **streams, **options) as process:
        try:
            for line in process.stdout:
                say(f"  {line.rstrip()}")
                lines.append(line)
            process.wait()
        finally:
            process.kill()
    assert process.returncode == 0, f"exit code {process.returncode}\n{''.join(lines[-60:])}"
    return "".join(lines)


@contextmanager
def resumable_lab(name, tmp_path_factory, config="cluster.yaml"):
    """Yields a folder, and a lab whose cluster.yaml belongs into it. The caller writes that and starts the lab.

    Only one lab is kept: that of another name is removed first.
    """
    if not KEEP:
        folder = tmp_path_factory.mktemp(name)
        lab = PlatformLab(folder / config, free_instance("o"))
        try:
            yield folder, lab
        finally:
            lab.run("lab", "down", "--yes")
        return
    folder = Path(KEEP).resolve() / name
    lab = PlatformLab(folder / config, KEPT_INSTANCE)
    status = lab.run("--json", "lab", "status")
    if str(lab.config) in status.stdout and status.returncode != 1:
        say(f"resuming on the lab in {folder}")
    else:
        anywhere = {key: value for key, value in lab.environment.items() if key != "MLOPS_INFRA_CONFIG"}
        shown(*PROGRAM, "lab", "down", "--yes", env=anywhere, cwd=tmp_path_factory.mktemp("empty"))
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
    yield folder, lab
    say(f"the lab stays. To remove it: MLOPS_INFRA_LAB_INSTANCE={KEPT_INSTANCE} mlops-infra -c {lab.config} lab down")


def build_shared_mirror(config, *components):
    """Makes the lab's mirror, which the stand-in serves, hold what this cluster.yaml enables, and these components."""
    cluster = load_cluster(config, strict=False).cluster
    plan = mirror_plan(cluster, make_twin(cluster), minimal=True).with_components(*components)
    ensure_built(default_directory(), lambda event: say(f"  {event.text}"), plan=plan, keeps_others=False)


def substitutes(config):
    """Returns the lab's image for each that this cluster.yaml asks for in a version that the lab cannot build."""
    plan = MirrorPlan.of(load_cluster(config, strict=False).cluster)
    stored = set(MirrorLayout(default_directory()).registry.references())
    instead = stored & set(buildable(plan).images) - set(plan.images)
    built = {split_reference(image).repository: image for image in instead}
    lacking = {image: split_reference(image).repository for image in set(plan.images) - stored}
    return {image: built[repository] for image, repository in lacking.items() if repository in built}
