"""The cache of a node and its keeper, with real files, locks and leases. Only the free space is a stand-in."""

import errno
import fcntl
import json
import mmap
import os
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Thread

import pytest

from mlops_infra.addons.ml.programs.keeper import garage
from mlops_infra.addons.workbench.report import Report
from mlops_infra.pod import node_keeper
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.node_cache import cache, cache_contents, guarded_walk
from mlops_infra.pod.node_cache.cache_contents import Contents
from mlops_infra.pod.node_cache.pruning import Disk, keep_within
from mlops_infra.pod.snapshots.spool import UNSAVED

SIZE, GIB = 2**20, 2**30
DAY_AGO = time.time() - 86400


def fill(root, *names, used=DAY_AGO):
    """Writes files of SIZE, of which the first is the least recently used. All folders are older."""
    for number, name in enumerate(names):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(os.urandom(SIZE))
        os.utime(root / name, (used + number, used + number))
    settle(root)
    return root


def settle(root):
    for path in root.rglob("*"):
        if path.is_symlink() or not path.is_file():
            os.utime(path, (1, 1), follow_symlinks=False)


def left(root, *names):
    return [name for name in names if os.path.lexists(root / name)]


def shrink(root, limit=0):
    keep_within(int(limit * SIZE), contents := Contents.measured(root))
    return {entry.path: why for entry, why in contents.spared.items()}


def held(path):
    """A file with a shared lock, as a pod or uv has it."""
    path.parent.mkdir(exist_ok=True)
    fcntl.flock(file := path.open("a"), fcntl.LOCK_SH)
    return file


def test_an_environment_is_installed_again_only_after_a_failure(tmp_path):
    def fail(folder):
        (folder / "half").mkdir(parents=True)
        raise RunError("failed", "")

    with pytest.raises(RunError):
        cache.environment_for("a", fail, tmp_path)
    made = cache.environment_for("a", Path.mkdir, tmp_path)
    assert cache.environment_for("a", fail, tmp_path) == made != cache.environment_for("b", Path.mkdir, tmp_path)
    assert not (made / "half").exists()


ALL_KINDS = (
    "environments/a/used",
    "huggingface/hub/models--a/blobs/a",
    "code/" + "0" * 64,
    "mine/deep/down",
    "data/b/used",
    "torch/hub/checkpoints/a.pth",
    "huggingface/hub/models--b/blobs/a",
    "loose.bin",
    "code/" + "1" * 64,
    "torch/hub/checkpoints/b.pth",
    "locks/no-lock",
    "uv/archive-v0/a",
)


@pytest.mark.parametrize("kept", range(len(ALL_KINDS)))
def test_the_least_recently_used_entries_go_until_the_limit_is_kept(tmp_path, kept):
    names = ALL_KINDS[1:]
    shrink(fill(tmp_path, *names), kept + 0.5)
    assert left(tmp_path, *names) == list(names[len(names) - kept :]) and not list(tmp_path.glob(".pruned-*"))


def test_the_environment_of_a_running_pod_is_kept(tmp_path):
    own = cache.environment_for("a", lambda folder: folder.mkdir(parents=True), tmp_path)
    fill(tmp_path, own / "used", "old", "new")
    shrink(tmp_path, 2.5)
    assert left(tmp_path, own, "old", "new") == [own, "new"]


def test_unsaved_results_neither_count_nor_go(tmp_path):
    names = [f"{UNSAVED}/pod/a", f"{UNSAVED}/pod/b", "model"]
    shrink(fill(tmp_path, *names), 1.5)
    assert left(tmp_path, *names) == names and Contents.measured(tmp_path).unsaved >= 2 * SIZE
    shrink(tmp_path)
    assert left(tmp_path, *names) == names[:2]


@pytest.mark.parametrize("name", ALL_KINDS)
def test_an_entry_with_an_open_file_stays_whole(tmp_path, name):
    with (fill(tmp_path, *ALL_KINDS) / name).open("rb"):
        assert list(shrink(tmp_path).values()) == ["a program has it open"]
    assert left(tmp_path, *ALL_KINDS) == [name]


