"""Random programs write, rename, replace and delete, while the pod or the store dies at a random request.

The saving code, the files and the leases are real. The store is in memory, and the test moves the clock.
"""

import os
import random
import shutil
from contextlib import suppress
from dataclasses import dataclass, field

import pytest
from stand_in_store import ARTIFACTS, AWAY, FULL, Pod, StandInApi, StandInStore

from mlops_infra.pod.saving import results
from mlops_infra.pod.saving.rescue import rescue
from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.snapshots import packs, spool
from mlops_infra.pod.snapshots.history import last_snapshots

pytestmark = pytest.mark.usefixtures("roomy_node")
CODE = {"train.py": "code", "conf/settings": "code"}
SHARDS = ("config", "weights/shard-1", "weights/shard-2", "state")
BETWEEN_FILES = 0.01


class PodDied(BaseException):
    pass


@pytest.fixture(autouse=True)
def _small_packs(monkeypatch):
    """Files of a few bytes have several packs, garbage goes at once, and requests come in one order."""
    for module, name, value in (
        (packs, "PACK_SIZE", 64),
        (packs, "SMALL", 40),
        (packs, "CONNECTIONS", 1),
        (results, "SMALL", 40),
        (results, "_BULK_FILES", 3),
        (results, "_BULK_BYTES", 60),
        (results, "_MOST_SMALL_PACKS", 3),
        (results, "_CLOCK_TICK", 0),
        (spool, "_GARBAGE_SECONDS", -1),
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
            yield BETWEEN_FILES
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
            yield from self.dice.choice((*actions, self.many_files, self.tidy_up))()
            yield self.dice.choice((0.1, 1, 5, 20))

    def die(self):
        for file in filter(None, (self.log, self.writing)):
            file.close()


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


def check(pod, history, store, has_had_checkpoint):
    """Checks a restored folder. Returns whether it has a whole checkpoint."""
    files = pod.files()
    listed = {
        path
        for copy in last_snapshots(store, ARTIFACTS)
        for path, entry in copy.snapshot.entries.items()
        if not entry.is_partial
    }
    assert files.keys() - CODE.keys() <= listed and all(os.path.lexists(pod.top / path) for path in listed)
    for name, content in files.items():
        if name not in (*CODE, "outputs/train.log", "runs/latest"):
            status = (pod.top / name).stat()
            assert history.whole.get(content) == (status.st_mtime_ns, status.st_mode & 0o777), f"{name} is not whole"
    assert all(line.startswith("step ") for line in files.get("outputs/train.log", "").splitlines())
    if "outputs/weights.pt" in files and "outputs/state.json" in files:
        assert step_of(files["outputs/weights.pt"]) == step_of(files["outputs/state.json"])
    folders = list(pod.top.glob("runs/checkpoint-*"))
    whole = [folder for folder in folders if all((folder / shard).exists() for shard in SHARDS)]
    if has_had_checkpoint:
        assert whole == folders != []
        assert "runs/latest" not in files or (pod.top / "runs/latest").exists()
    return bool(whole) and whole == folders


def live(pod, program, dice, store):
    """Runs a program until it or its pod ends. Returns the files as it has left them, if it has succeeded."""
    failures = {dice.randrange(60): dice.choice((AWAY, FULL)) for _ in range(dice.randrange(3))}
    last_request, requests, outage = dice.randrange(120), iter(range(10**9)), [None, 0]

    def before(method, _):
        number = next(requests)
        if number >= last_request:
            raise PodDied
        if number in failures:
            outage[:] = failures[number], number + dice.randrange(1, 8)
        if number < outage[1] and (outage[0] is AWAY or method == "PUT"):
            raise outage[0]

    store.before = before
    end, last_call = dice.choice(("success", "success", "signal", "kill", "power")), dice.randrange(80)
    calls = program.run(dice.randrange(1, 9))  # Dropping the generator would close its file.
    for call, seconds in enumerate(calls):
        pod.wait(seconds, step=1.5)
        if end != "success" and call == last_call:
            break
    else:
        program.die()
        left = state_of(pod.top)
        return None if pod.finish() else left
    if end == "signal":
        pod.watch.observe_before_signal()
    program.die()
    if end != "power":
        pod.finish(Ending.INTERRUPTED if end == "signal" else Ending.KILLED)
    return None


SEEDS = [*range(30), 145, 162, 228]


@pytest.mark.parametrize("seed", [*SEEDS, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1000, 1500))])
def test_a_restart_gets_the_last_committed_snapshot_whole(tmp_path, seed, monkeypatch):
    monkeypatch.setattr("mlops_infra.pod.saving.watch._SETTLING", 0)
    dice, store, history = random.Random(seed), StandInStore(), History()
    has_checkpoint, left = False, None
    for number in range(4):
        store.fail(None)
        pod = Pod(tmp_path / f"pod-{number}", store, CODE, born=number + 1)
        has_checkpoint = check(pod, history, store, has_checkpoint)
        if left is not None:
            assert state_of(pod.top) == left
        program, left = Program(pod.top, dice, history), None
        with suppress(PodDied):
            left = live(pod, program, dice, store)
        program.die()
        pod.spool.close()
        if dice.random() < 0.5:
            store.fail(None)
            rescue(pod.cache, store, api := StandInApi(), "n1", print)
            assert not api and not pod.spool.place.exists()
