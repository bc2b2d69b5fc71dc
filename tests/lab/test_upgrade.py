"""Upgrades the platform, with workloads in use: to the next release after a run that was killed, then to the newest."""

from __future__ import annotations

import json
import logging
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Any

import pytest
from platform_lab import INSTANCE, STOPS, UPGRADES, WEBSITE, PlatformLab, wait_for, website

from mlops_infra.lab.poll import READABLE
from mlops_infra.model.releases.upgrade_path import upgrade_path

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(12000),
    pytest.mark.covers(
        "app/upgrade", "operations/upgrade.py", "phases/lifecycle/upgrade.py", "templates/upgrade", "model/releases"
    ),
]

BALANCER = "10.110.190.21"
MASTERS = ("master-1", "master-2", "master-3")
CONTROL_PLANE = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
WEB = f"""
{website(replicas=3, grace=10)}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{name: web}}
spec: {{minAvailable: 2, selector: {{matchLabels: {{app: web}}}}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: data}}
spec:
  serviceName: data
  selector: {{matchLabels: {{app: data}}}}
  template:
    metadata: {{labels: {{app: data}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: data
          image: docker.io/library/python:3.13-slim
          command: [python3, -c, "import time; time.sleep(1e6)"]
          volumeMounts: [{{name: data, mountPath: /data}}]
  volumeClaimTemplates:
    - metadata: {{name: data}}
      spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 10Mi}}}}}}
"""


def polling(url: str, rate: int) -> subprocess.Popen[str]:
    """`rate` new connections a second from a client of the lab's network, until it is terminated."""
    poll = [sys.executable, "-m", "mlops_infra.lab.poll", "10000", str(rate), "10", BALANCER, url]
    return subprocess.Popen(["ip", "netns", "exec", f"lab{INSTANCE}-net", *poll], stdout=subprocess.PIPE, text=True)


def report(child: subprocess.Popen[str]) -> dict[str, Any]:
    child.terminate()
    answer: dict[str, Any] = json.loads(child.communicate(timeout=30)[0])
    return answer


@pytest.fixture(scope="module")
def busy(platform: PlatformLab) -> Iterator[PlatformLab]:
    """The platform with a website behind an Ingress, and a database with a file on its volume."""
    platform.on("master-1", f"kubectl --kubeconfig /etc/kubernetes/admin.conf apply -f - <<'END'\n{WEB}\nEND\n")
    platform.kubectl("rollout status deployment/web --timeout=120s")
    platform.kubectl("rollout status statefulset/data --timeout=120s")
    platform.kubectl("""exec data-0 -- python3 -c 'open("/data/file", "w").write("kept")'""")
    yield platform
    platform.kubectl("delete ingress,service,pdb,deployment web")
    platform.kubectl("delete statefulset data")
    platform.kubectl("delete pvc data-data-0")


def test_upgrade_continues_after_a_killed_run_and_nobody_notices(busy: PlatformLab) -> None:
    began = 0

    def killed() -> None:
        nonlocal began
        # At this moment a master gets the new API server, and nobody has written down that an upgrade began.
        busy.killed(
            "upgrade", "apply", "--to", UPGRADES[0], when=lambda lines: _started(lines, "upgrade-kubeadm-master-")
        )
        # Not earlier: while four hosts unpack images on two cores, a controller can lose its lease and restart.
        began = int(time.time()) - 1
        assert busy.json("upgrade", "status", rc=2)["unfinished"] == UPGRADES[0]

    _upgrade(busy, UPGRADES[:1], killed, rate=5)
    _assert_starts(busy, began, dict.fromkeys(CONTROL_PLANE, 1))