@pytest.fixture
def in_memory():
    """A folder that is not on overlayfs, as /tmp is in a container. There a lease does not see mappings."""
    with TemporaryDirectory(dir="/dev/shm") as folder:
        yield Path(folder)


def test_a_file_that_is_only_mapped_by_another_process_stays(in_memory):
    names = ["huggingface/datasets/a/train.arrow", "huggingface/datasets/a/info.json"]
    program = (
        "import ctypes, os, sys; file = os.open(sys.argv[1], os.O_RDONLY); "
        f"ctypes.CDLL(None).mmap(None, 1, {mmap.PROT_READ}, {mmap.MAP_SHARED}, file, None); "
        "os.close(file); print(flush=True); sys.stdin.read()"
    )
    command = [sys.executable, "-c", program, fill(in_memory, *names) / names[0]]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as reader:
        reader.stdout.readline()
        os.utime(in_memory / names[0], (1, 1))
        shrink(in_memory)
        assert left(in_memory, *names) == names
    shrink(in_memory)
    assert not left(in_memory, *names)


def test_a_download_between_two_files_stays_but_not_one_that_has_ended(tmp_path):
    names = ["huggingface/hub/models--ended/a", "huggingface/hub/models--running/a", "from-the-future"]
    fill(tmp_path, *names, used=time.time() - 60)
    os.utime(tmp_path / names[2], (2**32, 2**32))
    contents = Contents.measured(tmp_path)
    (tmp_path / names[1]).with_name("b").touch()
    keep_within(0, contents)
    assert left(tmp_path, *names) == [names[1]]


def test_what_may_be_open_stays_unless_a_lock_tells(tmp_path, monkeypatch):
    def refuse(_):
        raise OSError(errno.EINVAL, "no leases here")

    monkeypatch.setattr(cache_contents, "is_open", refuse)
    assert shrink(fill(tmp_path, "data/a/used", "model")) == {
        "model": "it is unknown whether it is in use: no leases here"
    }
    assert left(tmp_path, "data/a", "model") == ["model"]


@pytest.fixture
def installed(tmp_path):
    """A cache in which the environments a and b are links to one file of uv's, and a model is younger than these."""
    fill(tmp_path, "environments/a/used", "environments/b/used", "model", "uv/archive-v0/torch.so")
    for name in "ab":
        os.truncate(tmp_path / f"environments/{name}/used", 0)
        os.utime(tmp_path / f"environments/{name}/used", (ord(name), ord(name)))
        os.link(tmp_path / "uv/archive-v0/torch.so", tmp_path / f"environments/{name}/torch.so")
    return tmp_path


INSTALLED = ("environments/a", "environments/b", "model", "uv/archive-v0")


@pytest.mark.parametrize(("limit", "kept"), [(2.5, INSTALLED), (1.5, ("model",))])
def test_linked_files_count_once_and_are_free_when_the_last_link_goes(installed, limit, kept):
    shrink(installed, limit)
    assert left(installed, *INSTALLED) == list(kept)


def test_an_environment_in_use_holds_neither_uv_nor_those_that_share_its_files(installed):
    with held(installed / "locks/b"), (installed / "environments/b/torch.so").open("rb"):
        assert shrink(installed) == {"environments/b": "a pod uses it"}
    assert left(installed, *INSTALLED, "uv/.lock") == ["environments/b", "uv/.lock"]


def test_while_uv_works_its_files_stay_and_what_frees_more_goes_first(installed):
    with held(installed / "uv/.lock"):
        shrink(installed, 1.5)
    assert left(installed, *INSTALLED) == ["environments/a", "environments/b", "uv/archive-v0"]


