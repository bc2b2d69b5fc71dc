"""`mlops serve`, `key` and `rollback`, on two workers and behind both ingress controllers."""

import os
import re
import shutil
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
import served_programs
from ml_site import DOMAIN, HOSTS, install, ml_platform, use_controller
from platform_lab import wait_for
from workbench_site import Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "client/serving/endpoint_keys.py",
        "client/serving/endpoint_logs.py",
        "client/serving/endpoints.py",
        "client/serving/gateway.py",
        "client/serving/kept_options.py",
        "client/serving/releases.py",
        "client/serving/serving_objects.py",
        "pod/gateway_helper.py",
        "pod/serving",
    ),
]

SMALL = ("--cpus=0.1", "--replicas=1", "--max-replicas=1")


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    changes = {
        "hosts": {"workers": HOSTS["workers"][:2]},
        "ingress": {"controller": "traefik"},
        "ml": {"registry": False, "shared": {"path": "/mnt/ml"}},
        "workbench": {"enabled": True},
    }
    with ml_platform(tmp_path_factory.mktemp("serve"), **changes) as made:
        yield made


@pytest.fixture(scope="module", params=["traefik", "nginx"])
def controller(request, lab):
    """Changes the platform's ingress controller, while the endpoints go on."""
    use_controller(lab, request.param)
    return request.param


@pytest.fixture(scope="module")
def clients(tmp_path_factory):
    """The command for a Python that has real clients of WebSockets and gRPC, and drives a browser."""
    return [*install(tmp_path_factory.mktemp("clients"), "websockets", "grpcio", "playwright"), sys.executable]


def as_caller(member, name, *words, **options):
    script = f'eval "$(mlops env)"; KEY=$(mlops key {name}) exec "$@"'
    return member.run("bash", "-c", script, "bash", *words, **options).stdout


@pytest.fixture(scope="module")
def ada(lab):
    member = Member.logged_in(lab, "ada")
    member.write("shop.py", served_programs.SHOP)
    member.write("requirements.txt", "fastapi\nuvicorn\nwebsockets\n")
    member.mirror()
    first = ("--port=8000", "--cpus=0.1", "--max-replicas=2")
    assert member.shell(release(member, "one", *first)["curl"]) == "one"
    yield member
    member("stop", "shop", "--yes")
    assert not lab.kubectl("-n apps get deployments,services,ingresses,hpa,pdb,secrets -l mlops/endpoint=shop -o name")


def release(member, version, *options, rc=0):
    words = ("--name=shop", "--keep", "-e", f"VERSION={version}", *options)
    return member.json("serve", *words, "--", "uvicorn", "shop:app", "--no-access-log", rc=rc)


@contextmanager
def steady_load(member, caller, options=""):
    """Has wrk call through the load balancer. Afterwards the dictionary says how often each answer or error came."""
    member.write("../load.lua", served_programs.LOAD)
    wrk = f"wrk -t1 -c4 -d1h --timeout 20s -s ../load.lua {options} https://shop.{DOMAIN}/"
    answers, script = {}, f"echo $$; KEY=$(mlops key shop --caller {caller}) exec {wrk}"
    with member.start("bash", "-c", script) as load:
        process = int(load.stdout.readline())
        try:
            yield answers
        finally:
            os.kill(process, signal.SIGINT)
        answers |= {text: int(count) for count, text in re.findall(r"counted\t(\d+)\t(.*)", load.stdout.read())}


def test_its_replicas_are_on_two_nodes_and_their_load_is_measured(lab, ada):
    assert ada.call("shop")[0] == 200 and len(set(ada.nodes_of("mlops/endpoint=shop"))) == 2
    wait_for(lambda: "ValidMetricFound" in lab.kubectl("-n apps get hpa serve-shop -o json"), 120, 3)


