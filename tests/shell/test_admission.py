"""The dry run of a drain, with a stand-in for kubectl. tests/lab/test_drains.py runs it against a real API."""

import json
import os
import subprocess

import pytest
from world import pod

from mlops_infra.core import CommandFact, Facts
from mlops_infra.kube.pod import Pod
from mlops_infra.operations.admission import WEBHOOKS, Blocked, admission_probe, blocked_in

KUBECTL = """#!/bin/sh
printf '%s %s\\n' "$*" "$(cat)" >>"$LOG"
case $* in
*eviction*) echo 'Error from server (TooManyRequests): Cannot evict pod' >&2 ;;
*create*) echo 'Error from server (InternalError): failed calling webhook "policy": no endpoints' >&2 ;;
esac
exit 1
"""
SECRET = [{"name": "main", "image": "shop:1", "env": [{"name": "PASSWORD", "value": "s3cret"}]}]
PODS = [Pod(pod(f"web-{n}", "w1", labels={"note": "it's $(odd)"}, containers=SECRET)) for n in (0, 1)]


def probe(resource="pods", operation="CREATE", policy="Fail"):
    rule = {"apiGroups": [""], "resources": [resource], "operations": [operation]}
    return admission_probe(
        Facts({WEBHOOKS[0]: ({"webhooks": [{"failurePolicy": policy, "rules": [rule]}]},)}), PODS, "https://m1"
    )


def test_nothing_is_asked_without_a_webhook_that_could_block_pods():
    assert probe("services") is probe(policy="Ignore") is None


@pytest.mark.parametrize(
    ("resource", "operation", "calls"), [("pods", "CREATE", 1), ("pods/eviction", "CREATE", 3), ("*", "*", 3)]
)
def test_only_a_webhook_that_does_not_respond_counts(tmp_path, resource, operation, calls):
    (tmp_path / "kubectl").write_text(KUBECTL)
    (tmp_path / "kubectl").chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "LOG": str(tmp_path / "log")}
    script = probe(resource, operation).script
    done = subprocess.run(["sh", "-s"], input=script, env=environment, capture_output=True, text=True, check=True)
    assert blocked_in(CommandFact(0, done.stdout)) == (
        Blocked("create", "shop/web", 'failed calling webhook "policy": no endpoints'),
    )
    asked = (tmp_path / "log").read_text().splitlines()
    assert len(asked) == calls and all("dryRun=All" in line or "--dry-run=server" in line for line in asked)
    assert json.loads(asked[0].partition(" -f - ")[2])["metadata"]["labels"] == PODS[0].labels
    assert "s3cret" not in script
