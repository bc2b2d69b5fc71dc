"""Replays by the real release, to real gateways, helpers and model servers. Kubernetes and MLflow are stand-ins."""

import json
import struct
import subprocess
import sys
from contextlib import ExitStack, closing
from dataclasses import replace
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from secrets import token_hex
from threading import Thread

import pytest
from urllib3 import encode_multipart_formdata

from local_replica import free_port, local_gateway, model_server, process, python_for_models, until
from mlops_infra.client.api import EndpointOptions, Options
from mlops_infra.client.serving import releases, rollback
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.web import RequestError, request
from mlops_infra.pod.contract.endpoints import PERMIT, PERMIT_VOLUME, SERVES
from mlops_infra.pod.contract.names import ENDPOINT_KEY
from mlops_infra.pod.jobs.variables import texts_of
from mlops_infra.pod.serving import release, replay, replay_access, replicas
from mlops_infra.pod.serving.exchange import Request, send
from mlops_infra.pod.serving.helper_server import digest_of_permit
from mlops_infra.pod.serving.replay_pages import ADD, EXAMPLE_FILE, READ, READ_LARGE, SEND
from mlops_infra.pod.serving.sample import LARGEST_BODY

pytestmark = pytest.mark.tools

KINDS = ("good", "opposite", "failing", "renamed")
KEY = {"Authorization": "Bearer key"}
STUDENT = {"dataframe_records": [{"debt": 1234.5, "plan": "student"}]}
DEPLOYMENT, SERVICE = "deployments/serve-loan", "services/serve-loan"


@pytest.fixture(scope="module")
def models(tmp_path_factory):
    """The folder and the server's port of each kind of model."""
    python = python_for_models()
    folder = tmp_path_factory.mktemp("models")
    subprocess.run([python, Path(__file__).with_name("loan_models.py"), folder, *KINDS], check=True, cwd=folder)
    with ExitStack() as stack:
        log = stack.enter_context((folder / "log").open("w"))
        servers = {kind: stack.enter_context(model_server(python, folder / kind, stderr=log)) for kind in KINDS}
        yield {kind: (folder / kind, port) for kind, (_, port) in servers.items()}


class Endpoint:
    """Gives each pod of the stand-in a gateway, and does what the kubelet does with the permit.

    A model's version is its kind, with any number. An own server's port is its variable AT.
    """

    def __init__(self, platform, client, models, stack):
        self.platform, self.client, self._models, self._stack = platform, client, models, stack
        self.gateways = {}

    def control(self, name):
        pod = self.platform.kubernetes.get(name.replace("deployments/", "pods/"), {})
        if not name.startswith(("pods/serve", "pods/canary", "deployments/serve", "deployments/canary")):
            return
        address = pod["status"]["podIP"] = f"{pod['metadata']['name']}.{pod['metadata']['labels']['mlops/version']}"
        if address not in self.gateways:
            self.gateways[address] = self._stack.enter_context(self._gateway_for(pod))
        (self.gateways[address].folder / "permit").write_text(pod["metadata"]["annotations"].get(PERMIT, ""))

    def _gateway_for(self, pod):
        if port := self.platform.kubernetes.variables_of(pod["spec"]["containers"][0]).get("AT"):
            return local_gateway(int(port))
        folder, port = self._models[pod["metadata"]["annotations"][SERVES].split("/")[-1].rstrip("0123456789")]
        return local_gateway(port, "model", example=str(folder / EXAMPLE_FILE))

    @property
    def served(self):
        return self.gateways[self.platform.kubernetes["pods/serve-loan"]["status"]["podIP"]]

    @property
    def serves(self):
        assert "mlops/version" not in self.platform.kubernetes[SERVICE]["spec"]["selector"]
        return self.client.endpoint("loan").serves.split("/")[-1]

    def call(self, body):
        return json.loads(request("POST", f"http://127.0.0.1:{self.served.port}/invocations", body, KEY))

    def start(self, version, **options):
        return self.client.serve(f"models:/loan/{version}", EndpointOptions(**options), Options(image="debian"))

    def finish(self, run):
        """Returns the exit code, and all that the release has said."""
        self.platform.run_pod(run)
        ended = self.client.wait(run)
        return ended.exit_code, f"{self.client.logs(run)} {ended.reason} {ended.remedy}"

    def release(self, version, **options):
        return self.finish(self.start(version, **options))


