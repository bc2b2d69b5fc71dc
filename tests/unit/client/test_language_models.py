"""`mlops serve hf://…` on a platform in memory. The hub is our own mirror's server, with files that are no models."""

import threading
from dataclasses import replace
from types import SimpleNamespace

import pytest
from stand_in_hub import COMMIT, GIB, gguf, prepared, stand_in_hub  # noqa: F401 - a fixture

from mlops_infra.client.api import EndpointOptions, InfraError, Options
from mlops_infra.client.serving.masked_log import names_and_command
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.s3 import Entry
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.gateway_helper import engine_samples
from mlops_infra.pod.node_cache import source, weights

SAFETENSORS = {"config.json": b"{}", "model.safetensors": 2 * GIB, "pytorch_model.bin": 2 * GIB, "onnx/model.onnx": GIB}


def test_safetensors_on_gpus_run_on_vllm_from_a_pinned_copy(hub, client):
    hub.add(SAFETENSORS)
    version, deployment, program = prepared(client, "hf://org/Chat-1B", "--max-model-len", "4096", gpus=1)
    copied = version.submission.recipe.weights
    assert (copied.commit, [*copied.sizes]) == (COMMIT, ["config.json", "model.safetensors"])
    assert (deployment["metadata"]["name"], deployment["spec"]["replicas"]) == ("serve-chat-1b", 1)
    masked, command = names_and_command(program)
    assert command[:3] == ["vllm", "serve", "/models/org/Chat-1B"] and "4096" in command
    assert "AWS_SECRET_ACCESS_KEY" in masked
    assert program["command"][-1] == "chat-1b" and "chat-1b" not in version.submission.recipe.command
    helper = deployment["spec"]["template"]["spec"]["containers"][2]
    assert version.plan().has_engine and '"model_name": "org/Chat-1B"' in helper["command"][-1]
    assert "/v1/chat/completions" in version.curl_line()
    assert copied.url in deployment["spec"]["template"]["spec"]["initContainers"][0]["command"]
    assert "memory" not in program["resources"]["limits"] and hub.downloads == 0


def test_without_gpus_they_run_on_transformers(hub, client):
    hub.add(SAFETENSORS)
    version, _, program = prepared(client, f"hf://org/Chat-1B@{COMMIT}")
    assert "transformers" in str(program["command"]) and "pytorch-cpu" in version.submission.recipe.needs.conda
    assert program["resources"]["requests"]["memory"] == "3481Mi"


def test_a_split_gguf_file_runs_on_llama_cpp(hub, client):
    hub.add({"q4/a-00001-of-00002.gguf": gguf({}), "q4/a-00002-of-00002.gguf": 5, "q8.gguf": 20})
    version, _, program = prepared(client, "hf://org/Chat-1B:q4/a-00002-of-00002.gguf")
    assert len(version.submission.recipe.weights.sizes) == 2 and "llama.cpp" in program["image"]
    assert "/models/org/Chat-1B/q4/a-00001-of-00002.gguf" in program["command"]


@pytest.mark.parametrize(
    ("files", "words", "gpus", "said"),
    [
        ({"config.json": b"{}", "model.safetensors": 30 * GIB}, ["hf://org/Chat-1B"], 1, "needs about 37.0 GiB"),
        ({"config.json": b"{}", "model.safetensors": 30 * GIB}, ["hf://org/Chat-1B"], 0, "could never start"),
        ({"config.json": b"{}", "model.safetensors": 101 * GIB}, ["hf://org/Chat-1B"], 0, "caches at most"),
        ({"a.gguf": 5}, ["hf://org/Chat-1B"], 0, "no weights with a config.json"),
        ({"a.gguf": 5}, ["hf://org/Chat-1B:b.gguf"], 0, "no GGUF file b.gguf"),
        (SAFETENSORS, ["hf://org/Other"], 0, "does not offer"),
        (SAFETENSORS, ["hf://org/Chat-1B@v2"], 0, "does not offer"),
        (SAFETENSORS, ["hf://org/Chat-1B", "--host=0.0.0.0"], 0, "The gateway decides"),
        (SAFETENSORS, ["hf://a/b/c"], 0, "names no model"),
    ],
)
def test_what_cannot_work_is_refused_before_any_download(hub, client, files, words, gpus, said):
    hub.add(files)
    with pytest.raises(InfraError, match=said):
        prepared(client, *words, gpus=gpus)
    assert hub.downloads == 0


