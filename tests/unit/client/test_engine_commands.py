"""What a model's settings change in its engine's command. The templates have only the signs that are searched."""

import shlex
from dataclasses import replace

import pytest
from stand_in_hub import EIGHT_L4, GIB, MODEL, engine_of, gguf, safetensors, stand_in_hub  # noqa: F401 - a fixture

from mlops_infra.client.api import InfraError
from mlops_infra.client.serving.engine_words import values_of
from mlops_infra.client.serving.model_names import with_names
from mlops_infra.pod.contract.endpoints import SERVES
from mlops_infra.pod.serving.content import CONTENT

LLAMA_8B = {
    "general.architecture": "llama",
    "llama.context_length": 131072,
    "llama.block_count": 32,
    "llama.embedding_length": 4096,
    "llama.attention.head_count": 32,
    "llama.attention.head_count_kv": 8,
}
BERT = {"general.architecture": "bert", "bert.context_length": 512}
FAMILIES = [
    ("qwen2", "<tool_call> arguments", "hermes", ""),
    ("qwen2", "add_generation_prompt <think>", "", "deepseek_r1"),
    ("qwen3", "<tool_call> arguments add_generation_prompt enable_thinking <think></think>", "hermes", "qwen3"),
    ("qwen3", "<tool_call> arguments <think> add_generation_prompt", "hermes", ""),
    ("qwen3_moe", "<tool_call> <function= arguments", "qwen3_coder", ""),
    ("llama", "<|start_header_id|>ipython", "llama3_json", ""),
    ("llama", "<tool_call> arguments", "hermes", ""),
    ("llama", "plain", "", ""),
    ("llama4", "tools", "llama4_pythonic", ""),
    ("mistral", "[TOOL_CALLS]", "mistral", ""),
    ("gpt_oss", "any", "openai", ""),
    ("gemma4", "<|tool_call> enable_thinking", "gemma4", "gemma4"),
    ("glm4_moe", "<tool_call> <arg_key> arguments enable_thinking", "glm45", "glm45"),
    ("glm4_moe_lite", "<arg_key>", "glm47", ""),
    ("kimi_k2", "<|tool_calls_section_begin|>", "kimi_k2", ""),
    ("deepseek_v3", "tool▁calls▁begin ```json", "deepseek_v3", ""),
    ("deepseek_v3", "tool▁calls▁begin add_generation_prompt <think></think>", "deepseek_v31", "deepseek_v3"),
    ("granite", "<|tool_call|>", "granite", ""),
    ("granitemoehybrid", "<tool_call>", "granite4", ""),
]


def value(engine, *option):
    return " ".join(values_of(engine.recipe.command, *option))


def test_vllm_gets_the_parsers_for_a_models_template(hub, client):
    for family, template, tools, reasoning in FAMILIES:
        hub.add(safetensors(template=template, model_type=family))
        said = []
        engine = engine_of(client, MODEL, gpus=1, say=said.append)
        assert (value(engine, "--tool-call-parser"), value(engine, "--reasoning-parser")) == (tools, reasoning)
        assert ("tool calls are off" in said[0]) == (not tools)
    command = engine_of(client, MODEL, "--tool_call_parser=xlam", gpus=1).recipe.command
    assert "--enable-auto-tool-choice" in command and "--tool-call-parser" not in command


@pytest.mark.parametrize(
    ("gigabytes", "gpus", "on_a_node", "advice"),
    [
        (55, 1, 8, "--gpus 4,"),
        (55, 3, 8, "--gpus 4,"),
        (9, 3, 8, "--gpus 1,"),
        (55, "l4:1", 8, "l4:4,"),
        (55, 1, 3, "No node"),
    ],
)
def test_only_numbers_of_gpus_that_can_work_are_advised(hub, client, gigabytes, gpus, on_a_node, advice):
    hub.add(safetensors(gigabytes * 10**9))
    with pytest.raises(InfraError) as refusal:
        engine_of(client, MODEL, gpus=gpus, types=[replace(EIGHT_L4, most_on_a_node=on_a_node)])
    assert advice in refusal.value.remedy
    assert engine_of(client, MODEL, "-tp", "1", "-pp", "3", gpus=3)


