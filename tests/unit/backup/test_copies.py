"""Copies of bundles on another host, and `backup prune`."""

from __future__ import annotations

import base64
import os
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest.mock import Mock

import pytest
from backup_site import CA, CLUSTER, bundle_tar, open_demo

from mlops_infra.app.backup import copies
from mlops_infra.app.backup.age_question import ask_about_age
from mlops_infra.app.backup.bundle import BundleError
from mlops_infra.app.backup.copies import (
    copy_bundle,
    copy_store_named,
    copy_to_all,
    fetch_bundle,
    fingerprint,
    list_copies,
    open_copy_store,
)
from mlops_infra.app.backup.encrypt import Encryptor
from mlops_infra.app.backup.prune import plan_pruning, prune
from mlops_infra.app.scope import Request
from mlops_infra.app.site.backup_keys import ensure_key, identities, key_path, recipients
from mlops_infra.app.site.context import SiteContext, open_site
from mlops_infra.errors import ConfigError, Declined, ExitCode, InfraError, UsageError
from mlops_infra.operations import copy_commands
from mlops_infra.testing import FakeTransport
from mlops_infra.testing.transport import local_shell
from mlops_infra.transport.errors import LinkLost, TimedOut, TransportError
from mlops_infra.transport.session import Reply

KIND = b"ssh-ed25519"
KEY = "ssh-ed25519 " + base64.b64encode(len(KIND).to_bytes(4) + KIND + (32).to_bytes(4) + bytes(32)).decode()
NOW = datetime(2026, 3, 1, tzinfo=UTC)
MARK = f"-ca{CA[:12]}"


def site(tmp_path: Path, more: str = "") -> SiteContext:
    return open_demo(
        tmp_path,
        f"backup:\n  keep: 2\n  keep_days: 30\n  copies:\n    - name: vault\n      ssh:\n        address: 10.9.9.9\n"
        f"        user: keeper\n        directory: {tmp_path}/vault\n        identity: id\n"
        f"        host_key: {KEY}\n{more}",
    )


@pytest.fixture
def context(tmp_path: Path) -> SiteContext:
    return site(tmp_path)


@pytest.fixture
def transport() -> FakeTransport:
    return FakeTransport(default=local_shell())


def bundle(context: SiteContext, day: int, *, broken: bool = False) -> Path:
    ensure_key(context.site)
    directory = context.site.directory / "backups"
    directory.mkdir(exist_ok=True)
    path = directory / f"demo-202602{day:02}T000000Z{MARK}.tar.age"
    with Encryptor(path, recipients(context.cluster, context.site)) as encryptor:
        encryptor.write(bundle_tar())
        encryptor.finish()
    if broken:
        path.write_bytes(path.read_bytes()[:-100])
    return path


def keys(context: SiteContext) -> list[object]:
    return identities([key_path(context.site)])


def test_a_copy_is_complete_before_it_gets_its_name(
    context: SiteContext, transport: FakeTransport, tmp_path: Path
) -> None:
    path = bundle(context, 20)
    (sent,) = copy_to_all(path, context, transport)
    assert sent.problem is None
    assert (tmp_path / "vault" / path.name).read_bytes() == path.read_bytes()
    assert sorted(p.name for p in (tmp_path / "vault").iterdir()) == [path.name], "nothing half-written"
    copy_to_all(path, context, transport)
    assert len(transport.sessions["copy:vault"][1].calls) == 1, "what is there already stays"


def test_a_fetched_file_is_unchanged(context: SiteContext, transport: FakeTransport, tmp_path: Path) -> None:
    path = bundle(context, 20)
    copy_to_all(path, context, transport)
    destination = copy_store_named("vault", context, transport)
    destination.get(path.name, tmp_path / "back")
    assert (tmp_path / "back").read_bytes() == path.read_bytes()
    with pytest.raises(UsageError, match="no copy destination 'attic'"):
        copy_store_named("attic", context, transport)


