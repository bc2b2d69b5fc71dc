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
from mlops_infra.client.runs.runs import ENDPOINT_TAG
from mlops_infra.errors import UnreachableError
from mlops_infra.pod.common import tracking
from mlops_infra.pod.common.tracking import LOG_PART
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import PARENT_TAG
from mlops_infra.pod.contract.order import Result
from mlops_infra.pod.jobs.children import derived_id
from mlops_infra.pod.jobs.schedule import HAS_STARTED, run_id_of

OF_ALL = ("grant", "cards", "queue", "runs", "history", "schedules", "endpoints", "hours?days=30", "storage", "weights")
OF_A_RUN = ("", "/log", "/metrics", "/files", "/logged")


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

    def later(self, seconds=100):
        self._clock.now += seconds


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
    busy.log_in(monkeypatch)

    def ps(*options):
        assert main.run(["ps", "--json", *options]) == 0
        return json.loads(capsys.readouterr().out)

    assert tab.data("runs")["runs"] == [run | {"work": run["command"]} for run in ps()["runs"]]
    assert tab.data("schedules") == ps()["schedules"]
    assert tab.data("queue")["queue"] == ps("--all")["queue"]
    assert tab.data("queue")["teams"] == ps("--all")["teams"]
    assert tab.data("queue")["teams"][1] == {"team": "speech", "guaranteed": 8, "in_use": 0, "waiting_for": 4}
    for shown, listed in zip(tab.data("endpoints"), ps()["endpoints"], strict=True):
        assert listed.items() <= shown.items() and len(shown["versions"]) == len(shown["pods"]) == 2
    trials = tab.data(f"runs/{busy.sweep.identity.id}/trials")
    assert Counter(row["state"] for row in trials) == {"finished": 8, "running": 1, "waiting": 1, "not started": 2}
    assert trials[0]["metrics"]["loss"] == "nan"


@pytest.fixture
def ps_text(busy, monkeypatch, capsys):
    busy.log_in(monkeypatch)

    def read():
        assert main.run(["ps"]) == 0
        return " ".join(capsys.readouterr().out.split())

    return read


def test_a_schedule_has_the_state_of_its_run(busy, tab, ps_text):
    def present():
        tab.later()
        return [tab.data("schedules")[0]["present"][key] for key in ("state", "reason")]

    starter = busy.add_schedule("nightly", "@daily", None)
    assert present() == ["waiting", "its run is not submitted yet"]
    starter["status"] = {}
    assert present() == ["waiting", "it has no pod yet"]
    starter["metadata"]["annotations"][HAS_STARTED] = "true"
    order = busy.add_job(id_=run_id_of(starter), waits="needs 2 CPUs")
    assert present() == ["waiting", "needs 2 CPUs"]
    assert f"{order.identity.id} is waiting none yet sh nightly.sh needs 2 CPUs" in ps_text()
    busy.add_job(id_=run_id_of(starter))
    assert present() == ["running", ""]


@pytest.mark.parametrize("problem", ["It was stopped.", "It was stopped because its GPUs had been idle for 60 min."])
def test_a_scheduled_run_that_was_stopped_has_not_failed(busy, tab, ps_text, problem):
    busy.add_schedule("nightly", "@daily", Result(1, problem))
    assert tab.data("schedules")[0]["last"]["state"] == "stopped" and " stopped, began" in ps_text()


def test_the_run_that_sets_up_a_schedule_says_so(busy, tab):
    busy.add_ended(kind="schedule", name="nightly")
    assert tab.data("history")["runs"][0]["work"] == "set up the schedule nightly"


def test_an_endpoint_names_a_failed_release_until_the_next(busy, tab, ps_text):
    busy.add_endpoint("shop", "models:/shop", 1, 1)
    id_ = busy.add_release("shop", Result(1, "The new version is rejected: it fails.\nIts log"))
    notice = f"the release {id_} has failed. The new version is rejected: it fails."
    assert notice in tab.data("endpoints")[0]["notices"] and notice in ps_text()
    busy.add_release("shop", Result(0), age=5)
    assert "has failed" not in ps_text()


def test_a_run_keeps_its_reason_and_remedy_when_its_job_is_gone(busy, tab):
    identity = busy.add_ended(status="FAILED").identity
    tracking.keep_problem(busy.mlflow, identity.run, "It ran out of memory.", "--memory 64G")
    run = tab.data(f"runs/{identity.id}")
    assert (run["reason"], run["remedy"]) == ("It ran out of memory.", "--memory 64G")


