"""Machines are updated, rebooted and replaced, while 20 new connections a second reach the API and an Ingress.

python bench/machines.py        exit 1: a request failed, or a bound was missed

Seven hosts: two load balancers with a shared address, three masters, two workers. A single load balancer cannot reboot
unnoticed. By hand means drain, update, reboot and the wait until the host is healthy, under the same load.

The two ways cannot run in turns, and the machine's speed varies, so the figures do not show that either is faster.
"""

from __future__ import annotations

import os
import sys
import time
from typing import Any

import common  # noqa: F401 - it puts the tests' helpers on the path
from fresh import OFF
from load import KUBECTL, Load, deploy_website, only_ingress
from own_lab import MASTERS, Lab, bench_lab
from platform_lab import PlatformLab, wait_for
from results import Part, measured, publish
from updates import updates_for

from mlops_infra.doctor.check import list_containers

VIP, BALANCERS = "10.110.190.20", ("lb-1", "lb-2")
MOST_SHARE, MOST_SECONDS = 1.3, 60
BOOT = "cat /proc/sys/kernel/random/boot_id"


def two_balancers(document: Any) -> None:
    only_ingress(document)
    document["hosts"]["lb"].append({"name": "lb-2", "address": document["hosts"]["workers"].pop()["address"]})
    document["lb"]["vip"] = {"address": VIP, "interface": "eth0"}


def by_hand(lab: Lab, host: str) -> float:
    """Seconds for one host."""
    by, address = next(name for name in MASTERS if name != host), lab.twin.host(host).address
    old, began = lab.root(host, BOOT), time.monotonic()
    if host not in BALANCERS:
        lab.root(by, f"{KUBECTL} drain {host} --ignore-daemonsets --delete-emptydir-data --timeout=300s")
    lab.root(host, "apt-get -q update && DEBIAN_FRONTEND=noninteractive apt-get -qy upgrade </dev/null")
    if host in MASTERS:  # otherwise systemd waits 90 s for it
        lab.root(host, f"systemctl stop kubelet; {list_containers('kube-apiserver')} | xargs crictl stop --timeout 3")
    lab.root(host, "systemctl reboot", check=False)
    wait_for(lambda: lab.root(host, BOOT, check=False) not in ("", old), 600, 1)
    url = f"http://{address}:32624/healthz" if "worker" in host else f"https://{address}:6443/readyz"
    lab.root(by, f"timeout 300 sh -c 'until curl -skf -m 2 {url}; do sleep 1; done'")
    if host not in BALANCERS:
        wait, boot = f"{KUBECTL} wait node/{host} --timeout=300s --for", lab.root(host, BOOT).strip()
        lab.root(by, f"{wait}=jsonpath={{.status.nodeInfo.bootID}}={boot} && {wait}=condition=Ready")
        lab.root(by, f"{KUBECTL} uncordon {host}")
    return time.monotonic() - began


def spread(lab: Lab) -> None:
    """Both ways start alike: drains leave all pods on one worker."""
    for verb in ("restart", "status"):
        for namespace in ("kube-system", "ingress-nginx", "default"):
            lab.root(MASTERS[0], f"{KUBECTL} -n {namespace} rollout {verb} deployment")
    wait_for(lambda: "Terminating" not in lab.root(MASTERS[0], f"{KUBECTL} get pods -A"), every=2)


def patch(lab: Lab) -> Part:
    platform = PlatformLab(lab.config, os.environ["MLOPS_INFRA_LAB_INSTANCE"])
    with updates_for(platform, dict.fromkeys(lab.names, "lab-library")) as updates:
        updates.publish()
        spread(lab)
        with Load(lab, VIP) as ours:
            done = lab.product_json("--lab", "hosts", "patch", "--yes")
        print(*ours.lines("`hosts patch`"), sep="\n", flush=True)
        assert set(done["rebooted"]) == set(lab.names)
        updates.publish()
        spread(lab)
        with Load(lab, VIP) as theirs:
            hand = {host: by_hand(lab, host) for host in lab.names}
    share, each = ours.seconds / sum(hand.values()), ", ".join(f"{host} {took:.0f}" for host, took in hand.items())
    lines = [
        *ours.lines(f"`hosts patch` with seven reboots, {share:.2f}× of by hand (bound {MOST_SHARE})"),
        theirs.lines(f"by hand ({each} s)")[0],
    ]
    return lines, share <= MOST_SHARE and not ours.failed


def replace_masters(lab: Lab) -> Part:
    lines, reached = [], True
    for name in MASTERS:
        # The new machine is the old one after its power cut, with nothing left but packages and images.
        lab.root(name, "systemctl disable kubelet")
        lab.product("lab", "fail", "power", name)
        lab.product("lab", "heal", name)
        lab.root(name, OFF)
        with Load(lab, VIP) as load:
            lab.product("--lab", "masters", "replace", name, "--yes")
        lines += load.lines(f"`masters replace {name}` (bound {MOST_SECONDS} s)")
        reached &= load.seconds <= MOST_SECONDS and not load.failed
    return lines, reached


def replace_balancer(lab: Lab) -> Part:
    """The load starts after the machine went silent: connections that are open at that moment cannot be saved."""
    name = next(one for one in BALANCERS if lab.root(one, f"ip -o address show to {VIP}"))
    lab.product("lab", "fail", "cable", name)
    with Load(lab, VIP) as load:
        lab.product("lab", "reset", name, "--yes")
        lab.ensure_platform()
    return load.lines("the load balancer with the address is lost, `up` installs a new one"), not load.failed


def main() -> int:
    with bench_lab(change=two_balancers) as lab:
        lab.ensure_platform()
        lab.everywhere("apt-get -qy install nftables", BALANCERS)  # as on a standard installation
        deploy_website(lab)
        parts = (patch, replace_masters, replace_balancer)
        lines, missed = measured({part.__name__: lambda part=part: part(lab) for part in parts})
    publish("machines", "Updates, reboots and new machines", lines)
    return int(bool(missed))


if __name__ == "__main__":
    sys.exit(main())
