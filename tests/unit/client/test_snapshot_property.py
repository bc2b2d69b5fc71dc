"""Random programs write, pause, rename and delete, while the store fills, or it or a pod dies at a random request.

The saving code, the files and the leases are real. The store is in memory, and the test moves the clock.
"""

import mmap
import os
import random
import shutil
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice

import pytest
from stand_in_store import ARTIFACTS, AWAY, FULL, Pod, StandInStore, keep, wait_together

from mlops_infra.pod.contract.notes import LACKS_ROOM
from mlops_infra.pod.saving import copying, drafting, fitting, uploader, watch
from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.snapshots import packs
from mlops_infra.pod.snapshots.history import last_snapshots

pytestmark = pytest.mark.usefixtures("roomy_node")
CODE = {"train.py": "code", "conf/settings": "code"}
SHARDS = ("config", "weights/shard-1", "weights/shard-2", "state")
BETWEEN_FILES = (0.01, 0.01, 0.01, 80)
ROWS, PROGRESS = "embeddings/rows", "embeddings/progress"


class PodDied(BaseException):
    pass


@pytest.fixture(autouse=True)
def _small_packs(monkeypatch):
    """Files of a few bytes have several packs, garbage goes at once, and requests come in one order."""
    for module, name, value in (
        (packs, "PACK_SIZE", 64),
        (packs, "SMALL", 40),
        (packs, "CONNECTIONS", 1),
        (drafting, "SMALL", 40),
        (fitting, "SMALL", 40),
        (drafting, "_BULK_FILES", 3),
        (drafting, "_BULK_BYTES", 60),
        (copying, "SMALL", 40),
        (copying, "CONNECTIONS", 1),
        (copying, "_MOST_SMALL_PACKS", 3),
        (copying, "_CLOCK_TICK", 0),
        (fitting, "UNCHECKED_BYTES", 30),
        (uploader, "UNCHECKED_BYTES", 30),
        (watch, "_SETTLING", 0),
        (uploader, "_GARBAGE_SECONDS", -1),
    ):
        monkeypatch.setattr(module, name, value)


@dataclass
class History:
    """What the programs of all pods have done."""

    step: int = 0
    whole: dict = field(default_factory=dict)
    """The time and the mode of each content that was written to its end."""


