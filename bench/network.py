"""TCP throughput and CPU time from pod to pod with each `network.backend`, beside host to host.

python bench/network.py        exit 1: a backend without the tunnel has less than 0.9 times the throughput of the hosts

The lab's cables have no speed limit, so the cores are the limit. The shares vary by about 0.06 between runs.
"""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path
from statistics import median

import common  # noqa: F401 - it puts the tests' helpers on the path
from addon_site import three_hosts
from failure_site import configure
from load import KUBECTL
from own_lab import Lab, bench_lab
from results import publish

SECONDS, ROUNDS, LEAST_SHARE = 1, 21, 0.9
RECEIVER = """
import socket
server, space = socket.create_server(("", 5201)), bytearray(2**20)
while True:
    with server.accept()[0] as peer:
        while peer.recv_into(space): pass
"""
SENDER = f"""
import socket, sys, time
peer, block, sent, began = socket.create_connection((sys.argv[1], 5201)), bytes(2**20), 0, time.monotonic()
while time.monotonic() - began < {SECONDS}:
    peer.sendall(block)
    sent += len(block)
print(sent)
"""


def start_pods(lab: Lab) -> None:
    for kind in ("hosts", "pods"):
        for number in (1, 2):
            program = {"name": "tcp", "image": "python:3.13-slim", "command": ["python3", "-c", RECEIVER]}
            spec = {"nodeName": f"worker-{number}", "hostNetwork": kind == "hosts", "containers": [program]}
            pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"{kind}-{number}"}, "spec": spec}
            lab.root("master-1", f"{KUBECTL} apply -f - <<'END'\n{json.dumps(pod)}\nEND")
    lab.root("master-1", f"{KUBECTL} wait --for=condition=Ready pod --all --timeout=120s; sleep 5")


def busy_seconds() -> float:
    user, nice, system, _, _, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


def measure(lab: Lab, kind: str) -> tuple[float, float]:
    """Gbit/s, and seconds of CPU time of the whole machine for 10 GB."""
    address = lab.root("master-1", f"{KUBECTL} get pod {kind}-2 -o jsonpath={{.status.podIP}}")
    before = busy_seconds()
    sent = int(lab.root("master-1", f"{KUBECTL} exec {kind}-1 -- python3 -c '{SENDER}' {address}"))
    return sent * 8 / SECONDS / 1e9, (busy_seconds() - before) / sent * 1e10


def main() -> int:
    lines, reached = ["| backend | pod to pod | host to host | ratio |", "|---|---|---|---|"], True

    with bench_lab(change=three_hosts) as lab:
        for backend in ("vxlan", "vxlan-direct", "host-gw"):
            if backend == "host-gw":
                lab.product("lab", "reset", "--yes")
            configure(lab.config, network={"backend": backend})
            lab.product("--lab", "up", "--yes")
            start_pods(lab)
            lab.product("--lab", "doctor", "--only", "net,cni,plan")
            routes = lab.root("worker-1", "ip route")
            if ("flannel.1" in routes) != (backend == "vxlan"):
                raise SystemExit(f"{backend} has the wrong routes:\n{routes}")
            rounds = [(measure(lab, "pods"), measure(lab, "hosts")) for _ in range(ROUNDS)]
            pods, hosts = ([median(one[side][n] for one in rounds) for n in (0, 1)] for side in (0, 1))
            share = median(of_pods[0] / of_hosts[0] for of_pods, of_hosts in rounds)
            cells = (f"{speed:.1f} Gbit/s, {cpu:.1f} s" for speed, cpu in (pods, hosts))
            lines.append(f"| {backend} | {' | '.join(cells)} | {share:.2f} |")
            reached &= backend == "vxlan" or share >= LEAST_SHARE
    method = (
        f"One TCP stream between two workers; CPU time for 10 GB. Medians of {ROUNDS} pairs of runs of {SECONDS} s."
    )
    publish("network", "The pod network", [method, "", *lines, "", f"Bound without the tunnel: {LEAST_SHARE}."])
    return int(not reached)


if __name__ == "__main__":
    sys.exit(main())