@pytest.mark.parametrize(
    ("words", "options", "slots", "tokens"),
    [
        ("", {}, "4", "32768"),
        ("", {"memory": "8Gi"}, "1", "8192"),
        ("-c 20000", {}, "1", "20000"),
        ("", {"env": {"LLAMA_ARG_CTX_SIZE": "20000"}}, "1", ""),
        ("-np 2", {}, "2", "16384"),
        ("", {"gpus": 1}, "3", "130560"),
        ("", {"gpus": 8}, "4", "524288"),
        ("", {"gpus": 1, "types": [replace(EIGHT_L4, memory=None)]}, "1", ""),
    ],
)
def test_each_chat_on_llama_cpp_has_a_whole_context(hub, client, words, options, slots, tokens):
    hub.add({"a.gguf": (gguf(LLAMA_8B), 5 * GIB)})
    engine = engine_of(client, f"{MODEL}:a.gguf", *words.split(), **options)
    assert (value(engine, "--parallel", "-np"), value(engine, "--ctx-size", "-c")) == (slots, tokens)


def test_the_contexts_and_the_prompt_cache_are_reserved(hub, client):
    hub.add({"a.gguf": (gguf(LLAMA_8B), 5 * GIB)})
    engine = engine_of(client, f"{MODEL}:a.gguf")
    assert (value(engine, "--cache-ram"), engine.memory) == ("512", f"{11 * 1024}Mi")
    assert engine == engine_of(client, f"{MODEL}:a.gguf")


def test_a_gguf_file_that_may_not_fit_the_gpu_gets_only_a_warning(hub, client):
    hub.add({"a.gguf": (gguf(LLAMA_8B), 21 * GIB)})
    said = []
    assert not value(engine_of(client, f"{MODEL}:a.gguf", gpus=1, say=said.append), "--ctx-size")
    assert said[0].startswith("warning")


def test_embedders_and_rerankers_are_recognized(hub, client):
    hub.add({"a.gguf": gguf(BERT | {"bert.pooling_type": 1}), "b.gguf": gguf(BERT, ["cls.weight"])})
    for file, option, path in (("a", "--embeddings", "/v1/embeddings"), ("b", "--reranking", "/v1/rerank")):
        engine = engine_of(client, f"{MODEL}:{file}.gguf")
        assert option in engine.recipe.command and (engine.path, value(engine, "--ubatch-size")) == (path, "512")


@pytest.mark.parametrize(
    ("projectors", "chosen"),
    [(["mmproj-BF16", "mmproj-F16", "mmproj-Q8_0"], ["mmproj-F16.gguf"]), (["mmproj-2b-f16", "mmproj-7b-f16"], [])],
)
def test_a_vision_model_gets_its_projector_only_on_request(hub, client, projectors, chosen):
    hub.add({"q4/a.gguf": gguf({})} | {f"{name}.gguf": 5 for name in projectors})
    said = []
    recipe = engine_of(client, f"{MODEL}:q4/a.gguf", say=said.append).recipe
    assert [*recipe.weights.sizes] == ["q4/a.gguf"] and "--mmproj" not in recipe.command
    recipe = engine_of(client, f"{MODEL}:q4/a.gguf", *said[0].partition("add: -- ")[2].split()).recipe
    assert [*recipe.weights.sizes] == [*chosen, "q4/a.gguf"]
    assert values_of(recipe.command, "--mmproj") == [f"/models/org/Chat-1B/{name}" for name in chosen]


def test_only_vllm_gets_mistrals_own_format(hub, client):
    own = {"params.json": b'{"n_heads": 32}', "consolidated.safetensors": 9, "tokenizer.model.v3": 9}
    for files in (own, own | safetensors()):
        hub.add(files)
        engine = engine_of(client, MODEL, gpus=1)
        assert engine.recipe.weights.sizes.keys() == files.keys() - {"model.safetensors"}
        assert value(engine, "--tool-call-parser") == "mistral"
    usual = engine_of(client, MODEL).recipe.weights
    assert "model.safetensors" in usual.sizes and usual.url != engine.recipe.weights.url