def test_leftovers_go_although_there_is_room(tmp_path):
    kept = ["views/running", "views/starting", "locks/running", "locks/a", "locks/a.install", "data/a", "locks/new"]
    gone = ["views/dead", ".pruned-1", "locks/gone", "locks/gone.install"]
    fill(tmp_path, "views/running/0/a", "views/dead/0/a", ".pruned-1/a", "data/a/used")
    (tmp_path / "views/starting").mkdir()
    for name in ("running", "a", "a.install", "gone", "gone.install"):
        held(tmp_path / "locks" / name).close()
        os.utime(tmp_path / "locks" / name, (1, 1))
    (tmp_path / "locks/new").touch()
    with held(tmp_path / "locks/running"):
        shrink(tmp_path, 99)
        assert left(tmp_path, *kept, *gone) == kept
        shrink(tmp_path)
    assert left(tmp_path, *kept[:2]) == kept[:2]


def test_a_pod_that_waited_for_a_pruned_lock_takes_a_new_one(tmp_path, monkeypatch):
    flock, pruned = fcntl.flock, []

    def prune_first(file, how):
        if not pruned:
            pruned.append(next((tmp_path / "locks").iterdir()))
            pruned[0].unlink()
        flock(file, how)

    monkeypatch.setattr(fcntl, "flock", prune_first)
    made = cache.environment_for("a", lambda folder: folder.mkdir(parents=True), tmp_path)
    shrink(tmp_path)
    assert made.exists()


@pytest.mark.parametrize(
    "name", ["link", "mine/link", "huggingface", "uv", "environments/a", "views", "locks", UNSAVED]
)
def test_no_link_is_followed(tmp_path, name):
    outside, root = fill(tmp_path / "outside", "hub/a", "used"), fill(tmp_path / "cache", "data/z/used")
    (root / name).parent.mkdir(exist_ok=True)
    (root / name).symlink_to(outside)
    os.mkfifo(root / "pipe")
    settle(root)
    assert Contents.measured(root).size < 1.5 * SIZE
    shrink(root)
    assert sorted(path.name for path in outside.rglob("*")) == ["a", "hub", "used"]
    assert (root / name).is_symlink() == (name == UNSAVED) and not left(root, "pipe")


def test_a_folder_that_becomes_a_link_after_the_measurement_is_not_followed(tmp_path):
    outside, root = fill(tmp_path / "outside", "hub/a"), fill(tmp_path / "cache", "huggingface/hub/a")
    contents = Contents.measured(root)
    (root / "huggingface").rename(tmp_path / "moved")
    (root / "huggingface").symlink_to(outside)
    keep_within(0, contents)
    assert (outside / "hub/a").exists()


