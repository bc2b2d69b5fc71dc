"""The keeper and the dump's script with real instances of Garage on loopback. Only the Kubernetes API is a stand-in."""

import base64
import gzip
import hashlib
import io
import json
import os
import random
import shutil
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count

import boto3
import pytest
import urllib3
from botocore.config import Config
from botocore.exceptions import ClientError

from mlops_infra.addons.ml.copier import copy_script
from mlops_infra.addons.ml.garage import _settings
from mlops_infra.addons.ml.programs.keeper import buckets, dump, garage, garage_watch, logins, metadata
from mlops_infra.addons.ml.shared import Stores
from mlops_infra.addons.ml.site_stores import login_findings
from mlops_infra.builds.prebuilt import prebuilt
from mlops_infra.builds.recipes.ml import garage_program, rclone_program
from mlops_infra.core import Secret
from mlops_infra.core.left_out import parse_left_out
from mlops_infra.mirror import default_directory
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.versions import Versions
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.toml import to_toml
from mlops_infra.pod.common.s3 import Bucket
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.reserves import Reserves
from mlops_infra.pod.snapshots.generations import list_name
from mlops_infra.pod.snapshots.snapshot import Snapshot, packs_name
from mlops_infra.render import render
from reference_platform import reference_cluster

pytestmark = pytest.mark.tools

CACHE = MirrorLayout(default_directory()).products
KEYS = {
    name: {"name": name, "id": f"GK{n:024}", "secret": f"{n:064}", "buckets": None if name == "platform" else [name]}
    for n, name in enumerate(("platform", "mlflow", "images"))
}


def until(what, seconds=120):
    ends = time.monotonic() + seconds
    while True:
        with suppress(RequestError):
            if found := what():
                return found
        assert time.monotonic() < ends, what
        time.sleep(0.3)


class Store:
    """Three instances, and what the API would say about their pods and the grants."""

    def __init__(self, directory):
        self.directory, self.processes, self.grants, self.memory, self.noted = directory, {}, {}, {}, {}
        self.network = f"127.{random.randrange(1, 255)}.{random.randrange(255)}"
        self.settings = {"garage": {"garage": 3}, "store": "garage", "limit": 2**30, "logins": ["s3"]}
        self.settings |= {"own_buckets": ["mlflow", "images"], "buckets": ["datasets"], "teams": [], "quotas": {}}
        self.settings |= {"writers": {}, "reserve": 10}

    def start(self, number):
        home, host = self.directory / str(number), f"{self.network}.{number + 1}"
        home.mkdir(exist_ok=True)
        settings = to_toml(_settings(3) | {"rpc_public_addr": f"{host}:3901"})
        (home / "garage.toml").write_text(settings.replace("0.0.0.0", host).replace('"/data/', f'"{home}/'))
        program = garage_program(prebuilt(Versions()).get("garage", Versions().garage), CACHE)
        environment = os.environ | {"GARAGE_RPC_SECRET": "ab" * 32, "RUST_LOG": "error"}
        self.processes[number] = subprocess.Popen([program, "-c", home / "garage.toml", "server"], env=environment)

    def stop(self, number, *, loses_disk=False):
        process = self.processes.pop(number)
        process.kill()
        process.wait()
        if loses_disk:
            shutil.rmtree(self.directory / str(number))

    def items(self, path, label):
        if label == logins.RUN_LABEL:
            return []
        if path.endswith("secrets"):
            return [{"data": {"login": base64.b64encode(line.encode())}} for line in self.grants.values()]
        homeless = {"conditions": [{"reason": "Unschedulable"}]}
        return [
            {
                "metadata": {"name": f"garage-{n}"},
                "spec": {"nodeName": f"w{n}"},
                "status": {"podIP": f"{self.network}.{n + 1}"} if n in self.processes else homeless,
            }
            for n in range(3)
        ]

    def get(self, _):
        return {"data": self.noted}

    def delete(self, path):
        del self.grants[path.rpartition("-")[2]]

    def watch(self):
        self.memory.pop("next", None)
        self.memory.get("garage", {}).pop("quiet", None)
        garage_watch.watch(self, self.settings, self.memory)

    def is_whole(self):
        self.watch()
        working = garage.working(self, "garage")
        return working("GetClusterHealth")["status"] == "healthy" and not garage.is_moving(working)

    def set_up(self):
        until(lambda: self.watch() or garage.working(self, "garage"))
        until(lambda: logins.set_up(self, self.settings) or True)

    def grant(self, name, role, seconds=3600, team=""):
        key = {"id": f"GK{random.getrandbits(96):024x}", "secret": "cd" * 32}
        self.grants[name] = f"{name} {int(time.time()) + seconds} {role} {name} - - {key['id']} {key['secret']} {team}"
        logins.update(self, self.settings)
        return self.client(key)

    def client(self, key, number=0):
        return boto3.client(
            "s3", "us-east-1", endpoint_url=f"http://{self.network}.{number + 1}:8333", aws_access_key_id=key["id"],
            aws_secret_access_key=key["secret"],
            config=Config(retries={"max_attempts": 0}, proxies={}, signature_version="s3v4"),
        )  # fmt: skip


