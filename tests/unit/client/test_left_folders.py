"""The node keeper saves the folder of an ended pod. The files are real; the store and the API are stand-ins."""

import errno
import gzip
import json
import os
import time
from concurrent.futures import Future
from types import SimpleNamespace

import pytest
from stand_in_store import ARTIFACTS, AWAY, FULL, StandInApi, contents, fetchable_files, keep, late_files

from mlops_infra.pod.common.notes import ask_to_discard
from mlops_infra.pod.contract.notes import DISCARDED, QUOTA_IS_USED_UP, SHARE_IS_USED_UP, read_notes
from mlops_infra.pod.contract.recipe import Earlier
from mlops_infra.pod.saving import handover, left_folder
from mlops_infra.pod.saving.left_spools import LeftSpools
from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.snapshots.history import History, last_snapshots
from mlops_infra.pod.snapshots.packs import remove

MIB = 2**20


def stored(store):
    return last_snapshots(store, ARTIFACTS)[0].snapshot


def status(store):
    return [fields["status"] for endpoint, fields in store.posted if endpoint == "runs/update"][-1:]


def age(pod, days):
    for name in ("end", "ending", "."):
        os.utime(pod.spool.place / name, (time.time() - days * 86400,) * 2)


def test_a_pod_ends_without_reading_its_files_and_the_keeper_stores_them(pod, new_pod, store):
    pod.write({"trainer_output/checkpoint-5/model": os.urandom(3 * MIB), "../.token": "secret"})
    left = pod.files()
    store.requests.clear()
    assert not keep(pod.node, store), "the pod still runs"
    pod.hand_over()
    assert not store.requests and not list(pod.spool.place.glob("packs/*"))
    assert not keep(pod.node, store) and status(store) == ["FINISHED"]
    assert new_pod().files() == left and not contents(pod.spool.place / "work")


def test_a_restart_on_the_same_node_downloads_only_what_was_overwritten(pod, new_pod, store):
    pod.write({"outputs/last.pt": b"1" * MIB})
    pod.wait(20)
    pod.write({"runs/large": os.urandom(2 * MIB), "runs/small": "1"})
    whole = pod.files()
    with (pod.top / "outputs/last.pt").open("w"):
        pod.watch.observe_before_signal()
    pod.hand_over(Ending.INTERRUPTED)
    keep(pod.node, store)
    asked = []
    store.before = lambda method, path: asked.append(path)
    assert new_pod(node=pod.node).files() == whole
    assert [store[path] for path in asked if "/packs-0/" in path] == [b"1" * MIB]


def test_the_folder_of_a_killed_agent_is_saved_once_its_program_has_ended(pod, new_pod, store):
    pod.write({"outputs/a": "1", "../.mlops/log": "last words"})
    pod.wait(20)
    pod.write({"outputs/a": "unproven", "outputs/train.log": "line"})
    pod.spool.close()
    os.mkfifo(pod.top / "../.mlops/output")
    output = os.open(pod.top / "../.mlops/output", os.O_RDWR)
    api = keep(pod.node, store)
    assert api and not stored(store).is_last
    os.close(output)
    assert not keep(pod.node, store, api)
    assert new_pod().files() == {"outputs/a": "1", "outputs/train.log": "line"}
    assert "outputs/a.partial" in stored(store).entries and store[f"{ARTIFACTS}/logs/pod/000000.log"] == b"last words"


@pytest.mark.parametrize(("error", "why"), [(FULL, "is full"), (AWAY, "does not answer")])
def test_files_wait_on_the_node_until_the_store_takes_them(pod, new_pod, store, error, why):
    store.fail(error, "PUT")
    pod.write({"outputs/a": "1"})
    pod.wait(16)
    pod.write({"outputs/b": "2"})
    assert why in pod.finish() and why in pod.said[0] and why in pod.reported[0]
    pod.spool.end_file.write_text('["FINISHED", 0]')
    pod.spool.close()
    api = keep(pod.node, store)
    assert why in api.notes()[0]["why"] and not store.posted
    store.fail(None)
    assert not keep(pod.node, store, api) and status(store) == ["FINISHED"]
    assert new_pod().files() == {"outputs/a": "1", "outputs/b": "2"}


