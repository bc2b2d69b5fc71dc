"""The complete platform of the example cluster.yaml: installation, idle state, and faults.

python bench/whole_platform.py [--rounds N]

Measured are the installation on bare hosts until `smoke --full` passes, with the duration of each step; the memory of
each host; `up` without changes, with and without add-ons; and the time from a fault to its alert at a webhook, with the
short delays of the lab tests.

Memory is without the page cache. The rules wait a twentieth of their shipped time, and Prometheus scrapes every 10 s.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import time
from collections.abc import Callable
from typing import Any

from common import median, table
from fresh import journal_of, split_of
from own_lab import LB, MASTERS, WORKERS, Lab, bench_lab, without_addons
from readings import Fault, Memory, arrivals, memory_of, memory_table, waiting_times
from results import Part, measured, publish
from webhook import ADDRESS, PORT, Webhook
from weekly import Command, tried, wait_healthy

from mlops_infra.addons.monitoring.alert_rules import shipped_rules, with_delay
from mlops_infra.lab.cgroup import discover
from mlops_infra.phases.context import TEXTFILES

WHOLE, MORE = 4.0, 1.0
"""The bound for `up` without changes, and for the share of the add-ons, in seconds."""
PATIENCE = 180
"""The time until `smoke --full` must pass and all Prometheus targets must respond, in seconds."""
REST = 60
"""The pause between a healthy platform and the first measurement, in seconds."""
DELAY, INTERVAL = 0.05, "10s"
"""`monitoring.alert_delay` and the scrape interval, the same as in tests/lab/test_monitoring.py."""
FIRST, SECOND = 240.0, 120.0
"""The maximum time for the alerts of the simultaneous faults, and of the host without power, in seconds."""

NAME = "app.kubernetes.io/name"
KUBECTL = "kubectl --kubeconfig /etc/kubernetes/admin.conf"
CRASHES = f"""\
{KUBECTL} apply -f - >/dev/null <<'END'
apiVersion: v1
kind: Pod
metadata: {{name: crashes, namespace: default}}
spec:
  containers:
    - {{name: crashes, image: docker.io/library/busybox:1.36.1, command: ["/bin/sh", "-c", "exit 1"]}}
END
"""
METRIC = "mlops_infra_backup_last_success_timestamp_seconds"
MARKS = f"grep -l '^{METRIC} ' {TEXTFILES}/*.prom 2>/dev/null || :"
OLD = f"""\
for mark in $({MARKS}); do
  cp -p "$mark" "$mark.kept"
  cp -p "$mark" "$mark.new"
  sed "s/^{METRIC} .*/{METRIC} $(($(date +%s) - 172800))/" "$mark.kept" >"$mark.new"
  mv "$mark.new" "$mark"