@pytest.fixture
def empty(tmp_path, monkeypatch):
    monkeypatch.setenv("GARAGE_ADMIN_TOKEN", "token")
    monkeypatch.setenv("S3_KEYS", json.dumps(list(KEYS.values())))
    # The disk of this machine may be nearly full.
    for name in ("eviction", "writes", "uploads"):
        monkeypatch.setattr(Reserves, name, 0)
    made = Store(tmp_path)
    yield made
    for number in list(made.processes):
        made.stop(number)


@pytest.fixture
def store(empty):
    for number in range(3):
        empty.start(number)
    empty.set_up()
    until(empty.is_whole)
    return empty


def may(client, bucket):
    """`r` and `w`, for what the client can do in this bucket."""
    found = ""
    with suppress(ClientError):
        client.list_objects_v2(Bucket=bucket)
        found += "r"
    with suppress(ClientError):
        client.put_object(Bucket=bucket, Key="probe", Body=b"")
        found += "w"
    return found


def rights(client):
    return [may(client, bucket) for bucket in ("mlflow", "images", "datasets")]


def test_an_idle_store_costs_one_request_until_an_instance_is_gone(store, monkeypatch):
    asked, request = [], garage.request
    monkeypatch.setattr(garage, "request", lambda *words, **more: asked.append(words[1]) or request(*words, **more))

    def requests_of_a_round():
        asked.clear()
        store.memory.pop("next", None)
        garage_watch.watch(store, store.settings, store.memory)
        return len(asked)

    # Other tests change the free space of the disk.
    until(lambda: requests_of_a_round() == 1)
    store.stop(0)
    assert requests_of_a_round() > 1


def test_the_new_store_of_a_migration_is_arranged_before_it_gets_keys(store, monkeypatch):
    arranged, arrange, pods_of = [], garage.arrange, garage.pods_of
    monkeypatch.setattr(garage, "pods_of", lambda api, name: pods_of(api, name) if name == "garage" else [])
    monkeypatch.setattr(garage_watch, "arrange", lambda *words: arranged.append(words[1]) or arrange(*words))
    garage_watch.watch(store, store.settings | {"garage": {"garage": 3, "new": 3}}, {})
    assert arranged == ["garage", "new"]


def test_each_key_opens_its_own_buckets_and_follows_its_grant(store):
    ada, bob = store.grant("ada", "operator"), store.grant("bob", "viewer")
    until(lambda: rights(bob) == ["", "", "r"], 10)
    assert rights(ada) == ["", "", "rw"]
    assert [rights(store.client(key)) for key in KEYS.values()] == [["rw"] * 3, ["rw", "", ""], ["", "rw", ""]]
    for forbidden in (lambda: ada.create_bucket(Bucket="mine"), lambda: ada.delete_bucket(Bucket="datasets")):
        with pytest.raises(ClientError, match="AccessDenied"):
            forbidden()
    revoked = store.grants.pop("ada")
    logins.update(store, store.settings)
    until(lambda: rights(ada) == [""] * 3, 10)
    # As after a restore of etcd.
    store.grants["ada"] = revoked
    logins.update(store, store.settings)
    until(lambda: rights(ada) == ["", "", "rw"], 10)
    store.settings["buckets"] = []
    logins.update(store, store.settings)
    until(lambda: rights(ada) == rights(bob) == [""] * 3, 10)
    store.grant("late", "viewer", seconds=-1)
    assert set(store.grants) == {"ada", "bob"}


def test_a_team_has_a_bucket_with_a_quota_which_stays_until_it_is_deleted(store):
    store.settings |= {"teams": ["vision", "speech"], "quotas": {"speech": 2**20}}
    store.set_up()
    sam, big = store.grant("sam", "operator", team="speech"), {"Bucket": "speech", "Key": "a", "Body": bytes(2**21)}
    until(lambda: [may(sam, name) for name in ("speech", "vision", "datasets")] == ["rw", "", "r"], 10)
    with pytest.raises(ClientError, match="quota"):
        sam.put_object(**big)
    store.noted["quotas"] = "off"
    store.watch()
    sam.put_object(**big)
    for key in ("a b+c%41", "ü/<&>?#~", "x//../y/", "\x01"):
        sam.put_object(Bucket="speech", Key=key, Body=b"x")
    sam.create_multipart_upload(Bucket="speech", Key="unfinished")
    with pytest.raises(SystemExit, match="in use"):
        buckets.delete(store, store.settings, "speech")

    for teams, expected in ((["vision"], ""), (["vision", "speech"], "rwr"), (["vision"], "")):
        store.settings["teams"] = teams
        logins.update(store, store.settings)
        until(lambda expected=expected: may(sam, "speech") + may(sam, "datasets") == expected, 10)
    for _ in range(2):
        buckets.delete(store, store.settings, "speech")
    assert garage.working(store, "garage").buckets().keys() == {"mlflow", "images", "datasets", "vision"}


def test_only_the_named_teams_write_to_a_common_bucket(store):
    store.settings |= {"teams": ["vision", "speech"], "buckets": ["datasets", "models"]}
    store.settings["writers"] = {"datasets": ["vision"], "models": ["speech"]}
    store.set_up()
    members = [("operator", "vision"), ("viewer", "vision"), ("operator", "speech"), ("operator", "")]
    clients = [store.grant(f"{role}{team}", role, team=team) for role, team in members]

    def all_rights():
        return [f"{may(client, 'datasets')} {may(client, 'models')}" for client in clients]

    until(lambda: all_rights() == ["rw r", "r r", "r rw", "rw rw"], 10)
    with pytest.raises(ClientError, match="AccessDenied"):
        clients[2].delete_object(Bucket="datasets", Key="probe")
    store.settings["writers"] = {}
    logins.update(store, store.settings)
    until(lambda: all_rights() == ["r r", "r r", "r r", "rw rw"], 10)


