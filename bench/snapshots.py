"""Saving and restoring a run's files beside rclone to the same store, and what a large tree adds to a run's start.

python bench/snapshots.py        exit 1: a bound is missed

A restore is that of an evicted run. The large tree is in each node's cache, from where the pod checks and copies it.
"""

from __future__ import annotations

import os
import re
import sys
import tempfile
import time
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import median

import common  # noqa: F401 - it puts the tests' helpers on the path
from ml_site import ml_platform, running_lab
from results import Part, measured, publish
from workbench_site import Member

from mlops_infra.model.releases.addons import addon_images
from mlops_infra.model.sections.versions import Versions

FILES, REMOTE = 20_000, ":s3,provider=Other,env_auth:datasets/bench"
RCLONE = "rclone -q --s3-endpoint $AWS_ENDPOINT_URL --s3-no-check-bucket"
IMAGE = f"--image={addon_images('ml', Versions())['rclone']}"
NOW = "echo at=$(: >/tmp/now; stat -c %y /tmp/now | tr ' ' _)"
CHECKPOINT = "head -c 2147483648 /dev/urandom >outputs/model.pt"


def small_files(size: int, folders: int = 100) -> str:
    one_folder = f"for i in $(seq {FILES // 100}); do head -c {size} /dev/urandom >outputs/images/$n/$i; done"
    return f"for n in $(seq {folders}); do mkdir -p outputs/images/$n; {one_folder}; done"


def moments(text: str) -> list[float]:
    """The times that NOW has printed."""
    found = re.findall(r"at=(\S+)_(\d+:\d+:\d+)(\.\d+)", text)
    return [
        time.mktime(time.strptime(f"{day} {clock} UTC", "%Y-%m-%d %H:%M:%S %Z")) + float(part)
        for day, clock, part in found
    ]


def until_listed(ada: Member, run: dict[str, str], name: str) -> str:
    """Waits until MLflow shows this name among a run's outputs, and returns that listing."""
    login = '--cacert "$AWS_CA_BUNDLE" -u "$MLFLOW_TRACKING_USERNAME:$MLFLOW_TRACKING_PASSWORD"'
    url = f"$MLFLOW_TRACKING_URI/api/2.0/mlflow-artifacts/artifacts?path={run['artifacts']}/outputs"
    return ada.shell(f"until curl -s {login} \"{url}\" | tr -d '\\n' | grep {name}; do sleep 1; done", timeout=900)


def beside_rclone(ada: Member, what: str, write: str, bound: float, part: tuple[str, int]) -> Part:
    """Ours is timed until the snapshot is committed, and from the start of the next pod to its program's.

    `part` is what rclone gets to copy, and how many such parts make the whole.
    """
    # The files are written outside the project's folder, so that none is saved before the clock starts.
    first_pod = f"mkdir -p ~/.w/outputs; cd ~/.w; {write}; sync; mv outputs/* ~/code/outputs; {NOW}; exec sleep 900"
    next_pod = f"echo at=$(stat -c %y /work/.driver | tr ' ' _); {NOW}"
    run = ada.json("run", "-d", IMAGE, "sh", "-ec", f'if [ -z "$(ls outputs)" ]; then {first_pod}; fi; {next_pod}')
    until_listed(ada, run, "path")
    committed = time.time()
    ada.lab.kubectl(f"-n apps delete pod -l mlops/id={run['id']}")
    written, started, restored = moments(ada("logs", "-f", run["id"], timeout=900).stdout)
    saving, restoring = committed - written, restored - started
    remote = f"{REMOTE}/{run['id']}"
    copies = f"{NOW}; {RCLONE} copy outputs {remote}; {NOW}; rm -r outputs; sync"
    copies += f"; {NOW}; {RCLONE} copy {remote} outputs; {NOW}"
    script = f"mkdir -p /tmp/outputs; cd /tmp; {part[0]}; sync; {copies}"
    first, second, third, fourth = moments(ada("run", IMAGE, "sh", "-ec", script, timeout=3000).stdout)
    up, down = (second - first) * part[1], (fourth - third) * part[1]
    ratios = up / saving, down / restoring
    lines = [
        f"- {what}: saved in {saving:.1f} s, by rclone in {up:.1f} s: {ratios[0]:.2f} of its speed; "
        f"restored in {restoring:.1f} s, by rclone in {down:.1f} s: {ratios[1]:.2f} (bound {bound}; once each)"
    ]
    print(*lines, flush=True)
    return lines, min(ratios) >= bound