def test_what_was_logged_to_mlflow_is_listed_without_our_own_files(busy, tab):
    order = busy.add_ended()
    commit(busy.mlflow, order.identity.artifacts, {"a": b"saved"})
    busy.store_log(order, b"log")
    busy.mlflow[f"{order.identity.artifacts}/plots/roc.png"] = b""
    busy.mlflow.runs[0]["outputs"] = {"model_outputs": [{"model_id": "m-1"}]}
    tags = [{"key": "mlops.id", "value": order.identity.id}]
    inner = busy.mlflow.post("runs/create", experiment_id="1", run_name="fold", start_time=0, tags=tags)["run"]
    busy.mlflow[f"1/{inner['info']['run_id']}/artifacts/logs"] = b""
    logged = [(entry["name"], entry["kind"], entry["source"]) for entry in tab.data(f"runs/{order.identity.id}/logged")]
    assert logged == [("plots", "folder", ""), ("m-1", "model", ""), ("logs", "file", "fold")]


def test_the_rows_of_storage_add_up_and_each_poll_gets_new_figures(busy, tab):
    storage = tab.data("storage")
    assert sum(size for _, size in storage["shares"]) == storage["artifacts"]
    busy.mlflow.requests.clear()
    tab.later(29)
    tab.data("storage")
    assert busy.mlflow.requests.total() == 1


def test_the_view_of_the_gpus_reads_the_queue_once(busy, tab):
    busy.fill(ended=1)
    for path in ("cards", "queue", "runs"):
        tab.data(path)
    assert busy.kubernetes.requests.count("GET configmaps/mlops-queue") == 1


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


def test_the_search_has_endpoints_and_no_wildcards(busy, tab):
    release = busy.add_ended(kind="release", tags={ENDPOINT_TAG: "shop"}).identity.id
    odd = busy.add_ended("train_it 5% (a)", age=9000).identity.id
    for _ in range(60):
        busy.add_ended("train-it 50 [a]")
    for text, id_ in {"shop": release, "train_it": odd, "%25": odd, "_": odd}.items():
        assert [run["id"] for run in tab.data(f"history?q={text}")["runs"]] == [id_]
    assert [run["id"] for page in pages_of(tab, "q=(a)") for run in page] == [odd]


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


@pytest.mark.parametrize("updates", [1500, 15_000])
@pytest.mark.parametrize("is_live", [True, False])
def test_progress_bars_push_no_lines_out_of_the_log(busy, tab, updates, is_live):
    bar = "".join(f"\r{'█' * 30} {step + 1}/{updates}" for step in range(updates))
    content = "".join(f"epoch {epoch}\n{bar}\n" for epoch in range(3)).encode() + b"done\n"
    order = busy.add_job() if is_live else busy.add_ended()
    if is_live:
        busy.add_pod(order).extend(content)
    else:
        busy.store_log(order, content)
    while "done" not in (log := tab.data(f"runs/{order.identity.id}/log"))["text"]:
        tab.later()
    last = f"{'█' * 30} {updates}/{updates}"
    assert log["text"].split("\n") == ["epoch 0", last, "epoch 1", last, "epoch 2", last, "done"] and not log["is_cut"]


def test_a_long_metric_keeps_its_spikes_and_is_read_once(busy, tab):
    order = busy.add_ended()
    values = [1.0] * 23_000
    values[1001] = 50
    values[1002] = -50
    values[12_345] = sys.float_info.max
    busy.log_metric(order, "loss", values)
    path = f"points?run={order.identity.run}&key=loss&last="
    curve = tab.data(f"{path}1")
    by_step = {step: value for step, _, value in curve["points"]}
    assert {0: 1, 1001: 50, 1002: -50, 12_345: "inf", 22_999: 1}.items() <= by_step.items()
    assert curve["count"] == 23_000 and 400 < len(by_step) < 1000
    busy.log_metric(order, "loss", [*values, 7])
    busy.mlflow.requests.clear()
    points = tab.data(f"{path}2")["points"]
    assert {50, 7} < {value for *_, value in points} and busy.mlflow.requests.total() == 1


def test_infinity_is_not_a_large_number(busy, tab):
    sweep = busy.add_sweep().identity.id
    trial = busy.add_ended(id_=derived_id(sweep, 11), tags={PARENT_TAG: sweep})
    busy.log_metric(trial, "loss", [-sys.float_info.max])
    assert tab.data(f"runs/{sweep}/trials")[11]["metrics"] == {"loss": "-inf"}
    assert tab.data(f"runs/{trial.identity.id}/metrics")["metrics"][0]["last"][2] == "-inf"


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
        assert how in answer.json()["error"]["brief"]


def test_an_operator_stops_a_sweep_with_its_runs_and_a_viewer_nothing(busy, tab):
    id_ = busy.add_sweep().identity.id
    busy.role = "viewer"
    assert not tab.data("grant")["can_stop"]
    assert "does not allow" in tab.error(f"runs/{id_}/stop", "POST") and tab.data("runs")["runs"]
    busy.role = "operator"
    assert [run["state"] for run in tab.data(f"runs/{id_}/stop", "POST")] == ["stopped"] * 3
    assert tab.data("runs") == {"runs": [], "in_sweeps": [], "failed_releases": []}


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
    variables = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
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
