"""The informer, and how much the keeper, the queue and a sweep read with it. The API is a stand-in in memory."""

import json
from base64 import b64encode
from contextlib import contextmanager
from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest

from mlops_infra.addons.ml.programs.keeper import logins, run_logins
from mlops_infra.addons.queue.programs import sidecar
from mlops_infra.kube.guarantees import WORKLOAD
from mlops_infra.kube.objects import Object
from mlops_infra.pod.common import informer
from mlops_infra.pod.common.informer import Informer
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import ID, PARENT
from mlops_infra.pod.contract.run_login import TICKET
from mlops_infra.pod.jobs import sweep

COMPLETE = {"conditions": [{"type": "Complete", "status": "True"}]}


class StandInApi:
    """Objects by kind and name, with lists, pages and watches. `sent` counts the bytes of its answers."""

    namespace = "apps"

    def __init__(self):
        self.objects = {}
        self.events = []
        self.sent = 0
        self.is_away = False

    def put(self, kind, name, labels=(), **fields):
        metadata = {"name": name, "namespace": "apps", "uid": name, "labels": dict(labels)}
        self._note("MODIFIED", kind, {"metadata": metadata, **fields})

    def delete(self, path):
        kind, name = path.split("/")[-2:]
        self._note("DELETED", kind, self.objects[kind, name])
        del self.objects[kind, name]

    def patch(self, path, secret):
        login = b64encode(secret["stringData"]["login"].encode()).decode()
        self.put("secrets", secret["metadata"]["name"], secret["metadata"]["labels"], data={"login": login})

    def call(self, method, path, body=None):
        if method == "POST":
            return self.patch(path, body)
        kind, query = self._parse(path)
        items = [item for (its_kind, _), item in self.objects.items() if its_kind == kind and is_selected(item, query)]
        first = int(query.get("continue", 0))
        end = first + int(query.get("limit", len(items)))
        metadata = {"resourceVersion": f"v{len(self.events)}", "continue": str(end) if end < len(items) else ""}
        return json.loads(self._send({"items": items[first:end], "metadata": metadata}))

    def __call__(self, method, what, **query):
        return self.call(method, f"{what}?{urlencode(query)}")

    def items(self, path, selector=""):
        return self("GET", path, labelSelector=selector)["items"]

    def get(self, path):
        return json.loads(self._send(self.objects.get(tuple(path.split("/")[-2:]))))

    @contextmanager
    def stream(self, path, _timeout):
        kind, query = self._parse(path)
        events = self.events[int(query["resourceVersion"][1:]) :]
        yield [self._send(event) for its_kind, event in events if its_kind == kind]

    def _note(self, change, kind, item):
        item = item | {"metadata": item["metadata"] | {"resourceVersion": f"v{len(self.events) + 1}"}}
        self.objects[kind, item["metadata"]["name"]] = item
        self.events.append((kind, {"type": change, "object": item}))

    def _parse(self, path):
        if self.is_away:
            raise RequestError(path, 0, "no answer")
        url = urlsplit(path)
        return url.path.rpartition("/")[2], dict(parse_qsl(url.query))

    def _send(self, answer):
        text = json.dumps(answer).encode()
        self.sent += len(text)
        return text


def is_selected(item, query):
    key, _, value = query.get("labelSelector", "").partition("=")
    labels = item["metadata"]["labels"]
    return not key or (key in labels and value in ("", labels[key]))


def put_job(api, number, status):
    labels = {TICKET: f"0000000a-{number:04}", ID: f"a{number:04}"}
    api.put("jobs", f"run-{number:04}", labels, spec={"template": {"spec": {"padding": "x" * 8000}}}, status=status)


@pytest.fixture
def api():
    return StandInApi()


@pytest.fixture
def unfinished(api):
    """An informer with the names of the unfinished Jobs, which has listed one."""
    put_job(api, 1, {})
    jobs = Informer(api, "/jobs", lambda job: None if job["status"] else job["metadata"]["name"])
    jobs.advance()
    assert jobs.current() == ["run-0001"]
    return jobs


def test_only_a_change_of_what_is_kept_ends_a_wait(api, unfinished):
    put_job(api, 1, {})
    put_job(api, 2, COMPLETE)
    unfinished.advance()
    assert not unfinished.wait(0)
    put_job(api, 3, {})
    api.delete("jobs/run-0001")
    unfinished.advance()
    assert unfinished.wait(0) and unfinished.current() == ["run-0003"]