def many_small_files(ada: Member) -> Part:
    """rclone would take a quarter of an hour for all, with the same requests for each file."""
    what = f"{FILES:,} files of 4 kB (rclone: 20 times its time for 1,000)"
    return beside_rclone(ada, what, small_files(4000), 1, (small_files(4000, folders=5), 20))


def checkpoint_beside_files(ada: Member) -> Part:
    script = f"mkdir ~/.w; cd ~/.w; {small_files(100_000)}; cd ~/code; mv ~/.w/outputs/* outputs; sleep 15"
    script += f"; head -c 50000000 /dev/urandom >outputs/model.pt; {NOW}; exec sleep 900"
    run = ada.json("run", "-d", IMAGE, "sh", "-ec", script)
    listed = until_listed(ada, run, "model.pt")
    took = time.time() - moments(ada("logs", run["id"]).stdout)[0]
    ada.lab.kubectl(f"-n apps delete job run-{run['id']}")
    state = "were stored already" if "images" in listed else "were still being saved"
    return [
        f"- a checkpoint of 50 MB is safe after {took:.0f} s; {FILES:,} files of 100 kB {state} (bound 30)"
    ], took <= 30


def large_tree(ada: Member) -> Part:
    large = replace(ada, folder=ada.folder.with_name("large"))
    for number in range(5000):
        (folder := large.folder / f"assets/{number % 50}").mkdir(parents=True, exist_ok=True)
        (folder / f"{number}.bin").write_bytes(os.urandom(50 * 2**20 if number < 5 else 52_500))
    for member in (ada, large):
        member("run", "--nodes", "3", "true", timeout=1800)
    time.sleep(60)  # Garage is still busy with the upload.
    times: tuple[list[float], list[float]] = [], []
    for edit in range(6):
        for member, own in zip((ada, large), times, strict=True):
            member.write("train.py", f"print('version {edit}')\n")
            time.sleep(3)
            said = member.shell(
                "date +%s.%N; mlops run python train.py | while read -r _; do date +%s.%N; done"
            ).split()
            own.append(float(said[-1]) - float(said[0]))
    small, big = (median(own[1:]) for own in times)
    line = (
        f"- with a tree of 500 MiB in 5,000 files and one changed line, the first line comes {big - small:.1f} s later"
    )
    return [f"{line} than with one file (bound 2; medians of 5, in turns)"], big - small <= 2


def main() -> int:
    os.environ["TZ"] = "UTC"
    time.tzset()
    settings = {"workbench": {"enabled": True}, "monitoring": {"enabled": False}}
    with tempfile.TemporaryDirectory() as folder, ml_platform(Path(folder), **settings) as lab:
        if not running_lab():
            lab("--lab", "mirror", "build", "--with", "ml-backup", timeout=3000)
        ada = replace(Member.logged_in(lab, "bench"), folder=Path(folder, "project"))
        ada.folder.mkdir()
        parts = {
            "checkpoint": partial(beside_rclone, ada, "a checkpoint of 2 GiB", CHECKPOINT, 0.7, (CHECKPOINT, 1)),
            "small files": partial(many_small_files, ada),
            "large tree": partial(large_tree, ada),
            "both": partial(checkpoint_beside_files, ada),
        }
        lines, missed = measured(parts)
    about = "Three workers with Garage. rclone runs in a pod with its defaults; `mlops` goes through MLflow."
    publish("snapshots", "A run's files and code", [about, "", *lines])
    return int(bool(missed))


if __name__ == "__main__":
    sys.exit(main())