def test_a_team_fills_the_store_but_for_the_reserve_of_the_others(store):
    store.settings |= {"teams": ["vision", "speech"], "limit": 10**6, "writers": {"datasets": ["vision"]}}
    store.set_up()
    ada = store.grant("ada", "operator", team="vision")
    sam = store.grant("sam", "operator", team="speech")
    until(lambda: may(ada, "vision") == may(sam, "speech") == "rw", 10)
    ada.put_object(Bucket="vision", Key="most", Body=bytes(880_000))
    until(lambda: store.watch() or store.memory["metrics"]['store_bytes{bucket="vision"}'] == 880_000)
    for bucket in ("vision", "datasets"):
        with pytest.raises(ClientError, match="quota is reached"):
            ada.put_object(Bucket=bucket, Key="more", Body=bytes(100_000))
    sam.put_object(Bucket="speech", Key="all the rest", Body=bytes(115_000))
    sam.delete_object(Bucket="speech", Key="all the rest")
    store.settings["reserve"] = 0
    until(lambda: store.watch() or garage.working(store, "garage").buckets()["vision"]["quotas"]["maxSize"] == 10**6)
    ada.put_object(Bucket="vision", Key="more", Body=bytes(100_000))


def test_all_buckets_together_stay_within_the_limit_and_a_full_disk_stops_writes(store, monkeypatch):
    ada, tracking, megabyte = store.grant("ada", "operator"), store.client(KEYS["mlflow"]), bytes(2**20)
    store.settings["limit"] = 3 * 2**20
    until(lambda: may(ada, "datasets") == "rw", 10)
    tracking.put_object(Bucket="mlflow", Key="model", Body=megabyte * 2)
    until(lambda: store.watch() or store.memory["metrics"]['store_bytes{bucket="mlflow"}'] == 2 * 2**20)
    with pytest.raises(ClientError, match="quota is reached"):
        ada.put_object(Bucket="datasets", Key="large", Body=megabyte * 2)
    ada.put_object(Bucket="datasets", Key="small", Body=megabyte[:1000])
    monkeypatch.setattr(Reserves, "writes", 2**60)
    until(lambda: store.watch() or rights(ada) == ["", "", "r"])
    logins.update(store, store.settings)
    assert may(ada, "datasets") == "r" and may(store.client(KEYS["platform"]), "datasets") == "rw"
    monkeypatch.setattr(Reserves, "writes", 0)
    until(lambda: store.watch() or rights(ada) == ["", "", "rw"])


@pytest.mark.long
def test_an_instance_with_a_new_disk_gets_all_objects(store):
    content = os.urandom(100_000)
    store.client(KEYS["platform"]).put_object(Bucket="datasets", Key="set", Body=content)
    store.stop(2, loses_disk=True)
    with pytest.raises(SystemExit, match="fewer than two"):
        garage.spare(store, store.settings, "w1")
    store.start(2)
    until(lambda: store.watch() or garage.working(store, "garage")("GetClusterLayout")["version"] == 2)
    until(store.is_whole)
    garage.spare(store, store.settings, "w1")
    assert any(file.is_file() and file.read_bytes() == content for file in store.directory.glob("2/**/*"))


def test_two_empty_instances_replace_nobody(store):
    for number in (1, 2):
        store.stop(number, loses_disk=True)
        store.start(number)
    until(lambda: len(list(garage.answering(store.items("pods", "")))) == 3)
    for _ in range(3):
        garage.arrange(store, "garage", 3, 2**30)
    assert garage.Garage(f"{store.network}.1")("GetClusterLayout")["version"] == 1


@pytest.mark.long
def test_a_store_starts_on_two_nodes_and_takes_a_third(empty):
    empty.start(0)
    empty.start(1)
    empty.set_up()
    assert may(empty.client(KEYS["platform"]), "datasets") == "rw"
    empty.start(2)
    until(empty.is_whole)


def files_in(directory):
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


