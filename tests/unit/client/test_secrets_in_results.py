"""A result with the value of a run's secret stays on its node, and no model is lost for that."""

import json
import os
import sqlite3
from contextlib import closing

import pytest
from stand_in_store import ARTIFACTS, contents, keep

from mlops_infra.client.api import EndpointOptions, Options
from mlops_infra.client.project.env_files import EnvFiles
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.node_cache.leftover_pruning import free_room
from mlops_infra.pod.node_cache.leftovers import clear_spool, note_leftovers
from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.saving.withheld import fingerprints_of
from mlops_infra.pod.snapshots.history import last_snapshots

MIB = 2**20
TOKEN = "hf_0123456789abcdef"
WITH_SECRET = {
    "outputs/checkpoint-1/training_args.bin": f"\0{TOKEN}\0",
    "outputs/debug.log": "step\n" * MIB + TOKEN,
    "report.html": " " * MIB + TOKEN,
}


@pytest.fixture
def pod(new_pod):
    return new_pod(secrets={"HF_TOKEN": TOKEN})


def is_stored(store, value):
    return any(value.encode() in content for content in store.values())


@pytest.mark.parametrize("how", ["the pod", "the keeper", "a power cut"])
def test_small_files_and_texts_stay_on_the_node_and_a_restart_gets_the_others(pod, new_pod, store, how):
    model = {"outputs/checkpoint-1/model.bin": "weights"}
    pod.write(WITH_SECRET | model)
    pod.wait(90)
    if how == "the pod":
        pod.finish(Ending.INTERRUPTED)
    elif how == "the keeper":
        pod.hand_over(Ending.INTERRUPTED)
    pod.spool.close()
    keep(pod.node, store)
    assert not is_stored(store, TOKEN)
    assert WITH_SECRET.items() <= pod.files().items()
    assert list(last_snapshots(store, ARTIFACTS)[0].snapshot.leftovers.values()) == [sorted(WITH_SECRET)]
    assert new_pod().files() == model


def test_a_large_checkpoint_is_saved_unchanged_and_named(pod, new_pod):
    checkpoint = b"PK\0" + TOKEN.encode() + os.urandom(MIB)
    pod.write({"outputs/last.ckpt": checkpoint})
    pod.finish()
    assert (new_pod().top / "outputs/last.ckpt").read_bytes() == checkpoint
    assert "the value of HF_TOKEN is in outputs/last.ckpt" in pod.said[0] and TOKEN not in pod.said[0]


def test_a_file_is_saved_once_the_program_has_taken_the_secret_out(pod, new_pod):
    pod.write({"outputs/args": TOKEN})
    pod.wait(20)
    pod.write({"outputs/args": "none"})
    pod.finish()
    assert new_pod().files() == {"outputs/args": "none"}


def test_a_secret_is_found_as_json_quotes_it(new_pod, store):
    password = 'pass"word\\1'
    pod = new_pod(secrets={"PASSWORD": password})
    pod.write({"outputs/args.json": json.dumps(password)})
    pod.finish()
    assert new_pod().files() == {}


def test_a_database_stays_with_its_journal(pod, new_pod, store):
    with closing(sqlite3.connect(pod.top / "outputs/study.db")) as database:
        database.executescript(f"PRAGMA journal_mode=wal; CREATE TABLE a (b); INSERT INTO a VALUES ('{TOKEN}');")
        pod.finish(Ending.KILLED)
        left = last_snapshots(store, ARTIFACTS)[0].snapshot.left_out
    assert {"outputs/study.db", "outputs/study.db-wal"} <= left.keys()
    assert not is_stored(store, TOKEN) and new_pod().files() == {}


@pytest.mark.parametrize("word", ["password", "12345678"])
def test_a_vocabulary_is_saved_although_it_has_a_weak_password(new_pod, word):
    pod = new_pod(secrets={"PGPASSWORD": word})
    pod.write({"outputs/vocab.txt": f"a\n{word}\n"})
    pod.finish()
    assert list(new_pod().files()) == ["outputs/vocab.txt"]


def test_a_value_of_an_env_file_needs_more_than_a_random_look():
    values = {"DATASET": "a1" * 16, "HF_TOKEN": TOKEN, "DATABASE": "postgres://ada:horse@db/a"}
    recipe = Recipe(command=[], secrets=list(values), tags=EnvFiles(secrets=values).tags())
    assert {secret.name for secret in fingerprints_of(recipe, values) if secret.is_certain} == {"HF_TOKEN", "DATABASE"}


def test_no_lack_of_room_deletes_a_small_result(pod, store):
    pod.write({"outputs/model.pkl": TOKEN, ".cache/data": bytes(MIB)})
    pod.hand_over()
    keep(pod.node, store)
    assert free_room([pod.node / "runs"], 2**40) == ["pod-1"]
    assert free_room([pod.node / "runs"], 2**40) == []
    keep(pod.node, store)
    assert pod.files() == {"outputs/model.pkl": TOKEN}


def test_a_result_behind_a_link_stays_where_the_link_leads(write):
    spool = write({"tmp/model/args": TOKEN, "tmp/model/saved": ""})
    note_leftovers(spool, ["outputs/model/args"], {"outputs/model": "/tmp/model"})
    clear_spool(spool, lambda _: False)
    assert contents(spool / "tmp") == {"model/args": TOKEN}


def test_a_resumed_program_is_told_of_the_file_and_reads_no_mask(platform, client):
    script = 'test -e outputs/a && ls outputs || { echo "$HF_TOKEN" >outputs/config; touch outputs/a; }'
    first = client.run(["sh", "-c", script], Options(image="debian", env={"HF_TOKEN": TOKEN}))
    assert platform.run_pod(first) == 0
    assert f"outputs/config. An operator can fetch these files: mlops pull {first.id}" in client.files(first).notices[0]
    second = client.run([], resume=first.id)
    platform.run_pod(second)
    log = platform.agent.log.tail.decode()
    assert "as the project has them: outputs/config\n" in log and "\na\n" in log and "\nconfig\n" not in log


def test_a_release_does_not_serve_the_projects_file_in_the_place_of_a_withheld_one(platform, client, write):
    write({"model.json": "untrained"})
    script = 'echo "trained with $HF_TOKEN" >model.json; touch outputs/a'
    training = client.run(["sh", "-c", script], Options(image="debian", env={"HF_TOKEN": TOKEN}))
    assert platform.run_pod(training) == 0
    endpoint = EndpointOptions(name="shop", port=8000)
    assert platform.run_pod(client.serve(["server"], endpoint, Options(image="debian"), resume=training.id))
    assert "the project's would be served: model.json" in platform.agent.log.tail.decode()
