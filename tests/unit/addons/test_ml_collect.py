"""What `ml collect` takes for unused, in MLflow's pod and on the workstation."""

import json
import shlex
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError

from ml_cluster import cluster
from mlflow_programs import RUN, MemoryS3
from mlops_infra.addons.ml import collect
from mlops_infra.addons.ml.collect_view import collected_shape, collected_text, garbage_text
from mlops_infra.addons.ml.programs.server.bucket import Bucket
from mlops_infra.addons.ml.programs.server.unused import (
    experiment_folders,
    unused_code,
    unused_environments,
    unused_versions,
)
from mlops_infra.addons.ml.stores import StoreAdmin
from mlops_infra.errors import InfraError
from mlops_infra.pod.contract.endpoints import ENDPOINT, PREVIOUS
from mlops_infra.pod.contract.jobs import ID, SCHEDULE
from mlops_infra.pod.contract.store_needs import Need, read_needs
from mlops_infra.pod.serving.switching import STORED
from mlops_infra.pod.snapshots.snapshot import FormatError, Snapshot

NOW, FOLDER = 10**6, "workspaces/vision/1"
A, B, C = (letter * 64 for letter in "abc")
PLAIN = SimpleNamespace(warn=str, strong=str)


@pytest.fixture
def s3():
    lists = {"ab.json.gz": (A, B), "bc.json.gz": (B, C)}
    code = {name: Snapshot(packs=dict.fromkeys(packs, 1)).to_bytes() for name, packs in lists.items()}
    code |= dict.fromkeys((A, B, C, "earlier/code.tar.gz"), b"-")
    store = MemoryS3()
    store.objects = {f"top/{FOLDER}/code/{name}": content for name, content in code.items()}
    return store


@pytest.fixture
def bucket(s3):
    return Bucket("s3://mlflow/top", lambda: s3)


@pytest.fixture
def unused(bucket):
    def names(*tags):
        found = unused_code(bucket, FOLDER, {"1": tags}.get, NOW)
        return [item.path.removeprefix(f"{FOLDER}/code/") for item in found]

    return names


def test_all_experiments_of_all_workspaces_are_found(s3, bucket):
    s3.objects |= dict.fromkeys(("top/7/code/a", "top/skills/code/a", "8/code/a"), b"")
    assert list(experiment_folders(bucket)) == ["7", FOLDER]


def test_code_stays_while_a_run_refers_to_it(unused):
    assert unused("1/code/ab.json.gz") == ["bc.json.gz", C, "earlier/code.tar.gz"]
    assert unused(f"{FOLDER}/code/bc.json.gz", "1/code/earlier/code.tar.gz") == ["ab.json.gz", A]
    assert len(unused()) == len(unused("1/code/never-stored.json.gz", "11/code/ab.json.gz")) == 6


def test_young_objects_stay_and_so_do_the_old_packs_of_a_young_list(unused, s3):
    s3.times = {f"top/{FOLDER}/code/{name}": NOW - 86000 for name in ("ab.json.gz", C)}
    assert unused() == ["bc.json.gz", "earlier/code.tar.gz"]


def test_a_list_that_cannot_be_read_stops_its_experiment(unused, s3):
    s3.objects[key := f"top/{FOLDER}/code/ab.json.gz"] = b"damaged"
    with pytest.raises(FormatError, match=r"code/ab\.json\.gz: the list is damaged"):
        unused("1/code/ab.json.gz")
    s3.failing.add(key)
    with pytest.raises(ClientError):
        unused("1/code/ab.json.gz")


def test_only_old_archives_of_no_endpoint_go(s3, bucket):
    names = ("served.tar.gz", "young.tar.gz", "unused.tar.gz", "notes.txt", "other/a.tar.gz")
    s3.objects |= {f"top/{FOLDER}/versions/{name}": b"" for name in names}
    s3.times[f"top/{FOLDER}/versions/young.tar.gz"] = NOW
    found = unused_versions(bucket, FOLDER, ["1/versions/served.tar.gz"], NOW)
    assert [item.path for item in found] == [f"{FOLDER}/versions/unused.tar.gz"]


def test_the_timer_deletes_unused_environments_unless_a_release_is_under_way(s3, bucket):
    s3.objects |= {f"top/{FOLDER}/versions/{name}.tar.gz": b"" for name in ("env-kept", "env-unused", "code")}
    served = Need("endpoint", "apps", "shop", archives=("1/versions/env-kept.tar.gz",))
    release = Need("run", "apps", "a1", archives=("1/versions/a1.tar.gz",))
    assert [item.path for item in unused_environments(bucket, [served], NOW)] == [
        f"{FOLDER}/versions/env-unused.tar.gz"
    ]
    assert not unused_environments(bucket, [served, release], NOW)


def template(name):
    return {"metadata": {"annotations": {STORED: f"12/versions/{name}.tar.gz"}}}


def listed(label, annotations=None, **content):
    metadata = {"namespace": "apps", "name": "a", "labels": {label: "a"}, "annotations": annotations or {}}
    return json.dumps({"items": [{"metadata": metadata, **content}]})


