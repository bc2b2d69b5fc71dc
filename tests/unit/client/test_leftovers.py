"""What a rule of ours leaves unsaved stays on its node, where an operator can fetch it. The platform is a stand-in."""

import asyncio
import json
import os
import subprocess
import sys
import tarfile
from contextlib import asynccontextmanager
from io import BytesIO
from types import SimpleNamespace

import pytest
from stand_in_platform import StandInSession
from stand_in_store import ARTIFACTS, AWAY, StandInApi, contents, keep

from mlops_infra.client.api import InfraError, Options
from mlops_infra.client.project.env_files import EnvFiles
from mlops_infra.client.runs.save_status import Kept
from mlops_infra.common.threads import in_background
from mlops_infra.pod.common.notes import ask_to_delete_leftovers
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.node_cache.leftover_pruning import free_room, prune_leftovers
from mlops_infra.pod.node_keeper import CacheWatch
from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.saving.withheld import fingerprints_of
from mlops_infra.pod.snapshots.history import last_snapshots

TOKEN = "hf_0123456789abcdef"
LEFT = {"work/results/args.json": TOKEN, "work/code/.cache/best.pt": "weights", "tmp/model/a": "weights"}
DELETED = dict.fromkeys(
    (
        "work/.netrc",
        "work/.config/gcloud/login",
        "work/.cache/matplotlib/fonts",
        "work/results/.netrc",
        "work/environment/lib",
        "work/code/.venv/pyvenv.cfg",
        "work/code/.cache/huggingface/token",
        "work/code/.cache/env/pyvenv.cfg",
        "work/code/unwanted/.cache/a",
        "tmp/model/.aws/credentials",
        "tmp/venv/pyvenv.cfg",
        "tmp/tmpk2j4h5g6/a",
    ),
    "1",
)


def on_node(pod):
    return {path: text for path, text in contents(pod.spool.place).items() if path.startswith(("work/", "tmp/"))}


def age(pod, days):
    for path in (pod.spool.place, pod.spool.place / "leftovers"):
        moment = path.stat().st_mtime - days * 86400
        os.utime(path, (moment, moment))


@pytest.fixture
def leave(new_pod, store):
    """Ends a pod that has written the files above and a result, and lets the node keeper do its work."""

    def run(how="the pod", **settings):
        pod = new_pod(secrets={"HF_TOKEN": TOKEN}, ignored={".": "unwanted/"}, **settings)
        pod.write({f"../../{path}": text for path, text in (LEFT | DELETED).items()} | {"outputs/a": "1"})
        if how == "the pod":
            pod.finish(Ending.INTERRUPTED)
        elif how == "the keeper":
            pod.hand_over()
        pod.spool.close()
        assert not keep(pod.node, store)
        return pod

    return run


@pytest.mark.parametrize("how", ["the pod", "the keeper", "a power cut"])
def test_they_stay_for_any_time_while_logins_and_environments_go(leave, store, how):
    pod = leave(how)
    assert on_node(pod).keys().isdisjoint(("work/.netrc", "work/environment/lib", "tmp/model/.aws/credentials"))
    age(pod, 400)
    keep(pod.node, store)
    assert on_node(pod) == LEFT
    (paths,) = last_snapshots(store, ARTIFACTS)[0].snapshot.leftovers.values()
    assert paths == [".cache", ".mlops-home/results/args.json", ".mlops-tmp/model"]


def test_a_large_folder_in_the_home_folders_cache_stays(pod, store):
    pod.write({"../.cache/nanochat/model": bytes(10 * 2**20), "../.cache/pip/a": bytes(10 * 2**20)})
    pod.hand_over()
    keep(pod.node, store)
    assert list(on_node(pod)) == ["work/.cache/nanochat/model"]


def test_a_restart_on_the_same_node_keeps_them_and_names_them_at_its_end(leave, new_pod, store):
    first = leave()
    second = new_pod(node=first.node)
    second.finish()
    assert LEFT.items() <= on_node(first).items()
    assert list(last_snapshots(store, ARTIFACTS)[0].snapshot.leftovers) == ["n1/pod-1"]


def test_the_oldest_go_when_the_disk_needs_their_room(leave, roomy_node, tmp_path, monkeypatch):
    node = tmp_path / "node"
    old, new = (leave(node=node) for _ in range(2))
    age(old, 0.5)
    (node / "cache").mkdir(exist_ok=True)
    watch = CacheWatch({"apps": node / "cache"}, {"apps": node / "runs"}, 1, tmp_path / "report")
    watch.prune()
    assert old.spool.place.exists()
    roomy_node.free = 24 * 2**30 - 1
    watch.prune()
    assert not old.spool.place.exists() and LEFT.items() <= on_node(new).items()


