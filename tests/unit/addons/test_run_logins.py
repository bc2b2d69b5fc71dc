"""Which Jobs get a login from the keeper, and for how long."""

import base64
import time
from dataclasses import astuple, replace
from unittest.mock import Mock

import pytest

from mlops_infra.addons.ml.programs.keeper import logins, run_logins
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.run_login import TICKET, USER, derived_login

SETTINGS = {"teams": ["vision", "speech"], "watchers": ["runs"], "garage": {}, "buckets": [], "logins": ["mlflow"]}
ADA = logins.Grant("0000000a", "9000000000", "operator", "ada+vision+0000000a", "secret", "hash", "GK1", "k", "vision")
NEXT = replace(ADA, id="0000000b", user="ada+vision+0000000b")
HERS = "0000000a-1"
RUN = derived_login(ADA.user, ADA.password, HERS)[USER]


class Cluster:
    """The keeper's Secrets, the pods with a ticket, and MLflow's users."""

    def __init__(self):
        self.grants = [ADA]
        self.noted = {}
        self.pods = []
        self.users = set()
        self.jobs = []
        self.keeper = run_logins.RunLogins(self, SETTINGS)
        self.unreadable = ""

    def items(self, path, label):
        if self.unreadable in (path, label):
            raise RequestError(path, 500, "no leader")
        if path == run_logins.PODS:
            return self.pods
        if path == run_logins.JOBS:
            return self.jobs
        texts = self.noted.values() if label == logins.RUN_LABEL else (" ".join(astuple(g)) for g in self.grants)
        return [{"data": {"login": base64.b64encode(text.encode())}} for text in texts]

    def call(self, _, path, secret):
        self.patch(path, secret)

    def patch(self, _, secret):
        self.noted[secret["metadata"]["name"]] = secret["stringData"]["login"]

    def delete(self, path):
        self.noted.pop(path.rpartition("/")[2], None)

    def users_with(self, *jobs):
        self.jobs = jobs
        self.keeper.follow([request for request in map(run_logins.request_of, jobs) if request])
        return self.users


@pytest.fixture
def cluster(monkeypatch):
    cluster = Cluster()
    monkeypatch.setenv("S3_KEYS", "[]")
    monkeypatch.setattr(time, "sleep", lambda _: None)
    monkeypatch.setattr(logins, "mlflow_users", cluster.users.copy)
    monkeypatch.setattr(logins, "delete_mlflow_user", cluster.users.discard)
    monkeypatch.setattr(logins, "add_mlflow_users", lambda grants, **_: cluster.users.update(g.user for g in grants))
    return cluster


def job(ticket=HERS, *, account="mlops-run", parent="", namespace="vision", end=""):
    labels = {TICKET: ticket}
    if parent:
        labels["mlops/parent"] = parent
    return {
        "metadata": {"namespace": namespace, "labels": labels},
        "spec": {"template": {"spec": {"serviceAccountName": account}}},
        "status": {"conditions": [{"type": end, "status": "True"}]},
    }


def test_all_releases_derive_the_same_login():
    assert RUN == "ada+vision+5d82cdef"


@pytest.mark.parametrize(
    ("other", "lasts"),
    [
        (NEXT, True),
        (replace(NEXT, expires="1"), False),
        (replace(NEXT, role="viewer"), False),
        (replace(NEXT, team="speech"), False),
        (replace(NEXT, team=""), False),
        (replace(NEXT, user="bob+vision+0000000b"), False),
        (replace(NEXT, hash=logins.NONE), False),
    ],
)
def test_a_login_lasts_while_its_person_is_an_operator_of_its_team(cluster, other, lasts):
    assert cluster.users_with(job()) == {RUN}
    cluster.grants = [other]
    logins.update(cluster, SETTINGS)
    cluster.keeper = run_logins.RunLogins(cluster, SETTINGS)
    assert (RUN in cluster.users_with(job())) == lasts


def test_a_new_run_gets_its_login_while_those_of_many_stopped_runs_are_deleted(cluster):
    assert len(cluster.users_with(*(job(f"{HERS}{number}") for number in range(20)))) == 20
    cluster.users_with()
    assert RUN in cluster.users_with(job()) and len(cluster.users) > 1
    for _ in range(20):
        if cluster.keeper.follow([run_logins.request_of(job())]):
            break
    assert cluster.users == {RUN} and len(cluster.noted) == 1


