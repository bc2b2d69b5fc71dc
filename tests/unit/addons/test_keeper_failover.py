"""The keeper's watch over nodes and PostgreSQL: when it acts, and that it never acts on an unknown answer."""

import socket
import time
from contextlib import suppress
from copy import deepcopy
from itertools import count

import pytest

from mlops_infra.addons.ml.programs.keeper import nodes, postgres
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.web import RequestError

SPACE = "cnpg_keeper_space_written 6\n"
FULL = (
    'cnpg_errors_total{errorUserQueries="keeper_space on db ml: ERROR: could not write to file '
    '\\"base/pgsql_tmp/pgsql_tmp91.0\\": No space left on device (SQLSTATE 53100)"} 1\n'
)
REFUSED = 'cnpg_errors_total{errorUserQueries="keeper_space on db ml: too many clients (SQLSTATE 53300)"} 1\n'
STEPS_DOWN = ("DELETE", "pods/postgres-1")


def wal(role, streams_to="", replayed=0):
    return f'cnpg_keeper_wal_replayed{{role="{role}",streams_to="{streams_to}"}} {replayed}\n'


def pod(name, node):
    container = {"ports": [{"name": "web", "containerPort": 80}], "readinessProbe": {"httpGet": {"port": "web"}}}
    return {
        "metadata": {"name": name, "uid": f"uid-{name}", "resourceVersion": "7", "labels": {}, "annotations": {}},
        "spec": {"nodeName": node, "containers": [container]},
        "status": {"phase": "Running", "podIP": name, "conditions": [{"type": "Ready", "status": "True"}]},
    }


