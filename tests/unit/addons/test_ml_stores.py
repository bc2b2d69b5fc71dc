"""`ml restore`, `ml migrate` and the ML stores' part of a restore and a removal, with each query failing in turn.

The namespace is a stand-in in memory, which understands the commands that these send.
"""

import json
import shlex
import subprocess
from contextlib import nullcontext, suppress
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from ml_cluster import cluster
from mlops_infra.addons.ml import drill, migrate, restore, stores, view
from mlops_infra.addons.ml.addon import ADDON as ML
from mlops_infra.addons.ml.programs.keeper import dump
from mlops_infra.addons.ml.shared import ROOT
from mlops_infra.addons.ml.status import MlState
from mlops_infra.addons.ml.streaming import STREAMING_SCRIPT
from mlops_infra.addons.ml.tool import tool
from mlops_infra.app import addon_data
from mlops_infra.core import Plan, Secret
from mlops_infra.core.left_out import parse_left_out
from mlops_infra.errors import ExitCode, InfraError, UnreachableError
from mlops_infra.phases.context import PhaseContext
from mlops_infra.terminal.console import Style

OBJECTS = frozenset({"model", "layer"})
PERSON = SimpleNamespace(note=lambda _: None)


def claims_of(store):
    return {f"data-{store}-{n}" for n in range(3)}


