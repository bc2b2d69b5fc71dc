"""The secrets and the webhooks of a team, on the stand-in platform. The webhook is a real server on the loopback."""

import io
import json
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from types import SimpleNamespace

import pytest
from test_launching import NIGHTLY, PLAIN, end_runs_one_by_one, next_starter, run_starter, scheduled

from mlops_infra.client import main
from mlops_infra.client.api import EndpointOptions, Options
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.endpoints import ENDPOINT
from mlops_infra.pod.contract.jobs import ID
from mlops_infra.pod.contract.names import RESULT
from mlops_infra.pod.contract.order import Result
from mlops_infra.pod.contract.team_values import NOTIFIER, WEBHOOKS, values_in
from mlops_infra.pod.jobs.objects import manifest
from mlops_infra.pod.jobs.variables import texts_of
from mlops_infra.pod.notifier import DOWN_AFTER, Notifier
from mlops_infra.pod.serving.probation import Probation

WITH_TOKEN = replace(NIGHTLY, secrets=["TOKEN"])


@pytest.fixture(autouse=True)
def _platform_with_schedules(platform, monkeypatch):
    monkeypatch.delenv("TOKEN", raising=False)
    monkeypatch.setattr("mlops_infra.pod.starter._PAUSE", 0)
    for module in ("children", "schedule"):
        monkeypatch.setattr(f"mlops_infra.pod.jobs.{module}.site_settings", lambda: platform.session().settings)
    login = manifest("Secret", "mlops-schedules", stringData={"MLFLOW_TRACKING_USERNAME": "schedules"})
    platform.kubernetes("POST", "secrets", login)


def token_of(platform, id_):
    return texts_of(platform.kubernetes[f"secrets/run-{id_}"])["TOKEN"]


def tonight(platform, client, number):
    end_runs_one_by_one(platform)
    run_starter(platform, next_starter(platform, number))
    platform.kubernetes.before = lambda *_: None
    return client.get_schedule("nightly").last


def test_a_run_takes_the_teams_secret_unless_the_shell_has_one(platform, client, monkeypatch):
    options = replace(PLAIN, secrets=["TOKEN"])
    with pytest.raises(UsageError, match="nor for the team"):
        client.run(["true"], options)
    client.set_secret("TOKEN", "of the team")
    assert token_of(platform, client.run(["true"], options).id) == "of the team"
    monkeypatch.setenv("TOKEN", "of the shell")
    assert token_of(platform, client.run(["true"], options).id) == "of the shell"


@pytest.mark.parametrize(("shell", "second_night"), [(None, "new"), ("old", "new"), ("own", "own")])
def test_a_schedule_gets_a_changed_value_unless_it_has_its_own(platform, client, monkeypatch, shell, second_night):
    client.set_secret("TOKEN", "old")
    if shell:
        monkeypatch.setenv("TOKEN", shell)
    scheduled(platform, client, options=WITH_TOKEN)
    client.set_secret("TOKEN", "new")
    assert ("at its next start" in client.said[-1]) == (second_night == "new")
    assert token_of(platform, tonight(platform, client, 1).id) == second_night


def test_a_secret_that_a_schedule_needs_goes_only_on_request(platform, client):
    client.set_secret("TOKEN", "old")
    scheduled(platform, client, options=WITH_TOKEN)
    with pytest.raises(InfraError, match="nightly would fail"):
        client.remove_secret("TOKEN")
    client.remove_secret("TOKEN", in_use=True)
    assert tonight(platform, client, 1).reason == "The team's secret TOKEN was removed."


def test_an_endpoint_is_named_and_gets_the_value_with_keep(platform, client):
    client.set_secret("TOKEN", "old")
    shop = EndpointOptions(name="shop", port=8000, replicas=1)
    assert platform.run_pod(client.serve(["server"], shop, Options(image="debian", secrets=["TOKEN"]))) == 0
    client.set_secret("TOKEN", "new")
    assert "mlops serve --name shop --keep --secret TOKEN -- server" in client.said[-1]
    release = client.serve(["server"], EndpointOptions(name="shop", keep=True))
    assert texts_of(platform.kubernetes[f"secrets/version-{release.id}"])["TOKEN"] == "new"


