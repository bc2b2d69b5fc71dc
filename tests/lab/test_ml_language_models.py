"""Language models that a team serves on a single node.

conda-forge's llama.cpp stands in for the official image. Each test uses the platform as the last one left it.
"""

import hashlib
import json
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest
from conda_image import stand_in
from gated_hub import PORT as HUB_PORT
from gated_hub import TOKEN, gated_hub
from ml_platforms import delete_runs
from ml_site import BRIDGE, DOMAIN, install, series
from platform_lab import wait_for
from webhook import Webhook
from workbench_site import Member

from mlops_infra.app.site.context import open_site
from mlops_infra.client.serving.language_models import CPU_ENGINE
from mlops_infra.mirror import default_directory
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.model.releases.addons import engine_images

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "client/serving/language_models.py",
        "client/serving/model_files.py",
        "pod/node_cache/weights.py",
        "client/serving/engine_words.py",
        "client/serving/gguf_header.py",
        "client/serving/llama_cpp.py",
        "client/serving/model_facts.py",
        "client/serving/model_names.py",
        "client/serving/model_placement.py",
        "client/serving/vllm.py",
        "pod/serving/first_request.py",
    ),
]

CHAT_MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
GGUF_COMMIT = "1" * 40
SMALL = "--cpus=0.1"
"""It leaves room for a canary and a new replica. llama.cpp still gets one thread."""
CALLER = """
    import json, os, ssl, sys, time
    import openai

    url, model = sys.argv[1:]
    connection = openai.DefaultHttpxClient(verify=ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"]))
    client = openai.OpenAI(base_url=url, api_key=os.environ["KEY"], http_client=connection, max_retries=0)
    asked = {"model": model, "messages": [{"role": "user", "content": "What is the capital of France?"}]}
    whole = client.chat.completions.create(**asked, temperature=0, max_tokens=12).choices[0].message.content
    stream = client.chat.completions.create(**asked, temperature=0, max_tokens=12, stream=True)
    arrivals = [(time.monotonic(), chunk.choices[0].delta.content or "") for chunk in stream if chunk.choices]
    times, pieces = zip(*arrivals)
    # The pieces of a buffered answer follow each other at once.
    pauses = sum(later - earlier > 0.005 for earlier, later in zip(times, times[1:]))
    models = [model.id for model in client.models.list()]
    try:
        client.with_options(api_key="wrong").models.list()
    except openai.AuthenticationError as error:
        assert "needs `Authorization: Bearer KEY`" in error.body["message"]
    else:
        sys.exit("a wrong key was accepted")
    print(json.dumps({"whole": whole, "pieces": pieces, "pauses": pauses, "models": models}))
"""


@pytest.fixture(scope="module")
def lab(team_node):
    return team_node


@pytest.fixture(scope="module")
def ada(lab):
    member = Member.logged_in(lab, "ada", "operator", "--team", "vision")
    yield member
    member("stop", "chat", "--yes", rc=None)
    delete_runs(lab)


@pytest.fixture(scope="module")
def chat(ada, tmp_path_factory):
    """Asks the endpoint `chat` by its own name with OpenAI's client, and checks the answers."""
    python = [*install(tmp_path_factory.mktemp("openai"), "openai"), sys.executable]
    ada.write("../caller.py", CALLER)

    def ask(model):
        words = " ".join((*python, "../caller.py", f"https://chat-vision.{DOMAIN}/v1", "chat"))
        done = json.loads(ada.shell(f"KEY=$(mlops key chat) {words}"))
        assert "Paris" in done["whole"] and "".join(done["pieces"]) == done["whole"] and done["pauses"] > 2
        assert done["models"] == [model]

    return ask


def gguf_in_the_mirror(folder):
    """Returns the address of a converted model. The hub that the lab can reach has no GGUF file."""
    repository, commit = MirrorLayout(default_directory()).huggingface / "lab/chat-gguf", GGUF_COMMIT
    if not (repository / "model.json").exists():
        (file := repository / commit / "chat.gguf").parent.mkdir(parents=True, exist_ok=True)
        packages = install(folder, "gguf", "huggingface_hub", "safetensors", "ml_dtypes")
        subprocess.run(
            [*packages, sys.executable, Path(__file__).with_name("gguf_model.py"), CHAT_MODEL, file], check=True
        )
        digest = hashlib.sha256(file.read_bytes()).hexdigest()
        listed = {"rfilename": file.name, "size": file.stat().st_size, "blobId": digest, "lfs": {"sha256": digest}}
        for name in (commit, "model"):
            (repository / f"{name}.json").write_text(json.dumps({"sha": commit, "siblings": [listed]}))
    return "hf://lab/chat-gguf:chat.gguf"