@pytest.mark.parametrize("generation", [1_790_000_000, None], ids=["agent of 0.4", "agent of 0.5 on that platform"])
@pytest.mark.parametrize(("error", "why"), [(FULL, "is full"), (AWAY, "does not answer")])
def test_a_spool_without_a_folder_waits_until_the_store_takes_it(pod, new_pod, store, error, why, generation):
    store.fail(error, "PUT")
    spool = pod.leave_spool_of_0_4({"outputs/a": b"1", "outputs/b": b"2"}, generation)
    spool.end_file.write_text('["FINISHED", 0]')
    spool.close()
    api = keep(pod.node, store)
    assert why in api.notes()[0]["why"] and not store.posted
    store.fail(None)
    assert not keep(pod.node, store, api) and status(store) == ["FINISHED"]
    assert new_pod().files() == {"outputs/a": "1", "outputs/b": "2"}


@pytest.mark.parametrize("outcome", ["room is freed", "the user gives up"])
@pytest.mark.parametrize(("limit", "mib", "why"), [("quota", 3, QUOTA_IS_USED_UP), ("capacity", 7, SHARE_IS_USED_UP)])
def test_what_does_not_fit_waits_and_holds_up_nothing_else(pod, new_pod, store, limit, mib, why, outcome):
    setattr(store, limit, mib * MIB)
    pod.write({"outputs/model": os.urandom(4 * MIB), "outputs/metrics": "1"})
    pod.wait(20)
    assert new_pod().files() == {"outputs/metrics": "1"} and pod.reported[-1] == why
    pod.write({"outputs/metrics": "22"})
    pod.hand_over()
    age(pod, 400)
    api = keep(pod.node, store)
    assert read_notes(api)[0].why == why and not status(store) and store.size < MIB
    assert new_pod().files() == {"outputs/metrics": "22"}
    if outcome == "room is freed":
        setattr(store, limit, 9 * MIB)
        assert not keep(pod.node, store, api) and status(store) == ["FINISHED"]
        assert len(new_pod().files()) == 2 and not stored(store).lost
        return
    ask_to_discard(api, "pod-1")
    assert read_notes(keep(pod.node, store, api))[0].is_lost and status(store) == ["FAILED"]
    assert stored(store).lost == {"outputs/model": why} and not pod.top.exists()


def test_an_upload_that_runs_out_of_room_takes_its_packs_back(pod, store):
    store.capacity = 100 * MIB
    store.before = lambda method, _: method == "PUT" and setattr(store, "capacity", 5 * MIB)
    pod.write({f"outputs/{number}": os.urandom(2 * MIB) for number in range(8)})
    pod.wait(60)
    assert store.uploads and not store.size and "is full" in pod.reported[-1]
    store.fail(None)
    store.capacity = 200 * MIB
    pod.wait(16)
    assert store.size == 16 * MIB and pod.reported[-1] == ""


def test_a_nearly_full_disk_gets_no_copy(pod, new_pod, store, roomy_node):
    roomy_node.free = roomy_node.total // 5
    store.fail(AWAY)
    pod.write({"outputs/a": b"1" * MIB})
    pod.wait(16)
    assert not pod.spool.packs() and "does not answer" in pod.reported[-1]
    store.fail(None)
    pod.wait(20)
    assert new_pod().files() == pod.files()


@pytest.mark.parametrize("is_at_fault", [True, False])
@pytest.mark.parametrize(("free", "is_short"), [(80, False), (22, True), (16, True), (0, True)])
def test_a_short_disk_loses_only_the_files_that_a_stored_list_has(
    pod, new_pod, store, roomy_node, is_at_fault, free, is_short
):
    pod.write({"outputs/saved": os.urandom(MIB), "outputs/replaced": os.urandom(2 * MIB)})
    pod.wait(20)
    pod.write({"outputs/replaced": os.urandom(2 * MIB), "outputs/large": os.urandom(4 * MIB)})
    written = pod.files()
    pod.hand_over()
    if is_at_fault:
        (pod.spool.place / "stop").touch()
    roomy_node.free = free * 2**30
    store.fail(AWAY)
    keep(pod.node, store)
    assert pod.files() == written
    store.fail(FULL, "PUT")
    keep(pod.node, store)
    assert written.keys() - pod.files().keys() == ({"outputs/saved"} if is_short else set())
    store.fail(None)
    assert not keep(pod.node, store) and status(store) == ["FINISHED"] and new_pod().files() == written


def test_a_file_whose_packs_are_in_no_stored_list_stays(pod, store, roomy_node):
    def refuse_lists(method, path):
        if method == "PUT" and path.endswith(".json.gz"):
            raise AWAY

    pod.write({"outputs/model": os.urandom(4 * MIB)})
    written = pod.files()
    pod.hand_over()
    roomy_node.free = 0
    store.before = refuse_lists
    keep(pod.node, store)
    assert store.size == 4 * MIB and pod.files() == written


