"""What MLflow's server deletes for `mlops rm`, for `mlflow gc` and for the timer, and that shared packs survive it."""

import json
from contextlib import nullcontext
from dataclasses import replace

import pytest
from botocore.exceptions import ClientError

from mlflow_programs import MemoryS3
from mlops_infra.addons.ml.programs.server.bucket import Bucket
from mlops_infra.addons.ml.programs.server.removal import remove
from mlops_infra.addons.ml.programs.server.run_files import Workspace
from mlops_infra.addons.ml.programs.server.shared_packs import delete_except_lent, real_path
from mlops_infra.addons.ml.programs.server.unused_packs import collect_packs
from mlops_infra.pod.contract.store_needs import run_in
from mlops_infra.pod.snapshots.history import borrowed_to_bytes
from mlops_infra.pod.snapshots.packs import digest_of
from mlops_infra.pod.snapshots.snapshot import FILE, Entry, FormatError, Piece, Snapshot

NOW = 10**6
ROOT = "workspaces/vision/"
FIRST, SECOND = (f"{ROOT}{number}/{str(number) * 32}/artifacts" for number in (1, 2))


class Store(MemoryS3):
    def __init__(self):
        super().__init__()
        self.bucket = Bucket("s3://mlflow", lambda: self)

    def save(self, run, name, files, borrowed=()):
        """Each file is a pack. Those with the contents `borrowed` are in the first run's folder."""
        entries = {
            f"outputs/{path}": Entry(FILE, 0o644, 0, (Piece(digest_of(data), 0, len(data)),))
            for path, data in files.items()
        }
        packs = {digest_of(data): len(data) for data in files.values()}
        self.objects[f"{run}/snapshots/{name}.json.gz"] = Snapshot(entries, packs, outputs="outputs").to_bytes()
        self.objects |= {pack(run, data, name[0]): data for data in files.values() if data not in borrowed}
        if borrowed:
            folders = dict.fromkeys(map(digest_of, borrowed), f"{FIRST}/snapshots/packs-0")
            self.objects[f"{run}/snapshots/borrowed-0.json"] = borrowed_to_bytes(folders)

    def packs(self):
        return {data for path, data in self.objects.items() if "/packs-" in path}

    def workspace(self, *in_use):
        return Workspace(self.bucket, ROOT, list(map(run_in, in_use)), NOW)

    def remove(self, run, *paths, in_use=()):
        before = dict(self.objects)
        planned = remove(self.workspace(*in_use), [run], paths, "")
        assert self.objects == before
        assert remove(self.workspace(*in_use), [run], paths, planned.version) == planned
        return planned

    def collect(self, *in_use):
        return collect_packs([self.workspace(*in_use)], NOW, nullcontext)


def pack(run, data, rank=0):
    return f"{run}/snapshots/packs-{rank}/{digest_of(data)}"


@pytest.fixture
def store():
    """The second run has resumed the first, and has replaced one of its two files."""
    made = Store()
    made.save(FIRST, "0-1", {"ckpt/a": b"early", "model": b"shared"})
    made.save(FIRST, "0-2", {"ckpt/a": b"late", "model": b"shared"})
    made.save(SECOND, "0-1", {"ckpt/a": b"own", "model": b"shared"}, borrowed=[b"shared", b"late"])
    return made


def test_a_borrowed_pack_is_found_only_in_its_own_workspace(store):
    assert real_path(store.bucket, pack(SECOND, b"shared")) == pack(FIRST, b"shared")
    for stranger in (SECOND.replace("vision", "speech"), SECOND.removeprefix(ROOT)):
        store.save(stranger, "0-1", {"model": b"shared"}, borrowed=[b"shared"])
        assert real_path(store.bucket, pack(stranger, b"shared")) == pack(stranger, b"shared")
    store.objects[pack(SECOND, b"shared")] = b"shared"
    assert real_path(store.bucket, pack(SECOND, b"shared")) == pack(SECOND, b"shared")


def test_a_shared_pack_goes_with_the_last_run_that_names_it(store):
    store.objects[f"{FIRST}/logs/pod/0"] = b"log"
    removed = store.remove(FIRST)
    assert (removed.files, removed.names, removed.shared_bytes) == (2, ["model", "ckpt/"], 6)
    assert store.packs() == {b"shared", b"own"}
    store.remove(SECOND)
    assert list(store.objects) == [f"{FIRST}/logs/pod/0"]


def test_removing_a_borrower_leaves_the_lender_whole(store):
    store.remove(SECOND)
    assert store.packs() == {b"shared", b"early", b"late"}


