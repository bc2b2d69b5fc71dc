"""Endpoints that sleep: the real waker and the real HAProxy of the router, over a Kubernetes in memory."""

import base64
import json
import socket
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest
from stand_in_platform import StandInKubernetes

from local_replica import free_port, local_gateway, running_haproxy, until
from mlops_infra.client.api import EndpointOptions, Options
from mlops_infra.client.serving import router_config
from mlops_infra.pod.contract.endpoints import SERVES, WATCHES
from mlops_infra.pod.contract.sleep import ROUTER, sleep_state, waking_of
from mlops_infra.pod.jobs.objects import manifest
from mlops_infra.pod.router import Router
from mlops_infra.pod.routing.situation import Situation
from mlops_infra.pod.routing.waker import PATIENCE, SHORTEST_TURN, Waker
from mlops_infra.pod.serving.counts import Counts

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="HAProxy is built for Linux")
GPU = "nvidia.com/gpu"
SLEEPY = {"port": 8000, "replicas": 1, "sleep_after": "15m"}


class Team(StandInKubernetes):
    """A namespace whose replicas start and end only in `settle`."""

    def __init__(self, client):
        super().__init__()
        self.client = client
        self.idle = {}
        self.keys = {"all-models": {"KEY": b"team"}}
        self.released = set()
        self.now = 1000.0
        self.waker = self.new_waker()

    def new_waker(self):
        return Waker(self, lambda pod: self.idle.get(pod["metadata"]["labels"]["mlops/endpoint"], 1), print)

    def _answer(self, method, name, body):
        answer = super()._answer(method, name, body)
        if method == "PATCH" and name.startswith("deployments/"):
            answer["metadata"]["generation"] = self[name]["metadata"]["generation"] = (
                answer["metadata"]["generation"] + 1
            )
        return answer

    def _control(self, name):
        self[name]["metadata"].setdefault("generation", 1)

    def guarantee(self, gpus):
        self("POST", "resourcequotas", manifest("Q", "guaranteed-gpus", spec={"hard": {f"requests.{GPU}": str(gpus)}}))
        self.publish()

    def publish(self, *borrowers):
        queue = [{"job": job, "state": "borrowed"} for job in borrowers]
        self["configmaps/mlops-queue"] = manifest("ConfigMap", "q", data={"json": json.dumps({"queue": queue})})

    def serve(self, name, *, is_asleep=False, model="", **options):
        endpoint = EndpointOptions(name=name, **SLEEPY | options)
        rollout = self.client.prepare_version(["server"], endpoint, Options(image="debian", gpus=1), resume="").plan()
        deployment = rollout.serving["deployments"]
        deployment["spec"]["replicas"] = int(not is_asleep)
        if model:
            deployment["spec"]["template"]["metadata"]["annotations"][SERVES] = f"hf://{model}"
            command = deployment["spec"]["template"]["spec"]["containers"][2]["command"]
            command[-1] = json.dumps(json.loads(command[-1]) | {"model_name": model})
        for kind, resource in rollout.serving.items():
            self("POST", kind, resource)
        self.keys[name] = {"KEY": f"of-{name}".encode()}
        self.settle()

    def train(self, job):
        labels = {"kueue.x-k8s.io/podset": "main", "batch.kubernetes.io/controller-uid": job}
        spec = {"containers": [{"resources": {"limits": {GPU: "1"}}}]}
        self("POST", "pods", manifest("Pod", job, labels, spec=spec))

    def of_kind(self, kind):
        return {name.partition("/")[2]: deepcopy(one) for name, one in list(self.items()) if name.startswith(kind)}

    def settle(self):
        for name, deployment in self.of_kind("deployments/").items():
            replicas = deployment["spec"]["replicas"]
            status = dict.fromkeys(("replicas", "updatedReplicas", "availableReplicas"), replicas)
            self[f"deployments/{name}"]["status"] = status | {
                "observedGeneration": deployment["metadata"]["generation"]
            }
            self.pop(f"pods/{name}", None)
            if replicas:
                pod = deployment["spec"]["template"]
                pod["spec"]["nodeName"] = "gpu-1"
                pod["status"] = {"podIP": "127.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]}
                self[f"pods/{name}"] = pod

    def situation(self):
        objects = (self.of_kind(f"{kind}/") for kind in ("deployments", "services", "ingresses"))
        return Situation(*objects, list(self.of_kind("pods/").values()), deepcopy(self.keys), frozenset(self.released))

    def look(self, *wanted, later=1, settles=True):
        self.now += later
        self.waker.look(self.situation(), wanted, self.now)
        if settles:
            self.settle()
            self.waker.look(self.situation(), wanted, self.now)
            self.settle()
        return {name[6:]: sleep_state(one) for name, one in self.of_kind("deployments/").items()}

    def reason(self, name):
        return waking_of(self[f"deployments/serve-{name}"]).reason


@pytest.fixture
def team(client):
    return Team(client)


def test_an_idle_endpoint_sleeps_and_wakes_on_its_node(team):
    team.serve("chat")
    team.look()
    team.idle["chat"] = 899
    assert team.look(later=899) == {"chat": "awake"}
    team.idle["chat"] = 900
    assert team.look() == {"chat": "asleep"} and team["services/serve-chat"]["spec"]["selector"] == {WATCHES: "ROUTER"}
    assert "gpu-1" in json.dumps(team["deployments/serve-chat"]["spec"]["template"]["spec"]["affinity"])
    assert team.look("chat") == {"chat": "awake"} and WATCHES not in team["services/serve-chat"]["spec"]["selector"]


@pytest.mark.parametrize("use", ["an open request", "a release", "a new router"])
def test_an_endpoint_in_use_stays_awake(team, use):
    team.serve("chat")
    team.look()
    team.idle["chat"] = 0 if use == "an open request" else float("inf")
    team.released = {"chat"} if use == "a release" else set()
    if use == "a new router":
        team.waker = team.new_waker()
    assert team.look(later=5000) == {"chat": "awake"}


def test_two_models_take_turns_on_one_gpu(team):
    team.guarantee(1)
    team.serve("chat")
    team.serve("code", is_asleep=True)
    team.look()
    assert team.look("code") == {"chat": "awake", "code": "waking"} and "in use" in team.reason("code")
    team.idle["chat"] = 0
    assert team.look("code", later=SHORTEST_TURN) == {"chat": "awake", "code": "waking"}
    team.idle["chat"] = 1
    team.look("code", settles=False)
    # The earlier model's request must not take the GPU back, and the quota would refuse a replica now.
    team.look("code", "chat", settles=False)
    assert not any(one["spec"]["replicas"] for one in team.of_kind("deployments/").values())
    team.look("code", "chat")
    assert team.look("code", "chat") == {"chat": "waking", "code": "awake"}


def test_a_guaranteed_run_keeps_its_gpu_and_the_wake_is_given_up(team):
    team.guarantee(1)
    team.serve("chat", is_asleep=True)
    team.train("training")
    assert team.look("chat") == {"chat": "waking"} and "guaranteed runs" in team.reason("chat")
    assert team["deployments/serve-chat"]["spec"]["replicas"] == 0
    assert team.look(later=PATIENCE + 1) == {"chat": "asleep"}
    del team["pods/training"]
    assert team.look("chat") == {"chat": "awake"}


def test_no_model_goes_to_sleep_in_vain(team):
    team.guarantee(2)
    team.serve("chat")
    team.serve("large", is_asleep=True, replicas=2)
    team.train("training")
    team.look()
    assert team.look("large", later=SHORTEST_TURN) == {"chat": "awake", "large": "waking"}


def test_a_borrower_does_not_inherit_the_gpu_that_is_freed_for_a_model(team):
    team.guarantee(1)
    team.serve("chat")
    team.serve("code", is_asleep=True)
    team.train("training")
    team.publish("training")
    team.look()
    team.look("code", later=SHORTEST_TURN, settles=False)
    team.publish()
    team.look("code")
    assert team.look("code") == {"chat": "asleep", "code": "awake"}


def test_a_first_version_gets_the_gpu_of_a_model_that_may_sleep(team):
    team.guarantee(1)
    team.serve("chat")
    team.look()
    team.serve("code")
    del team["pods/serve-code"]
    assert team.look(later=SHORTEST_TURN, settles=False)["chat"] == "asleep"


def test_no_model_sleeps_twice_for_a_replica_that_finds_no_place(team):
    team.serve("chat")
    team.serve("large", sleep_after="never")
    team.look()
    for expected in ("asleep", "awake"):
        del team["pods/serve-large"]["spec"]["nodeName"]
        unplaced = {"type": "PodScheduled", "status": "False", "message": f"1 Insufficient {GPU}"}
        team["pods/serve-large"]["status"] = {"conditions": [unplaced | {"reason": "Unschedulable"}]}
        stuck = team["pods/serve-large"]
        assert team.look(later=SHORTEST_TURN, settles=False)["chat"] == expected
        team["deployments/serve-chat"]["spec"]["replicas"] = 1
        team.settle()
        placed = team["pods/serve-large"]
        team["pods/serve-large"] = stuck
        team.look(settles=False)
        team["pods/serve-large"] = placed


def test_a_wake_that_crashes_counts_as_down(team):
    team.serve("chat", is_asleep=True)
    team.look("chat", settles=False)
    team.settle()
    crashed = {"name": "program", "state": {"terminated": {"exitCode": 1, "reason": "Error"}}}
    team["pods/serve-chat"]["status"] = {"conditions": [], "containerStatuses": [crashed]}
    team["deployments/serve-chat"]["status"] = {}
    team.look("chat", settles=False)
    assert waking_of(team["deployments/serve-chat"]) is None


def test_a_release_keeps_its_endpoint_from_sleeping_between_two_replicas(team):
    team.serve("chat", is_asleep=True)
    team.look("chat", settles=False)
    team.released = {"chat"}
    assert team.look(later=PATIENCE + 1, settles=False) == {"chat": "waking"}


def test_a_rollback_wakes_nothing_and_the_router_goes_with_the_last_endpoint(platform, client, monkeypatch):
    monkeypatch.setattr("mlops_infra.pod.serving.replicas.counts_of", lambda _: Counts(replicas=1))
    for command in ("first", "second"):
        release = client.serve([command], EndpointOptions(name="shop", canary="1s", **SLEEPY), Options(image="debian"))
        assert platform.run_pod(release) == 0
    platform.kubernetes("PATCH", "deployments/serve-shop", {"spec": {"replicas": 0}})
    assert (client.rollback("shop").serves, client.endpoint("shop").sleep) == ("first", "asleep")
    client.remove("shop")
    assert not [name for name in platform.kubernetes if name.endswith(ROUTER)]


class Replica(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        size = len(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        body = json.dumps({"size": size, "key": self.headers["Authorization"]}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST  # noqa: N815

    def log_message(self, *_):
        pass


@pytest.fixture
def replica():
    with ThreadingHTTPServer(("127.0.0.1", 0), Replica) as server:
        server.socket.listen(100)
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server.server_port
        server.shutdown()


def ask(port, host, path, key="", body=None, **headers):
    connection = HTTPConnection("127.0.0.1", port, timeout=30)
    headers |= {"Host": f"{host}.ml.test", **({"Authorization": f"Bearer {key}"} if key else {})}
    content = json.dumps(body) if isinstance(body, dict) else body
    try:
        connection.request("POST" if body else "GET", path, content, headers)
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read()), answer.headers
    finally:
        connection.close()


@pytest.fixture
def router(team, replica):
    """The router in front of two sleeping models, which holds a request for three seconds."""
    team.serve("chat", is_asleep=True, model="org/Chat")
    team.serve("code", is_asleep=True, model="org/Code")
    with tempfile.TemporaryDirectory(prefix="router") as folder:
        port = free_port()
        for name, text in router_config.files(folder, folder, f"127.0.0.1:{port}", replica, hold=3).items():
            Path(folder, name).write_text(text)
        with running_haproxy(folder):
            made = Router(folder, "apps", team.situation)
            made.ask = lambda *words, **more: ask(port, *words, **more)
            made.wanted = lambda: (made.keep_routes(), made._wanted)[1]
            made.keep_routes()
            yield made


def test_twenty_callers_are_held_until_the_model_is_awake(team, router):
    with ThreadPoolExecutor(20) as pool:
        answers = [pool.submit(router.ask, "chat", "/v1/completions", "of-chat", {"a": 1}) for _ in range(20)]
        until(lambda: router.wanted() == {"chat"})
        team.look("chat")
        router.keep_routes()
        assert [answer.result()[1]["size"] for answer in answers] == [8] * 20


def test_probes_lists_and_wrong_keys_wake_nothing(team, router):
    team.serve("page", is_asleep=True, public=True, health="/up")
    router.keep_routes()
    assert router.ask("chat", "/v1/completions", "of-code", {"a": 1})[0] == 401
    assert router.ask("chat", "/health")[0] == 401
    assert router.ask("chat", "/health", "of-chat")[:2] == (200, {"state": "asleep"})
    assert router.ask("chat", "/sleep", "of-chat")[0] == 404
    assert router.ask("chat", "/v1/models", "of-chat")[1]["data"][0]["id"] == "org/Chat"
    assert router.ask("page", "/up")[0] == 200
    assert router.ask("all-models-apps", "/v1/completions", "of-chat", {"model": "code"})[0] == 404
    assert router.ask("all-models-apps", "/v1/models", "wrong")[0] == 401
    assert not router.wanted()


def test_after_the_limit_a_caller_is_told_why(team, router):
    team.guarantee(1)
    team.train("training")
    team.look("chat")
    router.keep_routes()
    status, body, headers = router.ask("chat", "/v1/completions", "of-chat", {"a": 1})
    assert (status, headers["Retry-After"]) == (503, "30") and "guaranteed runs" in body["error"]["message"]


def test_a_key_that_is_withdrawn_ends_its_held_requests(team, router):
    with ThreadPoolExecutor() as pool:
        answer = pool.submit(router.ask, "chat", "/v1/completions", "of-chat", {"a": 1})
        until(router.wanted)
        team.keys["chat"] = {"KEY": b"another"}
        router.keep_routes()
        assert answer.result()[0] == 401


def test_one_url_lists_and_chooses_what_a_key_may_use(team, router):
    def listed(key):
        return [model["id"] for model in router.ask("all-models-apps", "/v1/models", key)[1]["data"]]

    def chosen(body, **headers):
        return router.ask("all-models-apps", "/v1/completions", "team", body, **headers)[1]

    assert (listed("team"), listed("of-code")) == (["chat", "code"], ["code"])
    team.look("chat", "code")
    router.keep_routes()
    decoy = {"messages": [{"model": "chat", "content": '"model": "chat"' + "x" * 8_000_000}], "model": "code"}
    assert chosen(decoy) == {"size": len(json.dumps(decoy)), "key": "Bearer of-code"}
    assert chosen({"model": "org/Chat", "prompt": "x" * 20_000_000})["key"] == "Bearer of-chat"
    assert "16 MiB" in chosen({"prompt": "x"})["error"]["message"]
    form = '--b\r\nContent-Disposition: form-data; name="model"\r\n\r\ncode\r\n--b--\r\n'
    assert chosen(form, **{"Content-Type": "multipart/form-data; boundary=b"})["key"] == "Bearer of-code"


NESTED = '{"model": "chat", "a": ' * 30 + '"\\"model\\": \\\\"' + "}" * 30


@pytest.mark.parametrize(
    ("body", "content_type"),
    [
        (r'{"model": "org\/Code"}', "application/json"),
        (r'{"model": "org\u002FCode"}', "application/json"),
        (f'{{"user": "model", "tools": [{NESTED}], "model" : "code"}}', "application/json"),
        (
            "--b\r\nContent-Type: text/plain\r\nContent-Disposition: form-data; name=model\r\n\r\ncode\r\n--b--\r\n",
            'multipart/form-data; boundary="b"',
        ),
    ],
    ids=["PHP", "escaped", "nested", ".NET"],
)
def test_one_url_finds_the_model_as_common_clients_write_it(team, router, body, content_type):
    team.look("chat", "code")
    router.keep_routes()
    answer = router.ask("all-models-apps", "/v1/completions", "team", body, **{"Content-Type": content_type})
    assert answer[1] == {"size": len(body), "key": "Bearer of-code"}


@pytest.mark.parametrize("body", ["[" * 8_000_000, '{"model": {}}', '"\\', f'{{"tools": {NESTED}}}'], ids=len)
def test_one_url_refuses_a_body_without_a_model(router, body):
    assert router.ask("all-models-apps", "/v1/completions", "team", body)[0] == 400


def test_a_public_model_never_sees_the_teams_key(team, router):
    team.serve("open", model="org/Open", public=True)
    router.keep_routes()
    assert router.ask("all-models-apps", "/v1/completions", "team", {"model": "open"})[1]["key"] is None


def test_the_replicas_get_a_key_that_they_have(team, router):
    team.look("chat")
    team.keys["chat"] = {"KEY": b"new", "old.default": b"of-chat"}
    template = team["deployments/serve-chat"]["spec"]["template"]
    command = template["spec"]["containers"][2]["command"]
    command[-1] = json.dumps(json.loads(command[-1]) | {"keys": ""})
    router.keep_routes()
    assert router.ask("all-models-apps", "/v1/completions", "team", {"model": "chat"})[1]["key"] == "Bearer of-chat"


def test_an_endpoints_own_url_takes_only_its_own_keys_and_passes_them_on(team, router):
    assert router.ask("chat", "/v1/completions", "team", {"a": 1})[0] == 401
    password = "Basic " + base64.b64encode(b":of-chat").decode()
    assert router.ask("chat", "/v1/models", Authorization=password)[0] == 200
    team.serve("page", public=True)
    router.keep_routes()
    assert router.ask("page", "/", "of-the-program")[1]["key"] == "Bearer of-the-program"


def test_a_post_is_no_probe(team, router):
    team.serve("page", is_asleep=True, health="/predict")
    router.keep_routes()
    assert router.ask("page", "/predict", "of-page", {"x": 1})[0] == 503


def test_strangers_send_only_a_few_large_requests_at_once(team, router):
    team.serve("open", is_asleep=True, model="org/Open", public=True)
    router.keep_routes()
    body = {"model": "open", "prompt": "x" * 70_000}
    with ThreadPoolExecutor(40) as pool:
        known, strangers = (
            [pool.submit(router.ask, "all-models-apps", "/v1/completions", key, body) for _ in range(20)]
            for key in ("team", "")
        )
    assert {answer.result()[0] for answer in known} == {503}
    assert {answer.result()[0] for answer in strangers} == {429, 503}


def test_a_gateway_counts_neither_probes_nor_wrong_keys_as_use(replica):
    with local_gateway(replica, "engine", may_sleep=True) as gateway:
        for path, key in (("/health", "key"), ("/v1/models", "key"), ("/v1/completions", "wrong")):
            ask(gateway.port, "chat", path, key)
        until(lambda: gateway.page("/idle") == "inf\n", 5)
        with socket.create_connection(("127.0.0.1", gateway.port)) as probe:
            probe.sendall(b"GET /health HTTP/1.1\r\nHost: a\r\nx-api-key: key\r\nContent-Length: 9\r\n\r\n")
            time.sleep(0.2)
            assert gateway.page("/idle") == "inf\n"
        ask(gateway.port, "chat", "/v1/completions", "key")
        began = time.monotonic()
        until(lambda: 0 < float(gateway.page("/idle")) <= time.monotonic() - began + 1, 5)