def test_an_update_waits_until_the_service_leads_to_mlflow(cluster, monkeypatch):
    refused = RequestError(logins.MLFLOW, 0, "Connection refused")
    starting = RequestError(logins.MLFLOW, 503, "Service Unavailable")
    monkeypatch.setattr(logins, "mlflow_users", Mock(side_effect=[refused, starting, {}]))
    logins.update(cluster, SETTINGS)
    assert cluster.users == {ADA.user}


def test_an_update_does_not_repeat_a_request_that_has_timed_out(cluster, monkeypatch):
    clock = Mock(return_value=0)

    def time_out():
        clock.return_value += 60
        raise RequestError(logins.MLFLOW, 0, "timed out")

    monkeypatch.setattr(logins.time, "monotonic", clock)
    monkeypatch.setattr(logins, "mlflow_users", time_out)
    with pytest.raises(SystemExit, match="timed out"):
        logins.update(cluster, SETTINGS)
    assert clock() == 60


def test_only_an_unfinished_job_of_an_operators_grant_gets_one(cluster):
    cluster.grants.append(replace(NEXT, role="viewer"))
    assert not cluster.users_with(job(""), job("0000000b-1"), job("0000000c-1"), job(parent="a"), job(end="Failed"))
    assert cluster.users_with(job(), job(f"{RUN[-8:]}-1")) == {RUN}


@pytest.mark.parametrize(
    ("account", "namespace", "lasts"),
    [("mlops-launch", "vision", True), ("mlops-launch", "speech", False), ("mlops-run", "vision", False)],
)
def test_inner_runs_keep_the_login_of_a_run_that_has_ended(cluster, account, namespace, lasts):
    cluster.users_with(job(account=account))
    assert bool(cluster.users_with(job(end="Complete"), job(parent="a", namespace=namespace))) == lasts
    assert not cluster.users_with() and not cluster.noted


def test_a_pod_keeps_it_for_its_grace_period_and_no_longer(cluster, monkeypatch):
    cluster.users_with(job(account="mlops-launch"))
    cluster.pods = [{"status": {"phase": "Running"}}]
    assert cluster.users_with() == {RUN}
    later = time.time() + run_logins.GRACE
    monkeypatch.setattr(time, "time", lambda: later)
    assert not cluster.users_with(job(parent="a"))


@pytest.mark.parametrize("unreadable", [run_logins.JOBS, run_logins.PODS, logins.LABEL, logins.RUN_LABEL])
def test_a_failed_read_deletes_no_login(cluster, unreadable):
    cluster.users_with(job())
    cluster.keeper = run_logins.RunLogins(cluster, SETTINGS)
    cluster.unreadable = unreadable
    with pytest.raises(RequestError):
        cluster.users_with()
    assert cluster.users == {RUN} and cluster.noted


def test_a_job_that_the_watch_has_not_delivered_keeps_its_login(cluster):
    cluster.users_with(job())
    cluster.keeper.follow([])
    assert cluster.users == {RUN} and cluster.noted


def test_a_login_that_another_keeper_has_noted_ends_too(cluster, monkeypatch):
    monkeypatch.setattr(run_logins, "_NOTES_READ_EVERY", 0)
    cluster.users_with()
    run_logins.RunLogins(cluster, SETTINGS).follow([run_logins.request_of(job())])
    assert cluster.users == {RUN}
    assert not cluster.users_with() and not cluster.noted


def test_only_the_first_attempt_takes_a_login_for_new(cluster, monkeypatch):
    add = Mock(side_effect=[RequestError(logins.MLFLOW, 0, "timed out"), None])
    monkeypatch.setattr(logins, "add_mlflow_users", add)
    with pytest.raises(RequestError):
        cluster.users_with(job())
    cluster.users_with(job())
    assert [call.kwargs["are_new"] for call in add.call_args_list] == [True, False]


def test_settled_logins_cost_no_request_and_one_without_a_role_delays_no_other(monkeypatch):
    settled = [replace(ADA, user=f"user-{number}") for number in range(50)]
    asked = []

    def call_mlflow(_, path, **fields):
        asked.append(fields.get("username"))
        users = [{"username": grant.user, "roles": [{"id": 1}]} for grant in settled]
        return {"users": users, "roles": [{"workspace": "vision", "name": "mlops-infra-operator", "id": 1}]}

    monkeypatch.setattr(logins, "call_mlflow", call_mlflow)
    with pytest.raises(RequestError, match="no role for bob"):
        logins.add_mlflow_users([replace(ADA, user="bob", team="speech"), *settled, NEXT])
    assert asked == [None, None, NEXT.user, NEXT.user]