def test_files_are_given_up_on_a_full_disk_and_without_mlflow(pod, store, monkeypatch):
    def write_unless_full(*words, write=handover.write_file):
        if pod.top.exists():
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        write(*words)

    pod.write({"outputs/model": os.urandom(2 * MIB), "../ray_results/model": "1"})
    pod.hand_over()
    monkeypatch.setattr(handover, "write_file", write_unless_full)
    store.fail(AWAY)
    api = keep(pod.node, store)
    ask_to_discard(api, "pod-1")
    (note,) = read_notes(keep(pod.node, store, api))
    assert note.is_lost and note.why == DISCARDED and not contents(pod.top.parent)
    store.fail(None)
    assert read_notes(keep(pod.node, store, api))[0].is_lost and status(store) == ["FAILED"]


def test_a_folder_with_a_damaged_origin_is_never_deleted(pod, store):
    pod.write({"outputs/model": "1"})
    pod.hand_over()
    (pod.spool.place / "origin.json").write_text("")
    stray = pod.node / "runs/never-started"
    (stray / "work").mkdir(parents=True)
    os.utime(stray, (0, 0))
    age(pod, 400)
    keep(pod.node, store)
    assert pod.files() and not stray.exists()


def test_a_damaged_pack_of_a_pod_without_a_folder_costs_only_its_own_file(pod, new_pod, store):
    spool = pod.leave_spool_of_0_4({"outputs/large": os.urandom(2 * MIB), "outputs/small": b"1"})
    spool.close()
    max(spool.place.glob("packs/*"), key=os.path.getsize).write_text("")
    assert read_notes(keep(pod.node, store))[0].is_lost and new_pod().files() == {"outputs/small": "1"}


def test_an_unreadable_file_stays_without_holding_up_a_restart(pod, new_pod, store, roomy_node, monkeypatch):
    def open_readable(path, open_any=left_folder.open_for_reading):
        if path.resolve().name == "closed":
            raise OSError(errno.EACCES, os.strerror(errno.EACCES))
        return open_any(path)

    pod.write({"outputs/closed": "1", "outputs/open": "2"})
    pod.hand_over()
    monkeypatch.setattr(left_folder, "open_for_reading", open_readable)
    api = keep(pod.node, store, keep(pod.node, store))
    (note,) = read_notes(api)
    assert "'outputs/closed' is unreadable" in note.why and note.is_aside and not note.is_lost
    assert "outputs/closed" in pod.files() and new_pod().files() == {"outputs/open": "2"}
    assert status(store) == ["FAILED"]
    roomy_node.free = 0
    keep(pod.node, store, api)
    assert pod.files() == {"outputs/closed": "1"}
    monkeypatch.setattr(left_folder, "open_for_reading", open_readable.__defaults__[0])
    assert not keep(pod.node, store, api) and new_pod().files() == {"outputs/closed": "1", "outputs/open": "2"}


def test_a_power_cut_that_damages_packs_and_files_loses_only_those_files(pod, new_pod, store):
    store.fail(AWAY)
    pod.write({"outputs/a": "1"})
    pod.wait(16)
    pod.write({"outputs/b": "2"})
    pod.hand_over()
    for file in (*pod.spool.place.glob("packs/*"), pod.top / "outputs/b"):
        file.write_text("")
    store.fail(None)
    assert keep(pod.node, store).notes()[0]["is_lost"] and status(store) == ["FAILED"]
    assert new_pod().files() == {"outputs/a": "1"}


def test_files_that_the_keeper_cannot_read_stay(pod, store):
    pod.write({"outputs/a": "1"})
    pod.hand_over()
    (pod.spool.place / "state").write_bytes(gzip.compress(b'{"format": 2}'))
    assert "cannot read" in keep(pod.node, store).notes()[0]["why"] and pod.files()


@pytest.mark.parametrize("has_folder", [True, False])
def test_the_files_of_a_node_that_returns_late_are_a_snapshot_that_no_restart_takes(pod, new_pod, store, has_folder):
    store.fail(AWAY)
    if has_folder:
        pod.write({"outputs/a": "1"})
        pod.finish(Ending.INTERRUPTED)
        spool = pod.spool
    else:
        spool = pod.leave_spool_of_0_4({"outputs/a": b"1"})
    spool.end_file.write_text('["KILLED", null]')
    spool.close()
    store.fail(None)
    later = new_pod()
    later.write({"outputs/a": "2"})
    later.wait(20)
    assert not keep(pod.node, store) and not status(store)
    later.finish()
    assert late_files(store) == [{"outputs/a": "1"}] and new_pod().files() == {"outputs/a": "2"}