def test_unreadable_and_read_only_folders_are_measured_and_deleted(tmp_path):
    fill(tmp_path, "closed/inner/a", "huggingface/hub/a/b", "blind/a", "secret")
    modes = {"closed/inner": 0, "closed": 0, "huggingface/hub/a": 0o555, "huggingface/hub": 0o555}
    modes |= {"blind": 0o400, "secret": 0}
    # Root would notice none of this.
    user = 1000 if os.geteuid() == 0 else os.geteuid()
    for path in (tmp_path, *tmp_path.rglob("*")):
        os.chown(path, user, -1)
    for name, mode in modes.items():
        (tmp_path / name).chmod(mode)
    # contextlib imports inspect at its first use, when that user may no longer read root's Python.
    program = (
        "import inspect, os, pathlib; from mlops_infra.pod.node_cache.pruning import Contents, keep_within; "
        f"os.chdir({str(tmp_path)!r}); os.setuid({user}); contents = Contents.measured(pathlib.Path()); "
        f"print(contents.size // {SIZE}); keep_within(0, contents); print(contents.spared)"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "4\n{}\n"
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["hub", "huggingface"]


def test_folders_that_are_nested_too_deeply_stop_nothing_else(tmp_path, monkeypatch):
    monkeypatch.setattr(guarded_walk, "_DEEPEST", 2)
    assert "nested too deeply" in shrink(fill(tmp_path, "a/b/c/d/e", "model"))["a"]
    assert not left(tmp_path, "model")


def test_an_entry_goes_also_from_a_disk_that_has_no_room_for_a_name(tmp_path, monkeypatch):
    def refuse(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "rename", refuse)
    assert shrink(fill(tmp_path, *ALL_KINDS)) == {} and not left(tmp_path, *ALL_KINDS)


def test_a_program_that_opens_a_file_during_the_lease_does_not_end_the_pruning(tmp_path):
    file, stop = fill(tmp_path, "model") / "model", []

    def open_often():
        while not stop:
            file.open("rb").close()

    (opener := Thread(target=open_often)).start()
    with guarded_walk.entered(tmp_path, (), guarded_walk.TO_READ) as top:
        for _ in range(2000):
            guarded_walk.is_open(guarded_walk.look_at(top, "model"))
    stop.append(True)
    opener.join()


# --- the keeper


class Node:
    """The caches of two namespaces on a disk of 100 MiB, which has `room` while they are empty."""

    def __init__(self, top, monkeypatch):
        self.top, self.room, self.now, self.lacks_inodes = top, 50 * SIZE, 1000.0, False
        self.apps, self.vision = top / "apps", top / "vision"
        self.apps.mkdir()
        self.vision.mkdir()
        self.runs = top / "runs"
        self.runs.mkdir()
        self.watch = node_keeper.CacheWatch(
            {"apps": self.apps, "vision": self.vision}, {"apps": self.runs}, 10 * SIZE, top / "caches.json"
        )
        monkeypatch.setattr(Disk, "of", self.disk)
        monkeypatch.setattr(node_keeper.time, "monotonic", lambda: self.now)

    def disk(self, _):
        used = sum(path.stat().st_size for path in self.top.glob("*/**/*") if path.is_file())
        return Disk(20 * SIZE + 2 * GIB + self.room - used, 100 * SIZE, self.lacks_inodes)

    def look(self, after=0):
        self.now += after
        self.watch.look()
        return Report.of((self.top / "caches.json").read_text())


@pytest.fixture
def node(tmp_path, monkeypatch):
    return Node(tmp_path, monkeypatch)


@pytest.mark.parametrize("total", [20 * GIB, 100 * GIB, 4000 * GIB])
def test_pruning_starts_before_the_object_store_stops(total):
    for free in range(0, total, total // 500):
        members = [{"isUp": True, "dataPartition": {"available": free, "total": total}}]
        disk = Disk(free, total)
        assert disk.room == garage.disk_room(members[0])
        assert disk.needs_pruning or disk.room > min(total / 100, 4 * GIB)


def test_caches_are_measured_every_few_minutes_while_the_disk_has_room(node):
    node.look()
    names = [str(number) for number in range(12)]
    fill(node.apps, *names)
    node.look(after=200)
    assert left(node.apps, *names) == names
    (disk,) = node.look(after=101).disks
    assert left(node.apps, *names) == names[2:] and not disk.is_held_by_caches
    assert [(cache.namespace, cache.size) for cache in disk.caches] == [("apps", 10 * SIZE), ("vision", 0)]


def test_a_full_disk_loses_the_oldest_entries_of_all_namespaces_at_once(node, capfd):
    node.look()
    fill(node.top, "apps/a", "vision/b", "apps/c", "vision/d", "apps/e", "vision/f", used=time.time() - 60)
    node.room = 7 * SIZE
    node.look(after=2)
    assert (left(node.apps, *"ace"), left(node.vision, *"bdf")) == (["e"], ["d", "f"])
    assert "apps: deleted 'a', 'c', which has freed 2" in capfd.readouterr().out


def test_a_disk_without_inodes_is_full(node):
    node.look()
    fill(node.apps, "a")
    node.lacks_inodes = True
    assert node.look(after=2).disks[0].lacks_inodes and not left(node.apps, "a")


def test_what_is_in_use_and_keeps_the_disk_full_is_reported_and_goes_later(node, capfd):
    fill(node.top, "apps/a", "vision/\x1b[2J/a", "vision/\x1b[2J/b")
    node.room = SIZE
    with (node.vision / "\x1b[2J/a").open("rb"):
        node.look()
        first = node.look(after=10)
        assert node.look(after=2) == first, "it measures without a pause"
    (disk,) = first.disks
    assert disk.is_held_by_caches and disk.caches[0].namespace == "vision" and disk.missing == SIZE
    said = capfd.readouterr().out
    assert said.count("vision has the most") == 1 and "a program has it open" in said
    assert "\x1b" not in said + "".join(disk.caches[0].spared)
    assert not node.look(after=10).disks[0].is_held_by_caches and "has its reserve again" in capfd.readouterr().out


def test_the_report_follows_when_something_else_frees_the_disk(node):
    fill(node.apps, f"{UNSAVED}/pod/a")
    node.room = SIZE // 2
    assert node.look().disks[0].is_held_by_caches
    node.room = 50 * SIZE
    assert not node.look(after=10).disks[0].is_held_by_caches


def test_one_failure_stops_no_other_work_and_is_logged_once(node, capfd):
    node.apps.rmdir()
    node.watch.report = node.top / "missing/caches.json"
    node.room = 0
    for _ in range(2):
        fill(node.vision, "a")
        node.now += 10
        node.watch.look()
        assert not left(node.vision, "a")
    said = capfd.readouterr().out
    assert said.count("apps: pruning the cache has failed") == said.count("writing the report has failed") == 1


def test_results_are_saved_with_the_login_of_their_namespace(tmp_path, monkeypatch):
    variables = {f"MLFLOW_TRACKING_{name}": "http://mlflow" for name in ("URI", "USERNAME", "PASSWORD")}
    (tmp_path / "vision").write_text(json.dumps(variables))
    calls = []
    monkeypatch.setenv("NODE", "w1")
    monkeypatch.setattr(node_keeper, "_LOGINS", tmp_path)
    monkeypatch.setattr("mlops_infra.pod.common.api.Api", str.upper)
    monkeypatch.setattr(node_keeper, "repeat", lambda _, work, __: calls.append(work.__self__))
    node_keeper.save_results("vision", Path("/runs/vision"), Path("/caches/vision"))
    assert (calls[0]._connect("proof").server.url, calls[0]._api, calls[0]._node) == ("http://mlflow", "VISION", "w1")


def stopped(node):
    return [mark.parent.name for mark in node.runs.glob("*/stop")]


def test_the_run_that_takes_the_reserve_is_stopped_after_the_caches_have_gone(node):
    fill(node.runs, *(f"large/{number}" for number in range(6)))
    fill(node.apps, "a", "b", "c")
    node.room = 12 * SIZE
    node.look()
    fill(node.runs, *(f"growing/{number}" for number in range(3)), "large/log")
    node.look(after=2)
    assert not stopped(node) and not left(node.apps, *"abc")
    fill(node.runs, "growing/3", "growing/4")
    assert node.look(after=2).disks[0].caches[0].unsaved >= 10 * SIZE
    node.look(after=20)
    assert stopped(node) == ["growing"]


def test_no_run_is_stopped_when_something_else_fills_the_disk(node):
    fill(node.runs, "training/1")
    node.look()
    fill(node.runs, "training/2")
    node.room = 0
    node.look(after=2)
    assert not stopped(node)


def test_a_run_that_keeps_writing_to_a_disk_that_others_have_filled_is_stopped(node):
    fill(node.runs, "quiet/1", "quiet/2", "quiet/3", "quiet/4", "writing/1")
    node.look()
    node.room = -10 * SIZE
    node.look(after=2)
    fill(node.runs, "writing/2")
    node.look(after=2)
    assert not stopped(node), "a run can still write its model"
    fill(node.runs, "writing/3", "writing/4")
    node.look(after=2)
    assert stopped(node) == ["writing"]
    node.look(after=20)
    assert stopped(node) == ["writing"]


def test_a_run_that_has_ended_in_time_is_not_blamed_for_the_next(node):
    node.room = 6 * SIZE
    node.look()
    fill(node.runs, "ended/ending", "ended/1", "ended/2", "ended/3", "running/1", "running/2")
    node.look(after=2)
    assert stopped(node) == ["running"]
