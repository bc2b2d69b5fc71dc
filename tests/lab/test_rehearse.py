"""`upgrade rehearse` with the backup of a small platform that is gone: the bundle and its key are all there is."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from instances import free_instance, state_of
from platform_lab import PlatformLab, website

from reference_platform import pinned_text

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(7200),
    pytest.mark.long,
    pytest.mark.usefixtures("can_have_a_lab"),
    pytest.mark.covers("app/upgrade/rehearse.py", "app/restore"),
]

CONFIG = """\
name: small
ssh: {user: ubuntu}
hosts:
  lb: [{name: r-lb, address: 10.119.8.10}]
  masters: [{name: r-master, address: 10.119.8.11}]
  workers: [{name: r-worker, address: 10.119.8.12}]
monitoring: {enabled: false}
"""
WEB = f"""
{website()}
---
# Waits for a database outside, with a budget that lets no node be drained meanwhile.
apiVersion: apps/v1
kind: Deployment
metadata: {{name: waiting}}
spec:
  selector: {{matchLabels: {{app: waiting}}}}
  template:
    metadata: {{labels: {{app: waiting}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: waiting
          image: docker.io/library/python:3.13-slim
          command: [python3, -c, "import time; time.sleep(1e6)"]
          readinessProbe: {{exec: {{command: ["false"]}}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{name: waiting}}
spec: {{minAvailable: 1, selector: {{matchLabels: {{app: waiting}}}}}}
"""


def test_an_upgrade_is_rehearsed_with_nothing_but_a_backup(tmp_path: Path) -> None:
    (tmp_path / "cluster.yaml").write_text(pinned_text(CONFIG))
    lab = PlatformLab(tmp_path / "cluster.yaml", free_instance("r"))
    try:
        lab("lab", "up", "--install", "--yes", timeout=3000)
        lab.json("up", "--yes", timeout=1300)
        lab.on("r-master", f"kubectl --kubeconfig /etc/kubernetes/admin.conf apply -f - <<'END'\n{WEB}\nEND\n")
        lab.kubectl("rollout status deployment/web --timeout=120s", "r-master")
        bundle = Path(lab.json("backup", "etcd")["bundle"])
        key = lab.state / "backup-key.txt"
        assert "a lab of" in lab.run("upgrade", "rehearse", str(bundle), "--key", str(key)).stderr
        assert json.loads(lab("lab", "status", "--json"))["hosts"], "a lab that is there stays"
        lab("lab", "down")
        told = lab("--json", "upgrade", "rehearse", str(bundle), "--key", str(key), "--to", "1.32", rc=2, timeout=5000)
    finally:
        lab.run("lab", "down")
    done = json.loads(told)
    assert done["from"] == "1.31.4"
    assert [version.rpartition(".")[0] for version in done["upgrade"]["finished"]] == ["1.32"]
    assert (done["not_back"], done["never_ready"], done["silent"]) == ([], ["Deployment default/waiting"], [])
    # The only master and the only worker restart: both interruptions must be seen, and end.
    for name in ("api", "ingress"):
        assert 0 < len(done["requests"][name]["failed"]) < done["requests"][name]["sent"] / 2, name
    assert not state_of(lab.instance).exists()
    assert {path.name for path in (tmp_path / ".mlops-infra/rehearsal").iterdir()} == {".mlops-infra"}
    assert not (tmp_path / ".mlops-infra/site").exists()