class Dump:
    """dump.sh for a platform with only the object store. With `failing`, that call of rclone fails."""

    def __init__(self, store):
        self.store, self.directory, self.tools = store, store.directory / "dump", store.directory / "tools"
        for folder in (self.directory, self.tools):
            folder.mkdir()
        (self.tools / "rclone").write_text(
            f'#!/bin/sh\necho "$*" >>{self.tools}/calls\n[ "$(wc -l <{self.tools}/calls)" != "$FAILING" ] || exit 1\n'
            f'case "$*" in *"${{PAUSING:-no call}}"*) : >{self.tools}/paused; esac\n'
            f"while [ -e {self.tools}/paused ]; do sleep 0.01; done\n"
            f'exec {rclone_program(CACHE)} "$@"\n'
        )
        (self.tools / "rclone").chmod(0o755)
        self.set_free_space(10_000)

    def set_free_space(self, mebibytes):
        """Stands in for `stat -f` on a disk of 10,000 MiB, because this machine's own disk may be nearly full."""
        (self.tools / "stat").write_text(f"#!/bin/sh\necho {mebibytes} 10000 1048576\n")
        (self.tools / "stat").chmod(0o755)

    def __call__(self, *words, failing=0, pausing="", typed=""):
        places = {"directory": str(self.directory), "tools": str(self.tools)}
        script = render("ml/dump.sh.j2", database=False, objects=True, reserve="total / 5", **places)
        return self.run(script, *words, typed=typed, FAILING=str(failing), PAUSING=pausing)

    def interrupted(self, command, act, about):
        """Calls `act` with a count before each call of rclone that has the word `about`."""
        paused, calls = self.tools / "paused", count(1)

        def act_if_paused():
            if paused.exists():
                try:
                    act(next(calls))
                finally:
                    paused.unlink()

        with repeating(act_if_paused, 0.01):
            return self(command, pausing=about)

    def files(self, bucket):
        return files_in(self.directory / "objects" / bucket)

    def left_out(self):
        lines = (self.directory / "left-out").read_text().split("\n")
        return dict(parse_left_out(f"1 {line}" for line in lines).objects)

    def lose_store(self):
        for number in range(3):
            self.store.stop(number, loses_disk=True)
        for number in range(3):
            self.store.start(number)
        self.store.set_up()
        until(self.store.is_whole)

    def copy(self, *, between_buckets=False):
        """The script of a migration, from the store into a directory, or from `datasets` into `mlflow`."""
        old = {"TYPE": "s3", "PROVIDER": "Other", "ENV_AUTH": "true", "REGION": "us-east-1", "LIST_VERSION": "2"}
        old |= {"LIST_URL_ENCODE": "true", "ENDPOINT": f"http://{self.store.network}.1:8333"}
        ends = "old:datasets new:mlflow" if between_buckets else f"old: {self.tools}/new"
        script = "set -e\n" + copy_script(compares=True).replace("/tmp/", f"{self.tools}/").replace("old: new:", ends)
        settings = {f"RCLONE_CONFIG_{end}_{name}": value for end in ("OLD", "NEW") for name, value in old.items()}
        return self.run(script, **settings)

    def run(self, script, *words, typed="", **more):
        (self.tools / "calls").write_text("")
        environment = {
            "PATH": f"{self.tools}:{os.environ['PATH']}",
            "AWS_ENDPOINT_URL": f"http://{self.store.network}.1:8333",
            "AWS_ACCESS_KEY_ID": KEYS["platform"]["id"],
            "AWS_SECRET_ACCESS_KEY": KEYS["platform"]["secret"],
            **more,
        }
        command = ["sh", "-c", script, "dump.sh", *words]
        return subprocess.run(command, input=typed, env=environment, capture_output=True, errors="replace", check=False)

    @property
    def commands(self):
        return (self.tools / "calls").read_text().splitlines()

    @property
    def calls(self):
        return len(self.commands)

    def set_up(self, *, is_restoring=False):
        state = dict(word.split("=") for word in self("state").stdout.split())
        steps = dump.steps_for(state, is_restoring=is_restoring)
        assert [self(step).stderr for step in steps] == [""] * len(steps)
        return steps


def test_a_pod_writes_an_object_whole_or_not_at_all(store):
    def broken():
        yield b"a" * 2**23
        raise EOFError

    key, s3 = KEYS["platform"], store.client(KEYS["platform"])
    login = {"AWS_ACCESS_KEY_ID": key["id"], "AWS_SECRET_ACCESS_KEY": key["secret"]}
    bucket = Bucket("datasets", login | {"AWS_ENDPOINT_URL": s3.meta.endpoint_url}, retry_seconds=0)
    bucket.write("a b/c+d", [b"a" * 2**23, b"end"])
    with pytest.raises(EOFError):
        bucket.write("broken", broken())
    assert [(entry.key, entry.size) for entry in bucket.entries("", 10)] == [("a b/c+d", 2**23 + 3)]
    assert not s3.list_multipart_uploads(Bucket="datasets").get("Uploads")


@pytest.mark.parametrize("is_of_an_earlier_release", [False, True])
def test_a_store_that_has_gone_back_does_not_replace_its_dump(store, is_of_an_earlier_release):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    script.set_up()
    s3.put_object(Bucket="datasets", Key="later", Body=b"only in the dump")
    assert script("save").returncode == 0
    if is_of_an_earlier_release:
        (script.directory / "marked-objects").unlink()
    s3.delete_object(Bucket="datasets", Key="later")
    s3.put_object(Bucket="images", Key=".mlops-infra-in-use", Body=b"2020-01-01 00:00:00 UTC\n")
    assert "is older than its dump" in script("save").stderr and "later" in script.files("datasets")
    assert script("use").returncode == script("save").returncode == 0 and not script.files("datasets")


