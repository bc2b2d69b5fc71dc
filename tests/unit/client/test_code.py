"""How code is sent and checked. The store is a stand-in."""

import hashlib
import io
import os
import random
import tarfile
from pathlib import Path

import pytest
from stand_in_store import contents

from mlops_infra.client.project import tree_files
from mlops_infra.client.project.code import Code
from mlops_infra.client.project.tree import read_tree
from mlops_infra.errors import InfraError
from mlops_infra.pod.snapshots.restore import fetch_code
from mlops_infra.pod.snapshots.snapshot import FormatError


@pytest.fixture
def send(store, tmp_path, monkeypatch):
    """Sends a tree as a submission does. Returns the path of its list, and the bytes that were sent."""
    monkeypatch.setattr(tree_files, "_RECENT", -(10**9))

    def run(root, **tags):
        store.uploads.clear()
        code = Code(read_tree(root, memory=tmp_path / "memory"))
        code.store(store, "1", print)
        tags["mlops.code"] = code.path_in("1")
        store.runs.append({"data": {"tags": [{"key": key, "value": value} for key, value in tags.items()]}})
        return code.path_in("1"), sum(len(store[path]) for path in store.uploads)

    return run


@pytest.fixture
def large(write):
    dice = random.Random(1)
    files = {f"lib/{number}.py": dice.randbytes(20_000) for number in range(300)}
    return write(files | {"weights": dice.randbytes(3 * 2**20), "train.py": "1", "empty": "", "run.sh": "#!/bin/sh"})


def test_the_same_files_give_the_same_code(write):
    one, other = write({"a": "1", "b": "#!/bin/sh"}), write({"b": "#!/bin/sh", "a": "1"}, "other")
    os.utime(other / "a", (1, 1))
    (other / "b").chmod(0o700)
    paths = [Code(read_tree(root)).path_in("1") for root in (one, other)]
    assert paths[0] == paths[1] != Code(read_tree(write({"a": "2"}))).path_in("1")


def test_an_edit_sends_and_reads_only_its_own_pack(large, send, store, write, tmp_path, monkeypatch):
    first, whole = send(large)
    write({"train.py": "22", "lib/link": Path("1.py")})
    opened, real_open = set(), Path.open
    with monkeypatch.context() as patch:
        patch.setattr(Path, "open", lambda path, *words, **named: opened.add(path) or real_open(path, *words, **named))
        second, sent = send(large)
    assert len(store.uploads) == 2 and sent < whole / 10 and len(opened) < 60 and large / "weights" not in opened
    fetch_code(store, first, tmp_path / "first", cache := tmp_path / "cache")
    store.requests.clear()
    fetch_code(store, second, pod := tmp_path / "second", cache)
    assert store.requests == {"GET": 2}
    assert contents(pod) == contents(large) and os.access(pod / "run.sh", os.X_OK)


def test_a_small_tree_takes_two_requests(write, send, store):
    send(write({"a": "1", "b": "2"}))
    assert store.requests == {"PUT": 2}


@pytest.mark.parametrize("victim", ["list", "pack", "missing pack"])
def test_changed_code_is_refused_and_then_sent_again(large, send, store, tmp_path, victim):
    path, _ = send(large, **{"mlops.damaged_code": "true"})
    damaged = path if victim == "list" else store.uploads[0]
    store[damaged] += b"x"
    if victim == "missing pack":
        del store[damaged]
    with pytest.raises(FormatError):
        fetch_code(store, path, tmp_path / "pod")
    send(large)
    fetch_code(store, path, tmp_path / "next")


def test_an_edit_of_a_script_sends_none_of_the_data_beside_it(write, send, store):
    files = {f"data/{number}.bin": bytes([number]) * 20_000 for number in range(200)}
    send(write(files | {"train.py": "1"}))
    store.uploads.clear()
    send(write({"train.py": "2"}))
    assert [store[path] for path in store.uploads[:-1]] == [b"2"]


def test_a_damaged_cache_is_not_believed(write, send, store, tmp_path):
    path, _ = send(write({"a": "mine"}))
    fetch_code(store, path, tmp_path / "first", cache := tmp_path / "cache")
    for file in cache.iterdir():
        file.write_text("else")
    fetch_code(store, path, tmp_path / "second", cache)
    assert contents(tmp_path / "second") == {"a": "mine"}


def test_the_archive_of_an_earlier_release_opens_if_it_has_its_digest(write, store, tmp_path):
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w:gz") as archive:
        archive.add(write({"a": "old"}) / "a", "a")
    path = f"1/code/{hashlib.sha256(packed.getvalue()).hexdigest()}/code.tar.gz"
    store[path] = packed.getvalue()
    fetch_code(store, path, tmp_path / "pod")
    assert contents(tmp_path / "pod") == {"a": "old"}
    store[path] += b"\0"
    with pytest.raises(FormatError):
        fetch_code(store, path, tmp_path / "other")


@pytest.mark.parametrize("name", ["../outside", "/outside", "link/outside"])
def test_the_archive_of_an_earlier_release_writes_nothing_outside(store, tmp_path, name):
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w:gz") as archive:
        link = tarfile.TarInfo("link")
        link.type, link.linkname = tarfile.SYMTYPE, ".."
        archive.addfile(link)
        archive.addfile(tarfile.TarInfo(name), io.BytesIO())
    path = f"1/code/{hashlib.sha256(packed.getvalue()).hexdigest()}/code.tar.gz"
    store[path] = packed.getvalue()
    with pytest.raises(FormatError):
        fetch_code(store, path, tmp_path / "pod")
    assert not (tmp_path / "outside").exists()


def test_a_log_may_grow_while_it_is_sent_but_a_large_file_may_not_change(write, store, monkeypatch):
    monkeypatch.setattr(tree_files, "_KEPT_IN_MEMORY", 0)
    code = Code(read_tree(root := write({"run.log": "start"})))
    (root / "run.log").write_text("start and more")
    code.store(store, "1", print)
    (root / "run.log").write_text("other")
    with pytest.raises(InfraError, match="has changed while it was sent"):
        code.store(store, "1", print)