def test_a_gated_gguf_file_is_copied_once_and_served_by_llama_cpp(lab, ada, chat, tmp_path):
    image = engine_images(open_site(lab.config, lab=True).cluster.versions)["llama_cpp"]
    stand_in(image, "llama.cpp=9222=cpu*", "/app/llama-server")
    words = ("serve", gguf_in_the_mirror(tmp_path), "--name=chat", SMALL, "--canary=1s")
    words += (f"--env=HF_ENDPOINT=https://{BRIDGE}:{HUB_PORT}",)
    with gated_hub(lab, BRIDGE):
        refused = ada(*words, rc=1)
        assert "add --secret HF_TOKEN" in refused.stderr
        done = ada.run("env", f"HF_TOKEN={TOKEN}", "mlops", *words, "--secret=HF_TOKEN", "--", "--ctx-size", "2048")
    assert "copying" in done.stdout and TOKEN not in done.stdout + done.stderr
    assert "has answered its first request" in done.stdout
    chat("lab/chat-gguf")
    key = ada("key", "chat").stdout.strip()
    for path in ("/metrics", "/slots", "/v1/models/../../props --path-as-is"):
        assert ada.call("chat-vision", path, key=key)[0] == 404, path
    wait_for(lambda: series(lab, 'mlops_endpoint_generated_tokens_total{endpoint="chat"} > 0'), 120, 3)
    wait_for(lambda: series(lab, 'mlops_endpoint_requests_total{endpoint="chat",caller="default",code="200"}'), 120, 3)
    long = {"prompt": "1, 2, 3,", "max_tokens": 100, "ignore_eos": True}
    for _ in range(4):
        assert ada.call("chat-vision", "/v1/completions", long, key=key)[0] == 200
        time.sleep(15)
    assert series(lab, 'nginx_ingress_controller_requests{ingress="serve-chat"}'), "as the rule expects"
    for about in ('endpoint="chat"', 'ingress="serve-chat"'):
        assert series(lab, f"absent_over_time(ALERTS{{{about}}}[1m])"), "no alert is even pending"
    endless = {"prompt": "1, 2, 3,", "max_tokens": 2000, "ignore_eos": True}
    ada.call("chat-vision", "/v1/completions --max-time 2", endless, key=key)
    ada.until_logged("chat", "cancel task", 15)
    assert "copying" not in ada(*words, "--keep").stdout, "the hub has gone"


def test_weights_in_s3_are_served_also_when_they_have_gone(lab, ada, chat):
    source = {"Bucket": "vision", "Key": f"mlops-models/lab/chat-gguf/{GGUF_COMMIT}/chat.gguf/chat.gguf"}
    ada.write("../copy_file.py", f"import boto3; boto3.client('s3').copy({source}, 'vision', 'own/tuned.gguf')")
    ada.shell("python ../copy_file.py")
    ada("serve", "s3://vision/own/tuned.gguf", "--name=chat", SMALL, "--canary=1s", "--", "--ctx-size", "2048")
    chat("tuned")
    ada.shell("""python -c 'import boto3; boto3.client("s3").delete_object(Bucket="vision", Key="own/tuned.gguf")'""")
    lab.kubectl("-n vision delete pods -l mlops/endpoint=chat")
    wait_for(lambda: ada.call("chat-vision", "/health", key=ada("key", "chat").stdout.strip())[0] == 200, 240, 3)
    chat("tuned")


def test_the_team_is_alerted_when_no_replica_is_ready(lab, tmp_path):
    webhook = Webhook.start(tmp_path / "alerts", lab.environment, BRIDGE)
    lab.kubectl("-n vision create quota no-pods --hard=pods=0")
    try:
        lab.kubectl("-n vision delete pods -l mlops/endpoint=chat")
        wait_for(lambda: webhook.has("MlEndpointDown", path="/vision", endpoint="chat"), 400, 3)
        assert not webhook.has("MlEndpointDown", path="/speech", endpoint="chat")
    finally:
        lab.kubectl("-n vision delete quota no-pods")
        webhook.stop()


def test_a_model_that_cannot_fit_the_gpus_is_refused(ada):
    """The mirror lacks its weights, so a download would fail."""
    (repository := MirrorLayout(default_directory()).huggingface / "lab/huge").mkdir(parents=True, exist_ok=True)
    (repository / GGUF_COMMIT).mkdir(exist_ok=True)
    (repository / GGUF_COMMIT / "config.json").write_text("{}")
    sizes = {"config.json": 2, "a.safetensors": 29 * 2**30}
    listed = [{"rfilename": name, "size": size, "blobId": "1"} for name, size in sizes.items()]
    for name in (GGUF_COMMIT, "model"):
        (repository / f"{name}.json").write_text(json.dumps({"sha": GGUF_COMMIT, "siblings": listed}))
    try:
        assert "needs about 35.8 GiB" in ada("serve", "hf://lab/huge", "--gpus=1", rc=1).stderr
    finally:
        shutil.rmtree(repository)


def test_other_weights_are_served_without_a_gpu(lab, ada, chat):
    model = f"{CHAT_MODEL}:config.json,generation_config.json,tokenizer*,special_tokens_map.json,model.safetensors"
    (ada.home / "engine").mkdir()
    packages = (f"--with={package}" for package in CPU_ENGINE)
    lab("mirror", "add", "--model", model, "--project", str(ada.home / "engine"), *packages, timeout=1500)
    ada("stop", "chat", "--yes", rc=None)
    ada("serve", f"hf://{CHAT_MODEL}", "--name=chat", timeout=1500)
    chat(CHAT_MODEL)
    assert ada.call("chat-vision", "/reset -X POST", key=ada("key", "chat").stdout.strip())[0] == 404
    ada("stop", "chat", "--yes")
