"""Two language models that sleep, on the one stand-in GPU of their team, called with OpenAI's client.

conda-forge's llama.cpp for CPUs stands in for the official image. Each test leaves both models served.
"""

import json
import sys
from contextlib import contextmanager

import pytest
from conda_image import stand_in
from ml_platforms import delete_runs
from ml_site import DOMAIN, install, series, wait_until_healthy
from platform_lab import wait_for
from test_ml_language_models import gguf_in_the_mirror
from workbench_site import Member

from mlops_infra.app.site.context import open_site
from mlops_infra.model.releases.addons import engine_images

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.covers(
        "client/serving/borrowing.py",
        "client/serving/router_config.py",
        "client/serving/router_object.py",
        "pod/router.py",
        "pod/routing",
        "pod/serving/wake.py",
    ),
]

CALLER = """
    import json, os, ssl, sys
    from concurrent.futures import ThreadPoolExecutor
    import openai

    url, model, count = sys.argv[1:]
    connection = openai.DefaultHttpxClient(verify=ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"]))
    client = openai.OpenAI(base_url=url, api_key=os.environ["KEY"], http_client=connection, max_retries=0)

    def ask(_):
        messages = [{"role": "user", "content": "What is the capital of France?"}]
        asked = {"model": model, "messages": messages, "temperature": 0, "max_tokens": 8}
        try:
            stream = client.chat.completions.create(**asked, stream=True)
            text = "".join(chunk.choices[0].delta.content or "" for chunk in stream if chunk.choices)
            return "Paris" if "Paris" in text else text
        except openai.APIError as error:
            return getattr(error, "status_code", "no answer")

    if model:
        print(json.dumps(list(ThreadPoolExecutor(int(count)).map(ask, range(int(count))))))
    else:
        print(json.dumps([listed.id for listed in client.models.list()]))
"""
ENGINE = "llama.cpp=9222=cpu*"
SHARED = "all-models"
RUN = ("run", "--detach", "--gpus=1", "--cpus=0.05", "--memory=128M", "sleep", "900")


class Models:
    def __init__(self, member, folder):
        self.member = member
        self.lab = member.lab
        image = engine_images(open_site(self.lab.config, lab=True).cluster.versions)["llama_cpp_cuda"]
        stand_in(image, ENGINE, "/app/llama-server")
        self.address = gguf_in_the_mirror(folder)
        self.python = [*install(folder, "openai"), sys.executable]
        member.write("../caller.py", CALLER)

    def release(self, name, context=512, sleep_after="40s"):
        words = (f"--name={name}", "--gpus=1", "--cpus=0.1", "--canary=1s", "--replace", f"--sleep-after={sleep_after}")
        return self.member.json("serve", self.address, *words, "--", "--ctx-size", context, "--parallel", "1")

    def start_asking(self, model, at="", key="", count=1):
        at = at or model
        key = key or self.member("key", at).stdout.strip()
        words = " ".join((*self.python, "../caller.py", f"https://{at}-vision.{DOMAIN}/v1", f"'{model}'", str(count)))
        return self.member.start("bash", "-c", f'eval "$(mlops env)"; KEY={key} {words}')

    def ask(self, *words, **options):
        return answers_of(self.start_asking(*words, **options))

    def endpoint(self, name):
        return next(one for one in self.member.json("ps")["endpoints"] if one["name"] == name)

    def until(self, name, state, seconds=120):
        wait_for(lambda: self.endpoint(name)["sleep"] == state, seconds, 1)

    def until_all_sleep(self):
        wait_for(lambda: not self.lab.kubectl("-n vision get pods -l mlops/version -o name"), 180, 2)

    def starts(self):
        return self.lab.kubectl("-n vision logs deployment/mlops-router -c waker").count("mlops: waking ")

    @contextmanager
    def waking(self, name, **options):
        """Yields a caller that waits, because a guaranteed run has the team's GPU, and a function that frees that."""
        self.until_all_sleep()
        run = self.member.json(*RUN)["id"]
        self.member.until_state(run, "running")
        with self.start_asking(name, **options) as caller:
            self.until(name, "waking")
            yield caller, lambda: self.member("stop", run)


def answers_of(caller):
    out, err = caller.communicate(timeout=400)
    assert caller.returncode == 0, err
    return json.loads(out)


@pytest.fixture(scope="module")
def lab(team_node):
    return team_node


@pytest.fixture(scope="module")
def models(lab, tmp_path_factory):
    """The other team holds the other GPU."""
    Member.logged_in(lab, "bob", "operator", "--team", "speech")(*RUN[:-1], "9000")
    made = Models(Member.logged_in(lab, "ada", "operator", "--team", "vision"), tmp_path_factory.mktemp("openai"))
    try:
        made.release("chat")
        made.release("words")
        yield made
    finally:
        made.member("stop", "chat", "words", "--yes", rc=None)
        delete_runs(lab)