@pytest.fixture
def loan(platform, client, models, monkeypatch):
    def model_recipe(_session, uri, _name, _batch, recipe, *_):
        kind = uri.split("/")[-1].rstrip("0123456789")
        platform.mlflow[f"models/{kind}/{EXAMPLE_FILE}"] = (models[kind][0] / EXAMPLE_FILE).read_bytes()
        return replace(recipe, command=["serve", uri], model=f"models/{kind}", tags={"mlops.command": uri})

    def every(job, _, real=Job.every):
        return (30 * number for number, _ in enumerate(real(job, 0)))

    with ExitStack() as stack:
        endpoint = Endpoint(platform, client, models, stack)
        control = platform.kubernetes._control
        monkeypatch.setattr(platform.kubernetes, "_control", lambda name: (control(name), endpoint.control(name)))
        for module in (replicas, replay_access):
            monkeypatch.setattr(module, "address", lambda pod, _: f"127.0.0.1:{endpoint.gateways[pod].helper_port}")
        monkeypatch.setattr(
            replay_access, "send", lambda pod, _, *rest: send("127.0.0.1", endpoint.gateways[pod].port, *rest)
        )
        monkeypatch.setattr(releases, "model_recipe", model_recipe)
        monkeypatch.setattr(Job, "every", every)
        for module in (release, rollback):
            monkeypatch.setattr(module, "INGRESS_DELAY", 0)
        yield endpoint


@pytest.mark.parametrize("replaces", [False, True])
def test_bad_models_are_rejected_at_night_with_the_requests_of_earlier_days(loan, replaces):
    loan.release("good1")
    assert loan.call(STUDENT) == {"predictions": [1]}
    first = loan.served
    code, said = loan.release("good2", replace=replaces)
    assert code == 0 and "0 of 3 answers differ" in said and "untested" not in said, said
    assert (first.counts().statuses.total(), loan.served.counts().statuses.total()) == (1, 0)
    for kind, why in {
        "opposite": "3 of 3 answers differ",
        "failing": "fails on 1 of 2 replayed requests that the served version answers, such as a caller's request "
        "(500: ValueError)",
        "renamed": "(400: Model is missing inputs ['balance'])",
    }.items():
        loan.platform.kubernetes.requests.clear()
        code, said = loan.release(kind, replace=replaces)
        assert code == 1 and why in said and loan.serves == "good2", said
        assert "student" not in said and "1234" not in said and "last words" not in said
        assert "POST ingresses" not in loan.platform.kubernetes.requests
        assert "again, which was rejected" in loan.release(kind, keep=True)[1]
    assert not any((gateway.folder / "permit").read_text() for gateway in loan.gateways.values())


class Classifier(BaseHTTPRequestHandler):
    """A stand-in for the model server with a picture model. It refuses a body without the headers that it needs."""

    def log_message(self, *_):
        pass

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        kind = self.headers.get("Content-Type", "")
        chosen = body.count(b"dog") + self.server.shift
        label = ("cat", "dog", "owl")[chosen % 3]
        status, answer = 200, json.dumps({"predictions": [{"label": label, "score": 0.9}]}).encode()
        if head := self.headers["Inference-Header-Content-Length"]:
            tensor = {"name": "y", "datatype": "FP32", "shape": [1, 3], "parameters": {"binary_data_size": 12}}
            answer = json.dumps(json.loads(body[: int(head)]) | {"outputs": [tensor]}).encode()
            answer += struct.pack("<3f", *(4 if number == chosen % 3 else -2 for number in range(3)))
        elif self.headers["Accept"] == "text/event-stream":
            answer = b"data: %s\n\n" % answer
        elif kind != "image/jpeg" and not body.startswith(f"--{kind.partition('boundary=')[2]}\r\n".encode()):
            status = 415
        self.send_response(status)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)


