"""The versions that run in a lab, for the record of passes: asked from the cluster, not taken from cluster.yaml."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from instances import ssh_to, state_of

from mlops_infra.mirror import default_directory

_NODES = "{range .items[*]}kubelet:{..kubeletVersion} {..containerRuntimeVersion} {end}"
_PODS = "{.items[*].status.containerStatuses[?(@.started==true)].image}"
_KUBECTL = "kubectl --kubeconfig /etc/kubernetes/admin.conf --request-timeout 5s"
_QUERY = f"{_KUBECTL} get nodes -o 'jsonpath={_NODES}' && {_KUBECTL} get pods -A -o 'jsonpath={_PODS}'"

instances: set[str] = set()
"""The labs in which the tests have run a command."""
_seen: list[set[str]] = []
"""One set while a test is being watched, else none."""


@contextmanager
def watching() -> Iterator[set[str]]:
    """Yields a set that gets what runs when the block ends, and before each `lab reset` and `lab down` in it."""
    _seen.append(set())
    try:
        yield _seen[0]
        for instance in instances:
            note(instance)
    finally:
        _seen.clear()


def note(instance: str) -> None:
    """Notes what runs in a lab, if a test is being watched. A lab without a working cluster adds nothing."""
    state = state_of(instance) / "lab.json"
    if not _seen or not state.exists():
        return
    nodes = [host["name"] for host in json.loads(state.read_text())["twin"]["hosts"] if "lb" not in host["name"]]
    # The masters come first, and one of them may have lost its power.
    for master in nodes[:2]:
        command = ssh_to(instance, master, _QUERY)
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
        except subprocess.TimeoutExpired:
            continue
        if done.returncode == 0:
            _seen[0].update(name.replace("://", ":").rpartition("/")[2] for name in done.stdout.split())
            _seen[0].update(_source_of_mirror())
            return


def _source_of_mirror() -> list[str]:
    about = default_directory() / "mirror.json"
    return [f"mirror:{json.loads(about.read_text())['source']}"] if about.exists() else []