def test_a_sleeping_model_lets_a_waiting_run_start_and_then_waits_for_it(models):
    ada = models.member
    assert models.ask("words") == ["Paris"]
    run = ada.json(*RUN)["id"]
    assert ada.listed(run)["state"] == "waiting"
    ada.until_state(run, "running")
    assert "asleep" in ada("ps").stdout
    with models.start_asking("words") as caller:
        models.until("words", "waking")
        wait_for(lambda: series(models.lab, 'mlops_endpoint_waking{namespace="vision",endpoint="words"}'), 90, 3)
        assert "guaranteed runs have the team's GPUs" in ada("ps").stdout and ada.listed(run)["state"] == "running"
        ada("stop", run)
        assert answers_of(caller) == ["Paris"]
    assert not series(models.lab, 'ALERTS{alertname=~"MlEndpoint.*|MlRouter.*",alertstate="firing"}')


def test_twenty_callers_cause_one_start_and_others_none(models):
    models.until_all_sleep()
    before = models.starts()
    assert models.ask("chat", key="wrong") == models.ask("chat", at=SHARED, key="wrong") == [401]
    assert models.ask("", at=SHARED) == ["chat", "words"] and models.ask("", at="chat") == ["lab/chat-gguf"]
    assert models.starts() == before
    assert models.ask("chat", count=20) == ["Paris"] * 20
    assert models.starts() == before + 1


def test_two_models_take_turns_at_one_url(models):
    for awake, asleep in (("chat", "words"), ("words", "chat"), ("chat", "words")):
        assert models.ask(awake, at=SHARED) == ["Paris"]
        assert (models.endpoint(awake)["sleep"], models.endpoint(asleep)["sleep"]) == ("awake", "asleep")


def test_a_release_and_a_rollback(models):
    ada = models.member
    models.until_all_sleep()
    first = models.endpoint("chat")["version"]
    assert not models.release("chat")["changed"] and models.endpoint("chat")["sleep"] == "asleep"
    second = models.release("chat", context=1024)["version"]
    assert "waking the served version" in ada("logs", second).stdout
    models.until_all_sleep()
    rolled_back = ada.json("rollback", "chat")
    assert (rolled_back["version"], rolled_back["sleep"]) == (first, "asleep")
    with models.waking("chat") as (caller, free):
        assert ada.json("rollback", "chat", "--to", second)["sleep"] == "waking"
        words = ("serve", models.address, "--name=chat", "--keep", "--replace", "--detach", "--", "--ctx-size", "768")
        third = ada.json(*words)["id"]
        ada.until_logged(third, "waking the served version")
        free()
        assert answers_of(caller) == ["Paris"]
    ada("wait", third)
    assert models.endpoint("chat")["version"] == third and models.ask("chat") == ["Paris"]


def test_a_withdrawn_key(models):
    ada = models.member
    models.until_all_sleep()
    early, late = (ada("key", "chat", "--add", name).stdout.strip() for name in ("early", "late"))
    ada("key", "chat", "--withdraw", "early")
    assert models.ask("chat", key=early) == [401] and models.endpoint("chat")["sleep"] == "asleep"
    with models.waking("chat", key=late) as (caller, free):
        ada("key", "chat", "--withdraw", "late")
        assert answers_of(caller) == [401]
        free()


def drain(lab):
    """`hosts maintenance` refuses the only master, so kubectl evicts the router, the watchers and the replicas."""
    for label in ("mlops/version", "mlops/watches"):
        # The router ends only after the requests that it holds.
        lab.kubectl(f"drain master-1 --delete-emptydir-data --pod-selector {label} --timeout 10s || true")
    assert "Terminating" in lab.kubectl("-n vision get pods -l mlops/watches=ROUTER")
    lab.kubectl("uncordon master-1")


def reboot(lab):
    lab.on("master-1", "sync")
    lab("lab", "fail", "power", "master-1")
    lab("lab", "heal")


@pytest.mark.parametrize("event", [drain, reboot])
def test_one_model_sleeps_and_one_wakes_through(models, event):
    """A reboot takes the router with it, so a caller has to repeat its request."""
    models.until_all_sleep()
    models.lab.kubectl("taint node master-1 test=sleep:NoSchedule")
    with models.start_asking("chat") as caller:
        models.until("chat", "waking")
        models.lab.kubectl("taint node master-1 test-")
        event(models.lab)
        assert answers_of(caller) == ["Paris"] or event is reboot
    wait_until_healthy(models.lab, 600)
    assert models.endpoint("words")["sleep"] == "asleep"
    for name in ("chat", "words"):
        wait_for(lambda name=name: models.ask(name) == ["Paris"], 300, 3)
