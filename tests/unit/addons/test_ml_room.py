"""How MLflow's server knows the room of a workspace. Its statements run in SQLite here."""

import sqlite3
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError

from ml_cluster import cluster
from mlflow_programs import MemoryS3
from mlops_infra.addons.ml.programs.keeper.room_report import (
    bucket_caps,
    disk_report,
    kept_from_buckets,
    report_of,
    reserve_of,
)
from mlops_infra.addons.ml.programs.reserve import kept_from
from mlops_infra.addons.ml.programs.server import room, sizes
from mlops_infra.addons.ml.programs.server.bucket import Bucket
from mlops_infra.addons.ml.programs.server.sizes import UnknownError
from mlops_infra.addons.ml.programs.server.usage import usage_of
from mlops_infra.addons.ml.status import MlState, Volume, full_disks
from mlops_infra.addons.ml.view import state_text
from mlops_infra.client.base.failures import explained
from mlops_infra.model.sections.ml import GARAGE
from mlops_infra.pod.common.notes import obstacle
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.notes import QUOTA_IS_USED_UP
from mlops_infra.pod.contract.store_room import StoreRoom
from mlops_infra.terminal.console import Style

RUN = "workspaces/vision/1/a/artifacts"
TEAM = {"bucket": 100, "quota": 1000, "counts_artifacts": True}


class Server:
    def __init__(self):
        self.now = 10**6
        self.database = sqlite3.connect(":memory:")
        self.s3 = MemoryS3()
        self.bucket = Bucket("s3://mlflow", lambda: self.s3)
        self.sizes = sizes.Sizes(lambda statement, **values: self.database.execute(statement, values).fetchall())
        self.sizes.create_tables()
        self.room = room.Room(self.sizes, has_limits=True)

    def report(self, **team):
        self.room.take_report({"room": 5000, "teams": {"vision": TEAM | team}})

    def upload(self, path, size):
        self.s3.objects[path] = bytes(size)
        self.sizes.note_upload(path, size)

    def left_after(self, seconds):
        self.now += seconds
        self.sizes.count_changed(self.bucket)
        return self.room.left_for("vision").in_quota


@pytest.fixture
def server(monkeypatch):
    made = Server()
    for module in (sizes, room):
        monkeypatch.setattr(module, "time", SimpleNamespace(time=lambda: made.now))
    made.s3.objects = {f"{RUN}/old": bytes(200), "2/b/artifacts/other": bytes(7)}
    made.sizes.count_all(made.bucket)
    made.report()
    yield made
    made.database.close()


def test_an_upload_counts_at_once_and_a_replaced_one_only_once(server):
    server.upload(f"{RUN}/old", 300)
    assert server.room.left_for("vision") == StoreRoom(400, 5000)
    assert server.left_after(10) == 600
    assert server.room.left_for("default") == StoreRoom(None, 5000)


@pytest.mark.parametrize("path", [f"{RUN}/old", f"{RUN}/", "workspaces/vision/1", "workspaces/vision/", ""])
def test_a_deletion_frees_room(server, path):
    del server.s3.objects[f"{RUN}/old"]
    server.sizes.note_deletion([path])
    assert server.left_after(10) == 900


def test_a_signed_url_is_watched_until_it_expires_and_an_idle_folder_is_not_listed(server):
    server.sizes.note_upload(f"{RUN}/late", 0, within=40)
    server.upload(f"{RUN}/log", 0)
    assert server.left_after(20) == 700
    server.s3.objects[f"{RUN}/late"] = bytes(50)
    assert server.left_after(30) == 650
    server.s3.objects.clear()
    assert server.left_after(20) == 650
    server.sizes.count_all(server.bucket)
    assert server.left_after(0) == 900


def test_a_failed_count_is_repeated(server):
    server.upload(f"{RUN}/old", 300)
    server.s3.failing = {"workspaces/vision/1/a"}
    with pytest.raises(ClientError):
        server.left_after(10)
    server.s3.failing = set()
    assert server.left_after(30) == 600


def test_it_does_not_guess(server):
    with pytest.raises(UnknownError, match="keeper"):
        server.left_after(100)
    assert server.room.refusal(f"{RUN}/new", 701)
    server.report()
    server.sizes.set_fact("is_counted", False)
    with pytest.raises(UnknownError, match="counting"):
        server.left_after(0)
    assert room.Room(server.sizes, has_limits=False).left_for("vision") == StoreRoom()