def platform_that(monkeypatch, *, answers, **lists):
    """A platform with these lists by kind, and the commands that its pod of MLflow gets, each with its input."""
    commands = []
    monkeypatch.setattr(StoreAdmin, "kubectl", lambda _, *words: lists.get(words[1], '{"items": []}'))

    def run(_, script, _deadline):
        sent, words = script.splitlines()[:2]
        commands.append((*shlex.split(words)[6:], json.loads(shlex.split(sent)[2])))
        return answers

    monkeypatch.setattr(StoreAdmin, "run", run)
    record = SimpleNamespace(members=())
    return SimpleNamespace(cluster=cluster(), record=lambda: record, locked=nullcontext), commands


def test_the_pod_learns_every_archive_that_kubernetes_names(monkeypatch):
    release = json.dumps({"artifacts": RUN, "serving": {"deployments": {"spec": {"template": template("next")}}}})
    deployments = listed(ENDPOINT, {PREVIOUS: json.dumps(template("last"))}, spec={"template": template("now")})
    jobs = listed(ID, spec={"template": {"metadata": {"annotations": {"mlops/run": release}}}})
    deleted = {kind: {"count": 0, "bytes": 0} for kind in ("runs", "models", "experiments", "code", "versions")}
    deleted["versions"] = {"count": 2, "bytes": 2048}
    items = ["12/versions/it's.tar.gz", "12/versions/old.tar.gz"]
    report = {"deleted": deleted, "problems": ["experiment 3: away"], "restored": [], "items": items}
    answer = "Run 1 has been deleted.\n" + json.dumps(report)
    platform, commands = platform_that(monkeypatch, deployments=deployments, jobs=jobs, answers=answer)
    planned = collect.Collect().plan(platform)
    done = collect.Collect().apply(platform, SimpleNamespace(note=str), planned)
    served = tuple(f"12/versions/{name}.tar.gz" for name in ("last", "next", "now"))
    in_use = (*served, "a" * 32, "all-environments")
    assert commands == [("plan-sweep", *in_use, []), ("sweep", *in_use, items)]
    assert garbage_text(planned, PLAIN).splitlines()[1:] == ["  2 served versions that no endpoint refers to (2.0 KiB)"]
    assert "Freed 2.0 KiB" in collected_text(done, PLAIN) and "experiment 3: away" in collected_text(done, PLAIN)
    shape = {"deleted": deleted, "freed_bytes": 2048, "problems": ["experiment 3: away"], "restored": []}
    assert collected_shape(done) == shape


def test_the_pod_learns_the_runs_of_schedules_and_the_plan_names_those_that_come_back(monkeypatch):
    run = "d" * 32
    order = {"metadata": {"annotations": {"mlops/run": json.dumps({"artifacts": f"1/{run}/artifacts"})}}}
    schedules = listed(SCHEDULE, spec={"jobTemplate": {"spec": {"template": order}}})
    deleted = {kind: {"count": 0, "bytes": 0} for kind in ("runs", "models", "experiments", "code", "versions")}
    answer = json.dumps({"deleted": deleted, "problems": [], "restored": [run], "items": []})
    platform, commands = platform_that(monkeypatch, answers=answer, cronjobs=schedules)
    planned = collect.Collect().plan(platform)
    assert commands == [("plan-sweep", run, [])] and collect.Collect().is_needed(planned)
    assert f"restored instead: {run}" in garbage_text(planned, PLAIN)


def test_a_pod_that_would_not_keep_to_the_plan_is_refused(monkeypatch):
    platform, _ = platform_that(monkeypatch, answers=json.dumps({"deleted": {}, "problems": [], "restored": []}))
    with pytest.raises(InfraError, match="Nothing was deleted"):
        collect.Collect().plan(platform)


def test_schedules_and_both_versions_of_endpoints_need_what_their_commands_and_variables_name():
    first, second, third = (letter * 32 for letter in "def")

    def serving(**program):
        return {"metadata": {}, "spec": {"containers": [{"name": "program", **program}]}}

    order = {"artifacts": RUN, "command": ["score", f"runs:/{first}/outputs/model"]}
    schedule = {"jobTemplate": {"spec": {"template": {"metadata": {"annotations": {"mlops/run": json.dumps(order)}}}}}}
    previous = {PREVIOUS: json.dumps(serving(command=[f"runs:/{second}/model"]))}
    present = serving(env=[{"name": "MODEL", "value": f"models:/m-{third}"}])
    lists = {
        "cronjobs": listed(SCHEDULE, spec=schedule),
        "deployments": listed(ENDPOINT, previous, spec={"template": present}),
    }
    needs = read_needs(lambda query: json.loads(lists.get(query.kind, '{"items": []}'))["items"])
    assert [(need.runs, need.named) for need in needs] == [
        (("a" * 32, first), (first, f"{first}/outputs")),
        ((), (second, f"{second}/model", third)),
    ]


@pytest.mark.parametrize("unread", ["deployments", "cronjobs", "jobs", "pods", "configmaps"])
def test_needs_that_cannot_be_read_are_not_taken_for_none(monkeypatch, unread):
    platform, commands = platform_that(monkeypatch, **{unread: ""}, answers="")
    with pytest.raises(InfraError, match="Nothing was deleted"):
        collect.Collect().plan(platform)
    assert commands == []