@dataclass
class Namespace:
    """`failing`: the number of the query that fails, `after` it has had its effect or before. Clients write an object
    with every query, as long as they reach a store."""

    noted: dict
    claims: set
    content: dict
    selected: str
    running: set
    is_connected: bool = True
    written: set = field(default_factory=lambda: set(OBJECTS))
    streams: tuple = ("postgres-2", "postgres-3")
    is_held: bool = False
    gib_in_dump: int = 1
    left_out: str = ""
    refused: str = ""
    copier: str = ""
    failing: int = 0
    after: bool = False
    queries: int = 0

    @classmethod
    def of(cls, store):
        noted = {"copies": "001"} if store == "objects" else {"store": store}
        claims = {"dump", "postgres-1", "postgres-2", "postgres-3", *claims_of(store)}
        return cls(noted, claims, {store: set(OBJECTS)}, store, {store})

    @property
    def store(self):
        return self.noted.get("store", "objects")

    def at_api(self, _context, _transport, script, failure, **_):
        self.queries += 1
        if self.is_connected and (reached := self.store if self.selected == "none" else self.selected) in self.content:
            self.content[reached].add(f"new-{self.queries}")
            self.written.add(f"new-{self.queries}")
        if self.queries == self.failing and not self.after:
            raise failure
        said = self.answer(script)
        if self.queries == self.failing:
            raise failure
        return said

    def answer(self, script):
        if script == STREAMING_SCRIPT:
            replicas = [{"applicationName": name, "state": "streaming"} for name in self.streams]
            primary = {"isPrimary": True, "currentLsn": "0/1", "pod": {"metadata": {"name": "postgres-1"}}}
            return "postgres-1=w0 postgres-2=w1 postgres-3=w2\n" + json.dumps(primary | {"replicationInfo": replicas})
        line = next((one for one in script.splitlines() if one.startswith(("set -- ", "printf %s '{"))), script)
        if "\nset -- restarted\n" in script:
            return ""
        match shlex.split(line):
            case ["set", "--", "note", key, value]:
                self.noted[key] = value
            case ["set", "--", "dump", "saved"]:
                return "2026-01-02 03:04:05 UTC\n"
            case ["set", "--", "dump", "hold", "2026-01-02 03:04:05 UTC"]:
                self.is_held = True
            case ["set", "--", "dump", "size"]:
                return f"{self.gib_in_dump * 2**30}\n"
            case ["set", "--", "left_out"]:
                return self.left_out
            case ["set", "--", "inside", "dump", *_]:
                return self.refused
            case ["set", "--", "space"]:
                return f"data-{self.store}-0 {10 * 2**20} {40 * 2**20} {100 * 2**20}\n"
            case ["set", "--", "keeper" | "weed_repair", *_]:
                pass
            case ["printf", "%s", pod, *_]:
                self.content["garage"], self.copier = set(self.content["objects"]), pod
            case ["kubectl", "-n", "mlops-ml", *words]:
                return self.kubectl(words)
            case _:
                raise AssertionError(script)
        return ""

    def kubectl(self, words):
        match words:
            case ["get", "configmaps,persistentvolumeclaims,pods", *_]:
                return json.dumps({"items": list(self.listed())})
            case ["get", "pods", *_]:
                return json.dumps({"items": [{"status": {"phase": "Succeeded"}}] if self.copier else []})
            case ["get", "secrets", *_]:
                return '{"items": []}'
            case ["patch", "service", "s3", "-p", patch]:
                (self.selected,) = json.loads(patch)["spec"]["selector"].values()
                self.is_connected |= self.selected != "none"
            case ["delete", "pods", "-l", "app.kubernetes.io/name=objects", *_]:
                self.is_connected = self.selected != "none"
            case ["delete", "pod", "copier", *_]:
                self.copier = ""
            case ["delete", "clusters.postgresql.cnpg.io", *_]:
                self.claims = {name for name in self.claims if not name.startswith("postgres")}
            case ["delete", "persistentvolumeclaims", "-l", selector, *_]:
                self.claims -= claims_of(selector.partition("=")[2])
            case ["delete", "persistentvolumeclaims" | "persistentvolumeclaim", *names]:
                self.claims -= set(names)
        return ""

    def listed(self):
        yield {"kind": "ConfigMap", "metadata": {"name": "state"}, "data": self.noted}
        yield from ({"kind": "PersistentVolumeClaim", "metadata": {"name": name}} for name in sorted(self.claims))
        ready = {"conditions": [{"type": "Ready", "status": "True"}]}
        for store, node in ((store, f"w{n}") for store in (*self.running, "dump") for n in range(3)):
            labels = {"labels": {"app.kubernetes.io/name": store}}
            yield {"kind": "Pod", "metadata": labels, "spec": {"nodeName": node}, "status": ready}

    def up(self, platform, _person):
        self.running = {self.store, self.noted.get("target") or self.store}
        self.claims |= {name for store in self.running for name in claims_of(store)}
        self.selected, self.is_connected = self.store, True
        running = platform.cluster.with_ml_store(self.store, target=self.noted.get("target", ""))
        return SimpleNamespace(exit_code=ExitCode.DONE, context=SimpleNamespace(cluster=running))


@pytest.fixture
def platform_of(monkeypatch):
    def made(namespace):
        follow_up = SimpleNamespace(apply=namespace.up, seen=SimpleNamespace(facts={}), plan=Plan("site", ()))
        monkeypatch.setattr(stores, "at_api", namespace.at_api)
        monkeypatch.setattr(migrate, "_PAUSE", 0)
        monkeypatch.setattr(migrate, "look", lambda platform: SimpleNamespace(cluster=platform.cluster, places=list))
        for module in (migrate, restore):
            monkeypatch.setattr(module, "plan_follow_up", lambda _: follow_up)
        return SimpleNamespace(
            cluster=cluster(), context=None, transport=None, locked=lambda _: nullcontext(),
            phase_inputs=lambda: PhaseContext(Secret(""), None, None, secrets={ROOT: Secret("root")}),
            record=lambda: SimpleNamespace(members=()),
        )  # fmt: skip

    return made


def run(kind):
    return lambda platform: kind.apply(platform, PERSON, kind.plan(platform))


