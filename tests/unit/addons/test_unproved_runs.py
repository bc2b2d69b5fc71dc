"""The runs of release 0.5 and earlier have no proof: MLflow takes no new ones, and `up` renews their schedules."""

import json
import os
import sqlite3
import subprocess
from dataclasses import replace

import pytest

from ml_cluster import cluster
from mlops_infra.addons.ml.addon import ADDON as ML
from mlops_infra.addons.ml.programs.server.proofs import is_proved, starts_unproved_run
from mlops_infra.addons.workbench.addon import ADDON as WORKBENCH
from mlops_infra.addons.workbench.guards import SCHEDULES
from mlops_infra.core import Facts, Secret
from mlops_infra.phases.context import PhaseContext
from mlops_infra.pod.contract.names import ORDER
from mlops_infra.pod.contract.order import Identity, Order
from mlops_infra.pod.contract.programs_release import PROGRAMS, is_schedule_outdated
from mlops_infra.pod.contract.recipe import Recipe, StoredClient, Timetable
from mlops_infra.pod.jobs import objects, schedule
from mlops_infra.pod.jobs.variables import stored_text, with_values_from

ENV = {"STAGE": "night", "HF_TOKEN": "hf_0123456789abcdefghijklmnopqrstuvwx"}
RECIPE = Recipe(name="nightly", command=["true"], timetable=Timetable(cron="0 3 * * *", time_zone="UTC", deadline=60))
STAND_IN_KUBECTL = """\
#!/bin/sh
case "$*" in *" get configmap "*) exit ;; esac
number=$(ls "$CALLS" | wc -l)
{ echo "$*"; cat; } >"$CALLS/$number"
"""


@pytest.mark.parametrize(
    ("tags", "proof", "is_accepted"),
    [
        ({"mlops.kind": "run", "mlops.proof": "a"}, "a", True),
        ({"mlops.kind": "run", "mlops.proof": "a"}, "", False),
        pytest.param({"mlops.kind": "run"}, "", True, id="from before the upgrade"),
        pytest.param({"mlops.id": "a1"}, "", False, id="of a program"),
        pytest.param({}, "", False, id="unknown"),
    ],
)
def test_only_a_run_of_an_earlier_mlops_needs_no_proof(tags, proof, is_accepted):
    database = sqlite3.connect(":memory:")
    database.execute("CREATE TABLE tags (key, value, run_uuid)")
    database.executemany("INSERT INTO tags VALUES (?, ?, 'own')", tags.items())

    def sql(statement, **values):
        return database.execute(statement, values).fetchall()

    answers = is_proved(sql, "own", proof), is_proved(sql, "", "")
    database.close()
    assert answers == (is_accepted, True)


@pytest.mark.parametrize(
    ("keys", "is_refused"),
    [
        (["mlops.id", "mlops.kind"], True),
        (["mlops.id", "mlops.kind", "mlops.proof"], False),
        (["mlops.kind", "mlops.parent"], False),
        (["mlops.kind", "mlops.schedule"], False),
        (["mlops.id"], False),
    ],
)
def test_an_earlier_mlops_begins_no_new_work(keys, is_refused):
    assert starts_unproved_run(json.dumps({"tags": [{"key": key} for key in keys]}).encode()) == is_refused


@pytest.fixture(scope="module")
def resource():
    made = cluster(workbench={"enabled": True}, teams=[{"name": "vision"}])
    secrets = {name: Secret(f"secret-{name}") for name in ML.secrets(made)}
    return WORKBENCH.resources(made, PhaseContext(Secret(""), None, None, secrets=secrets))[-1]


def cron_job_of(resource, release, recipe=RECIPE, experiment_id="7"):
    """Returns a schedule with the label of a release, and with the values of --env in its order, as 0.5 has them."""
    order = Order(recipe=recipe, identity=Identity("a1", "bob", experiment_id=experiment_id), cache_size=1)
    made = schedule.cron_job(order, resource.settings["vision"])
    made["metadata"] |= {"namespace": "vision", "uid": "u", "generation": 3}
    about = made["spec"]["jobTemplate"]["spec"]["template"]["metadata"]
    about["annotations"][ORDER] = order.to_json()
    del about["labels"][PROGRAMS]
    if release:
        about["labels"][PROGRAMS] = release
    return made


@pytest.mark.parametrize("release", ["", "0.5.0"])
def test_up_gives_an_earlier_schedule_the_programs_and_the_client_of_this_release(resource, tmp_path, release):
    client = StoredClient(path="7/clients/old.zip", packages=[], preferred=[], mlflow_url="https://mlflow")
    cron_job = cron_job_of(resource, release, replace(RECIPE, env=ENV, client=client))
    change = resource.diff(Facts({SCHEDULES: (cron_job,)}))
    assert "vision/nightly" in change.reason and ENV["HF_TOKEN"] not in repr(change)

    (tmp_path / "kubectl").write_text(STAND_IN_KUBECTL)
    (tmp_path / "kubectl").chmod(0o755)
    (tmp_path / "calls").mkdir()
    variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "CALLS": str(tmp_path / "calls")}
    for action in change.actions:
        subprocess.run(["sh", "-euc", action.script], input=action.stdin, env=variables, check=True)
    calls = (file.read_bytes().partition(b"\n")[::2] for file in sorted((tmp_path / "calls").iterdir()))
    programs, archive, variables, credentials, patch = calls

    assert json.loads(programs[1])["metadata"]["name"] == objects.programs_name()
    guard, step = json.loads(patch[1])
    assert b"-n vision patch cronjob scheduled-nightly" in patch[0] and guard["value"] == 3
    cron_job["spec"]["jobTemplate"] = step["value"]
    order = schedule.order_in(cron_job)
    assert archive[0].decode().endswith(f"store {order.recipe.client.path} vision") and archive[1].startswith(b"PK")
    recipe = with_values_from(order.recipe, json.loads(variables[1])["stringData"])
    assert recipe.env == ENV and json.loads(credentials[1])["stringData"] == {"HF_TOKEN": ENV["HF_TOKEN"]}
    assert ENV["HF_TOKEN"].encode() not in patch[1] + stored_text(recipe)
    assert order.identity.id == "a1" and not is_schedule_outdated(cron_job)
    assert resource.diff(Facts({SCHEDULES: (cron_job,)})) is None


def test_up_leaves_a_schedule_with_proofs_and_a_damaged_one_alone(resource):
    damaged = cron_job_of(resource, "")
    damaged["spec"]["jobTemplate"]["spec"]["template"]["metadata"]["annotations"][ORDER] = "{"
    cron_jobs = (cron_job_of(resource, "0.6.0"), cron_job_of(resource, "", experiment_id="../other"), damaged)
    assert resource.diff(Facts({SCHEDULES: cron_jobs})) is None


def test_unread_schedules_fail_the_step_unless_there_is_no_cluster_yet(resource):
    (inventory,) = resource.probes() - {SCHEDULES}
    assert resource.diff(Facts({})) is None
    assert "could not be read" in resource.diff(Facts({inventory: {"data": {}}})).reason