@pytest.mark.parametrize(("free", "is_left"), [(80, True), (10, False)])
def test_they_go_from_a_full_disk_also_while_the_store_is_away(new_pod, store, roomy_node, free, is_left):
    pod = new_pod(command=["train", "/tmp/model"])
    pod.write({"../../tmp/junk": "1", "../../tmp/model": "2", "outputs/a": "3"})
    pod.hand_over()
    roomy_node.free = free * 2**30
    store.fail(AWAY)
    keep(pod.node, store)
    assert (pod.tmp / "junk").exists() == is_left and (pod.tmp / "model").exists()


def test_old_ones_go_only_if_they_exceed_a_cache_and_the_free_space(leave, roomy_node):
    pod = leave()
    age(pod, 2)
    assert prune_leftovers(pod.node / "runs", 1) == []
    roomy_node.free = 1
    assert prune_leftovers(pod.node / "runs", 2**30) == [] and prune_leftovers(pod.node / "runs", 1) == ["pod-1"]


@pytest.mark.parametrize("value", ["val_loss", "eval/top5_accuracy", "<|endoftext|>", "data/20240101120000.csv"])
def test_a_name_alone_withholds_no_file(platform, client, value):
    script = 'mkdir ~/results; echo "$METRIC_KEY" >~/results/progress.csv; echo "$API_KEY" >~/results/args'
    run = client.run(["sh", "-c", script], Options(image="debian", env={"METRIC_KEY": value, "API_KEY": TOKEN}))
    platform.run_pod(run)
    assert [file.path for file in client.files(run).files] == ["home-files/results/progress.csv"]


def test_neither_does_one_in_an_env_file_but_a_declared_secret_does():
    values = {"METRIC_KEY": "val_loss", "API_KEY": TOKEN}
    recipe = Recipe(command=[], secrets=[*values, "PASSWORD"], tags=EnvFiles(secrets=values).tags())
    found = fingerprints_of(recipe, values | {"PASSWORD": "correct horse"})
    assert {secret.name for secret in found} == {"API_KEY", "PASSWORD"}


@pytest.mark.parametrize(
    ("value", "is_secret"),
    [
        ("glpat-xT4b_Qe9ZkL-m2RwYu7s", True),
        ("kPq3-Zr8vN_aLw5TbX-e1g", True),
        ("meta-llama/Llama-3.1-8B-Instruct", False),
        ("BertForSequenceClassification", False),
        ("eval_f1_macro_top5", False),
    ],
)
def test_a_token_withholds_a_file_although_dashes_divide_it(value, is_secret):
    values = {"API_KEY": value}
    recipe = Recipe(command=[], secrets=list(values), tags=EnvFiles(secrets=values).tags())
    assert bool(fingerprints_of(recipe, values)) == is_secret


@pytest.fixture
def ended(platform, client, tmp_path, monkeypatch):
    """A run with leftovers, and a stand-in for `exec` that runs the real sender on the node's folder."""
    script = "mkdir .cache ../../tmp; echo 1 >.cache/a; ln .cache/a .cache/b; ln -s a .cache/c; echo 2 >../../tmp/d"
    run = client.run(["sh", "-c", script], Options(image="debian"))
    assert platform.run_pod(run) == 0
    transfer = SimpleNamespace(run=run, last_byte=None, sent=[])

    @asynccontextmanager
    async def execute(_session, pod, _container, command):
        assert platform.kubernetes[f"pods/{pod}"]["spec"]["containers"][0]["volumeMounts"][0]["readOnly"]
        words = [sys.executable, *command[1:-1], f"{tmp_path}/node{command[-1]}"]
        done = subprocess.run(words, capture_output=True, check=True)
        output = done.stdout
        is_listing = output.startswith(b"[")
        last_byte = None if is_listing else transfer.last_byte
        if not is_listing:
            transfer.sent += tarfile.open(fileobj=BytesIO(output)).getnames()  # noqa: SIM115
        messages = [b"\2" + done.stderr, b"\1" + output[:last_byte]]
        if last_byte is None:
            messages.append(b"\3" + json.dumps({"status": "Success"}).encode())

        async def receive_bytes():
            return messages.pop(0)

        yield SimpleNamespace(receive_bytes=receive_bytes)

    def start_pods(_method, what):
        if what.startswith("pods/unsaved-"):
            platform.kubernetes[what]["status"]["phase"] = "Running"

    platform.kubernetes.before = start_pods
    monkeypatch.setattr(StandInSession, "execute", execute)
    monkeypatch.setattr(StandInSession, "start", lambda _, work: in_background(lambda: asyncio.run(work)))
    yield transfer
    assert not [name for name in platform.kubernetes if name.startswith("pods/unsaved-")]