def attempts(platform_of, before, work):
    """The namespace after the work, and whether that has succeeded: without a failure, then with each one."""
    whole = deepcopy(before)
    work(platform_of(whole))
    queries = whole.queries
    assert queries
    yield whole, True
    for failing, after in ((n + 1, after) for n in range(queries) for after in (False, True)):
        namespace, has_succeeded = deepcopy(before), False
        namespace.failing, namespace.after = failing, after
        with suppress(InfraError):
            work(platform_of(namespace))
            has_succeeded = True
        yield namespace, has_succeeded


def test_a_migration_loses_no_write_whichever_query_fails_and_can_be_continued(platform_of):
    before = Namespace.of("objects")
    for namespace, has_succeeded in attempts(platform_of, before, run(migrate.Migrate())):
        assert namespace.content[namespace.store] == namespace.written and before.claims <= namespace.claims
        assert not has_succeeded or namespace.selected == namespace.store == "garage"
        run(migrate.Migrate())(platform_of(namespace))
        assert namespace.selected == "garage" and namespace.content["garage"] == namespace.written


def test_old_data_is_deleted_only_after_the_switch(platform_of):
    namespace = Namespace.of("objects")
    namespace.noted |= {"store": "objects", "target": "garage"}
    namespace.up(platform_of(namespace), None)
    for store in ("objects", "garage"):
        namespace.noted["store"] = store
        with pytest.raises(InfraError, match="unfinished"):
            run(migrate.DeleteOldData())(platform_of(namespace))
    namespace.up(platform_of(namespace), None)
    kept, namespace.queries = namespace.claims - claims_of("objects"), 0
    for after, has_succeeded in attempts(platform_of, namespace, run(migrate.DeleteOldData())):
        assert after.claims == kept if has_succeeded else after.claims >= kept


def test_only_an_unfinished_migration_is_given_up(platform_of):
    namespace = Namespace.of("objects")
    kept = set(namespace.claims)
    namespace.noted |= {"store": "objects", "target": "garage"}
    namespace.up(platform_of(namespace), None)
    for after, has_succeeded in attempts(platform_of, namespace, run(migrate.Abort())):
        assert after.claims >= kept and after.store == "objects"
        assert not has_succeeded or (after.claims, after.running) == (kept, {"objects"})
    namespace.noted["store"] = "garage"
    with pytest.raises(InfraError, match="No migration is unfinished"):
        run(migrate.Abort())(platform_of(namespace))


@pytest.mark.parametrize(("store", "has_database"), [("objects", False), ("garage", True)])
def test_without_tracking_ml_restore_deletes_the_database_only_with_seaweedfs(platform_of, store, has_database):
    namespace = Namespace.of(store)
    platform = platform_of(namespace)
    platform.cluster = cluster(ml={"tracking": False})
    run(restore.RestoreMl())(platform)
    assert ("postgres-1" in namespace.claims) == has_database


@pytest.mark.parametrize("store", ["objects", "garage"])
def test_ml_restore_deletes_nothing_before_the_dump_is_held_and_the_restore_is_noted(platform_of, store):
    before = Namespace.of(store)
    last = 0
    for namespace, has_succeeded in attempts(platform_of, before, run(restore.RestoreMl())):
        # The last query only asks for a note.
        last = last or namespace.queries
        assert has_succeeded == (namespace.failing in (0, last)) and "dump" in namespace.claims
        if has_succeeded or namespace.claims != before.claims:
            assert namespace.is_held and namespace.noted["restore"] == "yes" and namespace.noted["store"] == store


def test_ml_restore_says_where_the_metadata_is_that_the_store_cannot_take(platform_of):
    namespace = Namespace.of("garage")
    platform = platform_of(namespace)
    assert restore.metadata_notes(platform) == []
    namespace.refused = "2\n"
    notes = []
    restore.RestoreMl().apply(platform, SimpleNamespace(note=notes.append), restore.RestoreMl().plan(platform))
    assert "of 2 objects" in notes[-1] and notes[-1].endswith("cat /dump/refused-metadata")
    namespace.failing = namespace.queries + 1
    assert "It is unknown" in restore.metadata_notes(platform)[0]


