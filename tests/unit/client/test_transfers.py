"""Choosing files and snapshots, continuing a download, the end of a log, and files that wait on their node."""

import itertools
import json
import random
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from stand_in_platform import stored_recipe
from stand_in_store import AWAY, contents
from stored_runs import commit

from mlops_infra.client import main
from mlops_infra.client.api import InfraError, Options
from mlops_infra.client.base.failures import explained
from mlops_infra.client.project.tree import read_tree
from mlops_infra.client.runs import follow, runs, staging
from mlops_infra.pod.common.notes import obstacle, remove_note
from mlops_infra.pod.common.tracking import LOG_PART
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.names import RESULT
from mlops_infra.pod.contract.notes import QUOTA_IS_USED_UP, Note, Origin, write_note
from mlops_infra.pod.contract.order import Result
from mlops_infra.pod.contract.recipe import NO_SAVE_LIMIT
from mlops_infra.pod.contract.store_room import StoreRoom
from mlops_infra.pod.snapshots import packs
from mlops_infra.pod.snapshots.generations import LAST_ROUND, generation_of
from mlops_infra.pod.snapshots.history import borrowed_to_bytes

MIB = 2**20
LARGE = random.Random(0).randbytes(4 * MIB)


def ended(platform, run, exit_code=0):
    platform.kubernetes[f"jobs/{run.job}"]["metadata"]["annotations"][RESULT] = Result(exit_code).to_json()
    return run


@pytest.fixture
def run(platform, client, write, monkeypatch):
    monkeypatch.chdir(write({}))
    monkeypatch.setattr(packs, "PACK_SIZE", MIB)
    monkeypatch.setattr(packs, "CONNECTIONS", 1)
    return ended(platform, client.run(["true"], Options(image="debian")))


@pytest.fixture
def save(platform, run):
    return lambda *words, **named: commit(platform.mlflow, run.artifacts, *words, **named)


@pytest.fixture
def fetched(platform):
    """The packs and parts of logs that were asked for."""
    paths = []

    def before(method, path):
        if method == "GET" and ("/packs-" in path or "/logs/" in path):
            paths.append(path)

    platform.mlflow.before = before
    return paths


def pack_path(run, content):
    return f"{run.artifacts}/snapshots/packs-0/{packs.digest_of(content)}"


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("a", {"a/x"}),
        ("./outputs/a/", {"a/x"}),
        ("best", {"best", "a/x"}),
        ("study", {"study", "study-wal"}),
    ],
)
def test_a_path_brings_only_what_belongs_to_it(run, save, fetched, path, expected):
    save({"a/x": b"1", "ab": LARGE, "best": "a", "study": b"2", "study-wal": b"3"})
    assert main.run(["pull", run.id, path, "--to", "got"]) == 0
    assert contents(Path("got")).keys() == expected and len(fetched) == 1


@pytest.mark.parametrize("choice", [{"paths": ["a", "b"]}, {"paths": ["../a"]}, {"snapshot": "yesterday"}])
def test_an_unknown_path_or_snapshot_fetches_nothing(client, run, save, choice):
    save({"a": b"1"})
    with pytest.raises(InfraError, match="has no") as raised:
        client.pull(run, **choice)
    assert "--list" in raised.value.remedy and not contents(Path())


def test_an_earlier_snapshot_is_listed_pulled_and_resumed(platform, client, run, save, capsys):
    first = save({"a": b"1"}, 1)
    last = save({"a": b"22"})
    assert main.run(["pull", run.id, "--list", "--json"]) == 0
    listing = json.loads(capsys.readouterr().out)
    assert listing["files"] == [{"path": "a", "size": 2}]
    assert [(each["name"], each["size"]) for each in listing["snapshots"]] == [(last, 2), (first, 1)]
    assert client.pull(run, snapshot=first).files[0].read_text() == "1"
    assert client.pull(run).files[0].read_text() == "22"

    def resumed(**choice):
        return stored_recipe(platform, client.run(resume=run.id, **choice))["resumes"]["generation"]

    assert (resumed(snapshot=first), resumed()) == (generation_of(1, 1), generation_of(1, LAST_ROUND))
    ended(platform, run, 1)
    assert resumed() == 0


