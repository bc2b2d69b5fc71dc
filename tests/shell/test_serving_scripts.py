"""The scripts that drain a node and give it back, with a stand-in for kubectl that keeps one Node."""

from __future__ import annotations

import json
import os
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from mlops_infra.core import Operation, scaled
from mlops_infra.operations.service import Drain, Reason, ServingNode

KUBECTL = r"""#!/usr/bin/env python3
import json, os, re, sys
path = os.environ["ROOT"] + "/node.json"
node, words = json.load(open(path)), [w for w in sys.argv[1:] if not w.startswith("--request-timeout")]
while "--kubeconfig" in words or "--server" in words:
    at = words.index("--kubeconfig" if "--kubeconfig" in words else "--server")
    if words[at] == "--server":
        node["asked"].append(words[at + 1])
    del words[at : at + 2]
marks = node["annotations"]
code = 0
if words[0] == "-n":
    print(f"{words[1]}/{words[4]} belongs to StatefulSet web" if words[5:] else "")
elif words[:2] == ["get", "pods"]:
    print(node["ending"] if "deletionTimestamp" in words[-1] else node["pods"])
elif words[:2] == ["get", "node"]:
    wanted = words[-1]
    if "annotations" in wanted:
        print(marks.get(re.search(r"annotations\.([^}]*)}", wanted)[1], ""), end="")
    elif "unschedulable" in wanted:
        print("true" if node["cordoned"] else "", end="")
    elif "bootID" in wanted:
        print(node["ready"] + node["boot"], end="")
    else:
        print(node["ready"], end="")
elif words[0] == "annotate":
    for word in words[words.index("node") + 2 :]:
        if word.endswith("-") and "=" not in word:
            marks.pop(word[:-1], None)
        else:
            key, _, value = word.partition("=")
            marks[key] = value
elif words[0] in ("cordon", "uncordon"):
    node["cordoned"] = words[0] == "cordon"
elif words[0] == "drain" and node.get("kubelet_is_mute") and not any("--skip-wait" in word for word in words):
    print('error when waiting for pod "web-0" in namespace "shop" to terminate', file=sys.stderr)
    code = 1
elif words[0] == "drain" and node["blocked"] and "--timeout=1830s" not in words:
    print('error when evicting pods/"web-0" -n "shop": Cannot evict pod', file=sys.stderr)
    code = 1
json.dump(node, open(path, "w"))
sys.exit(code)
"""
NODE = ServingNode("w1", "https://10.0.0.11:6443", Reason.MAINTENANCE)


class Cluster:
    def __init__(self, root: Path) -> None:
        self.root = root
        (root / "kubectl").write_text(KUBECTL)
        (root / "kubectl").chmod(0o755)
        self.set(
            annotations={},
            cordoned=False,
            ready="True",
            blocked=False,
            asked=[],
            pods="shop/web-0 StatefulSet Always",
            ending="shop/web-0 StatefulSet ",
        )

    def set(self, **parts: object) -> None:
        before = json.loads((self.root / "node.json").read_text()) if (self.root / "node.json").exists() else {}
        (self.root / "node.json").write_text(json.dumps({**before, **parts}))

    def __getitem__(self, part: str) -> object:
        return json.loads((self.root / "node.json").read_text())[part]

    def run(self, operation: Operation) -> subprocess.CompletedProcess[str]:
        text = operation.script({}).text.replace(scaled(240), "1").replace(scaled(120), "1")
        environment = {"PATH": f"{self.root}:{os.environ['PATH']}", "ROOT": str(self.root)}
        return subprocess.run(
            ["sh", "-s"],
            input=f"set -eu\n{text}",
            capture_output=True,
            text=True,
            env=environment,
            check=False,
            timeout=60,
        )


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path)


