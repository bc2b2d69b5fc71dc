"""MLflow alone on one worker: the part of the ML services whose builds fit into CI. `make test-ml` has the rest."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
from failure_site import configure, vault
from ml_site import EXAMPLES, HOSTS, LB, User, ml_platform, program_on_path, up, wait_until_healthy
from workbench_site import Member, serves_wine

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "pod/*.py",
        "pod/common",
        "pod/contract",
        "client/*.py",
        "client/base",
        "client/cli",
        "addons/ml/*.py",
        "addons/workbench/*.*",
    ),
]

SHOP = """
    import os
    from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(200)
            self.send_header("Content-Length", "3")
            self.end_headers()
            self.wfile.write(os.environ["VERSION"].encode())

    ThreadingHTTPServer(("", 8000), Handler).serve_forever()
"""
ODD_KEYS = """
    import boto3
    for key in ("a", "a/b", "a//b"):
        boto3.client("s3").put_object(Bucket="speech", Key=key, Body=b"1")
    print("kept", file=open("outputs/model", "w"))
"""
"""It runs in a pod, because Traefik would merge the slashes."""


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    workers = HOSTS["workers"][:1]
    changes = {"ml": {"registry": False, "queue": False}, "monitoring": {"enabled": False}}
    with ml_platform(
        tmp_path_factory.mktemp("ml"), hosts={"workers": workers}, workbench={"enabled": True}, **changes
    ) as made:
        configure(made.config, backup={"copies": [vault(made.on, address=LB)], "volumes": {"enabled": True}})
        made("lab", "up", "--yes", timeout=900)  # the mirror gets rclone
        up(made)
        yield made


def test_its_checks_pass(lab):
    assert [one["name"] for one in lab.json("ml", "status")["services"]] == ["MLflow", "object store", "PostgreSQL"]
    checks = {one["id"]: one["result"] for one in lab.json("smoke", "--full", timeout=900)["checks"]}
    assert checks["ml-tracking"] == checks["ml-logins"] == "ok" and "ml-registry" not in checks
    assert lab.json("doctor", "--only", "ml")["findings"] == []


def test_a_grant_writes_and_reads_until_it_is_revoked(lab, tmp_path):
    user, file = User.granted(lab, "ada"), tmp_path / "written.json"
    written = user.does("write", "first")
    file.write_text(json.dumps(written))
    assert [kind for kind, _ in written] == ["run", "metric", "artifact", "object"]
    assert user.does("lost", file) == []
    lab.json("access", "revoke", "ada", "--yes")
    assert user.does("lost", file) == written


def test_the_example_trains_and_serves(lab):
    subprocess.run([EXAMPLES / "train-and-serve/demo.sh"], env=program_on_path(lab), check=True)
    assert serves_wine(lab)


def test_a_team_has_its_own_workspace(lab, tmp_path):
    configure(lab.config, teams=[{"name": "speech"}])
    up(lab)
    member, file = User.granted(lab, "sam", "operator", "--team", "speech"), tmp_path / "written.json"
    written = member.does("write", "team")
    file.write_text(json.dumps(written))
    assert member.does("lost", file) == []
    assert User.granted(lab, "other").does("lost", file) == written


def test_a_member_has_data_and_a_shell(lab):
    sam = Member.logged_in(lab, "sam", "operator", "--team", "speech")
    sam.write("fill.py", "import boto3; boto3.client('s3').put_object(Bucket='speech', Key='set/a b', Body=b'hello')")
    sam.shell("python fill.py")
    id_ = sam("run", "--detach", "--cpus=0.1", "--data=s3://speech/set:/data", "sleep", "300").stdout.strip()
    assert sam("ssh", id_, "--", "cat", "/data/a b", timeout=200).stdout == "hello"
    sam("stop", id_)


def test_a_members_results_are_kept_and_continued(lab):
    sam = Member.logged_in(lab, "sam", "operator", "--team", "speech")
    first = sam.json("run", "--cpus=0.1", "sh", "-c", "mkdir -p runs; echo step >>runs/steps")["id"]
    second = sam.json("run", "--resume", first)["id"]
    (file,) = sam.json("pull", second)["files"]
    assert file == f"outputs/{second}/runs/steps" and (sam.folder / file).read_text() == "step\nstep\n"


def test_a_script_changes_only_its_own_environment_with_a_program_of_conda(lab):
    ada = Member.logged_in(lab, "ada")
    ada.write("requirements.txt", "six==1.16.0\n")
    ada.write("train.sh", "source .venv/bin/activate; python -c 'import six' && pip uninstall -qy six && jq -n 6*7")
    lab("mirror", "add", "--package", "six==1.16.0", "--package", "conda:jq", timeout=600)
    for _ in range(2):
        assert ada("run", "--cpus=0.1", "--with=conda:jq", "--", "bash train.sh").stdout.endswith("42\n")


def test_a_second_version_takes_over_by_canary_and_is_rolled_back(lab):
    ada = Member.logged_in(lab, "ada")
    ada.write("shop.py", SHOP)
    options = ("--name=shop", "--port=8000", "--replicas=1", "--max-replicas=1", "--cpus=0.05", "--canary=20s")
    ada("serve", *options, "-e", "VERSION=one", "--", "python", "shop.py")
    with ada.traffic("shop") as answers:
        assert (
            "the canary has answered" in ada("serve", *options, "-e", "VERSION=two", "--", "python", "shop.py").stdout
        )
        assert ada.call("shop", body=[1]) == (200, "two")
        ada("rollback", "shop")
    assert answers.keys() == {"200 one", "200 two"} and ada.call("shop", body=[1]) == (200, "one")
    ada("stop", "shop", "--yes")


def test_a_backup_names_the_keys_that_no_file_can_have_and_brings_back_all_else(lab, tmp_path):
    user, sam = User.granted(lab, "bea"), Member.logged_in(lab, "sam", "operator", "--team", "speech")
    sam.write("train.py", ODD_KEYS)
    sam.write("requirements.txt", "boto3\n")
    sam.mirror()
    run = sam.json("run", "--cpus=0.1", "python", "train.py")["id"]
    saved, later = tmp_path / "saved.json", tmp_path / "later.json"
    saved.write_text(json.dumps(user.does("write", "saved")))
    backup = lab.run("--lab", "backup", "volumes")
    assert backup.returncode == 3 and "a//b" in backup.stdout + backup.stderr, backup
    later.write_text(json.dumps(user.does("write", "later")))
    restored = lab.run("--lab", "ml", "restore", "--yes", timeout=1500)
    assert restored.returncode == 0 and "a//b" in restored.stdout + restored.stderr, restored
    wait_until_healthy(lab)
    assert user.does("lost", saved) == [] and user.does("lost", later) == json.loads(later.read_text())
    (file,) = sam.json("pull", run)["files"]
    assert (sam.folder / file).read_text() == "kept\n"


@pytest.mark.parametrize(("store_dies", "outcome"), [(False, "whole"), (True, "broken off")])
def test_a_download_is_streamed_and_never_ends_short(lab, store_dies, outcome):
    client = User.granted(lab, "eve").start(sys.executable, Path(__file__).with_name("ml_client.py"), "slow_download")
    try:
        assert client.stdout.readline() == "200\n"
        kib = lab.kubectl("-n mlops-ml exec -q deployment/mlflow -- du -sk /tmp").split()[0]
        assert int(kib) < 10_000, "MLflow has copied the artifact to its disk"
        if store_dies:
            lab.on("worker-1", "pkill -KILL -f '^/garage '")
    finally:
        client.terminate()
    assert json.loads(client.communicate()[0]) == outcome
