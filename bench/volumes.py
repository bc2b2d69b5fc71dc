"""`backup volumes` beside plain restic: the first backup of the same data, to the same destination by SFTP.

python bench/volumes.py        exit 1: it took more than 1.2 times as long
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable

import common  # noqa: F401 - it puts the tests' helpers on the path
from failure_site import LB, configure, database, vault
from load import KUBECTL
from own_lab import Lab, bench_lab
from results import publish

MOST_SHARE = 1.2
RANDOM = "openssl enc -aes-128-ctr -pbkdf2 -pass pass:$$ </dev/zero 2>/dev/null | head -c"
DATA = {
    "1 GiB": f"{RANDOM} 1G | split -b 256M",
    "100,000 files of 4 KiB": f"{RANDOM} {4096 * 100_000} | split -a 4 -b 4096",
    "10 GiB": f"{RANDOM} 10G | split -b 256M",
}
PLAIN = f"""\
export RESTIC_PASSWORD=plain RESTIC_REPOSITORY=sftp:vault:/srv/vault/plain
set -- -o 'sftp.command=ssh -i /root/key -o StrictHostKeyChecking=accept-new root@{LB} -s sftp'
restic "$@" init && restic "$@" backup -q {{0}} && restic "$@" forget -q --keep-last 14 --prune
"""
PEAK = "for p in $(pgrep -x restic); do awk '/^VmHWM/ { print $2 }' /proc/$p/status; done"


def measure(lab: Lab, node: str, work: Callable[[], object]) -> tuple[float, int]:
    """Seconds, and restic's peak memory in MiB."""
    lab.root("lb-1", "rm -rf /srv/vault; sync")
    lab.root(node, "rm -rf /var/cache/mlops-infra/restic /root/.cache/restic /root/ended; sync")
    peaks: list[str] = []
    watch = f"until [ -e /root/ended ]; do {PEAK}; sleep 0.5; done 2>/dev/null; :"
    watcher = threading.Thread(target=lambda: peaks.extend(lab.root(node, watch).split()))
    watcher.start()
    began = time.monotonic()
    try:
        work()
        seconds = time.monotonic() - began
    finally:
        lab.root(node, "touch /root/ended")
        watcher.join()
    return seconds, max(map(int, peaks)) // 1024


def main() -> int:
    lines, reached = ["| data | `backup volumes` | plain restic | ratio |", "|---|---|---|---|"], True
    with bench_lab() as lab:
        chosen = {"enabled": True, "claims": ["shop/data-large-0"]}
        storage = {"class": "local-path"}
        configure(lab.config, storage=storage, backup={"copies": [vault(lab.root)], "volumes": chosen})
        lab.product("lab", "up", "--install", "--yes")
        lab.ensure_platform()
        lab.root("master-1", database("large"))
        node = lab.root("master-1", f"{KUBECTL} -n shop get pod large-0 -o jsonpath={{.spec.nodeName}}")
        path = lab.root(node, "echo /var/lib/mlops-infra/volumes/*_shop_data-large-0").strip()
        lab.root(node, f"umask 077; cat >/root/key <<'END'\n{lab.key.read_text()}END\n")
        for name, fill in DATA.items():
            lab.root(node, f"cd {path}; find . -type f -delete; {fill}")
            plain = measure(lab, node, lambda: lab.root(node, PLAIN.format(path)))
            ours = measure(lab, node, lambda: lab.product("--lab", "backup", "volumes"))
            cells = (f"{seconds:.0f} s and {memory} MiB" for seconds, memory in (ours, plain))
            lines.append(f"| {name} | {' | '.join(cells)} | {ours[0] / plain[0]:.2f}× |")
            reached &= ours[0] <= MOST_SHARE * plain[0]
            print(lines[-1], flush=True)
        lines += ["", f"{lab.root(node, 'restic version').strip()}. The memory is restic's peak, on the node."]
        lab.root("master-1", f"{KUBECTL} -n shop delete statefulset/large pvc/data-large-0")
        lab.root("lb-1", "rm -rf /srv/vault")
    publish("volumes", "Backups of volumes", lines)
    return int(not reached)


if __name__ == "__main__":
    sys.exit(main())