@pytest.mark.parametrize(
    ("piped", "value"),
    [
        (b"s3cr3t\n", "s3cr3t"),
        (b"\ts3cr3t \r\n \r\n", "s3cr3t"),
        (b"s3cr3t ", "s3cr3t"),
        ("s3cr3t\r\n".encode("utf-16"), "s3cr3t"),
        (b"s3cr3t\nkey\n", "s3cr3t\nkey\n"),
    ],
)
def test_a_piped_value_is_stored_and_never_shown(platform, client, monkeypatch, capsys, piped, value):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(piped)))
    assert main.run(["secret", "set", "TOKEN"]) == 0
    for words in (["TOKEN", "s3cr3t"], ["TOKEN=s3cr3t"], ["TOKEN", "--s3cr3t"], ["TOKEN"]):
        assert main.run(["secret", "set", *words]) == 64
    assert main.run(["secret", "--json"]) == 0
    assert "s3cr3t" not in "".join(capsys.readouterr())
    assert values_in(platform.kubernetes["secrets/mlops-stored-secrets"])["TOKEN"].value == value


def test_a_large_secret_is_refused_for_its_size(client, monkeypatch, capsys):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(("a" + "é" * 2**20).encode())))
    assert main.run(["secret", "set", "TOKEN"]) == 64
    assert "The value of TOKEN has more than 127" in capsys.readouterr().err


def test_secrets_that_are_too_large_together_name_the_largest(client, monkeypatch):
    client.set_secret("SMALL", "x")
    client.set_secret("LARGE", "x" * 2**16)
    send = client.session.api

    def refuse_changes(method, *more):
        if method == "PATCH":
            refusal = 'Secret "mlops-stored-secrets" is invalid: data: Too long: may not be more than 1048576 bytes'
            raise InfraError("The platform rejected the request", details=refusal)
        return send(method, *more)

    monkeypatch.setattr(client.session, "api", refuse_changes)
    with pytest.raises(UsageError, match="at most 1 MiB together") as raised:
        client.set_secret("THIRD", "x")
    assert raised.value.details.startswith("The largest are LARGE (64")


@pytest.fixture
def receiver():
    state = SimpleNamespace(status=200, got=[])

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if state.status == 200:
                state.got.append((self.headers["Mlops-Event"].partition("/")[0], body["text"]))
            self.send_response(state.status)
            self.send_header("Location", "/elsewhere")
            self.end_headers()

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        state.url = f"http://127.0.0.1:{server.server_port}/t0k3n"
        yield state
        server.shutdown()


@pytest.fixture
def look(platform, client, receiver, monkeypatch):
    """Lets the pod that the Deployment asks for look once, some seconds later. `new` makes it another pod."""
    pod = SimpleNamespace(notifier=None, now=0)

    def run(seconds=100, new=False):
        if new or not pod.notifier:
            urls = {name: one.value for name, one in values_in(platform.kubernetes[f"secrets/{WEBHOOKS}"]).items()}
            pod.notifier = Notifier(platform.kubernetes, "1", urls)
        pod.now += seconds
        before = len(receiver.got)
        pod.notifier.look(pod.now)
        return [kind for kind, _ in receiver.got[before:]]

    monkeypatch.setattr("mlops_infra.client.team.webhooks.attempts", lambda *_: (run(new=True) for _ in range(2)))
    return run


def test_a_schedule_says_if_no_member_is_told(platform, client, receiver, look):
    scheduled(platform, client)
    assert any("mlops webhook set" in notice for notice in client.said)
    client.set_webhook("chat", receiver.url)
    client.said.clear()
    scheduled(platform, client)
    assert not any("webhook" in notice for notice in client.said)


