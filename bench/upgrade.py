"""Kubernetes on the reference platform: `upgrade apply`, and one minor release typed by hand.

python bench/upgrade.py             1.31 to 1.32
python bench/upgrade.py all         and then to the newest release

By hand means the commands of kubeadm's upgrade guide, one node after the other, without a pause between them. Packages
and images of the first release are on the hosts before each clock starts. During `upgrade apply` 20 new connections a
second reach the API and a website behind an Ingress through HAProxy. Exit 1: one failed, or the bound was missed.

The time includes the final `up`, but not the backup and the smoke test.
"""

from __future__ import annotations

import sys
import time

import common  # noqa: F401 - it puts the tests' helpers on the path
from load import KUBECTL, Load, deploy_website, only_ingress
from own_lab import LB, MASTERS, NODES, Lab, bench_lab
from platform_lab import STOPS, UPGRADES
from results import publish

FIRST = UPGRADES[0]
SHARE = 0.5
"""The bound: the time of `upgrade apply` as a share of the time by hand, for the first release."""
INSTALL = "DEBIAN_FRONTEND=noninteractive apt-get install -qy --allow-change-held-packages"
PREPARE = f"""\
apt-get update -q
{INSTALL} --download-only kubeadm='{FIRST}-*' kubelet='{FIRST}-*' kubectl='{FIRST}-*'
{INSTALL} kubeadm='{FIRST}-*'
kubeadm config images list --kubernetes-version v{FIRST} | xargs -n 1 crictl pull
"""


def prepared(lab: Lab) -> None:
    """A new platform with a website, and the packages and images of the first release on its nodes."""
    lab.ensure_platform()
    deploy_website(lab)
    lab.everywhere(PREPARE, NODES)


def by_hand(lab: Lab) -> float:
    """Seconds for all nodes."""
    began = time.monotonic()
    for node in NODES:
        what = f"apply --yes v{FIRST}" if node == MASTERS[0] else "node"
        lab.root(node, f"kubeadm upgrade {what} --ignore-preflight-errors=all")
        lab.root(MASTERS[0], f"{KUBECTL} drain {node} --ignore-daemonsets --delete-emptydir-data --timeout=300s")
        lab.root(
            node,
            f"{INSTALL} kubelet='{FIRST}-*' kubectl='{FIRST}-*'\nsystemctl daemon-reload\nsystemctl restart kubelet\n",
        )
        # The API server of the first master may just be starting again.
        lab.root(MASTERS[0], f"until {KUBECTL} uncordon {node}; do sleep 1; done")
        lab.root(MASTERS[0], f"{KUBECTL} wait --for=condition=Ready node/{node} --timeout=300s")
    return time.monotonic() - began


def main() -> int:
    stops = STOPS if sys.argv[1:] == ["all"] else STOPS[:1]
    to, ours = stops[-1], {}
    with bench_lab() as lab:
        lab.rewrite(only_ingress)
        for version in UPGRADES[: UPGRADES.index(to) + 1]:
            lab.product("--lab", "mirror", "build", "--kubernetes", version)
        prepared(lab)
        with Load(lab, lab.twin.host(LB).address) as load:
            for stop in stops:
                ours |= lab.product_json("--lab", "upgrade", "apply", "--to", stop, "--yes")["finished"]
        print(ours, *load.lines("`upgrade apply`"), sep="\n", flush=True)
        lab.product("lab", "reset", "--yes")
        prepared(lab)
        hand = by_hand(lab)
    first = ours[FIRST]
    lines = [
        "| way | seconds | share |",
        "|---|---|---|",
        f"| `upgrade apply`, with the `up` at its end | {first:.0f} | {first / hand:.2f} |",
        f"| by hand | {hand:.0f} | 1 |",
        "",
        *(f"- then to {version}: {seconds:.0f} s" for version, seconds in ours.items() if version != FIRST),
        *load.lines("the whole command"),
    ]
    publish("upgrade", f"Kubernetes 1.31 to {to} on three masters and three workers", lines)
    return int(bool(load.failed) or first > SHARE * hand)


if __name__ == "__main__":
    sys.exit(main())
