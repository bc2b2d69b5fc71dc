"""A second workstation on a running platform: it has cluster.yaml, the login and the host keys, and nothing else."""

import shutil
from dataclasses import replace

import pytest

from mlops_infra.model.edit import set_value

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.covers("app/site", "app/config_pull.py", "phases/record.py", "templates/record"),
]

RECORD = "cat /var/lib/mlops-infra/secrets.json /etc/mlops-infra/backup/recipients"


@pytest.fixture(scope="module")
def first(shipped):
    before = shipped.config.read_text()
    set_value(shipped.config, ("backup", "schedule", "enabled"), True)
    shipped.json("up", "--yes", "--no-smoke")
    yield shipped
    shipped.config.write_text(before)


@pytest.fixture
def second(first, tmp_path):
    other = replace(first, config=tmp_path / "cluster.yaml")
    shutil.copy(first.config, other.config)
    other.state.mkdir(parents=True)
    # The overlay has the lab's mirror, and the public key of its repositories is beside it.
    for path in (
        *(first.state / name for name in ("overlay.yaml", "known_hosts", "id_ed25519")),
        *first.state.glob("*.asc"),
    ):
        shutil.copy(path, other.state)
    return other


def test_it_changes_nothing_and_its_backup_opens_with_the_first_key(first, second):
    before, files = first.on("master-1", RECORD), sorted(second.state.rglob("*"))
    assert second.json("plan")["empty"] and second.json("plan", "--limit", "lb-1")["empty"]
    password = (first.state / "secrets/grafana-admin").read_text().strip()
    assert second.json("monitoring", "password")["password"] == password
    assert sorted(second.state.rglob("*")) == files
    bundle = second.json("backup", "etcd")["bundle"]
    assert first.json("backup", "verify", bundle)["ok"]
    second.json("up", "--yes")
    assert first.on("master-1", RECORD) == before


def test_a_stale_file_is_refused_until_it_is_pulled(first, second):
    set_value(first.config, ("backup", "keep"), 11)
    first.json("up", "--yes", "--no-smoke")
    done = second.run("--lab", "up", "--yes")
    said = " ".join(done.stderr.split())
    assert done.returncode == 1 and "cluster.yaml is stale" in said and "backup.keep: 11 →" in said, said
    assert " on " in second.json("config", "pull", "--yes")["applied_by"]
    assert second.config.read_text() == first.config.read_text()


def test_a_rotated_password_works_and_is_no_drift_for_the_other(first, second):
    old = (first.state / "secrets/grafana-admin").read_text().strip()
    second.json("secrets", "rotate", "grafana-admin", "--yes")
    new = first.json("secrets", "show", "grafana-admin")["secret"]
    address = first.kubectl("-n monitoring get service grafana -o jsonpath={.spec.clusterIP}:{.spec.ports[0].port}")
    curl = f"curl -s -o /dev/null -w %{{http_code}} --retry 8 --retry-all-errors {address.strip()}/api/search"
    assert [first.on("master-1", f"{curl} -u admin:{password}") for password in (new, old)] == ["200", "401"]
    assert first.json("plan")["empty"]