@pytest.mark.parametrize("status", [302, 404])
def test_a_failed_test_says_why_without_the_url(client, receiver, look, status):
    receiver.status = status
    with pytest.raises(InfraError, match=f"127.0.0.1: HTTP {status}") as raised:
        client.set_webhook("chat", receiver.url)
    assert "t0k3n" not in f"{raised.value} {client.webhooks()}"


def test_each_failed_night_is_told_once_also_after_an_outage_and_by_another_pod(platform, client, receiver, look):
    scheduled(platform, client, 3)
    tonight(platform, client, 1)
    client.set_webhook("chat", receiver.url)
    assert [kind for kind, _ in receiver.got] == ["test"] and look() == []
    last = tonight(platform, client, 2)
    receiver.status = 500
    assert look() == [] and "500" in client.webhooks()[0].problem
    receiver.status = 200
    assert look() == ["schedule-failed"] and f"mlops logs {last.id}" in receiver.got[-1][1]
    assert look(new=True) == []


def test_a_starter_that_could_not_report_is_told_and_a_stopped_run_is_not(platform, client, receiver, look):
    scheduled(platform, client)
    client.set_webhook("chat", receiver.url)
    stopped, lost = (platform.kubernetes[f"jobs/{next_starter(platform, n)['metadata']['name']}"] for n in (1, 2))
    stopped["metadata"]["annotations"][RESULT] = Result(1, "It was stopped.").to_json()
    lost["status"]["conditions"] = [{"type": "FailureTarget", "status": "True", "reason": "DeadlineExceeded"}]
    assert look() == ["schedule-failed"] and "124" in receiver.got[-1][1]


def test_the_events_of_an_endpoint(platform, client, receiver, look):
    client.set_webhook("chat", receiver.url)
    shop = EndpointOptions(name="shop", port=8000, replicas=1)
    release = client.serve(["server"], shop, Options(image="debian"))
    assert platform.run_pod(release) == 0
    assert look() == []
    rejected = manifest("Job", "release-a", {ID: "a", ENDPOINT: "shop"})
    rejected["metadata"]["annotations"] = {RESULT: Result(1, "Its log has postgres://ada:s3cr3t@db").to_json()}
    platform.kubernetes("POST", "jobs", rejected)
    assert look() == ["release-rejected"] and "s3cr3t" not in receiver.got[-1][1]
    probation = Probation(version="b", against="c", last_passed="c", until=0, state="rolled back", why="<!channel> `")
    platform.kubernetes("PATCH", "deployments/serve-shop", [probation.noting()])
    assert look() == ["rolled-back"] and "`&lt;!channel&gt; '`" in receiver.got[-1][1]
    variables = platform.kubernetes["deployments/serve-shop"]["spec"]["template"]["spec"]["containers"][0]["env"]
    variables.append({"name": "CRASH"})
    assert [look(), look(DOWN_AFTER), look(new=True), look(DOWN_AFTER)] == [[], ["endpoint-down"], [], []]
    variables.pop()
    assert [look(), look()] == [["endpoint-up"], []]


def test_a_failed_listing_forgets_nothing(platform, client, receiver, look):
    scheduled(platform, client, 3)
    client.set_webhook("chat", receiver.url)
    tonight(platform, client, 1)
    assert look() == ["schedule-failed"]

    def refuse(*_):
        raise RequestError("", 0, "connection refused")

    platform.kubernetes.before = refuse
    with pytest.raises(RequestError):
        look(new=True)
    platform.kubernetes.before = lambda *_: None
    assert look() == []


def test_the_last_webhook_takes_its_pod_with_it(platform, client, receiver, look):
    client.set_webhook("chat", receiver.url)
    client.remove_webhook("chat")
    assert f"deployments/{NOTIFIER}" not in platform.kubernetes and not client.webhooks()