def test_an_endpoint_needs_a_key_and_passes_streams_websockets_and_preflights(ada, controller, clients):
    assert ada.call("shop", key="wrong")[0] == ada.call("shop", key="")[0] == 401
    assert ada.call("shop", "/events --max-time 5") == (200, "data: first")
    ada.write("../socket_client.py", served_programs.SOCKET_CLIENT)
    assert as_caller(ada, "shop", *clients, "../socket_client.py", f"wss://shop.{DOMAIN}/socket") == "HELLO\n"
    preflight = "/ -X OPTIONS -H 'Origin: https://app.test' -H 'Access-Control-Request-Method: POST'"
    assert ada.call("shop", preflight, key="") == (204, "")
    ada.call("shop", f"/wait?id={controller} --max-time 2")
    ada.until_logged("shop", f"a caller has left {controller}", 30)


def test_a_body_above_the_limit_gets_413(ada, controller):
    for name, mebibytes in {"large": 90, "too-large": 130}.items():
        with (ada.home / name).open("wb") as file:
            file.truncate(mebibytes * 2**20)
    for chunked in ("", "-H 'Transfer-Encoding: chunked' --http1.1"):
        assert ada.call("shop", f"/upload -X POST -T {ada.home}/large {chunked}") == (200, str(90 * 2**20))
        assert ada.call("shop", f"/upload -X POST -T {ada.home}/too-large {chunked}")[0] == 413, chunked


@pytest.fixture(scope="module")
def grpc_endpoint(lab):
    member = Member.logged_in(lab, "gil")
    member.write("server.py", served_programs.GRPC_SERVER)
    member.write("../grpc_client.py", served_programs.GRPC_CLIENT)
    member.write("requirements.txt", "grpcio\n")
    member.mirror()
    member("serve", "--name=words", "--port=8000", "--grpc", *SMALL, "--", "python", "server.py")
    yield member
    member("stop", "words", "--yes")


def test_grpc_passes_in_both_directions(grpc_endpoint, controller, clients):
    said = as_caller(grpc_endpoint, "words", *clients, "../grpc_client.py", f"words.{DOMAIN}:443")
    assert said.split() == ["A", "B", "C", "UNKNOWN", "UNAUTHENTICATED"]


@pytest.fixture(scope="module")
def pages(lab):
    """An endpoint with two replicas for each library, with the command of its quick start."""
    commands = {
        "streamlit": ("--port=8501", "streamlit run page.py --server.address=127.0.0.1"),
        "gradio": ("--port=7860", "python page.py"),
    }
    releases = []
    for name, (port, command) in commands.items():
        member = Member.logged_in(lab, name)
        member.write("page.py", served_programs.PAGES[name])
        member.write("requirements.txt", name)
        member.mirror()
        # Both would report to their makers.
        quiet = ("-eGRADIO_ANALYTICS_ENABLED=False", "-eSTREAMLIT_BROWSER_GATHER_USAGE_STATS=false")
        options = ("--detach", f"--name={name}", port, "--cpus=0.1", "--max-replicas=2", *quiet)
        releases.append(member.json("serve", *options, "--", *command.split())["id"])
    for id_ in releases:
        member("logs", "--follow", id_, timeout=900)
    member.write("page_client.py", served_programs.PAGE_CLIENT)
    yield member
    member("stop", *commands, "--yes")


def test_streamlit_and_gradio_work_in_a_browser_with_the_key_as_the_password(pages, controller, clients):
    for name in served_programs.PAGES:
        as_caller(pages, name, *clients, "page_client.py", shutil.which("chromium"), f"https://{name}.{DOMAIN}/")