@pytest.fixture
def classifiers(models, monkeypatch):
    with ExitStack() as stack:
        for kind, shift in (("pictures", 0), ("permuted", 1)):
            server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Classifier))
            server.shift = shift
            Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
            stack.callback(server.shutdown)
            monkeypatch.setitem(models, kind, (models["good"][0], server.server_port))
        yield


@pytest.mark.usefixtures("classifiers")
def test_photos_forms_tensors_and_streams_are_replayed_and_handed_on(loan):
    loan.release("pictures1")
    photo = bytes(range(256)) * 12_000
    form, form_type = encode_multipart_formdata({"file": ("a.jpg", photo + b"dog")})
    head = b'{"model_name": "m"}'
    for body, headers in (
        (photo, {"Content-Type": "image/jpeg"}),
        (form, {"Content-Type": form_type}),
        (head + photo, {"Inference-Header-Content-Length": str(len(head))}),
        (b"{}", {"Accept": "text/event-stream"}),
    ):
        request("POST", f"http://127.0.0.1:{loan.served.port}/invocations", body, KEY | headers, timeout=30)
    code, said = loan.release("pictures2")
    assert code == 0 and "0 of 4 answers differ" in said, said
    code, said = loan.release("permuted")
    assert code == 1 and "4 of 4 answers differ" in said and loan.serves == "pictures2", said


@pytest.mark.usefixtures("classifiers")
def test_a_folder_of_pictures_judges_a_model_without_callers(loan, write):
    write({"pets/cat.jpg": b"\xffcat", "pets/dog.jpg": b"\xffdog"})
    assert loan.release("pictures", check="pets")[0] == 0
    assert "2 of 2 answers differ" in loan.release("permuted", keep=True)[1]


def test_a_helper_of_release_0_6_names_no_large_requests_and_no_headers(loan, monkeypatch):
    def post_as_then(access, page, *rest, real=replay_access.Access._post):
        answer = real(access, page, *rest)
        if page != READ:
            return answer
        for sampled in answer["requests"]:
            del sampled["headers"]
        return {"requests": answer["requests"]}

    loan.release("good")
    loan.call(STUDENT)
    monkeypatch.setattr(replay_access.Access, "_post", post_as_then)
    assert "3 of 3 answers differ" in loan.release("opposite")[1]


def test_no_replica_logs_the_values_of_a_replayed_request(loan, models):
    loan.release("good")
    loan.call(STUDENT)
    log = models["failing"][0].with_name("log")
    earlier = log.read_text()
    loan.release("failing")
    added = log.read_text().removeprefix(earlier)
    assert "ValueError" in added and "student" not in added


def test_an_intended_change_is_accepted_but_a_failure_only_by_name(loan):
    loan.release("good")
    loan.call(STUDENT)
    assert "add --allow-different" in loan.release("opposite")[1]
    assert loan.release("opposite", allow_different=True)[0] == 0
    failing = loan.start("failing", allow_different=True)
    assert f"add --allow-repeat {failing.id} --allow-different" in loan.finish(failing)[1]
    assert loan.release("failing", allow_repeat=failing.id)[0] == 1
    assert loan.release("failing", allow_repeat=failing.id, allow_different=True)[0] == 0
    assert loan.release("renamed", allow_different=True)[0] == 0 and loan.serves == "renamed"


def test_checks_judge_a_first_version_and_are_kept(loan, write):
    write({"checks.jsonl": f"\n{json.dumps(STUDENT)}"})
    code, said = loan.release("failing", check="checks.jsonl")
    assert code == 1 and "such as line 2 of checks.jsonl" in said and DEPLOYMENT not in loan.platform.kubernetes
    assert loan.release("good", check="checks.jsonl")[0] == 0
    assert "such as line 2 of checks.jsonl" in loan.release("failing", keep=True)[1]