def test_upgrades_go_on_to_the_newest_release(busy: PlatformLab) -> None:
    began = int(time.time())
    for start, stop in pairwise(STOPS):
        _upgrade(busy, upgrade_path(start, stop))
    # Without the controllers, which can lose their lease while images are unpacked.
    _assert_starts(busy, began, dict.fromkeys(("etcd", "kube-apiserver"), len(UPGRADES) - 1))
    assert not busy.json("upgrade", "plan")["components"], "containerd and the add-ons have followed"
    wait_for(lambda: busy.run("--lab", "doctor").returncode == 0, timeout=240, every=3)


def test_a_backup_of_the_newest_release_is_complete_and_can_be_restored(busy: PlatformLab) -> None:
    made = busy.json("backup", "etcd")
    files = {one["path"] for one in busy.json("backup", "show")["files"]}
    assert f"hosts/{made['host']}/var/lib/kubelet/instance-config.yaml" in files
    assert busy.json("backup", "drill")["ok"]


def _assert_starts(platform: PlatformLab, since: int, expected: dict[str, int]) -> None:
    """How often each master has started these containers, by the log of containerd 1 or 2."""
    for master in MASTERS:
        log = platform.on(master, f"journalctl -u containerd -q -o cat --since @{since}")
        names = re.findall(r'for container (?:&ContainerMetadata\{Name:|name:\\")([a-z-]+)', log)
        assert {name: names.count(name) for name in expected} == expected, f"{master} restarted something twice"


def _upgrade(
    platform: PlatformLab, path: tuple[str, ...], first: Callable[[], None] = lambda: None, *, rate: int = 10
) -> None:
    """Upgrades to the last release of `path`, after `first`. Asserts that users lost nothing, and logs figures.

    `rate`: requests a second, to the API and to the website each.
    """
    to = ("--to", path[-1])
    # Other tests may have left a pod that is just starting again.
    wait_for(lambda: not platform.json("upgrade", "plan", *to, rc=2)["obstacles"], timeout=180)
    assert platform.json("upgrade", "plan", *to, rc=2)["path"] == [*path]
    api, web = polling(f"https://api:6443{READABLE}", rate), polling(f"http://{WEBSITE}/", rate)
    try:
        _once_healthy(first)
        done = _once_healthy(lambda: platform.json("upgrade", "apply", *to, "--yes", timeout=1800 * len(path)))
    finally:
        seen = {"api": report(api), "web": report(web)}
    # pytest -rA shows it, for the figures in docs/how-to/upgrade.md.
    counts = {name: {k: v for k, v in found.items() if k != "slow"} for name, found in seen.items()}
    logging.getLogger(__name__).warning(json.dumps({"finished": done["finished"], **counts}))
    assert list(done["finished"]) == [*path]
    assert done["smoke"]["ok"]
    nodes = json.loads(platform.kubectl("get nodes -o json"))["items"]
    assert {n["status"]["nodeInfo"]["kubeletVersion"] for n in nodes} == {f"v{path[-1]}"}
    assert not [n for n in nodes if n["spec"].get("unschedulable")]
    assert "kept" in platform.kubectl("""exec data-0 -- python3 -c 'print(open("/data/file").read())'""")
    for name, found in seen.items():
        assert found["requests"] > 500
        # No API server responds while etcd changes its leader. That takes a moment, or some seconds on a busy machine.
        assert len(found["failed"]) + len(found["unready"]) < found["requests"] / 100, f"{name}: {found}"
    wait_for(lambda: platform.run("--lab", "plan").returncode == 0, timeout=180)
    assert not platform.json("upgrade", "status")["unfinished"]


def _once_healthy(upgrade: Callable[[], Any]) -> Any:
    """On a busy machine an API server is not ready now and then, and the upgrade rightly refuses to start."""
    for _ in range(4):
        try:
            return upgrade()
        except AssertionError as error:
            if "Nothing was upgraded" not in str(error) and "no majority while" not in str(error):
                raise
        time.sleep(15)
    return upgrade()


def _started(lines: list[dict[str, Any]], operation: str) -> bool:
    return any(line.get("operation", "").startswith(operation) for line in lines)