def test_a_dump_is_complete_or_says_so_and_fills_only_empty_stores(store):
    script, s3, keys = Dump(store), store.client(KEYS["platform"]), ["a+b (1)/Größe", "train-aug/1", "train/1"]
    assert "not set up" in script("save").stderr
    assert script.set_up() == ["use"]
    s3.put_object(Bucket="datasets", Key="train", Body=b"soon a folder")
    assert script("save").returncode == 0
    s3.delete_object(Bucket="datasets", Key="train")
    for key in keys:
        s3.put_object(Bucket="datasets", Key=key, Body=key.encode())
    for command in ("state", "save"):
        for nth in count(1):
            s3.put_object(Bucket="datasets", Key="train/1", Body=bytes(nth))
            done = script(command, failing=nth)
            assert (done.returncode == 0) == (script.calls < nth), script.commands
            if done.returncode == 0:
                break
    assert script("save").returncode == 0 and script.set_up() == []
    assert "in use" in script("load-objects").stderr
    with subprocess.Popen(["cat"], cwd=script.directory, stdin=subprocess.PIPE) as other:
        (script.tools / "lock").unlink()
        (script.tools / "lock").symlink_to(f"/proc/{other.pid}/cwd")
        assert "another dump" in script("save").stderr

    (script.directory / "saved").write_text("2020-01-01 00:00:00 UTC\n")
    assert "was put back" in script("save").stderr
    assert "no longer that of" in script("hold", "2026-01-01 00:00:00 UTC").stderr
    assert script("hold", "2020-01-01 00:00:00 UTC").returncode == 0
    for number in range(3):
        store.stop(number, loses_disk=True)
    for number in range(3):
        store.start(number)
    store.set_up()
    assert "restore of the ML stores is unfinished" in script("save").stderr
    (script.directory / "saved").rename(script.directory / "aside")
    assert "incomplete" in script("load-objects").stderr
    with pytest.raises(ValueError, match="restore-volume"):
        script.set_up(is_restoring=True)
    (script.directory / "aside").rename(script.directory / "saved")
    assert script.set_up(is_restoring=True) == ["load-objects", "use"]
    assert [one["Key"] for one in s3.list_objects_v2(Bucket="datasets")["Contents"]] == keys
    assert script("save").returncode == 0


ODD_KEYS = ("train//a.jpg", "./a.jpg", "train/../a.jpg", "train/..", "train/", "/posted")
LEFT_OUT = {
    **dict.fromkeys(ODD_KEYS, "odd-part"),
    **dict.fromkeys(("a", "a/b", "deep/er/model", "line\nbreak"), "also-a-folder"),
    **dict.fromkeys(("y" * 256, "ü" * 128 + "/z", "kept/" + "y" * 256), "too-long"),
    **dict.fromkeys(("null\0", "quote‛\0"), "null-byte"),
}
RARE_KEYS = (
    *("a/b/c", "a b", "a.b", "a!", "deep/er/model/weights", "line\nbreak/in", "kept", "x" * 255, "ü" * 127),
    *("tab\t", "return\r", "\x01", "\x1f", "\x7f", "line\n", "line␊", "␡", "null␀", "quote‛␀", "‛", "‛‛", "‛EF"),
    *("a／b", "．", "．．/up", "‛．", "...", "\u00e9", "e\u0301", " ", " x/y ", "#x", ";x", "-x", "*[a]{b}?"),
    *("a\\b", "%2F+$(x)", "x.rclonelink", "x.partial", "/".join(["p" * 200] * 2)),
)


def put(s3, key, content, bucket="datasets"):
    """Garage keeps a slash at the beginning of a key only if a form has sent it."""
    if not key.startswith("/"):
        s3.put_object(Bucket=bucket, Key=key, Body=content)
        return
    form = s3.generate_presigned_post(bucket, key)
    assert (
        urllib3.PoolManager().request("POST", form["url"], fields={**form["fields"], "file": ("f", content)}).status
        < 300
    )


def contents(s3, bucket="datasets"):
    keys = (listed["Key"] for listed in s3.list_objects_v2(Bucket=bucket).get("Contents", ()))
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


def test_no_key_fails_a_dump_and_each_is_either_restored_or_named(store):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    script.set_up()
    put(s3, "a", b"not yet a folder")
    assert script("save").returncode == 0 and script.left_out() == {}
    for key in (*LEFT_OUT, *RARE_KEYS):
        put(s3, key, key.encode())
    put(s3, "only a folder/", b"")
    for _ in range(2):
        assert script("save").returncode == 0
        assert script.left_out() == {f"datasets/{key}": reason for key, reason in LEFT_OUT.items()}
    assert script.files("datasets") == {key: key.encode() for key in RARE_KEYS}
    assert not [call for call in script.commands if call.startswith(("copy", "delete"))], "nothing has changed"

    script.lose_store()
    assert script.set_up(is_restoring=True) == ["load-objects", "use"]
    assert contents(s3) == {key: key.encode() for key in RARE_KEYS}
    assert script("save").returncode == 0 and script.left_out() == {}


HEADERS = {
    "ContentType": "text/csv; charset=utf-8",
    "ContentEncoding": "gzip",
    "ContentDisposition": 'attachment; filename="a, b.csv"',
    "ContentLanguage": "de",
    "CacheControl": "max-age=60",
}
PACKED = gzip.compress(b"a,b\n" * 1000)


def put_described(s3, key, note):
    """Stores an object with metadata like that of s3fs, and returns what `described` must say of it."""
    metadata = {"mode": "0", "uid": "1", "mtime": "1700000000", "note": note, "text": '"btime":"\\", $(x) %s <&>'}
    s3.put_object(Bucket="datasets", Key=key, Body=PACKED, Metadata=metadata, **HEADERS)
    return HEADERS | {"Metadata": metadata, "Body": PACKED}


def described(s3, key, bucket="datasets"):
    found = s3.get_object(Bucket=bucket, Key=key)
    return {name: found.get(name) for name in (*HEADERS, "Metadata")} | {"Body": found["Body"].read()}