@pytest.mark.parametrize(
    ("files", "said"),
    [
        ({"adapter_config.json": b'{"base_model_name_or_path": "a/b"}', "adapter_model.safetensors": 9}, "for a/b"),
        ({"adapter_config.json": b"{}", "config.json": b"{}", "adapter_model.safetensors": 9}, "LoRA adapter"),
        ({"a.gguf": gguf({"general.type": "adapter"})}, "LoRA adapter"),
        ({"a.gguf": b"version https://git-lfs"}, "is not valid"),
        ({"a.gguf": gguf(LLAMA_8B)[:-1]}, "is not valid"),
        (safetensors() | {"config.json": b"[1"}, "is not valid"),
        (safetensors(model_type="bert"), "has no /v1/embeddings"),
        ({"params.json": b"{}", "consolidated.safetensors": 9}, "Mistral's format"),
    ],
)
def test_what_no_engine_could_serve_is_refused(hub, client, files, said):
    hub.add(files)
    with pytest.raises(InfraError, match=said):
        engine_of(client, f"{MODEL}:a.gguf" if "a.gguf" in files else MODEL)


def test_a_header_that_cannot_be_read_gets_only_a_warning(hub, client):
    hub.add({"a.gguf": gguf(LLAMA_8B)})
    hub.cuts = 1
    said = []
    engine = engine_of(client, f"{MODEL}:a.gguf", say=said.append)
    assert "cannot be read" in said[0] and (engine.path, value(engine, "--ctx-size")) == ("", "8192")


def deployment(env, *words):
    program = {"env": [{"name": name, "value": text} for name, text in env.items()]}
    template = {"metadata": {"annotations": {SERVES: shlex.join(words)}}, "spec": {"containers": [program]}}
    return {"spec": {"template": template}}


def test_a_failed_read_does_not_take_the_chosen_options_from_an_endpoint(hub, client):
    def engine_after(env):
        running = deployment(env, f"{MODEL}:a.gguf")
        running["spec"]["template"]["metadata"]["annotations"][CONTENT] = "asked whole program"
        hub.cuts = 1
        return engine_of(client, f"{MODEL}:a.gguf", running=running)

    hub.add({"a.gguf": gguf(LLAMA_8B)})
    with pytest.raises(InfraError, match="cannot be read"):
        engine_after({})
    hub.cuts = 1
    never_read = engine_of(client, f"{MODEL}:a.gguf").recipe
    assert engine_after(never_read.env).recipe.command == never_read.command


def test_vllm_answers_for_the_endpoints_name_and_for_earlier_ones(hub, client):
    hub.add(safetensors())
    recipe = engine_of(client, MODEL, "--served-model-name=own", "--seed", "1", gpus=1).recipe
    named = with_names(recipe, "chat", deployment({}, "hf://a/b@1:c.gguf", "--alias", "x,y"))
    assert " ".join(named.command).endswith("--seed 1 --served-model-name own org/Chat-1B chat a/b x y")
    for night in range(50):
        named = with_names(recipe, "chat", deployment(named.env, f"s3://b/run-{night}"))
    names = values_of(named.command, "--served-model-name")
    assert {"a/b", "run-49"} < set(names) and len(names) == 23


@pytest.mark.parametrize(
    ("pooling", "words", "tokens", "batch"),
    [
        (3, "", "8192", ""),
        (3, "-c 32768", "32768", ""),
        (1, "-c 32768", "32768", "2048"),
        (1, "-ub 8192", "8192", "8192"),
    ],
)
def test_only_the_user_gives_an_embedder_a_large_batch(hub, client, pooling, words, tokens, batch):
    hub.add({"a.gguf": gguf(LLAMA_8B | {"llama.pooling_type": pooling})})
    engine = engine_of(client, f"{MODEL}:a.gguf", *words.split())
    assert (value(engine, "--ctx-size", "-c"), value(engine, "--ubatch-size", "-ub")) == (tokens, batch)


def test_an_endpoint_that_could_fetch_images_still_can(hub, client):
    hub.add(safetensors(vision_config={}))
    option = "--allowed-media-domains"
    for command, hosts in ((None, "none.invalid"), (["vllm"], ""), (["vllm", option, "none.invalid"], "none.invalid")):
        running = command and {"spec": {"template": {"spec": {"containers": [{"command": command}]}}}}
        said = []
        assert value(engine_of(client, MODEL, gpus=1, say=said.append, running=running), option) == hosts
        assert option in said[0]