def test_a_missed_event_is_made_up_for_by_the_next_list(api, unfinished, monkeypatch):
    del api.objects["jobs", "run-0001"]
    unfinished.advance()
    assert unfinished.current() == ["run-0001"]
    later = informer.time.monotonic() + informer._LISTED_EVERY
    monkeypatch.setattr(informer.time, "monotonic", lambda: later)
    unfinished.advance()
    assert unfinished.wait(0) and unfinished.current() == []


@pytest.mark.parametrize("failure", ["no answer", "too old"])
def test_a_copy_that_is_not_kept_up_to_date_is_no_answer(api, unfinished, monkeypatch, failure):
    api.is_away = failure == "no answer"
    api.events.append(("jobs", {"type": "ERROR", "object": {"message": "too old"}}))
    unfinished.advance()
    with pytest.raises(RequestError, match=failure):
        unfinished.current()
    api.is_away = False
    put_job(api, 2, {})
    monkeypatch.setattr(informer, "_PAGE", 1)
    unfinished.advance()
    assert unfinished.current() == ["run-0001", "run-0002"]


def test_the_queue_reads_the_workload_of_a_pod_if_the_watch_is_late(api):
    api.put("workloads", "late")
    pod = Object({"metadata": {"namespace": "apps", "annotations": {WORKLOAD: "late"}}})
    assert [workload.name for workload in sidecar.with_those_of_pods(api, [], [pod, pod])] == ["late"]


def live_through(api, runs, put, look):
    """Submits all runs, and then ends them one by one, with a look after each change. Returns the bytes for each."""
    look()
    for status in ({}, COMPLETE):
        for number in range(runs):
            put(api, number, status)
            look()
    return api.sent / runs


def bytes_of_the_keeper(runs):
    api = StandInApi()
    grant = b64encode(b"0000000a 9000000000 operator ada+0000000a secret hash GK1 key").decode()
    api.put("secrets", "login-0000000a", {logins.LABEL: "a"}, data={"login": grant})
    settings = {"teams": [], "watchers": ["runs"], "garage": {}}
    memory = {}

    def look():
        run_logins.watch(api, settings, memory)

    sent = live_through(api, runs, put_job, look)
    assert logins.delete_mlflow_user.call_count == runs and not logins.read_run_logins(api)
    logins.delete_mlflow_user.reset_mock()
    return sent


def bytes_of_the_queue(runs):
    api = StandInApi()
    gpus = Mock()
    workloads = Informer(api, "/workloads", sidecar.without_managed_fields)
    pods = Informer(api, "/pods", sidecar.without_managed_fields)

    def put(api, number, status):
        for kind in ("workloads", "pods"):
            api.put(kind, f"run-{number:04}", spec={"padding": "x" * 8000}, status=status)

    sent = live_through(api, runs, put, lambda: sidecar.check_queue(api, gpus, workloads, pods))
    assert len(gpus.watch.call_args.args[1]) == runs
    return sent


def bytes_of_a_sweep(runs):
    api = StandInApi()
    values = [{"n": str(number)} for number in range(runs)]
    order = SimpleNamespace(recipe=SimpleNamespace(sweep=SimpleNamespace(values=values, at_most=runs)))
    job = Mock(id="a0", api=api, every=lambda _: (0 for _ in count()))
    running = sweep.RunningSweep(order, job, Mock(), Mock(when_possible=lambda _: []), Mock())
    under_way = []

    def put(id_, status):
        api.put("jobs", id_, {ID: id_, PARENT: "a0"}, spec={"padding": "x" * 8000}, status=status)

    def start(id_):
        put(id_, {})
        under_way.append(id_)
        running._started.add(id_)

    running._start = start
    running._tell_progress = lambda: put(under_way.pop(), COMPLETE)
    running._start_all(lambda: None)
    assert list(running._codes.values()) == [0] * runs
    return api.sent / runs


@pytest.mark.parametrize("bytes_for_each", [bytes_of_the_keeper, bytes_of_the_queue, bytes_of_a_sweep])
def test_each_of_200_runs_costs_no_more_bytes_from_the_api_than_each_of_10(monkeypatch, bytes_for_each):
    # The clock stands still, and each look follows one watch in place of the informer's thread.
    for module in (informer, run_logins):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: 1, time=lambda: 1))
    monkeypatch.setattr(Informer, "start", lambda _: None)
    monkeypatch.setattr(Informer, "wait", lambda *_: True)
    monkeypatch.setattr(Informer, "current", lambda self, real=Informer.current: self.advance() or real(self))
    monkeypatch.setattr(logins, "add_mlflow_users", Mock())
    monkeypatch.setattr(logins, "delete_mlflow_user", Mock())
    assert bytes_for_each(200) <= 1.05 * bytes_for_each(10)