def test_objects_keep_their_headers_and_metadata_also_if_an_earlier_release_has_copied_them(store):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    script.set_up()
    keys = (*RARE_KEYS, '"<&>",', "\\u0026\\\\", "\u2028\u2029", "two  spaces")
    wanted = {key: put_described(s3, key, str(number)) for number, key in enumerate(keys)}
    assert script("save").returncode == 0
    shutil.rmtree(script.directory / "metadata", ignore_errors=True)
    assert script("save").returncode == 0
    wanted["kept"] = put_described(s3, "kept", "only this has changed")
    assert script("save").returncode == 0 and script.left_out() == {}
    assert script.files("datasets") == dict.fromkeys(keys, PACKED)
    file = (script.directory / "objects/datasets/kept").stat()
    assert file.st_mode & 0o600 == 0o600 and file.st_uid == os.getuid() and file.st_mtime != 1700000000
    assert script("save").returncode == 0
    assert not [call for call in script.commands if "--files-from-raw" in call], "nothing has changed"

    script.lose_store()
    for _ in range(2):
        done = script("load-objects")
        assert (done.returncode, done.stderr) == (0, "")
        assert {key: described(s3, key) for key in keys} == wanted


def test_an_overwrite_that_keeps_its_size_and_an_old_checksum_reaches_the_dump(store):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    script.set_up()
    metadata = {"md5chksum": base64.b64encode(hashlib.md5(b"old").digest()).decode()}
    for content in (b"old", b"new"):
        # rclone reads that metadata only if an object was uploaded in parts.
        upload = {"Bucket": "datasets", "Key": "set"}
        upload["UploadId"] = s3.create_multipart_upload(**upload, Metadata=metadata)["UploadId"]
        part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=content)["ETag"]}
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        assert script("save").returncode == 0
        assert script.files("datasets") == {"set": content}


def post(s3, key, fields):
    """A form's fields are not signed as headers, so Garage takes any value."""
    form = s3.generate_presigned_post("datasets", key, dict(fields), [{name: value} for name, value in fields.items()])
    sent = {**form["fields"], "file": ("f", PACKED * 200)}
    assert urllib3.PoolManager().request("POST", form["url"], fields=sent).status < 300


def restore_pending(script, monkeypatch, capsys):
    """Does what the masters' tool does after a load, and returns what is kept as refused."""
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(script("pending_metadata").stdout.encode())))
    capsys.readouterr()
    metadata.restore(script.store, script.store.settings)
    return [json.loads(line) for line in capsys.readouterr().out.splitlines()]


def test_odd_metadata_comes_back_also_after_an_interrupted_load(store, monkeypatch, capsys):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    script.set_up()
    put_described(s3, "usual", "1")
    values = {"large": "x" * 7000, "uid": "nobody", "empty": "", "name": "Größe", "tab": "a\tb", "gap": "a  ü"}
    odd = {name: {f"x-amz-meta-{name}": value} for name, value in values.items()}
    odd["download"] = {"Content-Disposition": 'attachment; filename="a  b.csv"'}
    odd["all"] = {name: value for fields in odd.values() for name, value in fields.items()}
    for key, fields in odd.items():
        post(s3, key, {"Content-Type": "text/csv", "x-amz-meta-mtime": "1700000000.123456789", **fields})
    copies = ("line\n‛", "a b+%2F?ü/&\\")
    for key in copies:
        s3.copy_object(Bucket="datasets", Key=key, CopySource="datasets/gap")
    wanted = {key: described(s3, key) for key in (*odd, *copies, "usual")}
    post(s3, "of rclone", {"x-amz-meta-mtime": "yesterday", "x-amz-meta-md5chksum": "A" * 22 + "=="})
    assert script("save").returncode == 0 and script.left_out() == {}
    script.lose_store()
    assert script("load-objects").returncode == script("load-objects").returncode == 0
    assert "gap" not in described(s3, "gap")["Metadata"], "Garage refuses rclone's signature of two spaces in a row"
    assert restore_pending(script, monkeypatch, capsys) == []
    assert {key: described(s3, key) for key in wanted} == wanted
    assert described(s3, "of rclone")["Body"] == PACKED * 200
    assert script("use").returncode == 0 and script("pending_metadata").stdout == ""


def test_only_the_headers_that_the_store_cannot_take_are_left_and_they_are_kept(store, monkeypatch, capsys):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    script.set_up()
    many = {f"x-amz-meta-n{number}": "1" for number in range(120)}
    post(s3, "table", {"Content-Type": "text/csv", **many})
    assert script("save").returncode == 0
    script.lose_store()
    assert script("load-objects").returncode == 0
    (refused,) = restore_pending(script, monkeypatch, capsys)
    # Garage takes at most 100 headers in a request.
    assert refused["object"] == "datasets/table" and 20 < len(refused["headers"]) < 40
    monkeypatch.setattr("http.client._MAXHEADERS", 200)
    found = described(s3, "table")
    assert found["ContentType"] == "text/csv"
    assert {f"x-amz-meta-{name}": value for name, value in found["Metadata"].items()} | refused["headers"] == many
    for line in ("first\n", "second\n", "first\n"):
        assert script("keep_metadata", typed=line).returncode == 0
    assert script("use").returncode == script("save").returncode == 0
    assert (script.directory / "refused-metadata").read_text() == "first\nsecond\n"