def test_a_snapshot_without_all_copies_is_pulled_but_not_resumed(client, run, save, capsys):
    name = save({"shard": b"1"}, rank=1, copies=2)
    assert main.run(["pull", run.id, "--to", "got"]) == 1 and contents(Path("got")) == {"shard": "1"}
    assert main.run(["pull", run.id, "--list"]) == 0 and "lacks some nodes" in capsys.readouterr().out
    assert "only those of rank 1" in client.pull(run, snapshot=name).notices[0]
    for snapshot in ("", name):
        with pytest.raises(InfraError, match="cannot be resumed"):
            client.run(resume=run.id, snapshot=snapshot)


@pytest.mark.parametrize("fault", [AWAY, KeyboardInterrupt()])
def test_a_pull_continues_after_a_fault_and_checks_what_it_has(platform, client, run, save, fetched, fault):
    save({"model": LARGE})
    last = pack_path(run, LARGE[-MIB:])
    platform.mlflow.errors[last] = fault
    with pytest.raises((InfraError, KeyboardInterrupt)):
        client.pull(run, "got")
    assert not Path("got/model").exists() and not read_tree(Path()).files
    with next(Path("got").rglob("model")).open("r+b") as begun:
        begun.write(b"damaged")
    platform.mlflow.errors.clear()
    fetched.clear()
    client.pull(run, "got")
    assert fetched == [pack_path(run, LARGE[:MIB]), last]
    assert [path.read_bytes() for path in Path("got").iterdir()] == [LARGE]


def test_a_second_pull_downloads_only_what_is_new(client, run, save, fetched, monkeypatch):
    monkeypatch.setattr(staging, "_FIRST_REPORT", 0)
    save({"a": b"1", "log": LARGE})
    client.pull(run, paths=["log"])
    assert "fetched 1.0 MiB of 4.0 MiB" in client.said
    client.pull(run, paths=["a"])
    fetched.clear()
    assert len(client.pull(run).files) == 2 and not fetched
    save({"a": b"1", "log": LARGE + b"more"})
    assert client.pull(run).files[1].read_bytes() == LARGE + b"more" and fetched == [pack_path(run, b"more")]


def test_a_chosen_snapshot_is_replaced_only_with_overwrite_and_one_download(client, run, save, fetched):
    good = save({"model": LARGE[::-1]}, 1)
    save({"model": LARGE})
    (rescued,) = client.pull(run, snapshot=good).files
    assert rescued.parent.name == f"{run.id}-{good}"
    with pytest.raises(InfraError, match="different content"):
        client.pull(run, rescued.parent)
    fetched.clear()
    client.pull(run, rescued.parent, overwrite=True)
    assert rescued.read_bytes() == LARGE and not fetched


def test_a_path_brings_the_files_of_all_copies(client, run, save):
    for rank in (0, 1):
        save({"last/shard": b"%d" % rank}, rank=rank, copies=2)
    assert [file.read_text() for file in client.pull(run, paths=["last"]).files] == ["0", "1"]


def test_a_run_that_outruns_the_pull_ends_it(platform, client, run, save):
    rounds = itertools.count(2)

    def replace_the_file(method, path):
        if method == "GET" and "/packs-" in path:
            del platform.mlflow[path]
            round_ = next(rounds)
            save({"a": b"%d" % round_}, round_)

    save({"a": b"1"}, 1)
    platform.mlflow.before = replace_the_file
    with pytest.raises(InfraError, match="faster than"):
        client.pull(run)


def test_a_borrowed_pack_does_not_count_as_missing(platform, client, run, save):
    save({"a": b"1", "lost": LARGE})
    lender = "1/earlier/artifacts/snapshots/packs-0"
    digest = packs.digest_of(b"1")
    platform.mlflow[f"{lender}/{digest}"] = platform.mlflow.pop(pack_path(run, b"1"))
    platform.mlflow[f"{run.artifacts}/snapshots/borrowed-0.json"] = borrowed_to_bytes({digest: lender})
    del platform.mlflow[pack_path(run, LARGE[:MIB])]
    assert client.pull(run, "got", allow_incomplete=True).problem.brief.endswith("store: lost")
    assert contents(Path("got")) == {"a": "1"}