@pytest.mark.parametrize("by", ["the keeper", "the pod"])
def test_files_that_arrive_while_the_next_pod_restores_are_late_too(pod, new_pod, store, by):
    pod.write({"outputs/a": "1"})
    later = new_pod(takes_over=True)
    if by == "the pod":
        assert "taken over" in pod.finish(Ending.INTERRUPTED)
        pod.spool.close()
    else:
        pod.hand_over(Ending.INTERRUPTED)
    keep(pod.node, store)
    later.write({"outputs/a": "2"})
    later.finish()
    assert late_files(store) == [{"outputs/a": "1"}]


def test_late_files_wait_for_room_without_holding_up_a_restart(pod, new_pod, store):
    pod.write({"outputs/a": os.urandom(4 * MIB)})
    pod.hand_over(Ending.INTERRUPTED)
    new_pod(takes_over=True)
    store.quota = 2 * MIB
    api = keep(pod.node, store)
    (note,) = read_notes(api)
    assert note.is_aside and note.lacks_room and pod.files()
    ask_to_discard(api, "pod-1")
    assert not keep(pod.node, store, api) and not pod.top.exists()


def test_a_late_snapshot_does_not_miss_what_was_freed_and_went_to_the_restart(pod, new_pod, store, roomy_node):
    pod.write({"outputs/saved": "1"})
    pod.wait(20)
    pod.write({"outputs/waiting": "2"})
    pod.hand_over(Ending.INTERRUPTED)
    roomy_node.free = 0
    store.fail(FULL, "PUT")
    keep(pod.node, store)
    store.fail(None)
    assert pod.files() == {"outputs/waiting": "2"} and new_pod(takes_over=True).files() == {"outputs/saved": "1"}
    assert not keep(pod.node, store) and late_files(store) == [{"outputs/waiting": "2"}]
    history = History(store, ARTIFACTS)
    history.list_again()
    assert [commit.saved[0].snapshot.lost for commit in history.late_commits().values()] == [{}]


def test_the_shards_of_all_ranks_outlast_a_restart_without_one_of_them(new_pod, store):
    first = [new_pod(rank=rank, size=2, born=1) for rank in range(2)]
    for rank, pod in enumerate(first):
        pod.write({f"outputs/last/shard-{rank}": f"first {rank}"})
        pod.hand_over(Ending.OBEYED)
    keep(first[0].node, store)
    second = [new_pod(rank=rank, size=2, born=2, takes_over=True) for rank in range(2)]
    for pod in second:
        assert not pod.files()
        pod.write({"outputs/result": "second"})
    keep(first[1].node, store)
    for pod in second:
        pod.finish()
    whole, untaken = (fetchable_files(store, commit) for commit in History(store, ARTIFACTS).commits())
    assert whole == {"outputs/result": "second"} and untaken == {"outputs/last/shard-0": "first 0"}
    assert late_files(store) == [{"outputs/last/shard-1": "first 1"}]


def test_a_late_node_with_nothing_new_adds_no_snapshot(pod, new_pod, store):
    pod.write({"outputs/a": "1"})
    pod.wait(20)
    pod.spool.close()
    later = new_pod(takes_over=True)
    later.write({"outputs/b": "2"})
    later.wait(20)
    assert not keep(pod.node, store) and late_files(store) == []


def test_a_link_to_the_pods_tmp_is_followed_by_the_keeper(new_pod, store, tmp_path):
    place = tmp_path / "pod-1/runs/pod-1"
    pod = new_pod(scratch=(place / "tmp",))
    pod.write({place / "tmp/ray/a": "1", "outputs/ray": place / "tmp/ray"})
    pod.hand_over()
    # In a pod this folder is mounted at the top.
    ending = gzip.decompress((place / "ending").read_bytes()).replace(bytes(place), b"")
    (place / "ending").write_bytes(gzip.compress(ending))
    assert not keep(pod.node, store) and new_pod().files() == {"outputs/ray/a": "1"}


@pytest.mark.parametrize("is_sudden", [False, True])
@pytest.mark.parametrize("name", ["log", "packs", ".", "work", "work/code", "work/code/outputs", "work/code/outputs/a"])
def test_the_keeper_follows_no_link_out_of_a_spool(pod, store, write, name, is_sudden):
    other = write(dict.fromkeys(("log", "packs/a", "work/code/outputs/a"), "secret"), "other")
    pod.write({"outputs/a": "public"})
    pod.spool.close() if is_sudden else pod.hand_over()
    remove(link := pod.spool.place / name)
    link.symlink_to(other / name)
    keep(pod.node, store)
    assert b"secret" not in b"".join(store.values()) and len(contents(other)) == 3