class Program:
    """Each action is a generator, which yields the seconds until its next system call."""

    def __init__(self, top, dice, history):
        self.top, self.dice, self.history, self.writing = top, dice, history, None
        self.log = (top / "outputs/train.log").open("a", buffering=1)
        self.rows = None

    def write(self, name, *, renames=False):
        content = f"{self.history.step} {name} " + "x" * self.dice.choice((0, 5, 150)) + " end"
        path = self.top / (f"{name}.tmp" if renames else name)
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("w") as self.writing:
            for part in (content[:7], content[7:]):
                yield self.dice.choice((0, 0.1, 2, 6))
                self.writing.write(part)
                self.writing.flush()
            # Times of their own, so that the result does not depend on the resolution of the machine's clock.
            moment, mode = (2 * 10**9 + len(self.history.whole)) * 10**9, self.dice.choice((0o600, 0o644, 0o755))
            os.utime(path, ns=(moment, moment))
            path.chmod(mode)
            self.history.whole[content] = (moment, mode)
        if renames:
            path.replace(self.top / name)

    def checkpoints(self):
        return sorted(self.top.glob("runs/checkpoint-*"), key=lambda path: int(path.name.split("-")[1]))

    def checkpoint_folder(self):
        old, name = self.checkpoints(), f"runs/checkpoint-{self.history.step}"
        deletes_first, renames = self.dice.random() < 0.3, self.dice.random() < 0.3
        if deletes_first and not renames:
            (self.top / "runs/latest").unlink(missing_ok=True)
            for folder in old:
                shutil.rmtree(folder)
        for shard in SHARDS:
            yield from self.write(f"{'staging' if renames else name}/{shard}")
            # Nothing tells that the very first checkpoint is incomplete.
            yield self.dice.choice(BETWEEN_FILES) if old else 0.01
        if renames:
            (self.top / "runs").mkdir(exist_ok=True)
            (self.top / "staging").rename(self.top / name)
        (self.top / "runs/latest").unlink(missing_ok=True)
        (self.top / "runs/latest").symlink_to(name.split("/")[1])
        for folder in old:
            shutil.rmtree(folder, ignore_errors=True)

    def pair(self):
        renames = self.dice.random() < 0.5
        yield from self.write("outputs/weights.pt", renames=renames)
        yield from self.write("outputs/state.json", renames=renames)

    def file_or_folder(self):
        path = self.top / "outputs/model"
        was_folder = path.is_dir()
        packs.remove(path)
        yield from self.write("outputs/model" if was_folder else "outputs/model/weights")

    def many_files(self):
        for number in range(8):
            for _ in self.write(f"samples-{self.history.step % 3}/{number}"):
                pass
        yield 0

    def mapped_rows(self):
        if self.rows is None:
            (self.top / ROWS).parent.mkdir(exist_ok=True)
            with (self.top / ROWS).open("a+b") as file:
                file.truncate(100)
                self.rows = mmap.mmap(file.fileno(), 0)
            yield 3
        done = self.rows.find(b"\0", 0)
        self.rows[done] = 1
        self.rows.flush()
        yield 0.1
        (self.top / PROGRESS).write_text("." * (done + 1))

    def tidy_up(self):
        choice = self.dice.choice(("conf/settings", "samples-0", "samples-1", "outputs/empty"))
        if (self.top / choice).exists():
            packs.remove(self.top / choice)
        elif choice == "outputs/empty":
            (self.top / choice).mkdir()
        yield 0

    def run(self, steps):
        shutil.rmtree(self.top / "staging", ignore_errors=True)
        for _ in range(steps):
            self.history.step += 1
            self.log.write(f"step {self.history.step}\n")
            actions = (self.checkpoint_folder, self.checkpoint_folder, self.pair, self.file_or_folder)
            yield from self.dice.choice((*actions, self.many_files, self.mapped_rows, self.tidy_up))()
            yield self.dice.choice((0.1, 1, 5, 20))

    def die(self):
        for file in filter(None, (self.log, self.writing, self.rows)):
            file.close()
        self.rows = None


def step_of(content):
    return int(content.split()[0])


def state_of(top):
    """All that a snapshot keeps, apart from the code."""
    found = {}
    for path in top.rglob("*"):
        status, name = path.lstat(), str(path.relative_to(top))
        if path.is_symlink():
            found[name] = (path.readlink(), status.st_mtime_ns)
        elif name in (*CODE, "conf", "outputs"):
            found[name] = None
        else:
            found[name] = (path.is_file() and path.read_text(), status.st_mode, status.st_mtime_ns)
    return found


def check(pod, history, has_had_checkpoint):
    """Checks a restored folder. Returns whether it has a whole checkpoint."""
    files = pod.files()
    listed = {
        path
        for copy in pod.restored.source.saved
        for path, entry in copy.snapshot.entries.items()
        if not entry.is_partial
    }
    assert files.keys() - CODE.keys() <= listed and all(os.path.lexists(pod.top / path) for path in listed)
    for name, content in files.items():
        if name not in (*CODE, "outputs/train.log", "runs/latest", ROWS, PROGRESS):
            status = (pod.top / name).stat()
            assert history.whole.get(content) == (status.st_mtime_ns, status.st_mode & 0o777), f"{name} is not whole"
    assert all(line.startswith("step ") for line in files.get("outputs/train.log", "").splitlines())
    if "outputs/weights.pt" in files and "outputs/state.json" in files:
        assert step_of(files["outputs/weights.pt"]) == step_of(files["outputs/state.json"])
    assert files.get(ROWS, "").count("\1") >= len(files.get(PROGRESS, ""))
    folders = list(pod.top.glob("runs/checkpoint-*"))
    whole = [folder for folder in folders if all((folder / shard).exists() for shard in SHARDS)]
    if has_had_checkpoint:
        assert whole == folders != []
        assert "runs/latest" not in files or (pod.top / "runs/latest").exists()
    return bool(whole) and whole == folders