def test_an_object_whose_metadata_is_not_told_is_named_and_asked_again(store):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    script.set_up()
    put_described(s3, "table", "1")
    rclone = script.tools / "rclone"
    working = rclone.read_text()
    # What rclone prints after a failed request.
    silent = "case $* in *pstM*) printf 'table\\0371\\0371\\037{}\\n'; exit ;; esac\nexec "
    rclone.write_text(working.replace("exec ", silent))
    assert script("save").returncode == 0 and script.left_out() == {"datasets/table": "no-metadata"}
    rclone.write_text(working)
    assert script("save").returncode == 0 and script.left_out() == {}
    assert "max-age=60" in (script.directory / "metadata/datasets").read_text()


def test_a_migration_keeps_headers_and_metadata_also_if_they_change_between_its_passes(store):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    for note in ("first", "second"):
        wanted = put_described(s3, "table", note)
        assert script.copy(between_buckets=True).returncode == 0
        found = described(s3, "table", "mlflow")
        del found["Metadata"]["btime"]
        assert found == wanted


def test_random_keys_are_either_saved_or_named(store):
    script, s3, chance = Dump(store), store.client(KEYS["platform"]), random.Random(1)
    script.set_up()
    letters = [*"aa///..．‛‛␀␊／ \n\0\x1f", "\u00e9", "e\u0301"]
    keys = {"k" + "".join(chance.choices(letters, k=chance.randrange(6))) for _ in range(300)}
    for key in keys:
        put(s3, key, key.encode())
    assert script("save").returncode == 0
    saved, left_out = script.files("datasets"), script.left_out()
    assert saved == {key: key.encode() for key in keys if f"datasets/{key}" not in left_out}
    assert len(saved) + len(left_out) == len(keys) and "skipped" not in left_out.values()


def test_the_dump_of_an_earlier_release_is_loaded_and_can_be_brought_up_to_date(store):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    objects = {key: key.encode() for key in ("plain/file", "line\n", "a／b", "．", "‛‛", "null␀", "‛EF")}
    for key, content in objects.items():
        put(s3, key, content)
    earlier = f"""export RCLONE_CONFIG=/dev/null; cd {script.directory}; echo '2020-01-01 00:00:00 UTC' >saved
    rclone sync ":s3,provider=Other,env_auth,list_url_encode,region=us-east-1,endpoint='$AWS_ENDPOINT_URL':" objects"""
    assert script.run(earlier).returncode == 0
    script.lose_store()
    assert script("load-objects").returncode == 0 and script("use").returncode == 0 and contents(s3) == objects
    assert script("save").returncode == 0 and script.files("datasets") == objects


def test_a_migration_refuses_the_keys_that_rclone_would_skip_and_keeps_all_others(store):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    put(s3, "folder/", b"")
    for key in RARE_KEYS:
        put(s3, key, key.encode())
    assert script.copy().returncode == 0
    assert files_in(script.tools / "new" / "datasets") == {key: key.encode() for key in RARE_KEYS}
    for key in ODD_KEYS:
        put(s3, key, b"content")
        done = script.copy()
        assert done.returncode and "Rename it" in done.stderr, key
        s3.delete_objects(Bucket="datasets", Delete={"Objects": [{"Key": key}]})


def test_a_dump_has_the_layer_of_each_tag_while_images_are_pushed(store):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    script.set_up()
    tag, layers = "docker/registry/v2/repositories/app/link", "docker/registry/v2/blobs"

    def push(number):
        put(s3, f"{layers}/{number}", b"layer", "images")
        put(s3, tag, str(number).encode(), "images")

    push(0)
    assert script.interrupted("save", push, about="images").returncode == 0 and script.left_out() == {}
    files = script.files("images")
    assert f"{layers}/{files[tag].decode()}" in files and all(key.startswith("docker/") for key in files)


