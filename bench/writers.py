"""Eight runs that save a checkpoint at once, beside eight rclones, and how long MLflow takes for a metric meanwhile.

python bench/writers.py [MIB]        the size of each checkpoint, by default 256; exit 1: a bound is missed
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
from workbench_site import Member

WRITERS = 8
CURL = 'curl -sf -m 60 --cacert "$AWS_CA_BUNDLE" -u "$MLFLOW_TRACKING_USERNAME:$MLFLOW_TRACKING_PASSWORD"'
API = "$MLFLOW_TRACKING_URI/api/2.0"
SERVERS = {"Garage": b"garage\0", "MLflow": b"server.serve"}
"""A part of the command line of each server's processes."""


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


def start_writers(ada: Member, mebibytes: int) -> list[dict[str, str]]:
    """Each waits for a time in /tmp/rclone to copy its file, and for one in /tmp/mlops to end with it as a result."""
    script = f"""
        await() {{ until [ -s /tmp/$1 ] && [ $(date +%s) -ge $(cat /tmp/$1) ]; do sleep 1; done; }}
        mkdir ~/.w; head -c {mebibytes * 2**20} /dev/urandom >~/.w/model.pt; sync ~/.w/model.pt; echo ready
        await rclone; {RCLONE} copy ~/.w {REMOTE}/writers/$HOSTNAME; echo copied $(date +%s)
        await mlops; mv ~/.w/model.pt outputs
    """
    return [ada.json("run", "-d", "--cpus=0.05", "--time=1h", IMAGE, "sh", "-ec", script) for _ in range(WRITERS)]


def selector(runs: list[dict[str, str]]) -> str:
    return f"-l 'mlops/id in ({','.join(run['id'] for run in runs)})'"


def until_all_say(ada: Member, runs: list[dict[str, str]], word: str) -> list[str]:
    """Returns the lines that begin with the word."""

    def lines() -> list[str]:
        logs = ada.lab.kubectl(f"-n apps logs {selector(runs)} --all-containers --ignore-errors")
        return [line for line in logs.splitlines() if line.startswith(word)]

    wait_for(lambda: len(lines()) == WRITERS, 1800, 10)
    return lines()


def release(ada: Member, runs: list[dict[str, str]], step: str) -> int:
    """Lets all writers begin a step in the same second, and returns that when it has come."""
    at_rest(30)
    start = int(time.time()) + 20
    for pod in ada.lab.kubectl(f"-n apps get pods {selector(runs)} -o name").split():
        ada.lab.kubectl(f"-n apps exec {pod} -c program -- sh -c 'echo {start} >/tmp/{step}'")
    time.sleep(max(start - time.time(), 0))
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


def compare(ada: Member, runs: list[dict[str, str]]) -> Part:
    until_all_say(ada, runs, "ready")
    start = release(ada, runs, "rclone")
    with observed(ada, runs[0]["run"]) as rclone:
        rclone.seconds = max(int(line.split()[1]) for line in until_all_say(ada, runs, "copied")) - start
    print(rclone.row("rclone"), flush=True)
    start = release(ada, runs, "mlops")
    with observed(ada, runs[0]["run"]) as ours:
        listings = (f'{CURL} "{API}/mlflow-artifacts/artifacts?path={run["artifacts"]}/outputs"' for run in runs)
        ada.shell("; ".join(f"until {each} | grep model.pt; do sleep 1; done" for each in listings), timeout=1800)
        ours.seconds = time.time() - start
    ratio = rclone.seconds / ours.seconds
    slowest = max(ours.latencies)
    lines = [
        "| writers | all stored, s | metric, median s | slowest s | Garage, CPU s | MLflow, CPU s |",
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
    settings = {"workbench": {"enabled": True}, "monitoring": {"enabled": False}}
    with tempfile.TemporaryDirectory() as folder, ml_platform(Path(folder), **settings) as lab:
        if not running_lab():
            lab("--lab", "mirror", "build", "--with", "ml-backup", timeout=3000)
        ada = Member.logged_in(lab, "bench")
        runs = start_writers(ada, mebibytes)
        try:
            lines, is_within_bounds = compare(ada, runs)
            nodes = ", ".join(sorted(ada.nodes_of("'app.kubernetes.io/name in (garage,garage-single)'")))
            about = (
                f"Garage on {nodes}, and {WRITERS} pods with {mebibytes} MiB each; once. rclone has its "
                "defaults. `mlops` is timed from the end of the programs until MLflow lists all their files."
            )
            publish("writers", "Eight writers at once", [about, "", *lines])
        finally:
            clean_up(ada, runs)
    return int(not is_within_bounds)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
