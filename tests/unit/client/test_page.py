"""The server of `mlops ui`: whom it answers, what it reads for that, and how it starts and ends."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from threading import Event
from urllib.parse import unquote, urlsplit

import httpx
import pytest
from busy_platform import MARKUP, TOKEN, BusyPlatform
from stand_in_store import AWAY
from stored_runs import commit

from mlops_infra.client import main
from mlops_infra.client.page import files, log_tail, parts, reads
from mlops_infra.client.page.assets import STATIC, static_files
from mlops_infra.errors import UnreachableError
from mlops_infra.pod.common.tracking import LOG_PART
from mlops_infra.pod.common.web import RequestError

OF_ALL = ("grant", "cards", "queue", "runs", "history", "schedules", "endpoints", "hours?days=30", "storage")
OF_A_RUN = ("", "/log", "/metrics", "/files")


class Clock:
    """Stands in for the module `time`, so that a result stays fresh until a test says otherwise."""

    now = 1000.0

    def time(self):
        return self.now


class Tab:
    def __init__(self, client, clock):
        self.client = client
        self._clock = clock

    def answer(self, path, method="GET"):
        return self.client.request(method, f"/api/{path}", headers={"Authorization": f"Bearer {TOKEN}"})

    def data(self, path, method="GET"):
        answer = self.answer(path, method).json()
        assert answer["error"] is None
        return answer["data"]

    def error(self, path, method="GET"):
        return self.answer(path, method).json()["error"]["brief"]

    def later(self):
        self._clock.now += 100


@pytest.fixture
def busy():
    return BusyPlatform()


@pytest.fixture
def tab(busy, monkeypatch):
    clock = Clock()
    monkeypatch.setattr(reads, "time", clock)
    monkeypatch.setattr(parts, "PATIENCE", 60)
    with busy.served() as url, httpx.Client(base_url=url.partition("/#")[0], trust_env=False, verify=False) as client:
        yield Tab(client, clock)


def every_part(busy):
    of_run = (f"runs/{busy.training.identity.id}{part}" for part in OF_A_RUN)
    points = f"points?run={busy.training.identity.run}&key=loss"
    return [*OF_ALL, *of_run, points, f"runs/{busy.sweep.identity.id}/trials"]


def test_only_its_own_page_with_the_token_gets_data(busy, tab):
    busy.fill(ended=1)
    own = str(tab.client.base_url)
    token = {"Authorization": f"Bearer {TOKEN}"}
    refused = [
        ({}, 401),
        ({"Authorization": "Bearer other"}, 401),
        ({"Authorization": b"Bearer \xff"}, 401),
        ({"Cookie": f"token={TOKEN}"}, 401),
        (token | {"Host": "site.example"}, 403),
        (token | {"Host": "127.0.0.1.site.example"}, 403),
        (token | {"Origin": "https://site.example"}, 403),
        (token | {"Origin": "http://127.0.0.1:1"}, 403),
        (token | {"Origin": "null"}, 403),
    ]
    stop = f"runs/{busy.training.identity.id}/stop"
    for headers, status in refused:
        assert tab.client.get("/api/runs", params={"token": TOKEN}, headers=headers).status_code == status
        assert tab.client.post(f"/api/{stop}", headers=headers).status_code == status
    assert {tab.client.get(f"/api/{path}").status_code for path in every_part(busy)} == {401}
    assert tab.client.get("/", headers={"Host": "site.example"}).status_code == 403
    assert tab.answer(stop).status_code == 405
    assert not busy.kubernetes.requests
    assert tab.client.get("/api/runs", headers=token | {"Origin": own}).json()["data"]["runs"]
    assert tab.client.get("/api/runs", headers=token | {"Host": "localhost:9000"}).status_code == 200


def test_the_browser_may_run_only_our_scripts_and_those_write_no_markup(tab):
    for name, content in static_files().items():
        answer = tab.client.get(f"/{name.removesuffix('index.html')}")
        assert answer.content == content and answer.headers["X-Content-Type-Options"] == "nosniff"
        policy = answer.headers["Content-Security-Policy"]
        assert "default-src 'none'" in policy and "trusted-types 'none'" in policy and "unsafe" not in policy
        assert not re.search(r"innerHTML|outerHTML|insertAdjacentHTML|https?://(?!www.w3.org/2000/svg)", answer.text)
    assert static_files().keys() == {path.name for path in STATIC.iterdir()}


def test_it_has_the_runs_and_the_queue_of_ps(busy, tab, monkeypatch, capsys):
    busy.fill(ended=1)
    monkeypatch.setattr("mlops_infra.client.base.login.current", lambda: busy.session.login)
    monkeypatch.setattr("mlops_infra.client.base.session.Session", lambda _: busy.session)

    def ps(*options):
        assert main.run(["ps", "--json", *options]) == 0
        return json.loads(capsys.readouterr().out)

    assert tab.data("runs")["runs"] == ps()["runs"]
    assert tab.data("schedules") == ps()["schedules"]
    assert tab.data("queue")["queue"] == ps("--all")["queue"]
    for shown, listed in zip(tab.data("endpoints"), ps()["endpoints"], strict=True):
        assert listed.items() <= shown.items() and len(shown["versions"]) == len(shown["pods"]) == 2
    trials = tab.data(f"runs/{busy.sweep.identity.id}/trials")
    assert Counter(row["state"] for row in trials) == {"finished": 8, "running": 1, "waiting": 1, "not started": 2}
    assert trials[0]["metrics"]["loss"] == "nan"


def test_a_queue_that_has_fallen_silent_is_noticed(busy, tab):
    assert tab.data("queue")["silent_since"] is None
    busy.board["time"] = 5
    tab.later()
    assert tab.data("queue")["silent_since"] == 5


def test_all_tabs_share_one_read(busy, tab):
    busy.fill(ended=1)
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(tab.data, ["runs", "queue", "history"] * 8))
    assert busy.kubernetes.requests.count("GET jobs") == 1
    for path in every_part(busy):
        tab.data(path)
    before = (len(busy.kubernetes.requests), busy.mlflow.requests.total())
    for path in every_part(busy):
        tab.data(path)
    assert (len(busy.kubernetes.requests), busy.mlflow.requests.total()) == before
    tab.later()
    busy.kubernetes.requests.clear()
    tab.data("runs")
    assert busy.kubernetes.requests.count("GET jobs") == 1


def pages_of(tab, query=""):
    page = tab.data(f"history?{query}")
    yield page["runs"]
    while page["older"]:
        page = tab.data(f"history?{query}&cursor={page['older']}")
        yield page["runs"]


def test_each_run_is_on_one_page_also_with_equal_times_and_new_runs(busy, tab):
    ids = [busy.add_ended().identity.id for _ in range(170)]
    for number, run in enumerate(busy.mlflow.runs):
        run["info"]["start_time"] = max(number, 120)
    busy.mlflow.requests.clear()
    pages = pages_of(tab)
    first = next(pages)
    assert busy.mlflow.requests.total() == 2
    busy.add_ended()
    listed = [first, *pages]
    assert list(map(len, listed)) == [50, 50, 50, 20]
    assert sorted(run["id"] for page in listed for run in page) == sorted(ids)
    assert "not a page" in tab.error("history?cursor=1 or 1")


def test_the_search_has_names_people_commands_and_ids(busy, tab):
    for number in range(1, 41):
        busy.add_ended("python Bert.py", age=number * 100)
        busy.add_ended(person="robert", age=number * 70)
        busy.add_ended("python bert.py", name="bert", age=number * 50)
    other = busy.add_ended("echo 'it is' \\ 100%").identity.id
    found = [run for page in pages_of(tab, "q=bert") for run in page]
    assert len({run["id"] for run in found}) == len(found) == 120
    assert found == sorted(found, key=lambda run: run["submitted"], reverse=True)
    for text in (other[:6], "'it is' \\ 100%25"):
        assert [run["id"] for run in tab.data(f"history?q={text}")["runs"]] == [other]


def test_a_run_without_a_known_job_is_not_called_stopped(busy, tab):
    busy.add_ended(status="RUNNING", age=1)
    busy.add_ended(status="RUNNING")
    busy.add_ended(tags={"mlops.gpus": "many"})
    assert [run["state"] for run in tab.data("history")["runs"]] == ["unknown"]


def test_of_a_huge_log_only_the_last_parts_are_read(busy, tab):
    order = busy.add_ended()
    folder = f"{order.identity.artifacts}/logs/2026-01-01T000000Z-run-0-abcde"
    without_a_line_end = b"x" * LOG_PART
    busy.mlflow.update({f"{folder}/{number:06}.log": without_a_line_end for number in range(1024)})
    busy.mlflow[f"{folder}/001024.log"] = b"\n 10%\r100%\r\n\x1b[31mred\x1b[0m \xff\n"
    log = tab.data(f"runs/{order.identity.id}/log")
    assert log["text"] == "100%\nred \ufffd" and log["is_cut"] and log["size"] > 2**30
    tab.later()
    assert tab.data(f"runs/{order.identity.id}/log") == log
    assert busy.mlflow.requests["GET"] == 2


def test_the_log_is_that_of_rank_0_in_the_last_attempt_unless_one_is_chosen(busy, tab):
    order = busy.add_ended()
    names = ["1-run-0-a", "2-run-0-b", "2-run-1-c"]
    for name in names:
        busy.store_log(order, f"{name}\n".encode() * 2000, name)
    path = f"runs/{order.identity.id}/log?name="
    for chosen, expected in {"": names[1], names[2]: names[2], "../../other": names[1]}.items():
        assert Counter(tab.data(path + chosen)["text"].split("\n")) == {expected: log_tail.MOST_LINES}


@pytest.mark.parametrize("has_mlflow", [True, False])
def test_a_live_log_has_each_byte_once(busy, tab, has_mlflow):
    order = busy.add_job()
    busy.add_pod(order, b"stored\n").extend(b"only in the pod\n")
    if not has_mlflow:
        busy.mlflow.fail(AWAY)
    while "pod" not in (log := tab.data(f"runs/{order.identity.id}/log"))["text"]:
        tab.later()
    assert log["text"] == "stored\nonly in the pod" and log["is_live"]


def test_a_file_is_downloaded_once_for_each_ticket_and_never_shown(busy, tab, monkeypatch):
    order = busy.add_ended()
    commit(busy.mlflow, order.identity.artifacts, {"a": b"before", 'plots/"ü".html': MARKUP.encode(), "link": "a"})
    asked = f"runs/{order.identity.id}/ticket?path="
    link = "/download/" + tab.data(f'{asked}plots/"ü".html', "POST")
    answer = tab.client.get(link)
    assert answer.text == MARKUP and answer.headers["Content-Type"] == "application/octet-stream"
    assert answer.headers["Content-Disposition"] == "attachment; filename*=UTF-8''%22%C3%BC%22.html"
    assert tab.client.get(link).status_code == 404
    for path in ("../mlops.json", "link", "plots", ""):
        assert "has no saved file" in tab.error(asked + path, "POST")
    monkeypatch.setattr(files, "TICKET_SECONDS", -1)
    assert tab.client.get("/download/" + tab.data(f"{asked}a", "POST")).status_code == 404


def test_a_damaged_file_does_not_arrive_as_a_whole_one(busy, tab):
    order = busy.add_ended()
    commit(busy.mlflow, order.identity.artifacts, {"a": b"content"})
    busy.mlflow[next(path for path in busy.mlflow if "/packs-" in path)] = b"damaged"
    with pytest.raises(httpx.RemoteProtocolError):
        tab.client.get("/download/" + tab.data(f"runs/{order.identity.id}/ticket?path=a", "POST"))


def test_a_part_fails_by_itself_and_keeps_its_last_data_only_in_an_outage(busy, tab):
    busy.fill(ended=1)
    earlier = tab.data("history")
    busy.mlflow.fail(AWAY)
    tab.later()
    answer = tab.answer("history").json()
    assert answer["data"] == earlier and "MLflow" in answer["error"]["brief"]
    assert tab.answer("storage").json()["data"] is None
    assert tab.data("runs")["runs"] and tab.data("cards")["cards"] and tab.data("hours?days=1")["hours"]
    busy.mlflow.fail(RequestError("", 401, "not authenticated"))
    tab.later()
    assert tab.answer("history").json()["data"] is None


def test_ended_runs_are_listed_without_the_api(busy, tab):
    def unreachable(*_):
        raise UnreachableError("The Kubernetes API does not answer")

    busy.add_ended()
    busy.kubernetes.before = unreachable
    history = tab.answer("history", "GET").json()
    assert len(history["data"]["runs"]) == 1 and "does not answer" in history["error"]["brief"]
    assert "does not answer" in tab.error("runs")


def test_a_read_that_hangs_is_late_and_is_not_repeated(busy, tab, monkeypatch):
    monkeypatch.setattr(parts, "PATIENCE", 0.01)
    answered = Event()
    busy.mlflow.before = lambda *_: answered.wait()
    for _ in range(3):
        answer = tab.answer("storage").json()
        assert answer["is_late"] and answer["data"] is None
        tab.later()
    answered.set()
    assert busy.mlflow.requests.total() == 1


def test_a_bug_is_reported_once(busy, tab, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    busy.mlflow.fail(KeyError(str(tmp_path)))
    for _ in range(3):
        assert "itself failed" in tab.error("storage")
        tab.later()
    assert len(list(tmp_path.rglob("crash-*"))) == 1


@pytest.mark.parametrize("how", ["revoked", "expired"])
def test_a_grant_that_has_ended_gets_nothing_that_was_read_before(busy, tab, how):
    busy.fill(ended=1)
    for path in every_part(busy):
        tab.data(path)
    if how == "revoked":
        busy.role = "revoked"
    else:
        busy.session.login = replace(busy.session.login, expires="2020-01-01T00:00:00+00:00")
    tab.later()
    for path in every_part(busy):
        answer = tab.answer(path)
        assert answer.status_code == 403 and answer.json().keys() == {"error"} and "mlops login" in answer.text


def test_an_operator_stops_a_sweep_with_its_runs_and_a_viewer_nothing(busy, tab):
    id_ = busy.add_sweep().identity.id
    busy.role = "viewer"
    assert not tab.data("grant")["can_stop"]
    assert "does not allow" in tab.error(f"runs/{id_}/stop", "POST") and tab.data("runs")["runs"]
    busy.role = "operator"
    assert [run["state"] for run in tab.data(f"runs/{id_}/stop", "POST")] == ["stopped"] * 3
    assert tab.data("runs") == {"runs": [], "in_sweeps": []}


def test_bad_requests_are_explained(tab):
    assert "not the id of a run" in tab.error("runs/a,b/stop", "POST")
    assert "No run of `mlops` was found" in tab.error("runs/abcdef12/log")
    assert "between 1 and 400" in tab.error("hours?days=0")


ON_STAND_INS = """
import sys, webbrowser
from busy_platform import BusyPlatform
from mlops_infra.client import api, main
session = BusyPlatform().session
api.current = lambda: session.login
api.Session = lambda _: session
webbrowser.open = lambda address: print(address, flush=True)
main.main()
"""


@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGTERM])
def test_the_browser_gets_the_token_through_a_private_file_and_a_signal_ends_it_all(tmp_path, ending):
    (tmp_path / "login").mkdir()
    words = ["env", "--default-signal=INT", sys.executable, "-c", ON_STAND_INS, "ui"]
    variables = os.environ | {"PYTHONPATH": str(Path(__file__).parent)}
    with subprocess.Popen(words, env=variables, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            url = process.stdout.readline().strip()
            file = Path(unquote(urlsplit(process.stdout.readline().strip()).path))
            assert url in file.read_text() and file.stat().st_mode & 0o077 == file.parent.stat().st_mode & 0o077 == 0
            address, token = url.split("#token=")
            headers = {"Authorization": f"Bearer {token}"}
            assert httpx.get(f"{address}api/grant", headers=headers, trust_env=False).json()["data"]["person"] == "ada"
        finally:
            process.send_signal(ending)
        assert len(process.stderr.readlines()) == 1
    assert process.returncode == 130 and not file.parent.exists()


def test_a_port_in_use_is_named(client, capsys):
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        assert main.run(["ui", f"--port={port}"]) == 1
    assert f"The port {port} is in use" in capsys.readouterr().err


def test_other_commands_do_not_load_the_server():
    program = "import sys, mlops_infra.client.main, mlops_infra.client.api; print(*sys.modules)"
    assert not {"starlette", "uvicorn"} & set(
        subprocess.check_output([sys.executable, "-c", program], text=True).split()
    )
