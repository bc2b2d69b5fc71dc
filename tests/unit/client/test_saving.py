"""What a pod keeps, with real files and leases. The store and the API are stand-ins, and the test moves the clock."""

import gzip
import json
import mmap
import os
import sqlite3
import subprocess
import sys
import zipfile
from contextlib import closing
from pathlib import Path

import pytest
from stand_in_store import ARTIFACTS

from mlops_infra.pod.contract.recipe import Earlier
from mlops_infra.pod.saving import drafting, scan, uploader
from mlops_infra.pod.saving.resume import OutdatedError
from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.snapshots.history import last_snapshots
from mlops_infra.pod.snapshots.ignore import Ignored
from mlops_infra.pod.snapshots.snapshot import FILE, LINK, Entry, FormatError, Snapshot

pytestmark = pytest.mark.usefixtures("roomy_node")
MIB = 2**20


def stored_bytes(store):
    return sum(map(len, store.values()))


def test_what_is_created_changed_or_deleted_is_kept_but_no_cache(new_pod):
    code = {"train.py": "1", "conf/a": "1", "conf/b": "1"}
    pod = new_pod(code, ignored={".": "*.tmp\n/data/\n"})
    kept = {"runs/exp/best.pt": "2", "conf/a": "2", "outputs/x.tmp": "2", "odd \udcff\n#?": "2"}
    pod.write(kept | dict.fromkeys(("__pycache__/a", "env/pyvenv.cfg", "env/a", "data/a", "b.tmp"), "3"))
    (pod.top / "conf/b").unlink()
    os.mkfifo(pod.top / "pipe")
    pod.finish()
    assert new_pod(code).files() == {"train.py": "1", **kept}
    assert pod.said == ["not kept, because .mlopsignore names it: b.tmp, data"]


def test_a_run_without_files_costs_no_request_and_an_idle_one_none_more(pod, store):
    store.requests.clear()
    pod.wait(40)
    assert not store.requests
    pod.write({f"outputs/{number}": str(number) for number in range(400)})
    pod.wait(40)
    assert store.requests == {"LIST": 3, "PUT": 2}


def test_a_link_out_of_the_project_is_kept_as_its_files(new_pod, tmp_path):
    (scratch := tmp_path / "scratch").mkdir()
    pod = new_pod(scratch=(scratch,))
    pod.write({scratch / "a": "1", scratch / "loop": scratch, "outputs/logs": scratch, "outputs/etc": Path("/etc")})
    pod.finish()
    assert new_pod().files() == {"outputs/logs/a": "1", "outputs/logs/loop": scratch, "outputs/etc": Path("/etc")}


def test_an_open_file_is_named_and_holds_up_neither_logs_nor_later_checkpoints(pod, new_pod):
    (folder := pod.top / "runs/exp").mkdir(parents=True)
    database = sqlite3.connect(folder / "study.db", isolation_level=None)
    database.execute("create table trials (number)")
    with (folder / "all.h5").open("w"), (folder / "train.log").open("w", buffering=1) as log:
        for step in range(6):
            pod.write({f"runs/exp/step-{step}.pt": "whole"})
            (folder / f"step-{step - 1}.pt").unlink(missing_ok=True)
            database.execute("insert into trials values (1)")
            log.write("line\n")
            pod.wait(20)
        later = new_pod()
    database.close()
    assert later.files().keys() == {"runs/exp/step-5.pt", "runs/exp/train.log", "runs/exp/study.db"}
    assert later.files()["runs/exp/train.log"] == "line\n" * 6
    (database := sqlite3.connect(later.top / "runs/exp/study.db")).execute("insert into trials values (1)")
    assert database.execute("select count(*) from trials").fetchone() == (7,)
    database.close()
    assert any("runs/exp/all.h5 stays open" in line for line in pod.said)


def test_a_file_that_changes_all_the_time_is_saved_too(pod, new_pod):
    for step in range(80):
        pod.write({"outputs/step": "x" * step})
        pod.wait(0.5)
    assert len(new_pod().files()["outputs/step"]) > 40


def test_what_was_open_at_the_signal_replaces_nothing_but_can_be_pulled(pod, new_pod, store):
    pod.write({"outputs/weights": "100", "outputs/state": "100"})
    pod.wait(20)
    pod.write({"outputs/state": "900"})
    with (pod.top / "outputs/weights").open("w", buffering=1) as file:
        file.write("9\n")
        pod.watch.observe_before_signal()
    pod.finish(Ending.INTERRUPTED)
    assert "outputs/weights.partial" in last_snapshots(store, ARTIFACTS)[0].snapshot.entries
    assert new_pod().files() == {"outputs/weights": "100", "outputs/state": "100"}
    assert "was writing outputs/state, outputs/weights" in pod.said[-1]


