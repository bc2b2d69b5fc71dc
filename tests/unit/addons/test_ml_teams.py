"""Teams: their names, their grants and logins, and what `ml delete-team-data` refuses."""

import json
from datetime import timedelta
from types import SimpleNamespace

import pytest

from ml_cluster import S3, cluster
from mlops_infra.addons.ingress.reserved import reserved_hosts
from mlops_infra.addons.ml import stores
from mlops_infra.addons.ml.former_team import DeleteTeamData
from mlops_infra.addons.ml.guards import refusals
from mlops_infra.addons.ml.login import Login, serving_logins
from mlops_infra.addons.ml.programs.keeper import logins
from mlops_infra.addons.ml.salts import EMPTIED, SALTS, Salts
from mlops_infra.addons.ml.shared import ROOT, STATE, Stores
from mlops_infra.app.access.grant import new_grant
from mlops_infra.core import ABSENT, Facts, Secret
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.model.checks.cluster import check_access
from mlops_infra.model.checks.teams import PLATFORM_HOSTS, check_teams
from mlops_infra.model.sections.ml import SEAWEEDFS
from mlops_infra.phases.access import team_record, team_record_probe, team_role
from mlops_infra.phases.context import PhaseContext

VISION = {"name": "vision"}
RECORD = f"configmap/{team_record('speech')}"


def logins_of(team, salts=""):
    context = PhaseContext(Secret(""), None, None, secrets={ROOT: Secret("a")})
    return serving_logins(Stores(cluster().with_ml_store("", salts=salts), context), team)


def faults(*teams, **more):
    made = cluster(teams=teams, **more)
    return [one.keys for one in (*check_teams(made), *check_access(made))]


@pytest.mark.parametrize(
    "name",
    ["vision", "a-vision", "apps", "kube-a", "default", "api", "datasets", "images", "logs", "ab", "a--b", "a" * 31],
)
def test_a_name_that_collides_or_that_a_program_refuses(name):
    assert faults(VISION, {"name": name}) == [("teams", 1, "name")]


def test_what_the_settings_of_a_team_need():
    bare = {"queue": False, "s3": S3}
    assert faults(VISION, {"name": "television"}, {"name": "vision-2"}, ml=bare) == []
    assert faults(VISION | {"gpus": 1, "storage": "1Gi"}, ml=bare) == [("teams", 0, "gpus"), ("teams", 0, "storage")]
    assert faults(VISION, ingress={}) == [("teams",)]


def test_the_check_knows_all_host_names_of_the_platform():
    hosts = reserved_hosts(cluster(logging={"store": "victorialogs"}))
    assert {host.partition(".")[0] for host in hosts} == set(PLATFORM_HOSTS)


def test_seaweedfs_is_refused():
    found = refusals(cluster(teams=[VISION]).with_ml_store(SEAWEEDFS), Facts({}))
    assert any("cannot keep teams apart" in str(one) for one in found)


@pytest.mark.parametrize("role", ["viewer", "operator"])
def test_a_grant_has_only_the_namespace_of_its_team(role):
    assert new_grant(cluster(teams=[VISION]), "ada", role, timedelta(1), "vision").namespaces == ("vision",)
    with pytest.raises(UsageError, match="no such team"):
        new_grant(cluster(teams=[VISION]), "ada", role, timedelta(1), "apps")


@pytest.mark.parametrize(("team", "words"), [("", 8), ("vision", 9)])
def test_the_keeper_reads_logins_with_and_without_a_team(team, words):
    (login,) = logins_of(team)
    stored = logins.text_of(login.secret(), "login").split(" ")
    assert len(stored) == words and Login.of(login.secret()) == login and login.person == "served-models"
    assert logins.Grant(*stored).team == login.for_mlflow.get("MLFLOW_WORKSPACE", "") == team


@pytest.mark.parametrize(
    ("team", "names", "served", "words"),
    [
        ("vision", RECORD, [], "still has vision"),
        ("datasets", RECORD, [], "still has datasets"),
        ("kube-system", RECORD, [], "No team"),
        ("", RECORD, [], "No team"),
        ("speech", f"{RECORD} clusterrole/{team_role('speech')}", [], "still serves"),
        ("speech", RECORD, ["speech"], "still serves"),
        ("speech", None, [], "cannot be read"),
    ],
)
def test_only_the_data_of_a_former_team_is_deleted(monkeypatch, team, names, served, words):
    def at_api(_context, _transport, script, failure, **_):
        if names is None:
            raise failure
        keeper = {"kind": "ConfigMap", "data": {"settings.json": json.dumps({"teams": served})}}
        return names if "-o name" in script else json.dumps({"items": [keeper]})

    monkeypatch.setattr(stores, "at_api", at_api)
    with pytest.raises(InfraError, match=words):
        DeleteTeamData(team).plan(SimpleNamespace(cluster=cluster(teams=[VISION]), context=None, transport=None))


def test_the_login_of_served_models_changes_only_for_the_team_that_is_rotated():
    both = Salts.parse("").with_new("vision")
    new, old = logins_of("vision", str(both))
    assert [old] == logins_of("vision") and logins_of("vision", str(both.without_old("vision"))) == [new]
    assert not {new.id, new.password, new.access_key, new.secret_key} & set(old)
    assert logins_of("", str(both)) == logins_of("") != logins_of("", str(both.with_new("").without_old("")))


@pytest.mark.parametrize(
    ("emptied", "record", "is_refused"), [("vision", ABSENT, False), ("", ABSENT, True), ("", {"data": {}}, False)]
)
def test_a_new_team_is_refused_if_a_dump_may_have_brought_data_with_its_name_back(emptied, record, is_refused):
    api = Facts({STATE: {"data": {SALTS: "vision=1f", EMPTIED: emptied}}, team_record_probe("vision"): record})
    assert any("deleted one" in found.brief for found in refusals(cluster(teams=[VISION]), api)) == is_refused