def disturb(store, dice, most_requests):
    """Gives the store outages and perhaps little room, and lets a pod die at one of its requests."""
    failures = {dice.randrange(60): dice.choice((AWAY, FULL)) for _ in range(dice.randrange(3))}
    last_request, requests, outage = dice.randrange(most_requests), iter(range(10**9)), [None, 0]

    def before(method, _):
        number = next(requests)
        if number >= last_request:
            raise PodDied
        if number in failures:
            outage[:] = failures[number], number + dice.randrange(1, 8)
        if number < outage[1] and (outage[0] is AWAY or method == "PUT"):
            raise outage[0]

    store.before = before
    store.capacity = dice.choice((None, None, store.size + dice.randrange(2000)))


def end(pod, how, dice, close_files):
    if how == "signal":
        pod.watch.observe_before_signal()
    close_files()
    if how != "power":
        ending = {"success": Ending.SUCCEEDED, "signal": Ending.INTERRUPTED, "kill": Ending.KILLED}[how]
        dice.choice((pod.finish, pod.hand_over))(ending)


def fetchable(store, rank=0):
    """The pairs of path and content that `pull` gives for a copy, whether they are set aside or not."""
    found = set()
    for copy in last_snapshots(store, ARTIFACTS)[rank : rank + 1]:
        for path, entry in copy.snapshot.entries.items():
            parts = (store[f"{copy.packs_folder}/{pack}"][start : start + size] for pack, start, size in entry.pieces)
            found.add((path.replace(".partial", ""), entry.target or b"".join(parts).decode()))
    return found


def written_by(pod):
    return {(path, str(content)) for path, content in pod.files().items() if path not in pod.watch.code}


def save_what_is_left(pods, store):
    """Checks that every file can be fetched, or else that a note fails the run until there is room."""
    written = [written_by(pod) for pod in pods]
    notes = [note for pod in pods for note in keep(pod.node, store).notes()]
    if notes:
        assert store.capacity is not None and all(note["why"] in LACKS_ROOM for note in notes)
        store.capacity = None
        assert not any(keep(pod.node, store) for pod in pods)
    for rank, files in enumerate(written):
        assert files <= fetchable(store, rank)


RARE = (1013, 1069, 1264, 1294, 1302, 1495, 1498)
"""These seeds reach cases that the first 25 do not."""
SEEDS = [
    *range(25),
    *(pytest.param(seed, marks=() if seed in RARE else pytest.mark.long) for seed in range(1000, 1500)),
]
ENDS = ("success", "success", "signal", "kill", "power")


@pytest.mark.parametrize("seed", SEEDS)
def test_a_restart_gets_whole_files_and_none_is_dropped(tmp_path, seed):
    dice, store, history = random.Random(seed), StandInStore(), History()
    has_checkpoint, left, node = False, None, tmp_path / "node"
    for number in range(4):
        pod = Pod(tmp_path / f"pod-{number}", store, CODE, born=number + 1, node=node)
        has_checkpoint = check(pod, history, has_checkpoint)
        if left is not None:
            assert state_of(pod.top) == left
        program, left = Program(pod.top, dice, history), None
        disturb(store, dice, 400)
        how, last_call = dice.choice(ENDS), dice.randrange(80)
        calls = program.run(dice.randrange(1, 9))  # Dropping the generator would close its file.
        with suppress(PodDied):
            for call, seconds in enumerate(calls):
                pod.wait(seconds, step=max(1.5, seconds / 8))
                if how != "success" and call == last_call:
                    break
            else:
                how, left = "success", state_of(pod.top)
            end(pod, how, dice, program.die)
        program.die()
        pod.spool.close()
        store.fail(None)
        if dice.random() < 0.6:
            save_what_is_left([pod], store)
        else:
            node, left = tmp_path / f"node-{number}", None
        store.capacity = None


def write_shards(pods, step, dice, opened):
    """Saves as a collective does: all copies open their shards together, and each takes its own time to finish."""
    for folder in (f"outputs/series/step-{step}", "outputs/last"):
        for rank, pod in enumerate(pods):
            (pod.top / folder).mkdir(parents=True, exist_ok=True)
            opened.append((pod.top / folder / f"__{rank}_0.distcp").open("w", buffering=1))
            opened[-1].write(f"{step} {rank}\n")
        dice.shuffle(opened)
        while opened:
            yield dice.choice((0, 1, 5, 40))
            with opened.pop() as file:
                file.write("x" * dice.choice((0, 150)) + "end")
    for pod in pods:
        for old in pod.top.glob("outputs/series/*"):
            if old.name != f"step-{step}":
                shutil.rmtree(old)
        yield dice.choice((0, 3))
    yield dice.choice((1, 20, 40))


