"""The masters' dumps of the ML database: by the timer, before a migration, and a restore from one."""

import json
import secrets
import shlex

import pytest

from mlops_infra.addons.ml.dump_timer import UNIT
from mlops_infra.app.site.backup_keys import new_key
from mlops_infra.phases.backup import DIRECTORY

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(6000),
    pytest.mark.covers(
        "addons/ml/dump*.py",
        "addons/ml/restore_database.py",
        "addons/ml/templates/*dump*",
        "addons/ml/templates/database-only.sh.j2",
        "app/backup/database_dumps.py",
    ),
    pytest.mark.independent,
]

MASTER = "master-1"
IMAGE = "-n mlops-ml get deployment mlflow -o 'jsonpath={.spec.template.spec.containers[0].image}'"


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def mlflow(lab, path, **fields):
    code = (
        "import json; from mlops_infra.addons.ml.programs.server.admin import call; "
        f"print(json.dumps(call('POST', '2.0/mlflow/{path}', **{fields!r})))"
    )
    return json.loads(lab.kubectl(f"-n mlops-ml exec deployment/mlflow -- python -c {shlex.quote(code)}"))


def new_run(lab):
    return mlflow(lab, "runs/create", experiment_id="0", run_name=secrets.token_hex(4))["run"]["info"]["run_id"]


def runs(lab):
    return {run["info"]["run_id"] for run in mlflow(lab, "runs/search", experiment_ids=["0"], max_results=1000)["runs"]}


def as_superuser(lab, statement):
    lab.kubectl(f"-n mlops-ml exec postgres-1 -c postgres -- psql -d ml -c {shlex.quote(statement)}")


def test_the_nightly_dump_brings_the_database_back(lab, tmp_path):
    earlier = new_run(lab)
    lab.on(MASTER, f"rm -f {DIRECTORY}/*-nightly-*.dump.age; systemctl is-active {UNIT}.timer")
    lab.on(MASTER, f"systemctl start {UNIT}.service")
    nightly = lab.json("ml", "dumps")["dumps"][0]
    assert nightly["reason"] == "nightly" and nightly["runs"]
    assert lab.on(MASTER, f"head -n 1 {DIRECTORY}/{nightly['name']}") == "age-encryption.org/v1\n"
    later = new_run(lab)
    mlflow(lab, "runs/delete", run_id=earlier)

    (tmp_path / "other-key").write_text(new_key()[1].reveal())
    refused = lab.run("--lab", "ml", "restore", "--database", "last", "--key", str(tmp_path / "other-key"), "--yes")
    assert refused.returncode == 1 and "cannot be opened with this key" in refused.stderr
    assert later in runs(lab)

    lab.json("ml", "restore", "--database", "last", "--yes", timeout=1500)
    found = runs(lab)
    assert earlier in found and later not in found
    replaced = lab.json("ml", "dumps")["dumps"][0]
    assert (replaced["reason"], replaced["runs"]) == ("before-restore", nightly["runs"] + 1)
    assert lab.on(MASTER, "find /var/lib/mlops-infra -maxdepth 1 -name ml-database-restore") == ""
    mlflow(lab, "runs/delete", run_id=earlier)


def run_as_version(lab, version):
    """Gives MLflow's image the tag of another version, because the mirror has only one. Returns that image."""
    image = lab.kubectl(IMAGE)
    other = f"{image.rpartition(':')[0]}:v{version}-full"
    lab.on(MASTER, f"ctr -n k8s.io images tag --force {image} {other}")
    lab.kubectl(f"-n mlops-ml set image deployment/mlflow mlflow={other}")
    return other


def test_a_restore_goes_back_to_the_mlflow_of_its_dump(lab):
    image = lab.kubectl(IMAGE)
    (dump,) = lab.json("ml", "dump")["dumps"]
    run_as_version(lab, "3.99.0")
    lab.json("ml", "restore", "--database", dump["name"], "--yes", timeout=1500)
    replaced = lab.json("ml", "dumps")["dumps"][0]
    assert (replaced["reason"], replaced["mlflow"], lab.kubectl(IMAGE)) == ("before-restore", "3.99.0", image)


def test_a_new_mlflow_starts_only_after_a_dump(lab):
    image = lab.kubectl(IMAGE)
    older = run_as_version(lab, "3.0.0")
    # pg_dump may not read this table.
    as_superuser(lab, "CREATE TABLE closed ()")
    try:
        stopped = lab.run("--lab", "ml", "apply", "--yes")
        assert stopped.returncode and "MLflow was not changed" in stopped.stdout + stopped.stderr
        assert lab.kubectl(IMAGE) == older
        assert "permission denied" in lab.run("--lab", "doctor", "--only", "ml.dumps").stdout
    finally:
        as_superuser(lab, "DROP TABLE closed")
        lab.json("ml", "apply", "--yes", timeout=1500)
    listed = lab.json("ml", "dumps")["dumps"][0]
    assert (listed["reason"], listed["mlflow"], lab.kubectl(IMAGE)) == ("before-migration", "3.0.0", image)