def test_a_smaller_checkpoint_that_is_finished_after_the_signal_is_kept(pod, new_pod):
    pod.write({"outputs/state": "a long text"})
    pod.wait(20)
    with (pod.top / "outputs/state").open("w") as file:
        pod.watch.observe_before_signal()
        file.write("900")
    pod.finish(Ending.INTERRUPTED)
    assert new_pod().files() == {"outputs/state": "900"}


def test_an_archive_without_its_end_replaces_nothing(pod, new_pod):
    with zipfile.ZipFile(pod.top / "outputs/last.pt", "w") as archive:
        archive.writestr("data.pkl", "x" * 100)
    header = json.dumps({"w": {"data_offsets": [0, 4]}}).encode()
    pod.write({"runs/a.safetensors": len(header).to_bytes(8, "little") + header + b"1234"})
    pod.wait(20)
    whole = pod.files()
    for name, content in whole.items():
        os.truncate(pod.top / name, len(content) - 2)
    pod.wait(1)
    pod.finish(Ending.INTERRUPTED)
    assert new_pod().files() == whole


def test_a_checkpoint_goes_before_many_small_files(pod, store, monkeypatch):
    monkeypatch.setattr(drafting, "_BULK_BYTES", 1000)
    pod.write({f"outputs/images/{number}": f"{number:10}" for number in range(1000)})
    pod.wait(3)
    pod.write({"outputs/checkpoint.pt": "weights"})
    pod.wait(0)
    assert last_snapshots(store, ARTIFACTS)[0].snapshot.entries.keys() == {"outputs", "outputs/checkpoint.pt"}
    pod.wait(8)
    assert len(last_snapshots(store, ARTIFACTS)[0].snapshot.entries) == 1003


def test_the_budget_keeps_the_newest_whole_checkpoints_and_no_part_of_a_data_set(new_pod):
    pod = new_pod(limit=2500)
    for step in range(1, 4):
        pod.write({f"runs/checkpoint-{step}/{name}": "x" * size for name, size in (("model", 990), ("state", 10))})
        for path in pod.top.glob(f"runs/checkpoint-{step}/*"):
            os.utime(path, (step, step))
    pod.write({f"data/shard-{number}": "x" * 400 for number in range(9)} | {"outputs/large": "x" * 9000})
    pod.wait(16)
    assert [line.split()[0] for line in pod.said] == ["data", "runs/checkpoint-1"] and "--save-limit" in pod.said[0]
    pod.finish()
    assert len(pod.said) == 5 and pod.said[-1].endswith("--unsaved")
    assert {str(Path(name).parent) for name in new_pod().files()} == {
        "outputs",
        "runs/checkpoint-2",
        "runs/checkpoint-3",
    }