class Site(Api):
    """Three instances on three nodes, with a clock. The query for which `fails` is true has no answer."""

    def __init__(self):
        self.now, self.memory, self.writes, self.asked, self.fails = 1000, {}, [], set(), lambda _: False
        self.pods = {f"postgres-{n}": pod(f"postgres-{n}", f"w{n}") for n in (1, 2, 3)}
        self.cluster = {"metadata": {}, "status": dict.fromkeys(("currentPrimary", "targetPrimary"), "postgres-1")}
        self.metrics = dict.fromkeys(self.pods, SPACE + wal("replica"))
        self.metrics["postgres-1"] = SPACE + wal("primary", "postgres-2 postgres-3")
        self.no_kubelet, self.silent, self.jobs, self.claim = set(), set(), [], None

    def run(self, module, seconds):
        for _ in range(seconds // 2):
            self.now += 2
            with suppress(RequestError):
                module.watch(self, {"replicas": 3}, self.memory)
        return self.writes

    def ask(self, what):
        self.asked.add(what)
        if self.fails(what):
            raise RequestError(what, 0, "timed out")

    def call(self, method, path, body=None):
        what = path.partition("?")[0].split("/namespaces/")[1].partition("/")[2]
        if method != "GET":
            return self.write(method, what, body)
        self.ask(what)
        beats = {node: 0 if node in self.no_kubelet else self.now // 10 for node in ("w1", "w2", "w3")}
        leases = [{"metadata": {"name": node}, "spec": {"renewTime": beat}} for node, beat in beats.items()]
        lists = {"pods": list(self.pods.values()), "jobs": self.jobs, "leases": leases}
        answer = {"items": lists[what]} if what in lists else self.cluster if "clusters" in what else self.claim
        return deepcopy(answer)

    def write(self, method, what, body):
        self.writes.append((method, what))
        changed = self.pods.get(what.split("/")[1])
        if method == "DELETE":
            self.jobs = [] if what.startswith("jobs") else self.jobs
            return changed and changed["metadata"].update(deletionTimestamp="now")
        changed["status"] |= body.get("status", {})
        for part in ("labels", "annotations"):
            merged = changed["metadata"][part] | body["metadata"].get(part, {})
            changed["metadata"][part] = {key: value for key, value in merged.items() if value}
        return changed

    def scrape(self, _, url):
        self.ask(name := url.split("/")[2].partition(":")[0])
        return self.metrics[name].encode()

    def connect(self, address, timeout):
        assert address[1] == 80
        if self.pods[address[0]]["spec"]["nodeName"] in self.silent:
            raise TimeoutError
        return socket.socket()

    def stop(self, name, exit_code=1):
        self.metrics[name] = ""
        container = {"ready": False, "state": {"waiting": {}}, "lastState": {"terminated": {"exitCode": exit_code}}}
        self.pods[name]["status"] |= {"conditions": [], "containerStatuses": [container]}

    def fill_the_primary(self):
        self.metrics["postgres-1"] = FULL + wal("primary", "postgres-2 postgres-3")

    def lose_the_third(self):
        self.metrics["postgres-1"] = SPACE + wal("primary", "postgres-2")

    def fail_a_copy(self):
        self.lose_the_third()
        del self.pods["postgres-3"]
        metadata = {"name": "postgres-3-join", "labels": {"cnpg.io/instanceName": "postgres-3"}}
        self.jobs = [{"metadata": metadata, "status": {"conditions": [{"type": "Failed", "status": "True"}]}}]
        self.claim = {"metadata": {"uid": "c", "annotations": {"cnpg.io/pvcStatus": "initializing"}}}

    def marked(self, part, key):
        return [name for name, one in self.pods.items() if key in one["metadata"][part]]

    @property
    def rebuilt(self):
        return self.marked("annotations", postgres.UNRECOVERABLE)

    @property
    def has_deleted(self):
        return bool(self.rebuilt) or any(method == "DELETE" for method, _ in self.writes)


@pytest.fixture
def site(monkeypatch):
    made = Site()
    monkeypatch.setattr(time, "monotonic", lambda: made.now)
    monkeypatch.setattr(postgres, "request", made.scrape)
    monkeypatch.setattr(socket, "create_connection", made.connect)
    return made


@pytest.mark.parametrize("module", [nodes, postgres])
def test_a_healthy_platform_is_left_alone(site, module):
    assert site.run(module, 2000) == []


def test_the_pods_of_a_dead_node_are_marked_once(site):
    site.pods["mlflow"] = pod("mlflow", "w1")
    site.no_kubelet = site.silent = {"w1"}
    assert site.run(nodes, 14) == []
    assert site.run(nodes, 60) == [("PATCH", "pods/postgres-1/status"), ("PATCH", "pods/mlflow/status")]
    assert site.pods["mlflow"]["status"]["conditions"][0]["status"] == "False"


@pytest.mark.parametrize(
    ("no_kubelet", "silent"),
    [("w1", ""), ("", "w1"), ("w1", "w1 w2 w3"), ("w1 w2 w3", "w1")],
    ids=["only the kubelet is down", "the keeper cannot reach one node", "it reaches none", "no lease is renewed"],
)
def test_one_sign_of_death_is_not_enough(site, no_kubelet, silent):
    site.no_kubelet, site.silent = set(no_kubelet.split()), set(silent.split())
    assert site.run(nodes, 100) == []


def test_an_outage_of_the_api_does_not_count_against_a_node(site):
    site.no_kubelet = site.silent = {"w1"}
    site.run(nodes, 4)
    site.fails = lambda _: True
    site.run(nodes, 100)
    site.fails = lambda _: False
    assert site.run(nodes, 10) == []


@pytest.mark.parametrize("fault", [Site.fill_the_primary, lambda site: site.stop("postgres-1", 4)])
def test_a_primary_without_space_steps_down(site, fault):
    fault(site)
    assert site.run(postgres, 4) == []
    assert site.run(postgres, 60) == [STEPS_DOWN]


@pytest.mark.parametrize(
    "obstacle",
    [
        lambda site: site.metrics.update({"postgres-1": REFUSED}),
        lambda site: site.stop("postgres-1"),
        lambda site: site.metrics.update({"postgres-2": FULL + wal("replica")}),
        lambda site: site.metrics.update({"postgres-2": SPACE + wal("primary")}),
        lambda site: site.pods["postgres-2"]["status"].update(conditions=[]),
        lambda site: site.pods.pop("postgres-2"),
        lambda site: site.cluster["status"].update(targetPrimary="pending"),
        lambda site: site.cluster["metadata"].update(annotations={"cnpg.io/fencedInstances": '["postgres-3"]'}),
    ],
)
def test_the_primary_stays_unless_it_is_full_and_both_replicas_can_take_over(site, obstacle):
    site.fill_the_primary()
    obstacle(site)
    site.run(postgres, 2000)
    assert not site.has_deleted


def test_the_last_replica_that_streams_changes_after_the_other_has_left_their_budget(site):
    whole = site.metrics["postgres-1"]
    site.lose_the_third()
    assert site.run(postgres, 60) == [("PATCH", "pods/postgres-3"), ("PATCH", "pods/postgres-2")]
    site.metrics["postgres-1"] = whole
    site.run(postgres, 10)
    assert site.marked("annotations", postgres.MISSING) == []


@pytest.mark.parametrize(("is_stopped", "patience"), [(False, 120), (True, 900)])
def test_a_replica_that_makes_no_progress_is_rebuilt(site, is_stopped, patience):
    site.lose_the_third()
    if is_stopped:
        site.stop("postgres-3")
    site.run(postgres, patience)
    assert (site.marked("labels", postgres.BEHIND), site.rebuilt) == (["postgres-3"], [])
    site.run(postgres, 20)
    assert site.rebuilt == ["postgres-3"]


def test_a_replica_that_streams_again_loses_its_marks(site):
    healthy = dict(site.metrics)
    site.lose_the_third()
    site.run(postgres, 200)
    site.metrics = healthy
    site.run(postgres, 10)
    assert (site.marked("labels", postgres.BEHIND), site.rebuilt) == ([], [])


def test_a_replica_that_catches_up_is_not_rebuilt(site):
    site.lose_the_third()
    for position in range(30):
        site.metrics["postgres-3"] = SPACE + wal("replica", replayed=position)
        site.run(postgres, 60)
    assert site.rebuilt == []


@pytest.mark.parametrize(
    "obstacle",
    [
        lambda site: site.metrics.update({"postgres-1": SPACE + wal("primary")}),
        lambda site: site.metrics.update({"postgres-2": FULL + wal("replica")}),
        lambda site: site.metrics.update({"postgres-3": FULL + wal("replica")}),
        lambda site: site.pods["postgres-1"]["status"].update(conditions=[]),
        lambda site: site.pods.pop("postgres-2"),
        lambda site: site.stop("postgres-3", 4),
        lambda site: (site.stop("postgres-3"), site.no_kubelet.add("w3")),
        lambda site: (site.stop("postgres-3"), site.pods["postgres-3"]["status"].update(phase="Pending")),
        lambda site: site.cluster["metadata"].update(annotations={"cnpg.io/fencedInstances": '["postgres-3"]'}),
    ],
)
def test_no_data_is_deleted_unless_the_others_are_good_and_a_new_copy_would_help(site, obstacle):
    site.lose_the_third()
    obstacle(site)
    site.run(postgres, 2000)
    assert site.rebuilt == []


def test_a_replica_that_the_operator_has_fenced_as_diverged_is_rebuilt(site):
    site.lose_the_third()
    site.stop("postgres-3")
    site.cluster["metadata"]["annotations"] = {"cnpg.io/fencedInstances": '["postgres-3"]'}
    site.cluster["status"]["divergedInstances"] = {"postgres-3": {"parked": True}}
    site.run(postgres, 2000)
    assert site.rebuilt == ["postgres-3"]


def test_the_last_replica_that_streamed_stays_in_the_budget(site):
    site.lose_the_third()
    site.run(postgres, 10)
    site.metrics["postgres-1"] = SPACE + wal("primary")
    site.run(postgres, 10)
    assert site.marked("labels", postgres.BEHIND) == ["postgres-3"]


def test_a_failed_copy_starts_again(site):
    site.fail_a_copy()
    assert site.run(postgres, 60) == [
        ("PATCH", "pods/postgres-2"),
        ("DELETE", "persistentvolumeclaims/postgres-3"),
        ("DELETE", "jobs/postgres-3-join"),
    ]


@pytest.mark.parametrize(
    "obstacle",
    [
        lambda site: site.jobs[0]["status"].clear(),
        lambda site: site.claim["metadata"]["annotations"].update({"cnpg.io/pvcStatus": "ready"}),
    ],
)
def test_a_running_copy_and_a_finished_volume_stay(site, obstacle):
    site.fail_a_copy()
    obstacle(site)
    assert site.run(postgres, 60) == [("PATCH", "pods/postgres-2")]


_ALWAYS = ("clusters/postgres", "pods", "postgres-1", "postgres-2")
_QUERIES = {
    Site.fill_the_primary: (*_ALWAYS, "postgres-3"),
    Site.lose_the_third: (*_ALWAYS, "postgres-3", "leases"),
    Site.fail_a_copy: (*_ALWAYS, "jobs", "persistentvolumeclaims/postgres-3"),
}


@pytest.mark.parametrize(("fault", "query"), [(fault, one) for fault, queries in _QUERIES.items() for one in queries])
def test_nothing_is_deleted_while_any_query_fails(site, fault, query):
    fault(site)
    site.fails = query.__eq__
    site.run(postgres, 2000)
    assert not site.has_deleted
    site.fails = lambda _: False
    site.run(postgres, 200)
    assert site.has_deleted and site.asked == set(_QUERIES[fault])


def test_the_wait_for_a_replica_starts_again_after_an_unknown_answer(site):
    site.lose_the_third()
    rounds = count()
    site.fails = lambda what: what == "postgres-1" and next(rounds) % 15 == 0
    site.run(postgres, 2000)
    assert site.rebuilt == []