def test_a_copy_goes_on_after_a_broken_download_is_made_once_and_is_checked(hub, client, monkeypatch):
    folder, stored = hub.add({"a.gguf": gguf({})}), {}
    bucket = SimpleNamespace(
        entries=lambda *_: [SimpleNamespace(key=key, size=len(stored[key])) for key in stored],
        write=lambda key, parts: stored.update({key: b"".join(parts)}),
    )
    for name, value in {"Bucket": lambda *_, **__: bucket, "_PART": 4, "_PAUSE": 0}.items():
        monkeypatch.setattr(weights, name, value)
    wanted = prepared(client, "hf://org/Chat-1B:a.gguf")[0].submission.recipe.weights
    hub.downloads = 0
    hub.cuts = 2
    for _ in range(2):
        weights.copy_weights(wanted, print, threading.Event())
    assert ([*stored.values()], hub.downloads) == ([gguf({})], 3)
    stored.clear()
    (folder / "a.gguf").write_bytes(gguf({})[::-1])
    with pytest.raises(RunError, match="digest"):
        weights.copy_weights(wanted, print, threading.Event())
    assert not stored


def test_max_replicas_is_compared_with_the_default_of_the_kind_of_model(hub, client):
    hub.add(SAFETENSORS)
    one = EndpointOptions(name="chat", max_replicas=1)
    assert client.prepare_version(["hf://org/Chat-1B"], one, Options(), resume="").plan()
    with pytest.raises(InfraError, match="below the 2"):
        client.prepare_version(["true"], replace(one, port=80), Options(image="debian"), resume="")


@pytest.mark.parametrize(
    ("address", "copied"),
    [("s3://data/tuned", ["config.json", "model.safetensors"]), ("s3://data/tuned/q4/a.gguf", ["a.gguf"])],
)
def test_weights_in_s3_are_served_from_a_copy_that_a_later_training_does_not_change(
    hub, client, monkeypatch, address, copied
):
    names = ("config.json", "model.safetensors", "optimizer.pt", "checkpoint-9/model.safetensors", "q4/a.gguf")
    content = gguf({}) if address.endswith(".gguf") else b'{"a": 1}'
    stored = {f"tuned/{name}": content for name in names}

    def read_part(entry, start, size):
        if entry.etag != stored[entry.key].hex():
            raise RequestError("", 412, "it has changed")
        return stored[entry.key][start : start + size]

    bucket = SimpleNamespace(
        entries=lambda prefix, page: (
            Entry(key, stored[key].hex(), len(stored[key])) for key in stored if key.startswith(prefix)
        ),
        read_part=read_part,
        write=lambda key, parts: stored.update({key: b"".join(parts)}),
    )
    for module in (weights, source):
        monkeypatch.setattr(module, "Bucket", lambda *_, **__: bucket)
    monkeypatch.setattr(weights, "_PART", 4)
    monkeypatch.setitem(client.session.login.variables, "AWS_ENDPOINT_URL", "http://s3.test")
    recipe = prepared(client, address)[0].submission.recipe
    weights.copy_weights(recipe.weights, print, threading.Event())
    (url,) = recipe.data.values()
    copies = {key: content for key, content in stored.items() if key.startswith("mlops-models/")}
    assert copies == {f"{url.split('/', 3)[3]}/{name}": content for name in copied}

    stored = {f"tuned/{name}": content + b" " for name in names}
    assert url not in prepared(client, address)[0].submission.recipe.data.values()
    with pytest.raises(RunError, match="has changed since"):
        weights.copy_weights(recipe.weights, print, threading.Event())


def test_the_metrics_of_both_engines_get_the_same_names():
    page = (
        'vllm:generation_tokens_total{engine="0",model_name="a b"} 3.0\nvllm:generation_tokens_total{engine="1"} 4.0\n'
    )
    page += "vllm:num_requests_waiting_by_reason 9\n# HELP llamacpp:requests_deferred 5\nllamacpp:requests_deferred 2\n"
    assert engine_samples(page) == {"generated_tokens_total": 7, "waiting_requests": 2}