done
"""
NEW = f'for kept in {TEXTFILES}/*.prom.kept; do [ ! -e "$kept" ] || mv "$kept" "${{kept%.kept}}"; done\n'


# ---- built -------------------------------------------------------------------------------------------------------


def built(lab: Lab) -> Part:
    """Installs the platform on bare hosts until `smoke --full` has passed."""
    lab.product("lab", "reset", "--yes")
    began, started = time.monotonic(), time.time()
    report = lab.product_json("--lab", "up", "--yes", "--no-smoke")
    up = time.monotonic() - began
    attempts, passed = [], False
    while not passed and time.monotonic() - began < up + PATIENCE:
        at = time.monotonic()
        answer = json.loads(lab.product("--lab", "--json", "smoke", "--full", ok=(0, 2)))
        passed = bool(answer["ok"])
        wrong = ", ".join(check["id"] for check in answer["checks"] if check["result"] == "failed")
        attempts.append(f"{time.monotonic() - at:.1f} s{f' (failed: {wrong})' if wrong else ''}")
    whole = time.monotonic() - began
    return [
        f"From bare hosts to a `smoke --full` that {'passed' if passed else 'DID NOT PASS'}: **{whole:.1f} s**. Of it "
        f"`up --no-smoke` {up:.1f} s, `smoke --full` {', then again '.join(attempts)}.",
        "",
        *split_of(journal_of(lab, report["run"]), started),
    ], passed


# ---- at rest -----------------------------------------------------------------------------------------------------


def healthy(lab: Lab) -> Part:
    """Waits until the platform is healthy, and reports remaining findings. The pause of REST seconds is for work after
    the installation: first scrapes, first compactions, garbage collection."""
    wait_healthy(lab)
    time.sleep(REST)
    return [], True


def memory(lab: Lab) -> Part:
    """The memory of each host with its pods, from its cgroup on this machine."""
    hierarchies = discover()
    found: dict[str, Memory] = {}
    for name in lab.names:
        for directory in hierarchies.directories(name):
            if (directory / "memory.stat").exists():
                own = directory / "memory.kmem.usage_in_bytes"
                kernel = int(own.read_text()) if own.exists() else 0
                found[name] = memory_of((directory / "memory.stat").read_text(), kernel)
    return ["Memory of the idle platform, from the cgroups of the hosts:", "", *memory_table(found)], len(found) == len(
        lab.names
    )


def whole(lab: Lab, rounds: int, found: dict[str, float]) -> Part:
    """`up` without changes on the complete platform; stores the median in `found`."""
    lines, found["whole"], idle = _nothing_to_do(lab, "the complete platform", rounds)
    summary = f"- the complete platform: {found['whole']:.2f} s (bound: at most {WHOLE:g} s)"
    return ["`up` with nothing to do:", "", *lines, summary], idle and found["whole"] <= WHOLE


def without(lab: Lab, rounds: int, found: dict[str, float]) -> Part:
    """The same after the add-ons were disabled."""
    lab.rewrite(without_addons)
    lab.product("--lab", "up", "--yes", "--no-smoke")
    lines, bare, idle = _nothing_to_do(lab, "without MetalLB, ingress, storage, metrics, monitoring", rounds)
    more = found["whole"] - bare
    return [*lines, f"- for the add-ons: {more:.2f} s (bound: at most {MORE:g} s)"], idle and more <= MORE


def _nothing_to_do(lab: Lab, name: str, rounds: int) -> tuple[list[str], float, bool]:
    """A table, the median, and whether there were no changes."""
    runs, answers = tried(lab, Command(("up", "--yes"), WHOLE, rounds))
    idle = all(answer["plan"]["empty"] for answer in answers)
    notes = [] if idle else ["- NOT VALID: there were changes"]
    return [table({name: runs}), "", *notes], median(runs), idle


# ---- when something breaks ---------------------------------------------------------------------------------------


def watched(document: Any) -> None:
    """Sets short delays, and a webhook receiver in this script."""
    where = f"http://{ADDRESS}:{PORT}/alerts"
    document["monitoring"]["alert_delay"] = DELAY
    document["monitoring"]["prometheus"]["scrape_interval"] = INTERVAL
    document["monitoring"]["receivers"] = [
        {"name": "hook", "severities": ["critical", "warning", "info"], "webhook": {"url": where}}
    ]


def wait_measured(lab: Lab) -> None:
    """Waits until all components of monitoring run and all targets respond."""
    end = time.monotonic() + PATIENCE
    while not (state := json.loads(lab.product("--lab", "--json", "monitoring", "status", ok=(0, 2))))["well"]:
        if time.monotonic() > end:
            silent = [target for target in state["targets"] or () if target["down"]]
            raise SystemExit(f"monitoring is not healthy after {PATIENCE} s: {state['parts']} {silent}")
        time.sleep(2)


def faults_of(lab: Lab) -> tuple[list[Fault], list[Fault]]:
    """The faults that can be caused together, and the one that must be separate: a node without power has no metrics.

    The full disk is on the load balancer: the kubelet of a worker would evict monitoring pods. The target that does not
    respond is the kubelet of a master that is not used for the backup fault.
    """
    marked = [name for name, text in lab.everywhere(MARKS, MASTERS).items() if text.strip()]
    if not marked:
        raise SystemExit("no master has the time of the last backup")
    silent = next((name for name in reversed(MASTERS) if name not in marked), MASTERS[-1])
    pods = json.loads(lab.root("master-1", f"{KUBECTL} -n monitoring get pods -o json"))["items"]
    busy = {p["spec"].get("nodeName") for p in pods if p["metadata"]["labels"].get(NAME) == "prometheus"}
    victim = next(name for name in WORKERS if name not in busy)

    def on(host: str, script: str) -> Callable[[], object]:
        return lambda: lab.root(host, script)

    def product(*words: str) -> Callable[[], object]:
        return lambda: lab.product(*words)

    def fault(name: str, alert: str, labels: dict[str, str], *hands: Callable[[], object]) -> Fault:
        return Fault(name, alert, labels, *hands)

    return [
        fault(
            "a pod that crashes repeatedly",
            "KubePodCrashLooping",
            {"pod": "crashes", "severity": "warning"},
            on("master-1", CRASHES),
            on("master-1", f"{KUBECTL} delete pod crashes --ignore-not-found --wait=false"),
        ),
        fault(
            f"a full disk ({LB})",
            "NodeFilesystemAlmostOutOfSpace",
            {"node": LB, "severity": "critical"},
            product("lab", "fail", "disk-full", LB),
            product("lab", "heal", LB),
        ),
        fault(
            f"a target that does not respond (the kubelet of {silent})",
            "TargetDown",
            {"job": "kubelet", "severity": "warning"},
            on(silent, "systemctl stop kubelet"),
            on(silent, "systemctl start kubelet"),
        ),
        fault(
            "an old backup (two days)",
            "BackupTooOld",
            {"severity": "warning"},
            lambda: lab.everywhere(OLD, MASTERS),
            lambda: lab.everywhere(NEW, MASTERS),
        ),
    ], [
        fault(
            f"a node without power ({victim})",
            "HostDown",
            {"node": victim, "severity": "critical"},
            product("lab", "fail", "power", victim),
            product("lab", "heal", victim),
        ),
    ]


def alerts(lab: Lab) -> Part:
    """The time from each fault until the webhook gets its alert."""
    lab.rewrite(watched)
    lab.product("--lab", "up", "--yes", "--no-smoke")
    lab.product("--lab", "backup", "etcd")
    wait_measured(lab)
    at_once, alone = faults_of(lab)
    kept = lab.directory / "alerts"
    kept.unlink(missing_ok=True)
    hook = Webhook.start(kept, os.environ)
    try:

        def has_come(fault: Fault) -> bool:
            return hook.has(fault.alert, **fault.labels)

        came = arrivals(at_once, has_come, FIRST)
        came |= arrivals(alone, has_come, SECOND)
    finally:
        hook.stop()
    shipped: dict[tuple[str, str], str] = {}
    for text in shipped_rules().values():
        shipped |= waiting_times(text)
    lines = [
        "| fault | alert | s until the webhook gets it | of it `for:` here | default `for:` |",
        "|---|---|---|---|---|",
    ]
    for fault in (*at_once, *alone):
        seconds, waits = came[fault.name], shipped[fault.alert, fault.labels["severity"]]
        delay = "NO ALERT" if seconds is None else f"{seconds:.1f}"
        lines.append(f"| {fault.name} | {fault.alert} | {delay} | {shortened(waits)} | {waits} |")
    return [
        f"From a fault to the webhook, with `alert_delay: {DELAY}` and `scrape_interval: {INTERVAL}` as in the lab's "
        "tests; the first four together, then the node. Measured from the start of the command that causes the fault:",
        "",
        *lines,
    ], None not in came.values()


def shortened(waits: str) -> str:
    """The delay that `up` writes into the rules."""
    return with_delay(f"  for: {waits}", DELAY).strip().removeprefix("for: ")


# ---- all of it ---------------------------------------------------------------------------------------------------


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=5, help="of `up` without changes (default: 5)")
    rounds = parser.parse_args().rounds
    found: dict[str, float] = {}
    with bench_lab() as lab:
        lab.ship()
        lines, missed = measured(
            {
                "bare hosts to `smoke --full`": lambda: built(lab),
                "a healthy platform": lambda: healthy(lab),
                "memory": lambda: memory(lab),
                "`up` with nothing to do": lambda: whole(lab, rounds, found),
                "`up` with nothing to do, without the add-ons": lambda: without(lab, rounds, found),
                "from a fault to the webhook": lambda: alerts(lab),
            }
        )
    publish("platform", "The complete platform of the example cluster.yaml", lines)
    print("\n".join(f"missed: {what}" for what in missed))
    return int(bool(missed))


if __name__ == "__main__":
    sys.exit(main())
