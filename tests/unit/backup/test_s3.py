"""Copies in a bucket of a real S3-compatible store."""

from __future__ import annotations

import hashlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from s3_store import ACCESS, SECRET, Store, store

from mlops_infra.app.backup.s3 import S3CopyStore
from mlops_infra.core import Secret
from mlops_infra.errors import InfraError
from mlops_infra.model.sections.backup import S3Destination
from mlops_infra.phases.backup import _s3
from mlops_infra.render import render
from mlops_infra.resources import File

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::DeprecationWarning")]


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    with store(tmp_path_factory.mktemp("s3")) as made:
        yield made


def place(running: Store, **more: str) -> S3Destination:
    return S3Destination.model_validate(
        {"endpoint": running.endpoint, "bucket": "bundles", "prefix": "site/", "access_key": ACCESS,
         "secret_key": SECRET, **more}
    )  # fmt: skip


@pytest.fixture
def bucket(running: Store) -> S3CopyStore:
    made = S3CopyStore("vault", place(running), Secret(ACCESS), Secret(SECRET), Path())
    if not (running.root / "bundles").exists():
        made._client.create_bucket(Bucket="bundles")
    return made


def put(bucket: S3CopyStore, path: Path, content: bytes) -> None:
    path.write_bytes(content)
    bucket.put(path, hashlib.sha256(content).hexdigest())


def test_files_are_put_listed_fetched_and_removed(bucket: S3CopyStore, running: Store, tmp_path: Path) -> None:
    content = b"a bundle" * 1000
    put(bucket, tmp_path / "demo-20260102T030405Z.tar.age", content)
    put(bucket, tmp_path / "demo-20260103T030405Z.tar.age", b"another")
    (running.root / "bundles/site/notes.txt").write_text("not a bundle, and not listed by SSH either")
    assert sorted(bucket.names()) == [
        ("demo-20260102T030405Z.tar.age", len(content)), ("demo-20260103T030405Z.tar.age", 7),
    ]  # fmt: skip
    assert (running.root / "bundles/site/demo-20260102T030405Z.tar.age").read_bytes() == content
    bucket.get("demo-20260102T030405Z.tar.age", tmp_path / "back")
    assert (tmp_path / "back").read_bytes() == content
    bucket.remove(["demo-20260102T030405Z.tar.age", "demo-20260103T030405Z.tar.age"])
    assert bucket.names() == []


def test_a_large_bundle_goes_in_parts(bucket: S3CopyStore, tmp_path: Path) -> None:
    content = bytes(range(256)) * (20 * 4096)
    put(bucket, tmp_path / "demo-20260104T030405Z.tar.age", content)
    bucket.get("demo-20260104T030405Z.tar.age", tmp_path / "back")
    assert hashlib.sha256((tmp_path / "back").read_bytes()).digest() == hashlib.sha256(content).digest()
    bucket.remove(["demo-20260104T030405Z.tar.age"])


def test_a_wrong_key_is_reported_and_not_shown(running: Store, bucket: S3CopyStore, tmp_path: Path) -> None:
    wrong = S3CopyStore("vault", place(running), Secret(ACCESS), Secret("not-the-secret"), Path())
    with pytest.raises(InfraError) as refused:
        put(wrong, tmp_path / "demo-20260102T030405Z.tar.age", b"x")
    assert "keys are wrong" in refused.value.cause
    assert "not-the-secret" not in repr(vars(refused.value))


def test_a_missing_bucket_and_an_unreachable_store_are_different_errors(running: Store) -> None:
    none = S3CopyStore("vault", place(running, bucket="nowhere"), Secret(ACCESS), Secret(SECRET), Path())
    with pytest.raises(InfraError) as refused:
        none.names()
    assert "bucket or the file does not exist" in refused.value.cause
    down = S3CopyStore("vault", place(running, endpoint="http://127.0.0.1:9"), Secret(ACCESS), Secret(SECRET), Path())
    with pytest.raises(InfraError) as refused:
        down.names()
    assert "down or cannot be reached" in refused.value.cause


def test_the_masters_timer_works_with_a_bucket(bucket: S3CopyStore, running: Store, tmp_path: Path) -> None:
    settings = tmp_path / "settings/places/cloud"
    settings.mkdir(parents=True)
    for resource in _s3(str(settings), place(running, prefix="site-1/"), ACCESS, SECRET, None):
        if isinstance(resource, File):
            Path(resource.path).write_text(str(resource.content))
    there = running.root / "bundles/site-1"
    (there / "demo-old").mkdir(parents=True)
    # More than one answer of the store lists.
    others = [f"demo-20260102T{nth:06}Z.tar.age" for nth in range(1100)]
    old = [f"demo-202601{day:02}T030405Z-ca{'0' * 12}.tar.age" for day in (2, 3, 4)]
    for name in [*others, *old, "notes", f"demo-old/{old[0]}"]:
        (there / name).touch()
    name = f"demo-20260105T030405Z-ca{'0' * 12}.tar.age"
    (tmp_path / name).write_bytes(b"a bundle")
    digest = hashlib.sha256(b"a bundle").hexdigest()
    script = render("backup/destinations.sh.j2", put="''", commit="''", list="''", remove="''", has_s3=True) + (
        f"settings={tmp_path}/settings directory={tmp_path} cluster=demo name={name} sum={digest}\n"
        f"use cloud && put && names && printf '%s\\n' {old[0]} {old[1]} | drop\n"
    )
    done = subprocess.run(["sh", "-euc", script], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert set(done.stdout.split()) == {*others, *old, name}
    assert (there / name).read_bytes() == b"a bundle"
    assert not (there / old[0]).exists() and not (there / old[1]).exists() and (there / old[2]).exists()
    assert (there / "demo-old" / old[0]).exists()