def test_an_object_that_cannot_be_read_fails_the_dump(store):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    script.set_up()
    # Nobody reads it without the key with which its client has had it encrypted.
    s3.put_object(Bucket="datasets", Key="sealed", Body=b"1", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
    done = script("save")
    assert done.returncode and "400" in done.stderr and not script("saved").stdout


SNAPSHOTS = "1/run/artifacts/snapshots"


class Run:
    """A copy of a run that stores snapshots, and deletes a pack as soon as its list no longer names it."""

    def __init__(self, s3, rank):
        self.s3, self.rank, self.packs = s3, rank, []

    def save(self):
        content = os.urandom(random.randrange(1, 100_000))
        self.packs.append((hashlib.sha256(content).hexdigest(), len(content)))
        folder = f"{SNAPSHOTS}/{packs_name(self.rank)}"
        put(self.s3, f"{folder}/{self.packs[-1][0]}", content, "mlflow")
        unused, self.packs = self.packs[:-2], self.packs[-2:]
        put(self.s3, f"{SNAPSHOTS}/{list_name(self.rank, 1)}", Snapshot(packs=dict(self.packs)).to_bytes(), "mlflow")
        for digest, _ in unused:
            self.s3.delete_object(Bucket="mlflow", Key=f"{folder}/{digest}")

    def is_whole_in(self, files):
        named = Snapshot.from_bytes(files[f"{SNAPSHOTS}/{list_name(self.rank, 1)}"]).packs
        packs = (files.get(f"{SNAPSHOTS}/{packs_name(self.rank)}/{digest}", b"") for digest in named)
        return [hashlib.sha256(pack).hexdigest() for pack in packs] == list(named)


@contextmanager
def repeating(work, pause):
    """Calls `work` again and again in the background."""
    has_ended = threading.Event()

    def repeat():
        while not has_ended.wait(pause):
            work()

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            has_ended.set()
        running.result()


@pytest.mark.long
def test_objects_that_vanish_or_are_overwritten_meanwhile_do_not_fail_a_dump(store):
    script, s3, steps = Dump(store), store.client(KEYS["platform"]), count()
    script.set_up()
    put(s3, "steady", b"1")

    def churn():
        step = next(steps)
        put(s3, f"short-lived/{step}", b"1")
        s3.delete_object(Bucket="datasets", Key=f"short-lived/{step - 3}")
        put(s3, "log", bytes([step % 256]) * (1000 + step % 256))
        # A file becomes a folder, and back.
        put(s3, ("model", "model/weights")[step % 2], b"1")
        s3.delete_object(Bucket="datasets", Key=("model/weights", "model")[step % 2])

    churn()
    with repeating(churn, 0):
        for _ in range(5):
            done = script("save")
            assert done.returncode == 0, done.stderr
            files = script.files("datasets")
            assert files["steady"] == b"1" and files["log"] == files["log"][:1] * (1000 + files["log"][0])
            assert script.left_out().keys() <= {"datasets/model"}


def test_a_dump_has_the_packs_of_its_lists_while_runs_go_on_saving(store):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    script.set_up()
    runs = [Run(s3, rank) for rank in (0, 1)]
    for run in runs:
        run.save()
    with repeating(lambda: [run.save() for run in runs], 3):
        for _ in range(4):
            assert script("save").returncode == 0 and script.left_out() == {}
            assert all(run.is_whole_in(script.files("mlflow")) for run in runs)


@pytest.mark.long
def test_a_dump_has_the_packs_of_its_list_whenever_the_run_saves_or_says_that_it_may_not(store):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    script.set_up()
    run = Run(s3, 0)

    def save_while_the_run_saves_before(calls):
        run.save()
        done = script.interrupted("save", lambda nth: nth in calls and (run.save(), run.save()), about="mlflow")
        assert done.returncode == 0, done.stderr

    # The first change makes the dump return to the run. The second one comes at each later step in turn.
    for nth in range(9, 17):
        save_while_the_run_saves_before({5, nth})
        assert run.is_whole_in(script.files("mlflow")) and script.left_out() == {}, nth
    save_while_the_run_saves_before(range(1000))
    assert script.left_out() == {f"mlflow/{SNAPSHOTS}/": "changing"}


@pytest.mark.long
def test_a_dump_that_would_fill_its_disk_leaves_the_last_one_alone(store):
    script = Dump(store)
    script.set_up()
    assert script("save").returncode == 0
    store.client(KEYS["platform"]).put_object(Bucket="datasets", Key="large", Body=bytes(300 * 2**20))
    script.set_free_space(2200)
    assert "MiB more, and its disk has 200 MiB" in script("save").stderr and script("saved").stdout
    script.set_free_space(2400)
    assert script("save").returncode == 0 and script("size").stdout == f"{300 * 2**20}\n"


def test_a_write_to_a_store_that_has_lost_its_data_does_not_keep_the_dump_from_being_loaded(store, capsys):
    script, s3 = Dump(store), store.client(KEYS["platform"])
    script.set_up()
    s3.put_object(Bucket="datasets", Key="old", Body=b"1")
    assert script("save").returncode == 0
    for number in range(3):
        store.stop(number, loses_disk=True)
    for number in range(3):
        store.start(number)
    until(store.is_whole)
    capsys.readouterr()
    garage.missing_buckets(store, store.settings)
    assert "images" in capsys.readouterr().out and script("expect-load").returncode == 0
    store.set_up()
    until(lambda: may(s3, "mlflow") == "rw")
    assert script.set_up() == ["load-objects", "use"]
    assert s3.get_object(Bucket="datasets", Key="old")["Body"].read() == b"1"


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({}, ""),
        ({"secret_key": "wrong"}, "403"),
        ({"access_key": "GK" + "0" * 24}, "403"),
        ({"bucket": "missing"}, "NoSuchBucket"),
        ({"bucket": "images"}, "403"),
    ],
)
def test_preflight_logs_in_to_a_site_s_own_store(store, changes, said):
    key, hosts = KEYS["mlflow"], {"masters": [{"name": "m", "address": "10.0.0.1"}]}
    s3 = {"endpoint": f"http://{store.network}.1:8333", "bucket": "mlflow", "prefix": "a b/", "access_key": key["id"]}
    s3 |= {"secret_key": key["secret"], **changes}
    site = {"name": "a", "ssh": {"user": "u"}, "hosts": hosts, "ml": {"registry": True, "s3": s3}}
    secrets = {"ml-access-key": Secret(s3["access_key"]), "ml-secret-key": Secret(s3["secret_key"])}
    stores = Stores(reference_cluster(site), PhaseContext(Secret("s"), bytes, bytes, secrets=secrets))
    found = list(login_findings(stores, "m", lambda *to: socket.create_connection(to)))
    severity = "warn" if s3["bucket"] == "images" else "refuse"
    assert [(one.severity, said in one.brief) for one in found] == [(severity, True)] * bool(said)