def test_the_store_does_not_grow_with_replaced_files_or_restarts(pod, new_pod, store, monkeypatch):
    monkeypatch.setattr(uploader, "_GARBAGE_BYTES", 0)
    for step in range(8):
        pod.write({"outputs/last.pt": os.urandom(MIB), f"outputs/{step}": "1", "outputs/small": os.urandom(MIB // 2)})
        pod.wait(16)
        assert stored_bytes(store) < 7.6 * MIB, "four snapshots, and one that a reader may have listed"
    store.uploads.clear()
    new_pod().finish()
    assert stored_bytes(store) < 1.6 * MIB and not any("/packs-" in path for path in store.uploads)
    assert len([path for path in store if path.endswith(".json.gz")]) == 1


def test_packs_that_a_restore_of_the_store_has_taken_are_sent_again(pod, new_pod, store):
    pod.write({"outputs/a": "1"})
    pod.wait(16)
    store.clear()
    pod.write({"outputs/b": "2"})
    assert not pod.finish()
    assert new_pod().files() == {"outputs/a": "1", "outputs/b": "2"}


def test_a_store_that_keeps_no_pack_is_an_obstacle(pod, store):
    pod.write({"outputs/a": "1"})
    store.before = lambda *_: store.clear()
    assert pod.finish()
    assert store.requests["PUT"] == 2


def test_a_pod_that_was_cut_off_harms_no_later_snapshot(pod, new_pod):
    pod.write({"outputs/a": "1"})
    pod.wait(16)
    later = new_pod()
    later.write({"outputs/b": "2"})
    later.finish()
    pod.write({"outputs/a": "3"})
    pod.finish()
    assert new_pod().files() == {"outputs/a": "1", "outputs/b": "2"}


def test_each_rank_gets_all_files_and_saves_its_own(new_pod, store):
    first, second = new_pod(size=2), new_pod(rank=1, size=2, born=1)
    first.write({"outputs/weights": "w", "outputs/own": "0"})
    second.write({"outputs/own": "1"})
    assert first.finish() == second.finish() == ""
    again = new_pod(rank=1, size=2)
    assert again.files() == {"outputs/weights": "w", "outputs/own": "1"}
    new_pod(size=2, born=3).finish()
    again.finish()
    assert "outputs/weights" not in last_snapshots(store, ARTIFACTS)[1].snapshot.entries


def test_a_run_that_resumes_the_plain_files_of_release_0_3_has_its_own_copy(new_pod, store):
    store[f"{ARTIFACTS}/outputs/last.pt"] = b"whole"
    resumed = new_pod(artifacts="2/next/artifacts", earlier=Earlier("a1", ARTIFACTS, "outputs"))
    with (resumed.top / "outputs/last.pt").open("w"):
        resumed.wait(20)
    for path in [path for path in store if path.startswith(ARTIFACTS)]:
        del store[path]
    assert new_pod(artifacts="2/next/artifacts").files() == {"outputs/last.pt": "whole"}


@pytest.mark.parametrize("paths", [["../a"], ["/a"], ["a//b"], ["link", "link/a"]])
def test_a_list_cannot_lead_out_of_its_folder(paths):
    entries = {path: Entry(LINK if path == "link" else FILE, 0, 0) for path in paths}
    with pytest.raises(FormatError):
        Snapshot.from_bytes(Snapshot(entries).to_bytes())


@pytest.mark.parametrize(
    ("content", "said"), [(b"junk", "damaged"), (gzip.compress(b'{"format": 2}', mtime=0), "newer")]
)
def test_an_unknown_list_is_refused(content, said):
    with pytest.raises(FormatError, match=said):
        Snapshot.from_bytes(content)


def test_the_patterns_mean_what_they_mean_to_git(write, git):
    top = (
        "\ufeff*.pt\r\n!keep.pt\n/top\nbuild/\n#no\na/**/z\n**/deep\nlogs/**\n[bc]?.x\n[!a]y\n\\#hash\ntrail  \nq**r\n"
    )
    texts = {".": top, "sub": "/only\n!b.pt\nx/y\n"}
    names = ["a.pt", "keep.pt", "top", "sub/top", "build/a", "sub/build", "#no", "a/z", "a/b/c/z", "s/deep/a", "logs/a"]
    names += [
        "b1.x",
        "d1.x",
        "ay",
        "by",
        "#hash",
        "trail",
        "sub/only",
        "only",
        "sub/b.pt",
        "sub/c.pt",
        "sub/x/y",
        "qar",
    ]
    root = write(dict.fromkeys(names, "") | {f"{folder}/.mlopsignore": text for folder, text in texts.items()})
    git(root, "init")
    sent = set(git(root, "ls-files", "--others", "--exclude-per-directory=.mlopsignore").splitlines())
    versions = scan.Scanner(root, "outputs", Ignored(texts)).scan().versions
    assert {name for name, version in versions.items() if version.kind == FILE} == sent


def test_a_model_beside_hugging_faces_downloads_is_kept(pod, new_pod):
    pod.write(
        dict.fromkeys(("models/CACHEDIR.TAG", "models/models--gpt2/a", "models/ft/model", "outputs/models--a/a"), "")
    )
    pod.finish()
    assert new_pod().files().keys() == {"models/CACHEDIR.TAG", "models/ft/model", "outputs/models--a/a"}


def write_slowly(pod, name, seconds):
    (pod.top / name).parent.mkdir(parents=True, exist_ok=True)
    with (pod.top / name).open("w") as file:
        file.write("900")
        pod.wait(seconds)


def test_files_that_take_long_are_still_replaced_together(pod, new_pod):
    names = [f"outputs/{name}" for name in ("weights", "optimizer", "scheduler")]
    pod.write(dict.fromkeys(names, "100"))
    pod.wait(20)
    for name in names:
        write_slowly(pod, name, 50)
    assert set(new_pod().files().values()) == {"100"}


def test_a_checkpoint_waits_for_its_slowest_writer_and_for_a_late_one(pod, new_pod):
    pod.write({"runs/checkpoint-1/model": "1"})
    pod.wait(8)
    with (pod.top / "runs/checkpoint-1/shard").open("w"):
        pod.wait(40)
        pod.write({"runs/checkpoint-1/state": "1"})
        pod.wait(40)
        assert not new_pod().files()


@pytest.mark.parametrize(("mark", "step"), [(".mlops-complete", "step200"), ("other", "step100")])
def test_a_pointer_goes_with_its_checkpoint(pod, new_pod, mark, step):
    pod.write({"outputs/step100/model": "", "outputs/step100/eval.json": "", "outputs/latest": "step100"})
    pod.wait(40)
    pod.write({"outputs/step200/model": "", f"outputs/step200/{mark}": "", "outputs/latest": "step200"})
    pod.finish(Ending.INTERRUPTED)
    files = new_pod().files()
    assert files["outputs/latest"] == step and f"outputs/{step}/model" in files


@pytest.mark.parametrize("name", ["checkpoint-500/global_step500", "epoch=1-step=9.ckpt"])
def test_the_budget_cuts_no_checkpoint_in_half(new_pod, name):
    pod = new_pod(limit=2500)
    pod.write({f"runs/{name}/{number}": "x" * 1000 for number in range(4)} | {f"runs/{name}/../a": "", "runs/b": ""})
    pod.finish()
    assert not any(name.split("/")[0] in path for path in new_pod().files())


def test_a_restore_that_a_cut_off_pod_overtakes_is_no_failure(pod, new_pod, store):
    pod.write({"outputs/a": "1"})
    pod.wait(16)

    def overtake(method, path):
        if method == "GET" and "/packs-" in path:
            store.fail(None)
            pod.write({"outputs/a": "2"})
            pod.finish()

    store.before = overtake
    with pytest.raises(OutdatedError):
        new_pod()


@pytest.mark.parametrize("is_signalled", [True, False])
def test_no_snapshot_takes_a_file_that_the_programs_death_has_just_closed(pod, new_pod, is_signalled):
    with (pod.top / "outputs/weights").open("w"):
        pod.wait(14.5, step=0.5)
        if is_signalled:
            pod.watch.observe_before_signal()
    pod.wait(10 if is_signalled else 0.5, step=0.5)
    pod.finish(Ending.INTERRUPTED if is_signalled else Ending.KILLED)
    assert not new_pod().files()


def test_a_crowded_folder_is_named_and_saved_at_the_end(pod, new_pod, monkeypatch):
    monkeypatch.setattr(scan, "MOST_ENTRIES", 5)
    pod.write({f"runs/samples/{number}": "" for number in range(6)} | {"runs/last.pt": "1"})
    pod.wait(20)
    assert new_pod().files() == {"runs/last.pt": "1"} and pod.said[0].endswith(": /runs/samples/")
    pod.finish()
    again = new_pod()
    again.wait(20)
    assert len(new_pod().files()) == 7


def test_a_large_folder_is_named_at_once_with_a_line_that_ignores_it(pod):
    pod.write({"raw [v2]/part/a": "", "outputs/b": ""})
    for name in pod.files():
        os.truncate(pod.top / name, 2**30)
    pod.wait(1)
    (said,) = pod.said
    assert Ignored({".": said.rpartition(": ")[2]}).matches("raw [v2]", is_folder=True)


def test_a_limit_removes_nothing_that_was_saved(new_pod):
    pod = new_pod(limit=1000)
    pod.write({"exp1/work.ipynb": "1", "grows": "small"})
    pod.wait(20)
    pod.write({"exp1/work.ipynb": "22", "exp1/model.pt": "x" * 2000, "grows": "x" * 2000})
    pod.finish()
    assert new_pod().files() == {"exp1/work.ipynb": "22", "grows": "small"}
    assert [line.split()[0] for line in pod.said] == ["exp1/model.pt", "grows", "left"]


@pytest.mark.parametrize("ending", [Ending.INTERRUPTED, Ending.KILLED, "power cut"])
@pytest.mark.parametrize("kind", ["mapped", "w+b", "ab"])
def test_a_file_that_is_changed_in_place_has_what_its_progress_file_says(pod, new_pod, kind, ending):
    pod.write({"rows/all": b"\0" * 3 if kind == "mapped" else b""})
    with (pod.top / "rows/all").open("r+b" if kind == "mapped" else kind) as file:
        rows = mmap.mmap(file.fileno(), 0) if kind == "mapped" else file
        for step, seconds in enumerate((20, 20, 1), 1):
            rows.write(b"x")
            rows.flush()
            pod.write({"rows/progress": str(step)})
            pod.wait(seconds)
        if ending is Ending.INTERRUPTED:
            pod.watch.observe_before_signal()
        rows.close()
    if ending != "power cut":
        pod.wait(0.5)
        pod.finish(ending)
    files = new_pod().files()
    assert files["rows/all"].count("x") == int(files["rows/progress"]) == (2 if ending == "power cut" else 3)


def test_a_checkpoint_that_is_written_again_through_a_readable_file_replaces_nothing(pod, new_pod):
    pod.write({"outputs/model.h5": "a whole one"})
    pod.wait(20)
    with (pod.top / "outputs/model.h5").open("w+b", buffering=0) as file:
        file.write(b"half")
        pod.write({"gpu.csv": "of a monitor"})
        pod.wait(40)
        pod.watch.observe_before_signal()
    pod.finish(Ending.INTERRUPTED)
    assert new_pod().files()["outputs/model.h5"] == "a whole one"


def test_an_unfinished_file_stays_until_the_program_writes_it_again(pod, new_pod, store):
    with (pod.top / "outputs/a").open("w"), (pod.top / "outputs/b").open("w"):
        pod.watch.observe_before_signal()
    pod.finish(Ending.INTERRUPTED)
    again = new_pod()
    again.wait(20)
    again.write({"outputs/a": "whole"})
    again.finish()
    assert last_snapshots(store, ARTIFACTS)[0].snapshot.entries.keys() == {"outputs", "outputs/a", "outputs/b.partial"}


BUSY_STUDY = """
import sqlite3, sys, time
study = sqlite3.connect(sys.argv[1], timeout=60)
study.executescript(f"PRAGMA journal_mode={sys.argv[2]}; PRAGMA synchronous=OFF; PRAGMA wal_autocheckpoint=20")
study.execute("create table trials (value unique)")
while True:
    with study:
        study.executemany("insert into trials values (randomblob(300))", [()] * 50)
    print(flush=True)
    time.sleep(0.005)
"""


@pytest.mark.parametrize("mode", ["wal", "delete"])
def test_a_busy_database_of_any_name_is_whole(pod, new_pod, mode):
    def restored_rows():
        with closing(sqlite3.connect(new_pod().top / "outputs/study")) as study:
            assert study.execute("pragma integrity_check").fetchall() == [("ok",)]
            return study.execute("select count(*) from trials").fetchone()[0]

    command = [sys.executable, "-c", BUSY_STUDY, pod.top / "outputs/study", mode]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as program:
        try:
            for turn in range(1, 4):
                program.stdout.read(20)
                pod.wait(32, step=16)
                assert restored_rows() >= turn * 1000
        finally:
            program.kill()
        commits = 60 + len(program.stdout.read())
    pod.finish(Ending.KILLED)
    assert restored_rows() in (commits * 50, commits * 50 + 50)


def test_a_growing_log_costs_its_new_bytes_and_is_exact_at_the_end(pod, new_pod, store):
    pod.write({"outputs/train.log": b"x" * 3 * MIB})
    pod.wait(16)
    store.uploads.clear()
    with (pod.top / "outputs/train.log").open("r+b", buffering=0) as log:
        log.seek(0, os.SEEK_END)
        for step in range(3):
            log.write(b"step %d\n" % step)
            pod.wait(16)
        assert [len(store[path]) for path in store.uploads if "/packs-" in path] == [7] * 3
        assert new_pod().files() == pod.files()
        os.pwrite(log.fileno(), b"changed", MIB)
        log.write(b"more")
        pod.wait(16)
    pod.finish()
    assert new_pod().files() == pod.files()


def test_a_locked_database_is_named_and_holds_back_nothing_else(pod, new_pod, monkeypatch):
    monkeypatch.setattr("mlops_infra.pod.saving.databases._LONGEST_BACKUP", 0)
    pod.write({"outputs/model.pt": "1"})
    pod.wait(20)
    with closing(sqlite3.connect(pod.top / "outputs/study")) as study:
        study.execute("create table trials (value)")
        pod.write({"outputs/model.pt": "2"})
        pod.wait(20)
    assert new_pod().files() == {"outputs/model.pt": "2"} and "no backup of outputs/study" in pod.said[0]
