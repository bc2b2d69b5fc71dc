"""Eight runs that save a checkpoint at once, beside eight rclones, and how long MLflow takes for a metric meanwhile.

python bench/writers.py [MIB]        the size of each checkpoint, by default 256; exit 1: a bound is missed

Both ways do the same work: eight runs store a file and end. The clock stops when all have ended and all is stored.
"""

from __future__ import annotations

import json
import os
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

from common import at_rest
from ml_site import ml_platform, running_lab
from platform_lab import wait_for
from results import Part, publish
from snapshots import IMAGE, RCLONE, REMOTE
from workbench import init_one_server
from workbench_site import Member

from mlops_infra.pod.contract.notes import NOTES

WRITERS = 8
CURL = 'curl -sf -m 60 --cacert "$AWS_CA_BUNDLE" -u "$MLFLOW_TRACKING_USERNAME:$MLFLOW_TRACKING_PASSWORD"'
API = "$MLFLOW_TRACKING_URI/api/2.0"
SERVERS = {"Garage": b"garage\0", "MLflow": b"server.serve"}
"""A part of the command line of each server's processes."""
SAVING = {"rclone": f"{RCLONE} copy ~/.w {REMOTE}/writers/$HOSTNAME", "`mlops`": "mv ~/.w/model.pt outputs"}
"""The last command of a writer, for each way."""


@dataclass
class Phase:
    """The seconds that the writers took, those of each metric, and the CPU seconds of each server."""

    seconds: float = 0
    latencies: list[float] = field(default_factory=list)
    cpu: Counter[str] = field(default_factory=Counter)

    def row(self, name: str) -> str:
        metric = f"{median(self.latencies):.2f} | {max(self.latencies):.2f}"
        return f"| {name} | {self.seconds:.0f} | {metric} | {self.cpu['Garage']} | {self.cpu['MLflow']} |"


def cpu_seconds() -> Counter[str]:
    """The lab's hosts share this machine's kernel, so their processes are visible here."""
    ticks = Counter[str]()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            for name, part in SERVERS.items():
                if part in (process / "cmdline").read_bytes():
                    ticks[name] += sum(map(int, (process / "stat").read_text().rpartition(")")[2].split()[11:13]))
    return Counter({name: count // os.sysconf("SC_CLK_TCK") for name, count in ticks.items()})


def start_writer(ada: Member, mebibytes: int, saving: str) -> dict[str, str]:
    """It makes its file, waits for the time in /tmp/start, saves the file, and ends."""
    script = f"""
        mkdir ~/.w; head -c {mebibytes * 2**20} /dev/urandom >~/.w/model.pt; sync ~/.w/model.pt; echo file is written
        until [ -s /tmp/start ]; do sleep 1; done
        start=$(cat /tmp/start); until [ $(date +%s) -ge $start ]; do sleep 0.1; done
        {saving}
    """
    # With more, the queue of a server with two cores admits only six of them.
    return ada.json("run", "-d", "--cpus=0.01", "--time=1h", IMAGE, "sh", "-ec", script)


def selector(runs: list[dict[str, str]]) -> str:
    return f"-l 'mlops/id in ({','.join(run['id'] for run in runs)})'"


def set_start(ada: Member, runs: list[dict[str, str]]) -> int:
    """Waits until all writers have their files, and returns the second in which they will begin."""
    for run in runs:
        ada.until_logged(run["id"], "file is written", timeout=300)
    at_rest(15)
    start = int(time.time()) + 15
    for pod in ada.lab.kubectl(f"-n apps get pods {selector(runs)} -o name").split():
        ada.lab.kubectl(f"-n apps exec {pod} -c program -- sh -c 'echo {start} >/tmp/start'")
    assert time.time() < start, "the machine is too busy to tell all writers in time"
    return start


@contextmanager
def observed(ada: Member, run: str) -> Iterator[Phase]:
    """Logs a metric every second. One that fails counts as a minute."""
    metric = json.dumps({"run_id": run, "key": "loss", "value": 1, "timestamp": 1, "step": "STEP"})
    metric = metric.replace('"STEP"', "'$(date +%s)'")
    log = f"{CURL} -o /dev/null -w '%{{time_total}} ' --json '{metric}' {API}/mlflow/runs/log-metric || echo 60"
    flag = ada.home / "observing"
    flag.touch()
    phase = Phase()
    before = cpu_seconds()
    with ada.start("bash", "-c", f'eval "$(mlops env)"; while [ -e {flag} ]; do {log}; sleep 1; done') as logger:
        try:
            yield phase
        finally:
            flag.unlink()
        phase.latencies = list(map(float, logger.communicate()[0].split()))
    phase.cpu = cpu_seconds() - before


def write_at_once(ada: Member, mebibytes: int, way: str) -> Phase:
    """The files of `mlops` may arrive after their run's end. Until then it has a note. Both ways look for one."""
    runs = []
    try:
        runs += (start_writer(ada, mebibytes, SAVING[way]) for _ in range(WRITERS))
        start = set_start(ada, runs)
        time.sleep(max(start - time.time(), 0))
        with observed(ada, runs[0]["run"]) as phase:
            ada.lab.kubectl(f"-n apps wait jobs {selector(runs)} --for=condition=complete --timeout=290s")
            wait_for(lambda: '"pod"' not in ada.lab.kubectl(f"-n apps get {NOTES} -o jsonpath={{.data.*}}"), 1800, 0.5)
            phase.seconds = time.time() - start
        if way != "rclone":
            assert all("model.pt" in ada("pull", run["id"], "--list").stdout for run in runs)
    finally:
        if runs:
            clean_up(ada, runs)
    print(phase.row(way), flush=True)
    return phase


def compare(ada: Member, mebibytes: int) -> Part:
    rclone, ours = (write_at_once(ada, mebibytes, way) for way in SAVING)
    ratio = rclone.seconds / ours.seconds
    slowest = max(ours.latencies)
    lines = [
        "| writers | all ended and stored, s | metric, median s | slowest s | Garage, CPU s | MLflow, CPU s |",
        "|---|---|---|---|---|---|",
        rclone.row("rclone"),
        ours.row("`mlops`"),
        "",
        f"`mlops` has {ratio:.2f} of rclone's speed (bound 0.8). The slowest metric took {slowest:.2f} s (bound 1).",
    ]
    return lines, ratio >= 0.8 and slowest <= 1


def clean_up(ada: Member, runs: list[dict[str, str]]) -> None:
    ada.lab.kubectl(f"-n apps delete jobs {selector(runs)}")
    ada.shell("; ".join(f"{CURL} -X DELETE {API}/mlflow-artifacts/artifacts/{run['artifacts']}" for run in runs))
    ada("run", "--cpus=0.05", IMAGE, "sh", "-c", f"{RCLONE} delete {REMOTE}/writers")


def main(mebibytes: int = 256) -> int:
    with tempfile.TemporaryDirectory() as folder, ml_platform(Path(folder), write=init_one_server) as lab:
        if not running_lab():
            lab("--lab", "mirror", "build", "--with", "ml-backup", timeout=3000)
        ada = Member.logged_in(lab, "bench")
        lines, is_within_bounds = compare(ada, mebibytes)
        nodes = ", ".join(sorted(ada.nodes_of("'app.kubernetes.io/name in (garage,garage-single)'")))
    about = (
        f"Garage on {nodes}, and {WRITERS} runs with {mebibytes} MiB each; once. rclone has its defaults. "
        "Both are timed from the same signal until all runs have ended and all files are stored."
    )
    publish("writers", "Eight writers at once", [about, "", *lines])
    return int(not is_within_bounds)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
