"""`init --backup-to`, and the question for it."""

import os
import socket

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_ssh_private_key

from mlops_infra.cli.main import run
from mlops_infra.model.load import load_cluster
from mlops_infra.transport.known_hosts import HostKey
from mlops_infra.transport.ssh import SshTransport

INIT = ["init", "--user", "me", "--master", "m1=10.0.0.3", "--ml", "ml.example.org"]
KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIFDYWOCYXsx/YEGKrwzFq1h/QsJXCohAlanozKzQ9lRc"


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("MLOPS_INFRA_CONFIG", raising=False)
    monkeypatch.delenv("MLOPS_INFRA_LAB", raising=False)
    return tmp_path


def written(here):
    return load_cluster(here / "cluster.yaml").cluster


@pytest.mark.parametrize("options", [[], ["--yes"], ["--json"]])
def test_the_ml_services_need_a_decision(here, capsys, options):
    assert run([*INIT, *options]) == 64
    assert "--backup-to nowhere" in " ".join("".join(capsys.readouterr()).split())
    assert not list(here.iterdir())


def test_a_platform_without_them_needs_none(here):
    assert run(INIT[:-2]) == 0
    assert not written(here).backup.nowhere


def test_nowhere_is_recorded_and_keeps_the_backups_on_the_masters(here, capsys):
    assert run([*INIT, "--backup-to", "nowhere"]) == 0
    assert "backup" not in capsys.readouterr().err.replace(str(here), "")
    cluster = written(here)
    assert cluster.backup.nowhere
    assert cluster.backup.schedule.enabled and cluster.dumps_ml_database and not cluster.backup.saves_volumes


@pytest.mark.parametrize(
    ("given", "kind", "wanted"),
    [
        ("/mnt/nas//ml/", "folder", {"path": "/mnt/nas/ml"}),
        (
            "s3://all/site eu-west-1",
            "s3",
            {"endpoint": None, "bucket": "all", "prefix": "site/", "region": "eu-west-1"},
        ),
        ("https://s3.test:9000/all", "s3", {"endpoint": "https://s3.test:9000", "bucket": "all"}),
        (f"keeper@nas.test:/srv/ml {KEY}", "ssh", {"user": "keeper", "port": 22, "directory": "/srv/ml"}),
        (f"ssh://keeper@10.0.8.5:2222/srv {KEY}", "ssh", {"address": "10.0.8.5", "port": 2222, "host_key": KEY}),
    ],
)
def test_a_destination_switches_the_backups_of_volumes_on(here, given, kind, wanted):
    assert run([*INIT, "--backup-to", given]) == 0
    backup = written(here).backup
    assert backup.saves_volumes and backup.schedule.enabled
    assert {key: getattr(getattr(backup.copies[0], kind), key) for key in wanted} == wanted


def test_ssh_gets_the_key_of_the_host_and_a_login_key_of_its_own(here, monkeypatch, capsys):
    monkeypatch.setattr(SshTransport, "scan", lambda *_: HostKey(*KEY.split()))
    assert run([*INIT, "--backup-to", "keeper@nas.test:/srv"]) == 0
    ssh = written(here).backup.copies[0].ssh
    private = (here / ssh.identity).read_bytes()
    public = load_ssh_private_key(private, None).public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
    said = capsys.readouterr().err
    assert ssh.host_key == KEY and HostKey(*KEY.split()).fingerprint in said and public.decode() in said
    assert (here / ssh.identity).stat().st_mode & 0o077 == 0
    assert run([*INIT, "--force", "--backup-to", "keeper@nas.test:/srv"]) == 0
    assert (here / ssh.identity).read_bytes() == private


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        ("backups", "A folder begins with `/`"),
        ("/mnt/../tmp/x", "a folder of the system"),
        ("/run/backups", "a folder of the system"),
        ("", "write one of"),
        ("/mnt/my disk", "the path is not valid"),
        ("nas.test:/export/ml", "mount that NAS"),
        ("https://me:hush@s3.test/all", "without a login"),
        ("ssh://me:hush@nas.test/srv", "write one of"),
        (f"ssh://me@nas.test:99999/srv {KEY}", "the port is not valid"),
        ("me@nas.test:/srv ssh-ed25519 AAAA", "the host key is not valid"),
    ],
)
def test_a_wrong_destination_writes_nothing(here, capsys, given, reason):
    assert run([*INIT, "--backup-to", given]) == 64
    said = " ".join(capsys.readouterr().err.split())
    assert reason in said and "hush" not in said and not list(here.iterdir())


def test_a_host_that_does_not_answer_is_named(here, capsys):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        assert run([*INIT, "--backup-to", f"ssh://me@127.0.0.1:{closed.getsockname()[1]}/srv"]) == 64
    assert "the host key cannot be read" in capsys.readouterr().err and not list(here.iterdir())


def test_a_terminal_is_asked_also_when_options_name_the_hosts(here, monkeypatch):
    ours, theirs = os.openpty()
    with os.fdopen(theirs) as terminal, os.fdopen(ours, "wb", buffering=0) as keyboard:
        monkeypatch.setattr("sys.stdin", terminal)
        keyboard.write(b"\ndisk2\n/mnt/disk2\n")
        assert run(INIT) == 64, "the output is captured"
        monkeypatch.setattr("sys.stdout.isatty", lambda: True)
        assert run([*INIT, "--yes"]) == 64
        assert run(INIT) == 0
        assert written(here).backup.copies[0].folder.path == "/mnt/disk2", "Enter has only repeated the question"
        keyboard.write(b"nowhere\n")
        assert run([*INIT, "--force"]) == 0
        assert written(here).backup.nowhere
        keyboard.write(b"\n")
        assert run([*INIT[:-2], "--force"]) == 0
    assert not written(here).backup.nowhere
