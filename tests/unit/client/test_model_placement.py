"""Where a language model goes: CPUs or GPUs, the engine's image and its room, and GPUs without their own memory."""

import json
from dataclasses import replace

import pytest
from stand_in_hub import GIB, MODEL, engine_of, gguf, safetensors, stand_in_hub  # noqa: F401 - a fixture

from mlops_infra.client.api import EndpointOptions, InfraError, Options
from mlops_infra.client.base.gpu_types import gpu_types
from mlops_infra.client.serving.engine_words import values_of
from mlops_infra.kube.node import GPU_MEMORY, GPU_PRODUCT, Node

SHARE = "--gpu-memory-utilization"
GGUF = f"{MODEL}:a.gguf"
ROOM = "mlops-infra/image-room"


def node(name, labels, gpus=1):
    status = {"capacity": {"memory": "120Gi"}, "allocatable": {"nvidia.com/gpu": str(gpus)}}
    return Node({"metadata": {"name": name, "labels": labels}, "status": status})


def l4(name, room):
    return node(name, {GPU_PRODUCT: "L4", GPU_MEMORY: "24000", ROOM: str(room)})


GB10 = node("spark", {GPU_PRODUCT: "NVIDIA-GB10"})


@pytest.fixture
def serve(hub, client):
    """Returns the engine for a model of 8 GiB on these nodes, and the warnings."""
    hub.add(safetensors(8 * GIB) | {"a.gguf": (gguf({}), 8 * GIB)})

    def serve(nodes, *words, **given):
        said = []
        engine = engine_of(client, *words, types=gpu_types(nodes, None), nodes=nodes, say=said.append, **given)
        return engine, "\n".join(line for line in said if line.startswith("warning"))

    return serve


def deployment_of(engine, gpus="1"):
    recipe = engine.recipe
    env = [{"name": name, "value": value} for name, value in recipe.env.items()]
    spec = {
        "containers": [{"image": recipe.image, "command": recipe.command, "env": env}],
        "initContainers": [{"command": [recipe.weights.url]}],
    }
    annotations = {"mlops/options": json.dumps({"gpus": gpus})}
    return {"spec": {"template": {"metadata": {"annotations": annotations}, "spec": spec}}}


@pytest.mark.parametrize("model", [MODEL, GGUF])
def test_a_large_model_goes_to_cpus_with_a_warning_if_there_are_gpus(serve, model):
    engine, said = serve([l4("w1", 500)], model)
    assert not engine.recipe.gpus and "--gpus 1" in said and "--gpus 0" in said
    assert not serve([l4("w1", 500)], model, gpus=0)[1]
    assert not serve([node("w1", {}, gpus=0)], model)[1]


def test_a_small_model_goes_to_cpus_without_one(serve, hub):
    hub.add(safetensors(GIB))
    assert not serve([l4("w1", 500)], MODEL)[1]


@pytest.mark.parametrize(
    ("model", "gpus", "field", "earlier"),
    [
        (MODEL, 1, "vllm_image", "docker.io/vllm/vllm-openai:v0.33.0"),
        (GGUF, 0, "llama_cpp_image", "ghcr.io/ggml-org/llama.cpp:server-b9445"),
        (GGUF, 1, "llama_cpp_cuda_image", "ghcr.io/ggml-org/llama.cpp:server-cuda-b9445"),
    ],
)
def test_the_platform_chooses_the_image_and_one_that_names_none_keeps_it(serve, client, model, gpus, field, earlier):
    settings = client.session.settings
    stored = {name: value for name, value in json.loads(settings.to_json()).items() if name != field}
    vars(client.session)["settings"] = settings.from_json(json.dumps(stored))
    assert serve([l4("w1", 500)], model, gpus=gpus)[0].recipe.image == earlier
    vars(client.session)["settings"] = replace(settings, **{field: "chosen"})
    assert serve([l4("w1", 500)], model, gpus=gpus)[0].recipe.image == "chosen"


def test_nodes_without_room_for_the_image_are_named(serve):
    nodes = [l4("short", 37), l4("roomy", 39), node("cpus", {ROOM: "1"}, gpus=0)]
    engine, said = serve(nodes, MODEL, gpus=1)
    assert "short (37 GiB)" in said and "roomy" not in said and "cpus" not in said
    assert not serve(nodes, GGUF, gpus=1)[1]
    assert not serve(nodes, MODEL, gpus=1, image="mine")[1]
    assert not serve(nodes, MODEL, gpus=1, running=deployment_of(engine))[1]


def test_the_only_server_has_the_weights_twice(serve):
    assert "46.0 GiB" in serve([l4("w1", 39)], MODEL, gpus=1)[1]


def test_a_release_checks_the_room_before_anything_is_copied(hub, client, platform):
    hub.add(safetensors())
    platform.kubernetes["nodes/worker"]["metadata"]["labels"][ROOM] = "5"
    said = []
    client._say = said.append
    client.prepare_version([MODEL], EndpointOptions(), Options(gpus=1), resume="")
    assert "(5 GiB)" in str(said) and hub.downloads == 0


@pytest.mark.parametrize(
    ("words", "given", "share", "gibibytes"),
    [((), {}, "0.15", 27), ((), {"memory": "68G"}, "0.5", 68), ((SHARE, "0.5"), {}, "0.5", 68)],
)
def test_vllm_takes_as_much_of_unified_memory_as_it_reserves(serve, words, given, share, gibibytes):
    engine, said = serve([GB10], MODEL, *words, gpus=1, **given)
    assert engine.recipe.command.count(SHARE) == 1 and values_of(engine.recipe.command, SHARE) == [share]
    assert (engine.memory, said) == (f"{gibibytes * 1024}Mi", "")


def test_a_share_must_be_a_number_there(serve):
    with pytest.raises(InfraError, match="cannot be half"):
        serve([GB10], MODEL, SHARE, "half", gpus=1)


def test_llama_cpp_reserves_its_weights_and_contexts_in_unified_memory(serve):
    engine, _ = serve([GB10], GGUF, gpus=1)
    assert "--ctx-size" in engine.recipe.command and "cuda" in engine.recipe.image
    assert engine.memory == serve([GB10], GGUF, gpus=0)[0].memory


def test_other_gpus_get_no_share(serve):
    for nodes in ([l4("w1", 500)], [node("unlabelled", {})]):
        assert SHARE not in serve(nodes, MODEL, gpus=1)[0].recipe.command
    both = [l4("w1", 500), GB10]
    assert "--gpus NVIDIA-GB10:1" in serve(both, MODEL, gpus=1)[1]
    assert SHARE in serve(both, MODEL, gpus="NVIDIA-GB10:1")[0].recipe.command


def test_the_same_release_on_unified_memory_stays_the_same(serve):
    fitted, _ = serve([GB10], MODEL, gpus=1)
    assert serve([GB10], MODEL, gpus=1, running=deployment_of(fitted)) == (fitted, "")
    unfitted, _ = serve([l4("w1", 500)], MODEL, gpus=1)
    again, said = serve([GB10], MODEL, gpus=1, running=deployment_of(unfitted))
    assert again == unfitted and "--gpus NVIDIA-GB10:1" in said
    assert SHARE in serve([GB10], MODEL, gpus="NVIDIA-GB10:1", running=deployment_of(unfitted))[0].recipe.command
