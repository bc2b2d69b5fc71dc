"""Each query of `backup volumes`, `backup restore` and `workers remove` fails in turn: nothing is lost, and the exit
code is 0 only if the work was done. tests/shell/test_volume_tool.py does the same with the calls of the nodes' script.
"""

import json
import shlex
import threading
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import count
from types import SimpleNamespace

import pytest
from world import CONFIG, Person, Wire, World

from mlops_infra.addons.ml.addon import MlServices
from mlops_infra.app.access.listing import bindings
from mlops_infra.app.backup.bundle import KEYS
from mlops_infra.app.backup.create import StepTimer
from mlops_infra.app.nodes.remove import RemoveNode
from mlops_infra.app.outage.leaving import Allowed
from mlops_infra.app.platform import Request, open_platform
from mlops_infra.app.restore import run_restore
from mlops_infra.app.restore.data_loss import DataLoss
from mlops_infra.app.site.grant_record import Grant
from mlops_infra.app.site.record import digest_of
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.app.volumes.restore import RestoreVolume
from mlops_infra.app.volumes.save import save_volumes
from mlops_infra.core import UNKNOWN, ApiList, Facts
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.terminal.console import Style
from mlops_infra.testing.platform import _FakeSession
from mlops_infra.transport import Reply
from mlops_infra.transport.errors import LinkLost
from mlops_infra.ui.backup_restore import _grant_lines
from mlops_infra.ui.volumes import saved_shape, saved_text

VAULT = """\
backup:
  volumes: {enabled: true}
  copies: [{name: vault, s3: {bucket: site, access_key: aaa, secret_key: bbb}}]
"""
ML = "ingress: {domain: ml.example.org}\nml: {tracking: true}\n"
THREE = CONFIG.replace("versions:", "    - {name: w3, address: 192.0.2.23}\nversions:")
DB, DUMP, COPY, METRICS = "shop/db", "mlops-ml/dump", "mlops-ml/postgres-2", "monitoring/prometheus"
NO_ETCD = DataLoss(known=False)
BUNDLED = datetime(2026, 1, 2, tzinfo=UTC)


def path_of(claim):
    return f"/var/lib/mlops-infra/volumes/pvc-{claim.partition('/')[2]}_{claim.replace('/', '_')}"