def test_the_end_names_them_and_an_operator_fetches_them(client, ended, write):
    advice = "left on worker until the room is needed: .cache, /tmp/d. An operator can fetch these files: mlops pull"
    assert f"{advice} {ended.run.id} --unsaved" in client.files(ended.run).notices[0]
    folder = write({}) / f"outputs/{ended.run.id}-unsaved"
    assert client.pull_unsaved(ended.run).files == client.pull_unsaved(ended.run).files
    found = {path: str(content) for path, content in contents(folder).items()}
    cache = {f"project-files/.cache/{name}": text for name, text in {"a": "1\n", "b": "1\n", "c": "a"}.items()}
    assert found == cache | {"tmp-files/d": "2\n", ".gitignore": "*\n"}
    (folder / "tmp-files/d").write_text("mine")
    with pytest.raises(InfraError, match="different content: tmp-files/d"):
        client.pull_unsaved(ended.run)


def test_they_are_listed_and_chosen_by_paths_and_none_is_fetched_twice(client, ended):
    listed = {file.path: file.size for file in client.unsaved_files(ended.run, paths=["project-files"]).files}
    assert listed == {"project-files/.cache/a": 2, "project-files/.cache/b": 2, "project-files/.cache/c": 0}
    assert [path.name for path in client.pull_unsaved(ended.run, paths=["/tmp/d", ".cache/a"]).files] == ["a", "d"]
    assert len(client.pull_unsaved(ended.run).files) == 4
    assert ended.sent == ["tmp/d", "work/code/.cache/a", "work/code/.cache/b", "work/code/.cache/c"]
    with pytest.raises(InfraError, match="no unsaved file or folder typo"):
        client.pull_unsaved(ended.run, paths=["tmp-files", "typo"])


def test_the_end_of_a_run_does_not_repeat_what_its_log_has_just_said(platform, client, ended):
    log = platform.agent.log.tail.decode()
    kept = Kept.of(client.session, ended.run)
    assert log.count(".cache\n") == 1 and kept.left_out(lambda phrase: phrase in log) == ""
    assert "not kept: .cache" in kept.left_out(lambda phrase: phrase in log.replace("in a cache", ""))


def test_a_node_deletes_them_when_it_is_asked_and_then_removes_the_request(leave, store):
    pod = leave()
    api = StandInApi()
    ask_to_delete_leftovers(api, ["n2/pod-1", "n2/pod-7"])
    keep(pod.node, store, api)
    assert pod.spool.place.exists() and len(api) == 2
    ask_to_delete_leftovers(api, ["n1/pod-1"])
    keep(pod.node, store, api)
    assert not pod.spool.place.exists()
    assert keep(pod.node, store, api) == {"discard.pod-7": "n2"}


def test_a_viewer_cannot(platform, client, ended):
    platform.kubernetes.is_operator = False
    with pytest.raises(InfraError, match="Only an operator"):
        client.pull_unsaved(ended.run)


@pytest.mark.parametrize("last_byte", [0, 1536, 3000, 10240])
def test_a_broken_transfer_leaves_nothing(client, ended, write, last_byte):
    ended.last_byte = last_byte
    with pytest.raises(InfraError, match="transfer from worker has failed"):
        client.pull_unsaved(ended.run)
    assert not contents(write({}))


def test_git_ignores_the_files_also_if_the_first_pull_was_interrupted(client, ended, write, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr("mlops_infra.client.runs.pull_unsaved._fetch", interrupt)
        client.pull_unsaved(ended.run)
    client.pull_unsaved(ended.run)
    assert contents(write({}))[f"outputs/{ended.run.id}-unsaved/.gitignore"] == "*\n"


def test_it_says_so_if_the_node_has_needed_the_room(client, ended, tmp_path):
    next(tmp_path.glob("node/runs/*/leftovers")).unlink()
    with pytest.raises(InfraError, match="no longer on worker"):
        client.pull_unsaved(ended.run)


def test_it_names_what_the_node_has_deleted_if_only_the_small_files_are_left(platform, client, ended, tmp_path):
    platform.agent.keeping._spool.close()
    (spool,) = tmp_path.glob("node/runs/*")
    (spool / "work/code/args.json").write_text(TOKEN)
    (spool / "leftovers").write_text(json.dumps(["tmp/d", "work/code/args.json"]))
    (spool / "saved").touch()
    assert free_room([spool.parent], 2**40) and not free_room([spool.parent], 2**40)
    pulled = client.pull_unsaved(ended.run)
    assert [path.name for path in pulled.files] == ["args.json"]
    assert pulled.notices == ["the node has needed the room, and has deleted 'tmp/d'"]