def test_the_keeper_writes_only_where_a_runs_files_go(pod, store):
    pod.write({"outputs/a": "1"})
    pod.hand_over()
    origin = pod.spool.place / "origin.json"
    origin.write_text(origin.read_text().replace("/artifacts", "/../code"))
    assert keep(pod.node, store) and not store


def test_folders_that_wait_for_their_turn_have_notes(pod, store):
    pod.hand_over()
    api, busy = StandInApi(), SimpleNamespace(submit=lambda _: Future())
    LeftSpools(pod.node / "runs", pod.node, connect=lambda _: store, api=api, node="n1", pool=busy, say=print).save()
    assert json.loads(api["pod-1"])["until"]


def test_a_restarted_keeper_knows_what_it_has_stored_and_what_is_lost(pod, new_pod, store):
    store.quota = 5 * MIB
    pod.write({"outputs/model": os.urandom(3 * MIB), "outputs/large": os.urandom(8 * MIB)})
    pod.hand_over()
    api = keep(pod.node, store)
    os.truncate(pod.top / "outputs/large", 0)
    keep(pod.node, store, api)
    assert new_pod().files().keys() == {"outputs/model"}
    store.quota = None
    store.fail(AWAY, "POST")
    keep(pod.node, store, api)
    store.fail(None)
    assert keep(pod.node, store, api).notes()[0]["is_lost"] and status(store) == ["FAILED"]


def test_only_new_bytes_need_room(pod, store, roomy_node):
    roomy_node.free = roomy_node.total // 5
    store.quota = 5 * MIB
    pod.write({"outputs/last.pt": os.urandom(3 * MIB)})
    pod.wait(20)
    (pod.top / "outputs/last.pt").rename(pod.top / "outputs/final.pt")
    pod.wait(20)
    assert "outputs/final.pt" in stored(store).entries and not pod.reported
    with (pod.top / "outputs/final.pt").open("r+b", buffering=0) as file:
        file.write(b"changed in place")
        pod.wait(40)
    assert store.size == 3 * MIB and pod.reported[-1] == QUOTA_IS_USED_UP


def test_the_keeper_ignores_the_fields_of_a_later_client(pod, new_pod, store):
    pod.write({"outputs/a": "1"})
    pod.hand_over()
    file = pod.spool.place / "state"
    file.write_bytes(
        gzip.compress(gzip.decompress(file.read_bytes()).replace(b'"latest": {', b'"a": 1, "latest": {"b": 2,'))
    )
    assert not keep(pod.node, store) and new_pod().files() == {"outputs/a": "1"}


def test_a_node_that_returns_late_spares_what_a_resumed_run_shares(pod, new_pod, store):
    resumed = "2/next/artifacts"
    first = os.urandom(2 * MIB)
    pod.write({"outputs/best.pt": first})
    pod.wait(20)
    pod.write({"outputs/best.pt": os.urandom(2 * MIB)})
    pod.hand_over()
    new_pod(artifacts=resumed, earlier=Earlier("a1", ARTIFACTS, "outputs")).finish()
    keep(pod.node, store)
    assert stored(store).is_last
    assert new_pod(artifacts=resumed).files() == {"outputs/best.pt": first.decode("latin-1")}


@pytest.mark.parametrize("recovers", [True, False])
def test_a_file_that_the_keeper_cannot_read_at_once_stays(pod, store, monkeypatch, recovers):
    def fail(_):
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    pod.write({"outputs/final.pt": os.urandom(2 * MIB)})
    pod.hand_over()
    monkeypatch.setattr(left_folder, "open_for_reading", fail)
    api = keep(pod.node, store)
    (note,) = read_notes(api)
    assert "cannot read" in note.why and not note.is_lost and (pod.top / "outputs/final.pt").exists()
    if recovers:
        monkeypatch.undo()
    else:
        ask_to_discard(api, note.origin.pod)
    keep(pod.node, store, api)
    assert ("outputs/final.pt" in stored(store).entries) == recovers
    assert status(store) == ["FINISHED" if recovers else "FAILED"]


def test_the_save_limit_keeps_a_saved_checkpoint_whose_successor_exceeds_it(new_pod, store):
    pod = new_pod(limit=3 * MIB)
    pod.write({"ck/checkpoint-1/w": os.urandom(2 * MIB), "notes-1": "1"})
    pod.wait(80)
    pod.write({"ck/checkpoint-2/w": os.urandom(4 * MIB)})
    for name in ("ck/checkpoint-1", "notes-1"):
        remove(pod.top / name)
    pod.wait(80)
    pod.finish()
    assert list(new_pod().files()) == ["ck/checkpoint-1/w"] and list(stored(store).left_out) == ["ck/checkpoint-2"]
