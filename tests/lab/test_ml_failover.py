"""PostgreSQL under MLflow's load: a full disk, a power cut, and a replica that cannot catch up.

How long MLflow took no runs is recorded in the report of `pytest --junitxml`.
"""

import json
import sys
import time
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest
from ml_site import User, primary, wait_until_healthy
from platform_lab import wait_for

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/ml/database.py",
        "addons/ml/programs/keeper/nodes.py",
        "addons/ml/programs/keeper/postgres.py",
        "addons/ml/streaming.py",
        "addons/ml/templates/manifests/postgres.yaml.j2",
    ),
    pytest.mark.independent,
]

CLIENT = Path(__file__).with_name("ml_client.py")


@pytest.fixture(scope="module")
def lab(three_workers):
    wait_until_healthy(three_workers)
    return three_workers


@pytest.fixture(scope="module")
def user(lab):
    made = User.granted(lab, "failover")
    yield made
    lab("--lab", "access", "revoke", made.id, "--yes")


def instances(lab, selector):
    return lab.kubectl(f"-n mlops-ml get pods -l {selector} -o 'jsonpath={{.items[*].metadata.name}}'").split()


def sql(lab, pod, *statements):
    return lab.kubectl(f"-n mlops-ml exec -q {pod} -- psql -At " + " ".join(f'-c "{one}"' for one in statements))


@pytest.fixture
def keeper_log(lab):
    """A function that returns what the keeper has logged during this test. Earlier tests have broken nodes too."""
    began = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
    return partial(lab.kubectl, f"-n mlops-ml logs deployment/keeper --since-time={began}")


@pytest.fixture
def fault(lab, user, tmp_path, record_testsuite_property):
    return partial(fault_under_load, lab, user, tmp_path, record_testsuite_property)


@contextmanager
def fault_under_load(lab, user, tmp_path, record, *faults):
    """Breaks the primary's node, and enters the block after the failover. No acknowledged write may be lost."""
    victim, load = primary(lab), user.start(sys.executable, CLIENT, "load")

    def has_failed_over():
        if "disk-full" in faults:  # as a Job that goes on writing: the kubelet frees the space of images and pods
            lab("lab", "fail", "disk-full", victim)
        return primary(lab) not in ("", victim)

    try:
        time.sleep(10)
        for kind in faults:
            lab("lab", "fail", kind, victim)
        began = time.time()
        wait_for(has_failed_over, 180, 3)
        time.sleep(30)
        load.terminate()
        done = json.loads(load.communicate()[0])
        failed = [start for start, _, is_ok in done["attempts"] if not is_ok]
        record(f"seconds until the last failed run: {faults}", round(max(failed) - began))
        yield victim
    finally:
        load.kill()
        lab("lab", "heal", victim)
    wait_until_healthy(lab, 600)
    assert all(is_ok for _, _, is_ok in done["attempts"][-10:])
    (tmp_path / "written.json").write_text(json.dumps(done["acknowledged"]))
    assert user.does("lost", tmp_path / "written.json") == []


def test_a_primary_with_a_full_disk_steps_down(fault, keeper_log):
    with fault("disk-full"):
        assert "is full, so its pod is deleted" in keeper_log()


def test_a_dead_node_is_noticed_before_the_node_controller_does(fault, keeper_log):
    with fault("cable", "power") as victim:
        assert f"{victim} and its pods do not answer" in keeper_log()


def test_a_replica_that_cannot_catch_up_does_not_count_and_is_rebuilt(lab):
    (leader,), (behind, good) = (instances(lab, f"cnpg.io/instanceRole={role}") for role in ("primary", "replica"))
    volume = f"-n mlops-ml get pvc {behind} --ignore-not-found -o jsonpath={{.spec.volumeName}}"
    old, fence = lab.kubectl(volume), "-n mlops-ml annotate cluster postgres cnpg.io/fencedInstances"
    lab.kubectl(f"{fence}='[\"{behind}\"]'")
    try:
        wait_for(lambda: instances(lab, "mlops-infra/behind") == [behind], 90, 3)
        # What the primary does after 2 GB of WAL: it deletes a segment that the replica has not got.
        write = ("SELECT pg_logical_emit_message(true, 'test', 'x')", "SELECT pg_walfile_name(pg_switch_wal())")
        segment = sql(lab, leader, *write, *write, "CHECKPOINT", *write).split()[3]
        lab.kubectl(f"-n mlops-ml exec -q {leader} -- rm /var/lib/postgresql/data/pgdata/pg_wal/{segment}")
    finally:
        lab.kubectl(f"{fence}-")
    lab.kubectl(f"-n mlops-ml wait pod/{behind} --for=condition=Ready --timeout=90s")

    # The operator counts the pod as ready some seconds later.
    wait_for(lambda: f"does not stream to {behind}" in lab.run("--lab", "doctor", "--only", "ml").stdout, 60)
    services = {one["name"]: one["ready"] for one in lab.json("ml", "status", rc=2)["services"]}
    assert services["PostgreSQL"] == 2
    eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": good}})
    url = f"/api/v1/namespaces/mlops-ml/pods/{good}/eviction?dryRun=All"
    assert "disruption budget" in lab.kubectl(f"create --raw '{url}' -f - 2>&1 <<'END' || :\n{eviction}\nEND")

    wait_for(lambda: lab.kubectl(volume) not in ("", old), 300, 10)
    wait_until_healthy(lab)
    assert instances(lab, "cnpg.io/instanceRole=primary") == [leader]