def test_a_path_goes_from_all_snapshots(store):
    assert store.remove(FIRST, "ckpt", "mod").problem == "no snapshot has mod"
    assert store.remove(FIRST, "ckpt").freed_bytes == len(b"earlylate")
    for number in (1, 2):
        assert list(Snapshot.from_bytes(store.objects[f"{FIRST}/snapshots/0-{number}.json.gz"]).entries) == [
            "outputs/model"
        ]


def test_a_shortened_list_keeps_the_notes_for_other_copies(store):
    path = f"{FIRST}/snapshots/0-2.json.gz"
    store.objects[path] = replace(Snapshot.from_bytes(store.objects[path]), began={"outputs/model": 1.0}).to_bytes()
    store.remove(FIRST, "ckpt")
    assert Snapshot.from_bytes(store.objects[path]).began == {"outputs/model": 1.0}


def test_paths_are_those_that_pull_shows_for_several_copies():
    store = Store()
    store.save(FIRST, "0-1", {"log": b"0", "shard": b"a", "same": b"s"})
    store.save(FIRST, "1-1", {"log": b"1", "shard": b"b", "same": b"s"})
    store.remove(FIRST, "log", "rank-1/shard", "same")
    assert store.packs() == {b"1", b"a"}


def test_the_plain_files_of_an_early_release_go_too():
    store = Store()
    store.objects = {f"{FIRST}/outputs/50~25/a": b"a", f"{FIRST}/outputs/b": b"b"}
    assert store.remove(FIRST, "50%").files == store.remove(FIRST).files == 1 and not store.objects


def test_only_what_was_shown_is_removed(store):
    planned = remove(store.workspace(), [FIRST], [], "")
    store.save(FIRST, "0-3", {"new": b"new"})
    assert "changed" in remove(store.workspace(), [FIRST], [], planned.version).problem


def test_a_run_in_use_keeps_what_it_resumes_until_it_has_saved_and_then_what_it_has_borrowed(store):
    recipe = f"{SECOND}/mlops.json"
    own_list = store.objects.pop(f"{SECOND}/snapshots/0-1.json.gz")
    store.objects[recipe] = json.dumps({"resumes": {"artifacts": FIRST}}).encode()
    assert store.remove(FIRST, in_use=[SECOND]).problem
    store.times[recipe] = NOW
    assert store.remove(FIRST).problem
    store.objects[f"{SECOND}/snapshots/0-1.json.gz"] = own_list
    store.remove(FIRST, in_use=[SECOND])
    assert store.packs() == {b"shared", b"late", b"own"}


def test_a_deletion_by_mlflow_leaves_lent_packs_to_the_timer(store):
    delete_except_lent(store.bucket, f"{FIRST}/")
    assert {path for path in store.objects if FIRST in path} == {pack(FIRST, b"shared"), pack(FIRST, b"late")}
    store.collect()
    assert store.packs() == {b"shared", b"own"}
    delete_except_lent(store.bucket, ROOT)
    assert not store.objects


def test_the_timer_spares_young_packs_and_runs_in_use(store):
    store.objects |= {pack(FIRST, b"old"): b"old", pack(FIRST, b"young"): b"young", pack(SECOND, b"sent"): b"sent"}
    store.times[pack(FIRST, b"young")] = NOW - 86000
    before = store.packs()
    assert store.collect(SECOND) == 3 and before - store.packs() == {b"old"}


@pytest.mark.parametrize("name", ["0-1.json.gz", "borrowed-0.json"])
def test_nothing_goes_while_a_list_is_unreadable_and_rm_mends_that(store, name):
    store.objects |= {pack(FIRST, b"old"): b"old", f"{SECOND}/snapshots/{name}": b"damaged"}
    before = dict(store.objects)
    for delete in (store.collect, lambda: store.remove(FIRST)):
        with pytest.raises(FormatError, match=name):
            delete()
    store.failing = {f"{SECOND}/snapshots/{name}"}
    with pytest.raises(ClientError):
        store.collect()
    assert store.objects == before
    store.failing = set()
    store.remove(SECOND)
    assert store.collect() == 3


def test_the_timer_leaves_earlier_snapshots(store):
    before = dict(store.objects)
    assert store.collect() == 0 and store.objects == before


@pytest.mark.parametrize("path", ["model", "outputs/model"])
def test_a_path_may_be_written_as_the_program_saw_it(store, path):
    assert store.remove(FIRST, path).files == 1
    assert "outputs/model" not in Snapshot.from_bytes(store.objects[f"{FIRST}/snapshots/0-2.json.gz"]).entries