PODS = """
wait_for() { :; }
note() { :; }
noted() { :; }
inside() {
  case $* in
  *'dump steps'*) echo load-objects use ;;
  *pending_metadata) echo pending ;;
  *'metadata restore') echo "rest of $(cat)"; return "$KEEPER" ;;
  *keep_metadata) echo "kept $(cat)" ;;
  *'dump.sh use') echo used ;;
  esac
}
set_up
"""


@pytest.mark.parametrize(("status", "said"), [(0, "kept rest of pending\nused\n"), (1, "")])
def test_a_load_ends_only_when_the_pending_metadata_is_written_or_kept(status, said):
    functions = tool(cluster(), "stores").partition("\ncommand=$1")[0]
    command = ["sh", "-c", f"KEEPER={status}\n{functions}{PODS}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (status, said)


def test_ml_restore_names_what_the_dump_lacks_before_it_asks(platform_of):
    namespace = Namespace.of("garage")
    namespace.left_out = "21 datasets/．/a␊b\todd-part\n"
    text = view.restore_text(restore.RestoreMl().plan(platform_of(namespace)), Style(False))
    assert "the dump lacks 21 objects\n  datasets/./a\\nb: a part of its key is empty" in text
    assert "and 20 more" in text and "do not come back" in text


def test_the_drill_and_the_status_name_what_the_backup_lacks():
    left_out = parse_left_out(["1 mlflow/model\talso-a-folder"])
    shape = {"count": 1, "objects": [{"key": "mlflow/model", "reason": "also-a-folder"}]}
    snapshot = SimpleNamespace(id="1f2e3d4c", time=datetime(2026, 1, 2, tzinfo=UTC))
    for runs in (None, 3):
        done = drill.MlDrill(snapshot, is_finished=True, runs=runs, left_out=left_out)
        text, fields = view.drill_text(done, Style(False)), view.drill_shape(done)
        assert "mlflow/model: other objects" in text and "is complete" not in text
        assert (done.ok, fields["complete"], fields["left_out"]) == (False, False, shape)
    state = MlState((), (), (), left_out)
    assert "mlflow/model: other objects" in view.state_text(state, Style(False))
    assert view.state_shape(state) == {
        "services": [],
        "volumes": [],
        "jobs": [],
        "teams": [],
        "full_disks": [],
        "left_out": shape,
    }
    assert view.state_shape(MlState((), (), (), None))["left_out"] is None


@pytest.mark.parametrize(("gib", "refusal"), [(28, ""), (29, "room for only 28.0 GiB"), (101, "more than `ml.volume`")])
def test_ml_restore_deletes_nothing_for_a_dump_that_would_not_fit(platform_of, gib, refusal):
    namespace = Namespace.of("garage")
    namespace.gib_in_dump = gib
    with pytest.raises(InfraError, match=refusal) if refusal else nullcontext():
        run(restore.RestoreMl())(platform_of(namespace))
    assert ("postgres-1" in namespace.claims) == bool(refusal)


@pytest.mark.parametrize(
    ("empty", "deleted"),
    [
        ({"postgres-2"}, {"postgres-2"}),
        ({"postgres-2", "data-garage-0"}, {"postgres-2", "data-garage-0"}),
        ({"data-objects-1"}, set()),
        ({"postgres-1", "postgres-2", "postgres-3", *claims_of("garage")},) * 2,
    ],
)
def test_a_restore_discards_only_what_is_empty_whichever_query_fails(platform_of, empty, deleted):
    def work(platform):
        for error in addon_data.recover(platform, [f"mlops-ml/{name} on w0" for name in empty])[1]:
            raise error

    before = Namespace.of("garage")
    before.claims |= claims_of("objects")
    for namespace, has_succeeded in attempts(platform_of, before, work):
        assert has_succeeded == (namespace.failing == 0)
        assert (
            before.claims - namespace.claims == deleted
            if has_succeeded
            else before.claims - deleted <= namespace.claims
        )


@pytest.mark.parametrize("empty", [{"data-garage-0", "data-garage-1"}, claims_of("garage"), {"postgres-9"}])
def test_a_restore_deletes_nothing_if_the_other_instances_may_lack_data(platform_of, empty):
    namespace = Namespace.of("garage")
    left, (error,) = addon_data.recover(platform_of(namespace), [f"mlops-ml/{name} on w0" for name in empty])
    assert len(left) == len(empty) and "ml restore" in error.remedy
    assert namespace.claims == Namespace.of("garage").claims


@pytest.mark.parametrize("said", ["", "{}", "Warning: etcd is busy"])
def test_an_answer_that_is_no_list_is_not_an_empty_one(platform_of, monkeypatch, said):
    platform = platform_of(Namespace.of("garage"))
    monkeypatch.setattr(stores, "at_api", lambda *_, **__: said)
    with pytest.raises(InfraError) as raised:
        ML.spare(platform, "w0")
    assert "is not a list" in raised.value.details


@pytest.mark.parametrize("store", ["objects", "garage"])
def test_a_node_is_spared_only_if_every_query_says_so(platform_of, store):
    tried = attempts(platform_of, Namespace.of(store), lambda platform: ML.spare(platform, "w0"))
    assert [namespace.failing for namespace, has_succeeded in tried if has_succeeded] == [0]
    alone = Namespace.of(store)
    alone.streams = ()
    with pytest.raises(InfraError, match="w0 still has data"):
        ML.spare(platform_of(alone), "w0")


@pytest.mark.parametrize(
    ("found", "database", "objects", "is_restoring", "steps"),
    [
        ("empty", "empty", "empty", False, ["use"]),
        ("complete", "used", "used", False, []),
        ("complete", "used", "used", True, ["use"]),
        ("complete", "used", "unmarked", False, ["use"]),
        ("complete", "empty", "empty", False, ["load-database", "load-objects", "use"]),
        ("complete", "unmarked", "loading", True, ["load-objects", "use"]),
        ("incomplete", "used", "used", False, []),
        ("incomplete", "empty", "empty", False, None),
        ("empty", "empty", "empty", True, None),
        ("complete", "", "used", False, None),
        ("", "used", "used", False, None),
    ],
)
def test_only_empty_stores_are_filled_and_only_from_a_complete_dump(found, database, objects, is_restoring, steps):
    parts = dict.fromkeys(("database-dump", "objects-dump"), "no" if found == "empty" else "yes")
    state = {"dump": found, "database": database, "objects": objects, **parts}
    with pytest.raises(ValueError) if steps is None else nullcontext():
        assert dump.steps_for(state, is_restoring=is_restoring) == steps


def test_the_drill_names_the_models_without_files():
    models = [f"mlflow-artifacts:/1/{name}/artifacts {name}" for name in ("m-1", "m-10", "m-2", "a%20b")]
    files = ["/1/m-10/artifacts/MLmodel", "/1/m-2/artifacts", "/1/a b/artifacts/data/weights"]
    assert drill.missing_models(models, files) == ("m-1", "m-2")


def test_a_restore_waits_for_an_api_server_that_is_busy(platform_of, monkeypatch):
    namespace, asked = Namespace.of("garage"), []
    platform, empty = platform_of(namespace), [f"mlops-ml/{name} on w0" for name in namespace.claims - {"dump"}]

    def every_other(*words, **more):
        asked.append(words)
        if len(asked) % 2:
            raise UnreachableError("No API server is ready")
        return namespace.at_api(*words, **more)

    monkeypatch.setattr(stores, "at_api", every_other)
    monkeypatch.setattr("time.sleep", lambda _: None)
    assert addon_data.recover(platform, empty) == ((), ())
    assert namespace.claims == {"dump"} and namespace.noted["restore"] == "yes"