def test_a_connection_that_breaks_is_resumed_in_both_directions(
    context: SiteContext, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each exchange moves one piece and has its own deadline."""
    monkeypatch.setattr(copies, "PIECE", 1000)
    command = copies.GET.replace(str(copy_commands.PIECE), "1000")
    assert command != copies.GET
    monkeypatch.setattr(copies, "GET", command)
    shell, calls = local_shell(), []

    def breaks(command: str, stdin: bytes) -> Reply | TransportError:
        calls.append(command)
        reply = shell(command, stdin)
        assert isinstance(reply, Reply) and len(reply.stdout) <= 1000 and len(stdin) < 1200
        return LinkLost("gone") if len(calls) % 3 == 0 else reply

    transport = FakeTransport(default=breaks)
    path = bundle(context, 20)
    (sent,) = copy_to_all(path, context, transport)
    assert sent.problem is None
    copy_store_named("vault", context, transport).get(path.name, tmp_path / "back")
    assert (tmp_path / "back").read_bytes() == path.read_bytes() == (tmp_path / "vault" / path.name).read_bytes()
    assert len(calls) > 2 * path.stat().st_size / 1000 > 100
    with pytest.raises(LinkLost):
        copy_store_named("vault", context, FakeTransport(default=lambda *_: LinkLost("gone"))).get(
            path.name, tmp_path / "x"
        )


def test_incomplete_copies_of_earlier_days_are_removed(
    context: SiteContext, transport: FakeTransport, tmp_path: Path
) -> None:
    vault = tmp_path / "vault"
    vault.mkdir()
    for name, hours in ((".demo-1.tar.age.part", 50), (".demo-2.tar.age.part", 1), (".other", 50)):
        (vault / name).write_text("x")
        then = time.time() - hours * 3600
        os.utime(vault / name, (then, then))
    path = bundle(context, 20)
    copy_to_all(path, context, transport)
    assert {p.name for p in vault.iterdir()} == {path.name, ".demo-2.tar.age.part", ".other"}


def test_a_failed_destination_does_not_affect_others(tmp_path: Path) -> None:
    more = (
        f"    - name: second\n      ssh:\n        address: 10.9.9.8\n        user: keeper\n"
        f"        directory: {tmp_path}/second\n        identity: id\n        host_key: {KEY}\n"
    )
    context = site(tmp_path, more)
    transport = FakeTransport(default=local_shell(), unreachable={"copy:vault": TimedOut("no answer in time")})
    sent = copy_to_all(bundle(context, 20), context, transport)
    assert [(s.place, s.problem is None) for s in sent] == [("vault", False), ("second", True)]


def test_the_newest_bundle_is_copied_listed_and_fetched(
    context: SiteContext, transport: FakeTransport, tmp_path: Path
) -> None:
    old, new = bundle(context, 20), bundle(context, 21)
    copy_bundle(context, transport, old.name)
    done = copy_bundle(context, transport, "last")
    assert (done.bundle, done.exit_code) == (new, ExitCode.DONE)
    (tmp_path / "vault/other-20260301T000000Z.tar.age").write_text("of another cluster")
    there = list_copies(context, transport)["vault"]
    assert not isinstance(there, InfraError)
    assert [s.path.name for s in there] == ["other-20260301T000000Z.tar.age", new.name, old.name]
    with pytest.raises(UsageError, match="already exists"):
        fetch_bundle(context, transport, "vault", "last", [])
    content = new.read_bytes()
    new.unlink()
    assert fetch_bundle(context, transport, "vault", "last", []) == new
    assert new.read_bytes() == content


def test_a_damaged_copy_is_not_kept(context: SiteContext, transport: FakeTransport) -> None:
    path = bundle(context, 20, broken=True)
    copy_bundle(context, transport, path.name)
    path.unlink()
    with pytest.raises(BundleError):
        fetch_bundle(context, transport, "vault", "last", [])
    assert list(path.parent.iterdir()) == []
    with pytest.raises(UsageError, match="no bundle 'x' at vault"):
        fetch_bundle(context, transport, "vault", "x", [])


def test_a_destination_that_does_not_respond_is_listed_with_its_error(context: SiteContext) -> None:
    transport = FakeTransport(unreachable={"copy:vault": TimedOut("no answer in time")})
    assert isinstance(list_copies(context, transport)["vault"], TimedOut)
    bundle(context, 20)
    assert copy_bundle(context, transport, "last").exit_code is ExitCode.PARTLY


def test_without_a_destination_nothing_can_be_copied(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="is empty in"):
        copy_bundle(open_demo(tmp_path), FakeTransport(), "last")


def test_a_destination_that_cannot_be_written_is_reported(
    context: SiteContext, transport: FakeTransport, tmp_path: Path
) -> None:
    (tmp_path / "vault").write_text("a file where a directory should be")
    (sent,) = copy_to_all(bundle(context, 20), context, transport)
    assert sent.problem is not None
    assert "cannot be used" in sent.problem.brief


def test_old_bundles_are_removed_here_and_at_destinations(
    context: SiteContext, transport: FakeTransport, tmp_path: Path
) -> None:
    for day in (1, 10, 20, 25):
        copy_to_all(bundle(context, day), context, transport)
    (tmp_path / "vault/other-20250101T000000Z.tar.age").write_text("of another cluster")
    good, planned = plan_pruning(context, transport, keys(context), now=NOW)
    assert good.path.name == f"demo-20260225T000000Z{MARK}.tar.age"
    assert [(p.place, [s.path.name for s in p.removed]) for p in planned] == [
        ("here", [f"demo-20260210T000000Z{MARK}.tar.age", f"demo-20260201T000000Z{MARK}.tar.age"]),
        ("vault", [f"demo-20260210T000000Z{MARK}.tar.age", f"demo-20260201T000000Z{MARK}.tar.age"]),
    ]
    assert len(list((tmp_path / "vault").iterdir())) == 5, "planning removes nothing"
    assert all(p.problem is None for p in prune(context, transport, planned))
    assert sorted(p.name for p in (tmp_path / "vault").iterdir()) == [
        f"demo-20260220T000000Z{MARK}.tar.age",
        f"demo-20260225T000000Z{MARK}.tar.age",
        "other-20250101T000000Z.tar.age",
    ]


def test_files_of_older_versions_stay_and_are_reported(
    context: SiteContext, transport: FakeTransport, tmp_path: Path
) -> None:
    for day in (20, 25):
        copy_to_all(bundle(context, day), context, transport)
    for day in (1, 2, 3):
        (tmp_path / f"vault/demo-2026020{day}T000000Z.tar.age").write_text("of which cluster?")
    _, planned = plan_pruning(context, transport, keys(context), now=NOW)
    assert [(len(p.removed), p.kept) for p in planned] == [(0, 2), (0, 5)]
    assert "3 files of older versions" in planned[1].notes[0]


def test_older_names_are_pruned_where_their_manifest_shows_this_ca(context, transport):
    for day in (20, 25):
        copy_to_all(bundle(context, day), context, transport)
    for day, ca in ((1, CA), (2, "b2" * 32)):
        path = context.site.directory / f"backups/demo-2026020{day}T000000Z.tar.age"
        with Encryptor(path, recipients(context.cluster, context.site)) as encryptor:
            encryptor.write(bundle_tar(ca=ca))
            encryptor.finish()
        copy_to_all(path, context, transport)
    _, planned = plan_pruning(context, transport, keys(context), now=NOW)
    assert [[one.path.name for one in place.removed] for place in planned] == [["demo-20260201T000000Z.tar.age"]] * 2
    assert [(place.kept, place.problem) for place in prune(context, transport, planned)] == [(3, None)] * 2


@pytest.mark.parametrize(("error", "answer"), [(None, True), (Declined(), False), (UsageError("no terminal"), None)])
def test_what_keep_days_means_is_asked_once(context, error, answer):
    context.site.config.write_text(CLUSTER + "backup:\n  keep_days: 30\n")
    person, before = Mock(agreed_before=False, confirm=Mock(side_effect=error)), context.site.config.read_text()
    ask_about_age(request := Request(context.site.config), Mock(agreed_before=True))
    assert context.site.config.read_text() == before, "--yes does not answer it"
    ask_about_age(request, person)
    again = open_site(context.site.config)
    assert again.cluster.backup.remove_by_age == bool(answer) and context.site.config.read_text().startswith(before)
    ask_about_age(request, person)
    assert person.confirm.call_count == 1 + (answer is None)


def test_files_of_saved_objects_are_counted_separately(context: SiteContext, transport: FakeTransport) -> None:
    directory = bundle(context, 25).parent
    names = [f"demo-202602{day}T000000Z{MARK}.objects.age" for day in (20, 21, 22)]
    for name in (*names, "other-20250101T000000Z.objects.age"):
        (directory / name).write_text("x")
    _, planned = plan_pruning(context, transport, keys(context), now=NOW)
    assert [s.path.name for s in planned[0].removed] == names[:1]
    assert planned[0].kept == 3
    prune(context, transport, planned)
    (directory / names[1]).unlink()
    _, planned = plan_pruning(context, transport, keys(context), now=NOW + timedelta(days=900))
    assert planned[0].removed == ()
    assert (directory / names[2]).exists()


def test_the_newest_bundle_that_verifies_is_never_removed(context: SiteContext, transport: FakeTransport) -> None:
    good = bundle(context, 1)
    for day in (20, 22, 25):
        bundle(context, day, broken=True)
    found, planned = plan_pruning(context, transport, keys(context), now=NOW)
    assert found.path == good
    assert good not in {s.path for p in planned for s in p.removed}


def test_nothing_is_removed_if_no_bundle_verifies(context: SiteContext, transport: FakeTransport) -> None:
    for day in (1, 2, 3):
        bundle(context, day, broken=True)
    with pytest.raises(BundleError, match="nothing is removed"):
        plan_pruning(context, transport, keys(context), now=NOW)


def test_a_missing_secret_is_reported(tmp_path: Path) -> None:
    context = open_demo(
        tmp_path,
        "backup:\n  copies:\n    - name: cloud\n      s3: {bucket: b, access_key: {env: NO_SUCH_NAME}, "
        "secret_key: {file: none}}\n",
    )
    with pytest.raises(ConfigError, match="NO_SUCH_NAME"):
        open_copy_store(context.cluster.backup.copies[0], context, FakeTransport())


def test_the_host_key_of_cluster_yaml_is_required(tmp_path: Path) -> None:
    assert fingerprint(KEY).startswith("SHA256:") and "=" not in fingerprint(KEY)
    with pytest.raises(ConfigError):
        open_demo(tmp_path, "backup: {copies: [{name: a, ssh: {address: h, user: u, directory: /d, identity: i, "
                            "host_key: SHA256:abc}}]}\n")  # fmt: skip
    with pytest.raises(ConfigError):
        open_demo(tmp_path, "backup: {copies: [{name: a}]}\n")