def newest_steps(pod, size):
    """Checks that the checkpoints that a program would load have all shards of one step. Returns their steps."""
    series = sorted(pod.top.glob("outputs/series/*"), key=lambda folder: int(folder.name[5:]))
    found = {}
    for folder in (*series[-1:], *pod.top.glob("outputs/last")):
        shards = [file.read_text() for file in folder.iterdir()]
        assert len(shards) == size and all(shard.endswith("end") for shard in shards), folder
        (found[folder.parent.name],) = set(map(step_of, shards))
    return found


@pytest.mark.parametrize("seed", SEEDS)
def test_all_copies_restart_from_one_whole_checkpoint(tmp_path, seed):
    dice, store, before = random.Random(seed), StandInStore(), {}
    size = dice.choice((2, 3))
    for number in range(3):
        shared = {"size": size, "born": number + 1, "board": {}}
        pods = [Pod(tmp_path / f"pod-{number}-{rank}", store, rank=rank, **shared) for rank in range(size)]
        steps = newest_steps(pods[0], size)
        assert all(pod.files() == pods[0].files() for pod in pods)
        assert all(steps.get(name, 0) >= step for name, step in before.items())
        before, opened = steps, []
        disturb(store, dice, 1000)
        calls = (seconds for step in range(1, 4) for seconds in write_shards(pods, 10 * number + step, dice, opened))
        with suppress(PodDied):
            for seconds in islice(calls, dice.randrange(30)):
                wait_together(pods, seconds, step=2)
            for pod in pods:
                own = [file for file in opened if file.name.startswith(str(pod.top))]
                end(pod, dice.choice(("signal", *ENDS[2:])), dice, own[0].close if own else tuple)
        for each in (*opened, *(pod.spool for pod in pods)):
            each.close()
        store.fail(None)
        if dice.random() < 0.6:
            save_what_is_left(pods, store)
        else:
            keep(dice.choice(pods).node, store)
        store.capacity = None


def test_a_folder_that_no_whole_snapshot_has_is_not_restored_empty(tmp_path):
    store = StandInStore()
    board = {}
    pods = [Pod(tmp_path / f"pod-{rank}", store, rank=rank, size=2, board=board) for rank in range(2)]
    store.fail(AWAY)
    for rank, pod in enumerate(pods):
        pod.write({f"outputs/last/shard-{rank}": "whole"})
    wait_together(pods, 60)
    with (pods[0].top / "outputs/last/shard-0").open("w"):
        pods[0].watch.observe_before_signal()
    store.fail(None)
    for pod in pods:
        pod.finish(Ending.INTERRUPTED)
    assert not (Pod(tmp_path / "next", store, size=2, born=2).top / "outputs/last").exists()
    assert ("outputs/last/shard-1", "whole") in fetchable(store, 1)


def test_small_results_can_be_fetched_while_a_mapped_file_does_not_fit(tmp_path):
    store = StandInStore()
    pod = Pod(tmp_path / "pod", store)
    store.capacity = 20_000
    pod.write({ROWS: os.urandom(100_000)})
    with (pod.top / ROWS).open("r+b") as file, mmap.mmap(file.fileno(), 0):
        pod.wait(5)
        pod.write({"progress.json": "7"})
        pod.wait(60)
    assert pod.finish() in LACKS_ROOM
    assert ("progress.json", "7") in fetchable(store)
    assert "progress.json" not in last_snapshots(store, ARTIFACTS)[0].snapshot.entries
    store.capacity = None
    pod.spool.close()
    assert not keep(pod.node, store)
    entries = last_snapshots(store, ARTIFACTS)[0].snapshot.entries
    assert {ROWS, "progress.json"} <= entries.keys() and "progress.json.partial" not in entries