def test_a_full_team_still_stores_what_ends_a_run(server):
    assert not server.room.refusal(f"{RUN}/new", 700)
    server.report(bucket=2000)
    for name in ("snapshots/0-1.json.gz", "snapshots/copies-2", "snapshots/borrowed-0.json", "logs/pod/000"):
        assert not server.room.refusal(f"{RUN}/{name}", 2**20)
    for name, size in {"snapshots/packs-0/a": 1, "model": None, "logs/pod/weights": 2**21}.items():
        assert obstacle(RequestError("", 400, server.room.refusal(f"{RUN}/{name}", size))) == QUOTA_IS_USED_UP


def test_the_team_that_has_filled_the_store_leaves_the_reserve_to_the_other(server):
    unlimited = {"quota": None, "counts_artifacts": False}
    teams = {"vision": unlimited | {"bucket": 650}, "speech": unlimited | {"bucket": 0}}
    server.room.take_report({"room": 150, "reserve": 100, "teams": teams})
    assert [server.room.left_for(name).in_store for name in ("vision", "speech", "default")] == [50, 150, 150]
    assert not server.room.refusal(f"{RUN}/new", 50)
    said = server.room.refusal(f"{RUN}/new", 51)
    assert "reserved for other teams" in said and obstacle(RequestError("", 400, said)) == QUOTA_IS_USED_UP
    assert not server.room.refusal(f"{RUN}/logs/pod/000", 51)
    assert not server.room.refusal("workspaces/speech/2/b/artifacts/new", 150)


@pytest.mark.parametrize(
    ("vision", "speech", "free", "kept"),
    [(0, 0, 1000, [100, 100]), (700, 200, 100, [100, 0]), (460, 440, 100, [60, 40]), (950, 0, 50, [50, 0])],
)
def test_the_reserve_is_open_to_a_team_up_to_an_equal_share(vision, speech, free, kept):
    used = {"vision": vision, "speech": speech}
    assert [kept_from(team, used, free, 100) for team in used] == kept


def test_a_teams_artifacts_count_when_its_bucket_is_kept_from_the_reserve():
    buckets = {name: {"bytes": 0, "unfinishedMultipartUploadBytes": 0} for name in ("mlflow", "vision", "speech")}
    buckets["mlflow"]["bytes"] = 900
    settings = {"teams": ["vision", "speech"], "buckets": ["datasets"], "reserve": 10}
    assert reserve_of(settings, buckets, 100) == 100
    assert reserve_of(settings | {"teams": ["vision"]}, buckets, 100) == 0
    kept = kept_from_buckets(settings, buckets, {"vision": 900}, 100, 100)
    assert kept == {"vision": 100, "speech": 0, "datasets": 50, "images": 50}
    assert kept_from_buckets(settings, buckets, None, 100, 100)["vision"] == 100


def test_the_quota_of_an_earlier_file_is_only_that_of_the_bucket(server):
    server.report(bucket=2000, counts_artifacts=False)
    assert server.left_after(0) is None
    assert not server.room.refusal(f"{RUN}/new", 2**30)


MLFLOW_TABLES = """
    CREATE TABLE experiments (experiment_id, workspace);
    CREATE TABLE runs (run_uuid, name, user_id, lifecycle_stage, experiment_id);
    CREATE TABLE tags (run_uuid, key, value);
    CREATE TABLE logged_models (model_id, source_run_id);
    INSERT INTO experiments VALUES (1, 'vision'), (2, 'default');
"""


def test_usage_books_the_runs_that_a_program_starts_to_its_person(server):
    server.database.executescript(f"""{MLFLOW_TABLES}
        INSERT INTO runs VALUES ('a', '', '', 'active', 1), ('b', '', 'schedules+vision+1', 'active', 1),
            ('c', '', 'ada+vision+9d9b075c', 'active', 1);
        INSERT INTO tags VALUES ('a', 'mlflow.user', 'ada'), ('a', 'mlops.id', 'a1'), ('a', 'mlops.kind', 'run'),
            ('b', 'mlops.id', 'a1');
    """)
    for run in "bc":
        server.upload(f"workspaces/vision/1/{run}/artifacts/file", 10)
    assert usage_of(server.room, "vision")["people"] == {"ada": 220}