@pytest.mark.parametrize(("tail", "expected", "parts"), [(0, "", 1), (1, "last", 2), (2, "across\nlast", 2)])
def test_the_tail_of_a_log_needs_only_its_last_parts(platform, client, run, fetched, capsys, tail, expected, parts):
    log = b"\n" * (3 * LOG_PART - 2) + b"across\nlast"
    for number in range(4):
        platform.mlflow[f"{run.artifacts}/logs/pod/{number:06}.log"] = log[number * LOG_PART :][:LOG_PART]
    assert "".join(client.logs(run, tail=tail).values()) == expected and len(fetched) == parts
    assert main.run(["logs", run.id, "-f", f"--tail={tail}"]) == 0 and capsys.readouterr().out == expected


def leave_note(platform, run, why, age=0):
    known = {name: getattr(run, name) for name in Origin.__annotations__ if hasattr(run, name)}
    origin = Origin(**known | {"node": "worker"}, pod="pod", rank=0, generation=1, logs="")
    write_note(platform.kubernetes, Note(origin, why, time.time() - age, has_ended=True))


def test_files_that_wait_for_room_end_each_command_with_the_remedies(platform, client, run, capsys):
    leave_note(platform, run, QUOTA_IS_USED_UP)
    for command in ("logs -f", "stop", "pull", "run --resume"):
        assert main.run([*command.split(), run.id]) == 1
        said = " ".join(capsys.readouterr().err.split())
        assert QUOTA_IS_USED_UP in said and "mlops usage" in said and f"mlops rm {run.id} --unsaved" in said
    with pytest.raises(InfraError, match=QUOTA_IS_USED_UP):
        client.wait(run)
    assert client.get(run).state == "saving"
    assert main.run(["logs", "-f", ended(platform, run, 7).id]) == 7


def test_nobody_is_told_to_delete_results_while_other_files_fill_the_disk(platform, client, run):
    refusal = RequestError("", 400, StoreRoom(disk="gpu-1", deleting_helps=False).refusal)
    leave_note(platform, run, obstacle(refusal))
    waiting = client.get(run)
    assert "disk is full" in waiting.reason and "will not help" in waiting.remedy and "usage" not in waiting.remedy
    assert "gpu-1 is full" in explained(refusal).brief and "will not help" in explained(refusal).remedy


@pytest.mark.parametrize("command", ["logs -f", "stop", "pull", "run -d --resume"])
def test_a_long_upload_is_waited_for(platform, run, save, monkeypatch, capsys, command):
    pauses = itertools.count()

    def sleep(_):
        if next(pauses) == 2 * runs.GRACE:
            save({"a": b"1"})
            remove_note(platform.kubernetes, "pod")

    for module in (runs, follow):
        monkeypatch.setattr(module, "time", SimpleNamespace(sleep=sleep, time=time.time, monotonic=time.monotonic))
    monkeypatch.setattr(follow.Changes, "wait", staticmethod(sleep))
    leave_note(platform, run, "")
    assert main.run([*command.split(), run.id]) == 0
    assert capsys.readouterr().err.count("being saved from worker") == 1


@pytest.mark.parametrize(("why", "age"), [("", 3600), ("the node keeper cannot read them (OSError)", 0)])
def test_a_node_that_needs_a_repair_is_not_waited_for(platform, client, run, why, age):
    leave_note(platform, run, why, age)
    for call in (client.pull, client.wait):
        with pytest.raises(InfraError, match="worker"):
            call(run)


@pytest.mark.parametrize("how", ["again", "resume"])
def test_only_a_chosen_save_limit_is_inherited(platform, client, run, save, how):
    save({"a": b"1"})
    of_release_0_4 = stored_recipe(platform, run) | {"save_limit": 5 * 2**30}
    platform.mlflow[f"{run.artifacts}/mlops.json"] = json.dumps(of_release_0_4).encode()
    assert stored_recipe(platform, client.run(**{how: run.id}))["save_limit"] == NO_SAVE_LIMIT
    limited = ended(platform, client.run(options=Options(save_limit="5G"), **{how: run.id}))
    assert stored_recipe(platform, client.run(**{how: limited.id}))["save_limit"] == 5 * 2**30
