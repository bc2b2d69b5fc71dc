"""A running platform without the decision about backups has findings, but blocks nothing."""

import json
import shutil
from dataclasses import replace

import pytest
from failure_site import configure

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers("app/site/first_install.py", "app/site/key_copies.py", "doctor/checks/backup.py"),
]


@pytest.fixture
def lab(one_node):
    """The shared platform, whose file lacks the declaration during the test."""
    text = one_node.config.read_text()
    configure(one_node.config, backup={"nowhere": None})
    yield one_node
    one_node.config.write_text(text)
    one_node.on("master-1", "rm -f /var/lib/mlops-infra/copied-keys")
    (one_node.state / "backup-key.copied").unlink(missing_ok=True)


def findings(lab):
    answer = json.loads(lab.run("--lab", "--json", "doctor", "--only", "backup").stdout)
    return {one["check"] for one in answer["findings"]}


def test_status_has_a_finding_and_the_plan_no_refusal(lab):
    shown = lab("--lab", "status")
    assert "are in no backup" in shown and "healthy: no finding" not in shown
    assert lab.run("--lab", "plan").returncode == 2


def test_a_workstation_without_the_key_learns_of_its_copy_from_the_master(lab, tmp_path):
    other = replace(lab, config=tmp_path / "cluster.yaml")
    shutil.copyfile(lab.config, other.config)
    shutil.copytree(lab.state, other.state, ignore=shutil.ignore_patterns("backup-key.*", "runs", "backups"))
    assert findings(other) == {"backup.destination", "backup.keycopy"}
    lab("--lab", "backup", "key", "export", str(lab.config.with_name("key-on-the-same-disk.txt")))
    assert "backup.keycopy" in findings(lab) & findings(other)
    lab("--lab", "backup", "key", "export")
    assert findings(lab) == findings(other) == {"backup.destination"}