def test_under_load_no_change_costs_a_request_to_a_good_version(lab, ada, controller, record_property):
    before, caller = ada.call("shop")[1], f"load-{controller}"
    ada("key", "shop", "--add", caller)
    # nginx closes idle connections when it reloads. wrk counts that as an error, although no request is under way.
    options = "-H 'Connection: close'" if controller == "nginx" else ""
    with steady_load(ada, caller, options) as answers:
        # The same version would be refused in the second round, without a canary.
        id_ = release(ada, "bad", "--detach", f"-eROUND={controller}")["id"]
        old, new = (ada.json("key", "shop", option, "app")["key"] for option in ("--add", "--replace"))
        assert [ada.call("shop", key=key)[0] != 401 for key in (old, new)] == [True, True]
        ada("key", "shop", "--withdraw-old", "app")
        assert [ada.call("shop", key=key)[0] != 401 for key in (old, new)] == [False, True]
        ada("key", "shop", "--withdraw", "app")
        assert "requests have failed" in ada.json("logs", "--follow", id_, rc=1)["reason"]
        release(ada, controller)
        assert ada.call("shop") == (200, controller)
        assert ada.json("rollback", "shop")["version"] == ada.json("rollback", "shop")["version"]
        node = ada.nodes_of("app.kubernetes.io/name=serve-shop")[0]
        try:
            lab.kubectl(f"drain {node} --pod-selector mlops/endpoint=shop --delete-emptydir-data")
            lab.kubectl("-n apps rollout status deployment/serve-shop --timeout=200s")
        finally:
            lab.kubectl(f"uncordon {node}")
    record_property("answers", answers)
    assert answers.keys() == {f"200 {before}", f"200 {controller}", "500 bad"} and ada.call("shop") == (200, before), (
        answers
    )


def test_the_log_can_be_cut_and_followed(ada):
    assert "Uvicorn running" in ada("logs", "shop", "--since", "1h").stdout
    assert [text.count("\n") for text in ada.json("logs", "shop", "--tail", "1")["logs"].values()] == [1, 1]
    with ada.start("mlops", "logs", "shop", "--follow", "--tail=1") as follower:
        try:
            assert all(follower.stdout.readline().startswith("[serve-shop-") for _ in range(2))
            ada.call("shop", "/wait?id=later --max-time 1")
            lines = follower.stdout.readline() + follower.stdout.readline()
            assert "] a caller has left later\n" in lines and "status 499" in lines
        finally:
            follower.send_signal(signal.SIGINT)


@pytest.mark.parametrize(("version", "reason"), [("hangs", "have had no answer"), ("slow", "its median is")])
def test_a_version_that_hangs_or_is_slow_is_turned_down(ada, version, reason):
    with steady_load(ada, "default"):
        assert reason in release(ada, version, "--canary=20s", rc=1)["reason"]


def test_a_release_cuts_no_long_request_off_and_without_traffic_takes_over(ada):
    before = ada.call("shop")[1]
    with ThreadPoolExecutor() as pool:
        id_ = release(ada, "open", "--canary=3s", "--public", "--detach")["id"]
        ada.until_logged(id_, "takes over")
        long_ones = [pool.submit(ada.call, "shop", "/long") for _ in range(4)]
        ada("logs", "--follow", id_)
    assert (200, before) in [request.result() for request in long_ones]
    assert {request.result()[0] for request in long_ones} == {200} and ada.call("shop", key="") == (200, "open")


def test_a_replacement_returns_to_the_old_version_or_takes_over_with_data_and_the_shared_folder(ada):
    before, key = ada.call("shop")[1], ada("key", "shop").stdout
    assert "has ended with 1" in release(ada, "broken", "--replace", rc=1)["reason"]
    assert ada.call("shop") == (200, before)
    ada.write(
        "../fill.py", "import boto3; boto3.client('s3').put_object(Bucket='datasets', Key='set/words', Body=b'a')"
    )
    ada.shell("python ../fill.py")
    ada("run", "--cpus=0.1", "printf b >/shared/note")
    release(ada, "new", "--replace", "--no-public", "--canary=2s", "--data=s3://datasets/set:/data")
    assert (ada.call("shop", "/files"), ada("key", "shop").stdout) == ((200, '["a","b"]'), key)


def test_a_name_of_the_platform_is_refused(ada):
    assert "has mlflow." in ada("serve", "--name", "mlflow", "--port", "1", "--", "true", rc=1).stderr