def test_maintenance_begins_with_a_drain_and_survives_what_returns_other_nodes(cluster: Cluster) -> None:
    assert cluster.run(NODE.drain()).returncode == 0
    marks = cluster["annotations"]
    assert isinstance(marks, dict)
    assert marks.keys() == {"mlops-infra/cordoned", "mlops-infra/drained", "mlops-infra/maintenance"}
    assert marks["mlops-infra/maintenance"].startswith("20")
    cluster.set(annotations={**marks, "mlops-infra/upgrade": "1.32.13"})
    assert cluster.run(replace(NODE, reason=Reason.UPGRADE).give_back()).returncode == 0
    assert (cluster["annotations"], cluster["cordoned"]) == (marks, True)


def test_a_drain_that_is_blocked_leaves_the_node_as_it_was(cluster: Cluster) -> None:
    cluster.set(blocked=True)
    done = cluster.run(NODE.drain())
    assert done.returncode == 1
    assert "shop/web-0 belongs to StatefulSet web" in done.stdout
    assert (cluster["annotations"], cluster["cordoned"]) == ({}, False)


def test_a_node_returns_only_when_it_is_well(cluster: Cluster) -> None:
    cluster.run(NODE.drain())
    cluster.set(ready="Unknown")
    done = cluster.run(NODE.give_back("https://10.0.0.12:6443"))
    assert (done.returncode, cluster["cordoned"]) == (1, True)
    assert "the kubelet of w1 is not Ready: it stays out of service" in done.stdout
    cluster.set(ready="True", asked=[])
    assert cluster.run(NODE.give_back("https://10.0.0.12:6443")).returncode == 0
    assert (cluster["annotations"], cluster["cordoned"]) == ({}, False)
    assert "https://10.0.0.12:6443" in str(cluster["asked"])


@pytest.mark.parametrize(
    ("ready", "boot", "returns"),
    [("True", "first", False), ("False", "second", False), ("True", "second", True), ("True", "third", True)],
)
def test_a_rebooted_node_returns_when_it_is_ready_in_any_later_boot(cluster, ready, boot, returns):
    cluster.run(NODE.drain())
    cluster.set(ready=ready, boot=boot)
    done = cluster.run(NODE.give_back(ended_boot="first"))
    assert (done.returncode == 0, cluster["cordoned"]) == (returns, not returns)


def test_a_job_that_started_just_before_the_cordon_is_not_evicted(cluster):
    cluster.set(pods="shop/web-0 StatefulSet Always\nml/bare  Never\nml/train-x7 Job Never")
    done = cluster.run(NODE.drain())
    assert (done.returncode, cluster["annotations"], cluster["cordoned"]) == (1, {}, False)
    assert done.stdout.endswith(": ml/train-x7\n")
    assert cluster.run(replace(NODE, how=Drain(evicts_jobs=True)).drain()).returncode == 0


def test_only_the_named_launchers_are_evicted_without_the_option(cluster):
    drain = replace(NODE, how=Drain(launchers=("ml/sweep-a1", "ml/run-a22"))).drain()
    cluster.set(pods="ml/sweep-a1 Job Never\nml/run-a2 Job Never")
    assert cluster.run(drain).stdout.endswith(": ml/run-a2\n")
    cluster.set(pods="ml/sweep-a1 Job Never\nml/run-a22 Job Never")
    assert cluster.run(drain).returncode == 0


@pytest.mark.parametrize(
    ("deleted", "code"), [("2026-12-21T05:00:00Z", 0), ("", 1)], ids=["ending", "held by a budget"]
)
def test_only_a_pod_that_is_ending_gets_its_grace_period(cluster, deleted, code):
    cluster.set(blocked=True, ending=f"kube-system/kube-proxy-x DaemonSet \nshop/web-0 StatefulSet {deleted}")
    assert cluster.run(replace(NODE, how=Drain(grace=1800)).drain()).returncode == code


@pytest.mark.parametrize(("reason", "code"), [(Reason.REMOVAL, 0), (Reason.MAINTENANCE, 1)])
def test_only_a_removal_goes_on_when_the_kubelet_does_not_confirm_that_pods_have_ended(cluster, reason, code):
    cluster.set(kubelet_is_mute=True)
    assert cluster.run(replace(NODE, reason=reason).drain()).returncode == code
