"""Which bundle `backup restore` and `backup drill` take. Folders stand in for the masters and the destination."""

import base64
from types import SimpleNamespace

import pytest
from backup_site import CA, bundle_tar, open_demo, snapshot

from mlops_infra.app.backup.chosen import identities_of
from mlops_infra.app.backup.encrypt import Encryptor
from mlops_infra.app.backup.newest import bundle_to_drill, bundle_to_restore
from mlops_infra.app.inputs.site_files import site_files
from mlops_infra.app.restore.recover_site import recover_generated
from mlops_infra.app.restore.volumes_password import recover_volumes_password
from mlops_infra.app.site.backup_keys import ensure_key, key_path, recipients
from mlops_infra.app.site.context import open_site
from mlops_infra.app.site.secrets import keep
from mlops_infra.cli import main as cli
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.phases.backup import DIRECTORY
from mlops_infra.testing import FakeTransport
from mlops_infra.testing.transport import local_shell

HOST_KEY = "ssh-ed25519 " + base64.b64encode(b"\0\0\0\x0bssh-ed25519\0\0\0\x20" + bytes(32)).decode()
OTHER_CA = "f" * 64


class Places:
    def __init__(self, top):
        self.top = top
        self.unreachable = {}
        (top / "id").touch(0o600)
        (top / "vault").mkdir()
        ssh = f"{{address: 192.0.2.9, user: keeper, directory: {top}/vault, identity: id, host_key: {HOST_KEY}}}"
        self.context = open_demo(top, f"backup:\n  copies: [{{name: vault, ssh: {ssh}}}]\n")
        ensure_key(self.context.site)
        self.keys = identities_of(self.context, ())

    def add(self, place, day, ca=CA, files=None, cluster="demo"):
        folder = self.context.site.directory / "backups" if place == "here" else self.top / place
        folder.mkdir(exist_ok=True)
        path = folder / f"{cluster}-{day}T020000Z-ca{ca[:12]}.tar.age"
        with Encryptor(path, recipients(self.context.cluster, self.context.site)) as encryptor:
            encryptor.write(bundle_tar({"etcd/snapshot.db": snapshot(1), **(files or {})}, ca=ca))
            encryptor.finish()
        return path

    def transport(self):
        def master(name):
            own = str(self.top / name).encode()
            return lambda command, stdin: local_shell()(command, stdin.replace(DIRECTORY.encode(), own))

        answers = {"copy:vault": local_shell()} | {name: master(name) for name in ("m1", "m2", "m3")}
        return FakeTransport(answers, unreachable=self.unreachable)

    def chosen(self, name="last"):
        return bundle_to_restore(self.context, self.transport(), name, self.keys)

    def refusal(self, name="last"):
        with pytest.raises(InfraError) as raised:
            self.chosen(name)
        return f"{raised.value.brief}\n{raised.value.details}\n{raised.value.remedy}"


@pytest.fixture
def places(tmp_path):
    return Places(tmp_path)


@pytest.mark.parametrize(("place", "fetched_from"), [("here", ""), ("m2", "m2"), ("vault", "vault")])
def test_the_newest_bundle_is_taken_wherever_it_is(places, place, fetched_from):
    for older in ("here", "m1", "vault"):
        places.add(older, "20260102")
    places.add("vault", "20261001", OTHER_CA, cluster="other")
    newest = places.add(place, "20260901")
    found = places.chosen()
    assert (found.path.name, found.place) == (newest.name, fetched_from)
    assert found.path.read_bytes() == newest.read_bytes()


@pytest.mark.parametrize("fault", ["silent", "not mounted"])
def test_a_destination_that_cannot_be_read_needs_a_name(places, fault):
    old = places.add("here", "20260102")
    if fault == "silent":
        places.unreachable["copy:vault"] = UnreachableError("no route")
    else:
        (places.top / "vault").rmdir()
    refusal = places.refusal()
    assert "vault cannot be read" in refusal and old.name in refusal
    assert places.chosen(old.name).path == old


def test_a_reinstalled_master_gets_the_command_for_its_host_key(places):
    places.add("vault", "20260102")
    places.unreachable["m1"] = UnreachableError("its host key has changed")
    assert "hosts trust --replace" in places.refusal()


def test_bundles_of_two_platforms_need_a_name_which_is_found_at_the_destination(places):
    real = places.add("vault", "20260901")
    empty = places.add("m1", "20260902", OTHER_CA)
    refusal = places.refusal()
    assert real.name in refusal and empty.name in refusal
    assert places.chosen(real.name).place == "vault"


def test_a_bundle_from_the_future_needs_a_name(places):
    real = places.add("vault", "20260901")
    places.add("vault", "29990101")
    assert real.name in places.refusal()


def test_a_damaged_bundle_is_fetched_from_another_place_and_never_replaced_by_an_older_one(places):
    old = places.add("here", "20260102")
    places.add("m1", "20260901").write_bytes(b"damaged")
    assert f"The bundle before it is {old.name}" in places.refusal()
    places.add("vault", "20260901")
    assert places.chosen().place == "vault"


def test_without_any_bundle_no_new_backup_is_advised(places):
    refusal = places.refusal()
    assert "m1, m2, m3, vault" in refusal and "backup etcd" not in refusal


def test_a_drill_takes_the_nightly_bundle_and_names_a_silent_place(places):
    places.add("here", "20260102")
    nightly = places.add("m3", "20260901")
    places.unreachable["copy:vault"] = UnreachableError("no route")
    notes = []
    found = bundle_to_drill(places.context, places.transport(), "last", places.keys, notes.append)
    assert found.path.name == nightly.name
    assert notes == ["vault cannot be read, and may have a newer backup: no route"]


def test_a_password_that_a_mistaken_up_has_generated_gives_way_to_that_of_the_bundle(places):
    site = places.context.site
    bundle = places.add(
        "here", "20260901", files={"hosts/m2/var/lib/mlops-infra/secrets.json": b'{"backup-volumes": "right"}'}
    )
    keep(site, site.secrets / "backup-volumes", "mistaken\n")
    secrets = recover_generated(bundle, places.keys, SimpleNamespace(host="m2", files={}), site)
    recover_volumes_password(secrets, "t", site, lambda _: None)
    assert (site.secrets / "backup-volumes").read_text() == "right\n"
    assert (site.directory / "secrets-before-t/backup-volumes").read_text() == "mistaken\n"


def test_a_bundle_and_its_key_give_a_new_workstation_the_login_of_the_destination(places, monkeypatch):
    files = {f"cluster/{name}": content for name, content in site_files(places.context).items()}
    bundle = places.add("vault", "20260901", files={**files, "cluster/files/id": b"the login"})
    desk = places.top / "desk"
    desk.mkdir()
    monkeypatch.chdir(desk)
    assert cli.run(["backup", "unpack", str(bundle), "--key", str(key_path(places.context.site))]) == 0
    assert (desk / "id").read_bytes() == b"the login"
    context = open_site(desk / "cluster.yaml")
    assert bundle_to_restore(context, places.transport(), "last", identities_of(context, ())).place == "vault"
