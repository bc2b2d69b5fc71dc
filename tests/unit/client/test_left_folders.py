"""The node keeper saves the folder of an ended pod. The files are real; the store and the API are stand-ins."""

import errno
import gzip
import json
import os
import time
from concurrent.futures import Future
from dataclasses import replace
from types import SimpleNamespace

import pytest
from stand_in_store import ARTIFACTS, AWAY, FULL, StandInApi, contents, keep

from mlops_infra.pod.common.contract import Earlier
from mlops_infra.pod.common.notes import QUOTA_IS_USED_UP, SHARE_IS_USED_UP, ask_to_discard, read_notes
from mlops_infra.pod.saving import left_folder, rescue
from mlops_infra.pod.saving.left_spools import LeftSpools
from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.snapshots.history import last_snapshots
from mlops_infra.pod.snapshots.packs import remove

MIB = 2**20


def stored(store):
    return last_snapshots(store, ARTIFACTS)[0].snapshot


def status(store):
    return [fields["status"] for endpoint, fields in store.posted if endpoint == "runs/update"][-1:]


def age(pod, days):
    for name in ("end", "ending"):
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


@pytest.mark.parametrize("platform_is", ["present", "of 0.4", "upgraded under a pod of 0.4"])
@pytest.mark.parametrize(("error", "why"), [(FULL, "is full"), (AWAY, "does not answer")])
def test_files_wait_on_the_node_until_the_store_takes_them(new_pod, store, error, why, platform_is):
    pod = new_pod(folder_stays=platform_is == "present")
    store.fail(error, "PUT")
    pod.write({"outputs/a": "1"})
    pod.wait(16)
    pod.write({"outputs/b": "2"})
    assert why in pod.finish() and why in pod.said[0] and why in pod.reported[0]
    if platform_is.startswith("upgraded"):
        pod.spool.set_origin(replace(pod.spool.origin, generation=1_790_000_000))
    pod.spool.end_file.write_text('["FINISHED", 0]')
    pod.spool.close()
    api = keep(pod.node, store)
    assert why in api.notes()[0]["why"] and not store.posted
    store.fail(None)
    assert not keep(pod.node, store, api) and status(store) == ["FINISHED"]
    assert new_pod().files() == {"outputs/a": "1", "outputs/b": "2"}


@pytest.mark.parametrize("outcome", ["room is freed", "a week passes", "the user gives up"])
@pytest.mark.parametrize(("limit", "mib", "why"), [("quota", 3, QUOTA_IS_USED_UP), ("capacity", 7, SHARE_IS_USED_UP)])
def test_what_does_not_fit_waits_and_holds_up_nothing_else(pod, new_pod, store, limit, mib, why, outcome):
    setattr(store, limit, mib * MIB)
    pod.write({"outputs/model": os.urandom(4 * MIB), "outputs/metrics": "1"})
    pod.wait(20)
    assert new_pod().files() == {"outputs/metrics": "1"} and pod.reported[-1] == why
    pod.write({"outputs/metrics": "22"})
    pod.hand_over()
    age(pod, 6.9)
    api = keep(pod.node, store)
    assert read_notes(api)[0].why == why and not status(store) and store.size < MIB
    assert new_pod().files() == {"outputs/metrics": "22"}
    if outcome == "room is freed":
        setattr(store, limit, 9 * MIB)
        assert not keep(pod.node, store, api) and status(store) == ["FINISHED"]
        assert len(new_pod().files()) == 2 and not stored(store).lost
        return
    if outcome == "a week passes":
        age(pod, 7.1)
    else:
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


@pytest.mark.parametrize(
    ("is_at_fault", "free", "is_lost"),
    [(True, 22, True), (True, 23, False), (False, 22, False), (False, 16, True), (False, 10, False)],
)
def test_files_are_deleted_only_if_that_saves_the_disk(
    pod, new_pod, store, roomy_node, monkeypatch, is_at_fault, free, is_lost
):
    monkeypatch.setattr(rescue, "_PATIENCE", 0)
    pod.write({"outputs/saved": os.urandom(MIB)})
    pod.wait(20)
    pod.write({"outputs/large": os.urandom(4 * MIB), "outputs/small": "1"})
    pod.hand_over()
    if is_at_fault:
        (pod.spool.place / "stop").touch()
    roomy_node.free = free * 2**30 - 2 * MIB
    store.fail(AWAY)
    keep(pod.node, store)
    store.fail(None)
    notes = read_notes(keep(pod.node, store))
    assert {"outputs/saved", "outputs/small"} <= new_pod().files().keys()
    assert ("outputs/large" in stored(store).lost) == any(note.is_lost for note in notes) == is_lost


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


def test_a_node_that_returns_late_replaces_nothing(pod, new_pod, store):
    pod.write({"outputs/a": "1"})
    pod.hand_over(Ending.INTERRUPTED)
    later = new_pod()
    later.write({"outputs/a": "2"})
    later.wait(20)
    assert not keep(pod.node, store) and new_pod().files() == {"outputs/a": "2"}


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
    LeftSpools(pod.node / "runs", pod.node, tracking=store, api=api, node="n1", pool=busy, say=print).save()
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
