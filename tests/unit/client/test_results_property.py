"""Until `mlops rm`, every result of an ended program is in the store or on its node.

Random programs end in every way, on disks from 40 GB to 4 TB. The store fills and fails, the clock jumps by 30 days,
nodes return late, and the node keeper dies between any two steps. The saving code and the files are real.
"""

import errno
import random
import sys
import time
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import count

import pytest
from stand_in_store import ARTIFACTS, AWAY, FULL, Pod, StandInApi, StandInStore, fetchable_files, keep, late_files
from test_snapshot_property import CODE, ENDS, History, PodDied, Program, _small_packs, disturb, end  # noqa: F401

from mlops_infra.pod.saving import handover
from mlops_infra.pod.snapshots import history
from mlops_infra.pod.snapshots.generations import attempt_of

MONTH = 30 * 86400
SEEDS = [*range(30), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1000, 1500))]


@dataclass
class Left:
    """An ended pod, with the pairs of path and content that the keeper must not delete yet."""

    pod: Pod
    owed: set = field(default_factory=set)
    has_successor: bool = False


def on_node(pod):
    files = pod.files() | pod.home_files()
    return {(path, str(content)) for path, content in files.items() if path not in pod.watch.code}


def pairs_of(files):
    return {(path.replace(".partial", ""), content) for path, content in files.items()}


def late_pairs(store):
    return {pair for files in late_files(store) for pair in pairs_of(files)}


def newest_pairs(store, after=0):
    commits = history.History(store, ARTIFACTS).commits(only_current=True)
    later = [commit for commit in commits if attempt_of(commit.generation) > after]
    return {pair for commit in later for pair in pairs_of(fetchable_files(store, commit))}


def check(left, store):
    """Once a later pod has started, the lists of an earlier one do not count: that pod will delete them."""
    store.fail(None)
    after = attempt_of(left.pod.spool.origin.generation) if left.has_successor else 0
    stored = late_pairs(store) | newest_pairs(store, after)
    assert left.owed <= stored | on_node(left.pod)
    if left.has_successor:
        left.owed -= stored


@contextmanager
def dying_after(steps):
    """Ends the keeper when it has called so many functions of the saving code."""
    calls = count()

    def before_call(frame, event, _):
        code = frame.f_code
        is_step = event == "call" and "/pod/" in code.co_filename and not code.co_flags & 0x20  # Not in generators.
        if is_step and code.co_name not in ("close", "__init__") and next(calls) == steps:
            raise PodDied

    sys.setprofile(before_call)
    try:
        with suppress(PodDied):
            yield
    finally:
        sys.setprofile(None)


def refuse_write(*_):
    raise OSError(errno.ENOSPC, "No space left on device")


@pytest.mark.parametrize("seed", SEEDS)
def test_every_result_is_in_the_store_or_on_its_node(tmp_path, roomy_node, monkeypatch, seed):
    dice, store, api, written = random.Random(seed), StandInStore(), StandInApi(), History()
    ended, late, clock = [], set(), time.time
    roomy_node.total = dice.choice((40, 250, 1000, 4000)) * 10**9

    def run_keepers():
        for _ in range(dice.randrange(4) if ended else 0):
            left = dice.choice(ended)
            roomy_node.free = int(roomy_node.total * dice.choice((0, 0.01, 0.1, 0.159, 0.2, 0.25, 0.8)))
            store.capacity = dice.choice((None, store.size + dice.randrange(400)))
            store.fail(*dice.choice(((None,), (None,), (None,), (AWAY,), (FULL, "PUT"), (AWAY, "POST"))))
            with monkeypatch.context() as patch:
                jump = dice.choice((0, MONTH, -MONTH))
                patch.setattr(time, "time", lambda jump=jump: clock() + jump)
                if not roomy_node.free:
                    patch.setattr(handover, "write_file", refuse_write)
                with dying_after(int(2 ** dice.uniform(0, 14))):
                    keep(left.pod.node, store, api)
            check(left, store)
            late.update(late_pairs(store))
        store.capacity = None

    for number in range(4):
        pod = Pod(tmp_path / f"pod-{number}", store, CODE, born=number + 1, takes_over=bool(number))
        for left in ended:
            if not left.has_successor:
                left.owed -= newest_pairs(store)
            left.has_successor = True
        run_keepers()
        program = Program(pod.top, dice, written)
        disturb(store, dice, 400)
        how = dice.choice(ENDS)
        calls = program.run(dice.randrange(1, 6))
        with suppress(PodDied):
            for call, seconds in enumerate(calls):
                pod.write({f"../ray_results/{call % 3}": f"{number} {call}"})
                pod.wait(seconds, step=max(1.5, seconds / 8))
                if how != "success" and dice.random() < 0.05:
                    break
            end(pod, how, dice, program.die)
        program.die()
        pod.spool.close()
        store.fail(None)
        ended.append(Left(pod, on_node(pod)))
        run_keepers()
    for left in ended:
        keep(left.pod.node, store, api)
        check(left, store)
    assert not api and late <= late_pairs(store)
    assert all(not left.owed for left in ended[:-1]) and ended[-1].owed <= newest_pairs(store)