def test_usage_counts_a_model_for_its_run_and_names_no_run_of_another_workspace(server):
    server.database.executescript(f"""{MLFLOW_TABLES}
        INSERT INTO runs VALUES ('a', 'first', '', 'active', 1), ('b', 'other', 'bob', 'active', 2);
        INSERT INTO tags VALUES ('a', 'mlflow.user', 'ada'), ('a', 'mlops.id', 'train-1');
        INSERT INTO logged_models VALUES ('m-1', 'a');
    """)
    for folder in ("models/m-1/artifacts", "code", "b/artifacts"):
        server.upload(f"workspaces/vision/1/{folder}/file", 10)
    usage = usage_of(server.room, "vision")
    assert (usage["artifacts"], usage["people"]) == (230, {"ada": 210})
    assert [(run["id"], run["bytes"]) for run in usage["largest_runs"]] == [("train-1", 210)]


def test_the_keeper_reports_what_garage_allows_and_leaves_a_bucket_the_rest_of_the_quota():
    buckets = {
        name: {"bytes": 100, "unfinishedMultipartUploadBytes": 0, "quotas": {"maxSize": most}}
        for name, most in {"mlflow": 9800, "vision": 400}.items()
    }
    settings = {"limit": 10_000, "teams": ["vision"], "counts_artifacts": True}
    assert report_of(settings, buckets, [], {"vision": 1000}) == {"room": 9700, "teams": {"vision": TEAM}}
    for artifacts, cap in (({"vision": 300}, 700), ({"vision": 3000}, 0), ({}, 1000), (None, 400)):
        assert bucket_caps({"vision": 1000}, buckets, artifacts) == {"vision": cap}


@pytest.mark.parametrize(
    ("limit", "objects", "free", "disk", "helps"),
    [(10, 10, 500, "", True), (100, 1, 70, "gpu-1.lan", False), (5000, 3000, 80, "gpu-1.lan", True)],
)
def test_a_refusal_names_the_full_disk_and_says_whether_deleting_helps(server, limit, objects, free, disk, helps):
    """The sizes are GiB."""
    partition = {"available": free << 30, "total": 4000 << 30}
    members = [{"isUp": True, "role": {"zone": "garage-0"}, "dataPartition": partition}]
    pods = [{"metadata": {"name": "garage-0"}, "spec": {"nodeName": "gpu-1.lan"}}]
    buckets = {"mlflow": {"bytes": objects << 30, "unfinishedMultipartUploadBytes": 0}}
    server.room.take_report({"room": 0, "teams": {}} | disk_report(limit << 30, buckets, members, pods))
    assert server.room.left_for("default") == StoreRoom(None, 0, disk, helps)
    said = server.room.why_full()
    assert StoreRoom.of_refusal(said) == StoreRoom(disk=disk, deleting_helps=helps)
    assert "store is full" in said and ("disk is full" in said) == bool(disk)


@pytest.mark.parametrize(
    ("objects", "free", "said"),
    [(1, 600, ""), (1, 80, "2.0 GiB more are free. Other files fill it"), (3000, 80, "Its objects fill much of it")],
)
def test_ml_status_says_that_a_disk_is_full(objects, free, said):
    """The sizes are GiB."""
    made = cluster().with_ml_store(GARAGE)
    claims = {f"data-{GARAGE}-0": "w1", "postgres-1": "w2"}
    volumes = tuple(Volume(claim, node, "", 0, 0) for claim, node in claims.items())
    measured = "".join(f"{claim} {objects << 20} {free << 20} {4000 << 20}\n" for claim in claims)
    state = MlState((), volumes, (), full_disks=tuple(full_disks(made, volumes, measured)))
    text = state_text(state, Style(False))
    assert said in text and text.count("The disk is full on w") == bool(said) != state.is_healthy


def test_a_user_whose_upload_is_refused_is_told_of_the_disk():
    error = explained(RequestError("", 400, StoreRoom(disk="w1", deleting_helps=False).refusal))
    assert error.brief.startswith("The disk of w1 is full") and "will not help" in error.remedy