def test_a_version_of_release_0_5_is_asked_through_its_gateway(loan, write, monkeypatch):
    loan.release("good1")
    spec = loan.platform.kubernetes[DEPLOYMENT]["spec"]["template"]["spec"]
    spec["volumes"] = [volume for volume in spec["volumes"] if volume["name"] != PERMIT_VOLUME]
    loan.served.set_keys({"KEY": loan.client.key("loan")})
    opposite = loan.start("opposite")
    monkeypatch.setenv(ENDPOINT_KEY, texts_of(loan.platform.kubernetes[f"secrets/{opposite.job}"])[ENDPOINT_KEY])
    assert "2 of 2 answers differ" in loan.finish(opposite)[1]
    write({"checks.json": json.dumps(STUDENT)})
    assert "fails on 1 of 2" in loan.release("failing", check="checks.json")[1]
    assert loan.release("good2")[0] == 0


def test_a_served_version_that_is_down_is_no_agreement_and_can_be_repaired(loan, models, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setitem(models, "good", (models["good"][0], free_port()))
        loan.release("good1")
    assert "refuses 1 of 1 replayed requests, such as the served model's example" in loan.release("renamed")[1]
    code, said = loan.release("good2")
    assert code == 0 and "warning: the served version could not be asked" in said


@pytest.mark.parametrize("replaces", [False, True])
@pytest.mark.parametrize("is_deleted", [False, True])
def test_an_interrupted_replay_lets_no_bad_version_in(loan, monkeypatch, replaces, is_deleted):
    def interrupt(self, pods, judge=replay.Replay.judge):
        selected.append(kubernetes[SERVICE]["spec"]["selector"].get("mlops/version"))
        loan.platform.agent.job.stopping.set()
        if is_deleted:
            del kubernetes[f"jobs/{run.job}"]
        judge(self, pods)

    kubernetes, selected = loan.platform.kubernetes, []
    loan.finish(good := loan.start("good"))
    run = loan.start("opposite", replace=replaces)
    with monkeypatch.context() as patch:
        patch.setattr(replay.Replay, "judge", interrupt)
        loan.platform.run_pod(run)
    assert selected == [good.id if replaces else None]
    if not is_deleted:
        code, said = loan.finish(run)
        assert code == 1 and ("answers are lost" if replaces else "2 of 2 answers differ") in said
    assert loan.serves == "good"


def test_an_own_server_gets_only_the_checks_and_a_rollback_none(loan, write, tmp_path):
    def serve(site, **options):
        port = free_port()
        command = [sys.executable, "-m", "http.server", "--bind=127.0.0.1", port]
        stack.enter_context(process(command, port, cwd=site, stderr=log))
        own = EndpointOptions(name="loan", port=8000, **options)
        return loan.finish(loan.client.serve(["server"], own, Options(image="debian", env={"AT": str(port)})))

    site = write({"c.jsonl": '{"path": "/c.jsonl?a=1"}'})
    with (tmp_path / "log").open("w") as log, ExitStack() as stack:
        serve(site)
        request("GET", f"http://127.0.0.1:{loan.served.port}/", headers=KEY)
        assert serve(site)[0] == 0
        assert "refuses 1 of 1 replayed requests that the served version answers" in serve(tmp_path, check="c.jsonl")[1]
        loan.client.rollback("loan")
    assert [(tmp_path / "log").read_text().count(f"GET {path} ") for path in ("/", "/c.jsonl?a=1")] == [1, 4]


class Engine(BaseHTTPRequestHandler):
    """It streams as many events as it is asked for."""

    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def do_POST(self):
        if size := self.headers["Content-Length"]:
            body = self.rfile.read(int(size))
        else:
            body = b""
            while size := int(self.rfile.readline(), 16):
                body += self.rfile.read(size + 2)[:-2]
            self.rfile.readline()
        events = json.loads(body).get("max_tokens", 1)
        self.send_response(200 if events else 400)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        try:
            for _ in range(events):
                self.wfile.write(b"a\r\ndata: {}\n\n\r\n")
            self.wfile.write(b"0\r\n\r\n")
        except OSError:
            self.close_connection = True


@pytest.fixture
def engine():
    with (
        ThreadingHTTPServer(("127.0.0.1", 0), Engine) as server,
        local_gateway(server.server_port, "engine") as gateway,
    ):
        Thread(target=server.serve_forever, daemon=True).start()
        yield gateway
        server.shutdown()


def post(gateway, page, body, permit="permit"):
    return json.loads(
        request("POST", f"http://127.0.0.1:{gateway.helper_port}{page}", body, {"Authorization": f"Bearer {permit}"})
    )


def test_the_helper_admits_only_the_present_permit(engine):
    for noted in (None, "", digest_of_permit("another")):
        if noted is not None:
            (engine.folder / "permit").write_text(noted)
        for page in (READ, READ_LARGE, ADD, SEND):
            for permit in ("", "key", "permit", noted or ""):
                with pytest.raises(RequestError, match="403"):
                    post(engine, page, None, permit)
            assert engine.page(page) is None


def test_the_sample_has_only_whole_answered_bodies_and_no_replays(engine):
    def call(body, headers=KEY):
        with closing(HTTPConnection("127.0.0.1", engine.port, 30)) as connection:
            connection.request("POST", "/v1/completions?token=secret", body, headers)
            answer = connection.getresponse()
            answer.read()
            return answer.status

    (engine.folder / "permit").write_text(digest_of_permit("permit"))
    long, chunked, too_long = (b'{"prompt": "%s"}' % (b"a" * size) for size in (200_000, 90_000, LARGEST_BODY))
    assert [call(long), call(iter([chunked[:9], chunked[9:]])), call(too_long), call(iter([too_long]))] == [200] * 4
    assert [call(b'{"max_tokens": 0}'), call(b"{}", {})] == [400, 401]
    for events, status in ((3, 200), (10**9, 0)):
        asked = Request("/v1/completions", b'{"max_tokens": %d}' % events).to_json()
        assert (
            post(engine, SEND, {"request": asked, "host": "a.test", "seconds": 4 if status else 1e-4})["status"]
            == status
        )
    assert sample_of(engine) == [Request("/v1/completions", body) for body in (long, chunked)]


def sample_of(gateway):
    sample = post(gateway, READ, {})
    for name in sample["large"]:
        sample["requests"] += post(gateway, READ_LARGE, {"large": name})["requests"]
    return list(map(Request.from_json, sample["requests"]))


def test_large_bodies_reach_the_sample_whole_also_after_callers_have_broken_off(engine):
    (engine.folder / "permit").write_text(digest_of_permit("permit"))
    for _ in range(3):
        with closing(HTTPConnection("127.0.0.1", engine.port, 30)) as connection:
            connection.request("POST", "/v1/completions", b"{", KEY | {"Content-Length": str(LARGEST_BODY)})
    until(lambda: engine.counts().statuses.total() == 3)
    whole, chunked = (b'{"prompt": "%s"}' % token_hex(2_000_000).encode() for _ in range(2))
    for body in (whole, iter([chunked[:9], chunked[9:]])):
        with closing(HTTPConnection("127.0.0.1", engine.port, 30)) as connection:
            connection.request("POST", "/v1/completions", body, KEY)
            assert connection.getresponse().read() == b"data: {}\n\n"
    assert sample_of(engine) == [Request("/v1/completions", body) for body in (whole, chunked)]


def test_callers_are_answered_while_the_gateway_has_no_room_for_the_sample(engine):
    for number in range(20):
        body = {"prompt": f"{number:0250000}"}
        assert request("POST", f"http://127.0.0.1:{engine.port}/v1/completions", body, KEY) == b"data: {}\n\n"