class Site(World):
    """With volumes and their snapshots. The query with the number `failing` fails: with the `fault` "link" its
    connection breaks; with "exit" the command fails, or the API does not return one of the lists."""

    def __init__(self, directory, monkeypatch, text, claims):
        self.failing, self.queries, self.fault, self.failed = 0, 0, "link", ""
        self.lock_of_count, self.homes = threading.Lock(), {}
        self.disks, self.snapshots, self.created_empty, self.pruned = {}, [], [], 0
        self.left_out = []
        self.reserved = []
        self.is_vault_down, self.has_last_copy, self.is_discard_broken = False, False, False
        super().__init__(directory, monkeypatch, text)
        self.objects |= {"persistentvolumeclaims": [], "persistentvolumes": []}
        for claim, node in claims.items():
            self.bind(claim, node)
            self.disks[node, path_of(claim)] = "data"
        monkeypatch.setattr(_FakeSession, "exchange", lambda *given, **more: Site.exchange(self, *given, **more))
        monkeypatch.setattr(Wire, "observe", lambda *given: Site.observe(self, *given))
        monkeypatch.setattr(MlServices, "spare", self.spare)
        monkeypatch.setattr(MlServices, "discard", self.discard)

    def bind(self, claim, node):
        self.delete(claim)
        (namespace, _, name), size = claim.partition("/"), {"requests": {"storage": "1Gi"}}
        spec = {"volumeName": f"pvc-{name}", "resources": size, "storageClassName": "local-path", "accessModes": []}
        terms = [{"matchExpressions": [{"key": "kubernetes.io/hostname", "values": [node]}]}]
        place = {"local": {"path": path_of(claim)}, "nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}
        meta = {"namespace": namespace, "name": name, "uid": name}
        self.objects["persistentvolumeclaims"].append({"metadata": meta, "spec": spec})
        self.objects["persistentvolumes"].append({"metadata": {"name": f"pvc-{name}"}, "spec": place})
        self.homes = {**self.homes, claim: node}

    def delete(self, claim):
        name = claim.partition("/")[2]
        for kind in ("persistentvolumeclaims", "persistentvolumes"):
            self.objects[kind] = [
                one for one in self.objects[kind] if one["metadata"]["name"].removeprefix("pvc-") != name
            ]
        self.homes = {one: node for one, node in self.homes.items() if one != claim}

    def has_data(self, claim):
        return self.homes[claim] in self.nodes and self.disks.get((self.homes[claim], path_of(claim))) == "data"

    def is_next_failing(self, what):
        with self.lock_of_count:
            self.queries += 1
            self.failed = what if self.queries == self.failing else self.failed
            return self.queries == self.failing

    def observe(self, wire, session, probes, api):
        if self.fault == "link" and self.is_next_failing(f"observation of {session.name}"):
            raise LinkLost("the link broke", host=session.name)
        facts = super(Wire, wire).observe(session, probes, api)
        lists = sorted((one for one in probes if isinstance(one, ApiList)), key=repr) if self.fault == "exit" else ()
        unknown = {one: UNKNOWN for one in lists if self.is_next_failing(one.resource)}
        return Facts({one: facts.answer(one) for one in probes} | unknown)

    def exchange(self, session, command, stdin, *, on_line=None, **_):
        session.open()
        if self.is_next_failing(f"{command[-60:]} on {session.name}"):
            if self.fault == "link":
                raise LinkLost("the link broke", host=session.name)
            return Reply(1, b"", "no answer")
        node, words = session.name, shlex.split(command)
        if words[0] == "sh" and words[1].endswith("/script"):
            for line in self.tool(node, *words[3:]):
                on_line(line)
        elif words[0] in ("ls", "cat"):
            there = [path.rpartition("/")[2] for host, path in self.disks if host == node]
            empty = [path for host, path in self.created_empty if host == node]
            return Reply(0, "\n".join(there if words[0] == "ls" else empty).encode(), "")
        elif b"Leads a claim" in stdin and b"selected-node=" in stdin:
            self.bind(DB, stdin.decode().split("selected-node=")[-1].split()[0])
        elif b"that the bundle does not know" in stdin:
            self.reserved.append(json.loads(shlex.split(stdin.decode().split("printf %s")[-1])[0]))
        elif b"Deletes claims" in stdin:
            self.delete(METRICS)
        return Reply(0, b"", "")

    def tool(self, node, command, *words):
        if self.is_vault_down:
            yield "failed - vault it does not respond"
        elif command == "save":
            for claim in words[1:] or [
                one for one, home in self.homes.items() if home == node and one not in (METRICS, COPY)
            ]:
                if claim == DUMP:
                    yield from self.left_out
                summary = {"snapshot_id": self.save(claim, node), "total_bytes_processed": 1, "data_added": 1}
                yield f"saved {claim} vault {json.dumps(summary)}"
        elif command == "left_out":
            yield from self.left_out
        elif command == "list":
            yield f"snapshots - vault {json.dumps(self.snapshots)}"
        elif command == "prune":
            self.pruned += 1
        elif words[3:] == ("missing",) and (node, words[2]) in self.disks:
            yield f"present - - {words[2]}"
        else:
            self.disks[node, words[2]] = "data"
            yield f"restored - vault {words[2]}"

    def save(self, claim, node):
        name, time = f"{len(self.snapshots):08}", datetime.now(UTC).isoformat()
        tags = [claim, "incomplete"] if claim == DUMP and self.left_out else [claim]
        self.snapshots.append({"id": name, "tags": tags, "hostname": node, "paths": [path_of(claim)], "time": time})
        return name

    def spare(self, platform, node):
        if self.is_next_failing("spare") or self.has_last_copy:
            raise InfraError(f"{node} still has data")
        self.log.append("spared")

    def discard(self, platform, claims):
        if self.is_next_failing("discard") or self.is_discard_broken:
            raise InfraError("The claims were not deleted")
        for claim in claims:
            self.delete(claim)


@pytest.fixture
def make_site(tmp_path, monkeypatch):
    numbers = count()

    def make(text, claims):
        monkeypatch.undo()
        (directory := tmp_path / str(next(numbers))).mkdir()
        return Site(directory, monkeypatch, text, claims)

    return make


def exit_code(command, site):
    try:
        return command(site).exit_code
    except InfraError as error:
        return error.exit_code


def in_turn(make, command, fault):
    """Yields a new site and the exit code of the command for each query that it makes."""
    for nth in count(1):
        site = make()
        site.failing, site.queries, site.fault = nth, 0, fault
        code = exit_code(command, site)
        site.failing = 0
        if not site.failed:
            assert code is ExitCode.DONE and nth > 5
            return
        yield site, code


FAULTS = pytest.mark.parametrize("fault", ["link", "exit"])


# ---- backup volumes


def back_up(site, **request):
    with open_platform(Request(site.config, **request)) as platform:
        return save_volumes(platform, lambda line: None)


@FAULTS
def test_a_backup_succeeds_only_with_a_new_snapshot_of_every_volume(make_site, fault):
    for site, code in in_turn(lambda: make_site(CONFIG + VAULT, {DB: "w1", "shop/files": "w2"}), back_up, fault):
        assert code is not ExitCode.DONE or (len(site.snapshots), site.pruned) == (2, 1), site.failed


def test_a_volume_that_no_node_has_reported_is_named(make_site):
    site = make_site(CONFIG + VAULT + ML, {DB: "w1", "shop/files": "w2", "shop/far": "w9", METRICS: "w9"})
    site.dies("w2")
    done = back_up(site)
    assert {line.claim for line in done.of("failed", "unreachable")} == {"", "shop/files", "shop/far", DUMP}
    assert (done.exit_code, back_up(site, limit=("w1",)).exit_code) == (ExitCode.PARTLY, ExitCode.DONE)


def test_a_backup_that_lacks_objects_names_them_and_so_does_the_plan_of_its_restore(make_site):
    site = make_site(CONFIG + VAULT + ML, {DB: "w1", DUMP: "w2"})
    site.left_out = [f"incomplete {DUMP} - 2 mlflow/a \talso-a-folder", f"incomplete {DUMP} - 2 mlflow/‛‛␊//\todd-part"]
    done = back_up(site)
    shape = saved_shape(done)
    assert done.exit_code is ExitCode.PARTLY and "  mlflow/a : other objects" in saved_text(done, Style(False))
    assert {saved["claim"]: saved["complete"] for saved in shape["saved"]} == {DB: True, DUMP: False}
    assert [(problem["kind"], problem["node"]) for problem in shape["problems"]] == [("incomplete", "w2")]
    assert [lacking["key"] for lacking in shape["left_out"][DUMP]["objects"]] == ["mlflow/a ", "mlflow/‛\n//"]
    with open_platform(Request(site.config)) as platform:
        assert RestoreVolume(DUMP).plan(platform).left_out == done.left_out[DUMP]
        assert RestoreVolume(DB).plan(platform).left_out.count == 0


def test_with_a_stale_file_volumes_are_saved_and_nothing_is_pruned(make_site):
    site, newer = make_site(CONFIG + VAULT, {DB: "w1"}), CONFIG + VAULT + "  keep: 90\n"
    log = f"2026-01-01T00:00:00Z {digest_of(CONFIG + VAULT)} ada\n2026-06-01T00:00:00Z {digest_of(newer)} bob\n"
    for name in ("m1", "m2", "m3"):
        site.hosts[name].files["/var/lib/mlops-infra/cluster.yaml"] = newer.encode()
        site.hosts[name].files["/var/lib/mlops-infra/applied.log"] = log.encode()
    done = back_up(site)
    assert (done.exit_code, len(site.snapshots), site.pruned) == (ExitCode.DONE, 1, 0)
    assert "cluster.yaml is stale" in done.of("kept")[0].text


# ---- backup restore


@pytest.fixture
def lost_disks(make_site, monkeypatch):
    """DB has moved since its snapshot. etcd's own restore, and `up`, smoke and doctor after it, are stand-ins."""

    def make(text=CONFIG + VAULT, claims=("shop/files",)):
        site = make_site(text, {DB: "w1", **dict.fromkeys(claims, "w2")})
        site.save(DB, "w9")
        for claim in claims:
            site.save(claim, "w2")
        site.disks.clear()

        def restore_etcd(*_, **__):
            site.log.append("etcd" if all(map(site.has_data, claims)) else "etcd, before the volumes")
            places = [(node, path_of(claim)) for claim, node in site.homes.items()]
            site.created_empty = [place for place in places if site.disks.setdefault(place, "") == ""]
            return SimpleNamespace(exit_code=ExitCode.DONE)

        keys = "".join(
            f"/registry/persistentvolumes/{one['metadata']['name']}\n" for one in site.objects["persistentvolumes"]
        )
        monkeypatch.setattr("mlops_infra.app.restore.missing_volumes.extract", lambda *_: {KEYS: keys.encode()})
        monkeypatch.setattr(run_restore, "apply_restore", restore_etcd)
        # The vault is only a stand-in on the hosts. The workstation would ask Amazon's S3.
        monkeypatch.setattr(run_restore, "read_revocations", lambda _: (frozenset(), ()))
        monkeypatch.setattr(run_restore, "recover_generated", lambda *_: {})
        monkeypatch.setattr(run_restore, "recover", lambda _, empty: (empty, ()))
        monkeypatch.setattr(run_restore, "_prove", lambda *_: SimpleNamespace(exit_code=ExitCode.DONE))
        return site

    return make


def restore(site, loss=NO_ETCD, person=None, **options):
    with open_platform(Request(site.config)) as platform:
        sessions = {name: site.connect(target) for name, target in targets_of(platform.context).items()}
        manifest = SimpleNamespace(files={}, created_at=BUNDLED)
        plan = SimpleNamespace(
            bundle="bundle", keys=(), manifest=manifest, token="t", sessions=sessions, loss=loss,
            needs_preparing=False, has_volumes=True, may_be_to_bare_hosts=False, values=platform.context.running,
        )  # fmt: skip
        restoring = run_restore.RestoreCluster("last", StepTimer(lambda _: None), **options)
        return restoring.apply(platform, person or Person(), plan)


@FAULTS
def test_a_restore_succeeds_only_with_all_volumes_and_a_second_run_brings_the_rest(lost_disks, fault):
    for site, code in in_turn(lost_disks, restore, fault):
        assert "etcd, before the volumes" not in site.log, site.failed
        assert code is not ExitCode.DONE or site.has_data(DB), site.failed
        assert exit_code(restore, site) is ExitCode.DONE and all(map(site.has_data, site.homes)), site.failed


def test_without_its_destination_a_restore_stops_before_etcd_unless_the_loss_is_allowed(lost_disks):
    site = lost_disks(CONFIG + VAULT + ML, (DUMP,))
    site.is_vault_down = True
    with pytest.raises(InfraError, match="cannot be listed") as stopped:
        restore(site)
    assert "--allow-volume-loss" in stopped.value.remedy and not site.did("etcd")
    done = restore(site, allow_volume_loss=True)
    assert done.exit_code is ExitCode.PARTLY and set(done.empty_volumes) == {f"{DB} on w1", f"{DUMP} on w2"}
    assert done.volumes.errors[0].remedy.endswith(f"For {DUMP} afterwards: mlops-infra ml restore")
    site.is_vault_down = False
    assert restore(site).exit_code is ExitCode.DONE and site.has_data(DUMP)


def test_a_restore_names_what_the_dump_lacks_before_it_changes_etcd(lost_disks):
    site = lost_disks(CONFIG + VAULT + ML, (DUMP,))
    site.left_out = [f"incomplete {DUMP} - 3 mlflow/a\talso-a-folder"]
    site.save(DUMP, "w2")
    person = Person()
    person.note = site.log.append
    assert restore(site, person=person).exit_code is ExitCode.DONE and site.has_data(DUMP)
    assert "· this backup is incomplete: it lacks 'mlflow/a' and 2 more" in site.log[: site.log.index("etcd")]


def other_volume(site, claim, volume, time):
    """Adds a snapshot of a volume that the bundle does not know, and returns its directory."""
    site.save(claim, "w2")
    path = path_of(claim).replace("/pvc-", f"/pvc-{volume}-")
    site.snapshots[-1] |= {"paths": [path], "time": time.isoformat()}
    return path


def test_the_ml_data_comes_back_with_a_bundle_from_before_its_first_backup(lost_disks):
    site = lost_disks(CONFIG + VAULT + ML)
    path = other_volume(site, DUMP, "later", BUNDLED + timedelta(days=1))
    assert restore(site).exit_code is ExitCode.DONE
    (volume,) = site.reserved
    assert volume["spec"]["claimRef"] == {"namespace": "mlops-ml", "name": "dump"}
    assert (volume["spec"]["local"]["path"], site.disks["w2", path]) == (path, "data")


def test_neither_a_deleted_claim_nor_the_data_of_a_later_platform_comes_back(lost_disks):
    site = lost_disks(CONFIG + VAULT + ML)
    deleted = other_volume(site, "shop/old", "deleted", BUNDLED - timedelta(days=1))
    own = other_volume(site, DUMP, "later", BUNDLED + timedelta(days=1))
    mistaken = other_volume(site, DUMP, "mistaken", BUNDLED + timedelta(days=2))
    done = restore(site)
    assert [volume["spec"]["local"]["path"] for volume in site.reserved] == [own]
    assert {("w2", deleted), ("w2", mistaken)}.isdisjoint(site.disks)
    assert [snapshot.path for snapshot in done.volumes.passed_over] == [mistaken]


@pytest.mark.parametrize("doubt", ["another volume", "cannot be read"])
def test_a_volume_needs_the_id_of_its_snapshot_where_the_newest_is_a_guess(make_site, doubt):
    site = make_site(CONFIG + VAULT, {DB: "w1"})
    own = site.save(DB, "w1")
    if doubt == "another volume":
        other_volume(site, DB, "mistaken", datetime.now(UTC) + timedelta(minutes=1))
    else:
        tool = site.tool
        site.tool = lambda *words: [*tool(*words), "failed - cloud it does not respond"]
    with open_platform(Request(site.config)) as platform:
        with pytest.raises(InfraError, match=doubt):
            RestoreVolume(DB).plan(platform)
        assert RestoreVolume(DB, snapshot=own).plan(platform).snapshot.id == own


def test_a_restore_needs_no_destination_while_no_volume_is_missing(lost_disks):
    site = lost_disks()
    site.disks = {(node, path_of(claim)): "data" for claim, node in site.homes.items()}
    site.is_vault_down = True
    assert restore(site).exit_code is ExitCode.DONE


@pytest.mark.parametrize(
    ("loss", "ids"),
    [
        (NO_ETCD, "0000000a 0000000b"),
        (DataLoss(known=True, deleted=("clusterrolebindings/mlops-infra:access:0000000b",)), "0000000b"),
    ],
)
def test_a_restore_names_the_grants_that_it_brings_back(lost_disks, loss, ids):
    site, now = lost_disks(), datetime.now(UTC)
    people = (("0000000a", "ada", 1), ("0000000b", "bob", 2), ("0000000c", "eve", -1))
    grants = [Grant(number, name, "viewer", now + timedelta(days=days), now) for number, name, days in people]
    site.objects["clusterrolebindings"] = [one for grant in grants for one in bindings(grant, "view", "edit")]
    ada, bob, command = _grant_lines(restore(site, loss), Style())
    assert "ada (0000000a) is viewer" in ada and "revoked after the backup" in bob
    assert command.endswith(f": mlops-infra access revoke {ids}")


# ---- workers remove


def remove(site, allowed=Allowed(), volumes_to="", person=None):
    return site.run(RemoveNode("w3", "workers", allowed, volumes_to), person)


@FAULTS
def test_no_failed_query_lets_a_node_with_a_volume_go(make_site, fault):
    site = make_site(THREE, {DB: "w3"})
    for nth in count(1):
        site.failing, site.queries, site.fault, site.failed = nth, 0, fault, ""
        person = Person()
        assert exit_code(partial(remove, person=person), site) is not ExitCode.DONE, site.failed
        assert site.has_data(DB) and not person.asked, site.failed
        if not site.failed:
            break


@pytest.mark.long
@FAULTS
def test_a_removal_succeeds_only_with_all_data_elsewhere_and_a_second_run_finishes_it(make_site, fault):
    def move(site):
        return remove(site, volumes_to="w1")

    for site, code in in_turn(lambda: make_site(THREE + VAULT + ML, {DB: "w3", COPY: "w3"}), move, fault):
        assert site.has_data(DB) and ("spared" in site.log or site.has_data(COPY)), site.failed
        if code is not ExitCode.DONE:
            assert move(site).exit_code is ExitCode.DONE, site.failed
        assert ("w3" in site.nodes, site.homes) == (False, {DB: "w1"}), site.failed


def test_the_loss_of_another_volume_does_not_cover_the_only_copy_of_ml_data(make_site):
    site = make_site(THREE + ML + "backup: {nowhere: true}\n", {METRICS: "w3", COPY: "w3"})
    site.has_last_copy = True
    with pytest.raises(InfraError, match="still has data") as refused:
        remove(site, Allowed(volumes=True))
    assert "--allow-ml-data-loss" in refused.value.remedy and site.has_data(COPY) and not site.did("drain", "reset")
    done = remove(site, Allowed(volumes=True, ml_data=True))
    assert done.exit_code is ExitCode.DONE and site.homes == {}
    assert done.departure.plan.notes == (
        f"w3: the data of these volumes is lost: {METRICS}",
        f"w3: these claims are deleted even if they have the ONLY copy of ML data: {COPY}",
    )


def test_a_volume_that_came_after_the_plan_is_not_lost(make_site):
    site = make_site(THREE, {METRICS: "w3"})
    with pytest.raises(InfraError) as refused:
        remove(site, Allowed(volumes=True), person=Person(lambda: site.bind(DB, "w3")))
    assert f"the plan did not name: {DB}" in refused.value.details and "w3" in site.nodes


@pytest.mark.parametrize(("is_declared", "target"), [(True, ""), (True, "w1"), (False, "")])
def test_claims_that_were_not_deleted_are_deleted_by_a_second_run(make_site, is_declared, target):
    site = make_site(THREE + VAULT + ML.replace("true", "true, replicas: 3"), {COPY: "w3"})
    if not is_declared:
        site.config.write_text(site.config.read_text().replace(THREE, CONFIG))
    site.is_discard_broken = True
    assert exit_code(remove, site) is ExitCode.FAILED and "w3" not in site.nodes
    site.is_discard_broken = False
    assert (remove(site, volumes_to=target).exit_code, site.homes) == (ExitCode.DONE, {})
