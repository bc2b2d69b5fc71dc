"""OpenAI's and LangChain's clients call real models, through the gateway and on the product's command for llama.cpp."""

import subprocess
import textwrap
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from stand_in_hub import MODEL, engine_of, stand_in_hub  # noqa: F401 - a fixture

from local_replica import PRODUCTS, environment, free_port, local_gateway, process, until
from mlops_infra.client.serving.language_models import ENGINE_PORT, HEALTH
from mlops_infra.pod.common.metrics import UnavailableError
from mlops_infra.pod.serving.first_request import FirstRequest

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

LLAMA_CPP = "llama.cpp=9222=cpu*"
CONVERSION = Path(__file__).parents[2] / "lab/gguf_model.py"
MODELS = {
    "chat": "HuggingFaceTB/SmolLM2-135M-Instruct",
    "embedder": "sentence-transformers/all-MiniLM-L6-v2",
    "reranker": "cross-encoder/ms-marco-MiniLM-L6-v2",
}
CLIENTS = """
import json, sys
import openai
from langchain_openai import ChatOpenAI, OpenAIEmbeddings

reach = {"base_url": sys.argv[1], "api_key": "key", "max_retries": 0}
client = openai.OpenAI(**reach)
"""
TEMPLATE_WITH_TOOLS = """\
{% if tools %}<|im_start|>system
Call one of these tools: {{ tools | tojson }}<|im_end|>
{% endif %}{% for message in messages %}<|im_start|>{{ message.role }}
{% if message.reasoning_content %}<think>{{ message.reasoning_content }}</think>{% endif %}{{ message.content or '' }}\
{% for call in message.tool_calls or [] %}<tool_call>
{"name": "{{ call.function.name }}", "arguments": {{ call.function.arguments | tojson }}}
</tool_call>{% endfor %}<|im_end|>
{% endfor %}{% if add_generation_prompt %}<|im_start|>assistant
{% endif %}"""
"""The small model's own template knows neither tools nor reasoning."""


@pytest.fixture(scope="module")
def downloads():
    """The folder with the models and llama.cpp. It is filled before a test's HF_ENDPOINT is set."""
    converter = environment("gguf", ("gguf", "huggingface_hub", "safetensors", "ml_dtypes"))

    def make(into):
        for kind, model in MODELS.items():
            subprocess.run([converter, CONVERSION, model, into / f"{kind}.gguf"], check=True)
        subprocess.run(
            ["micromamba", "create", "-qy", "-p", into / "engine", "-c", "conda-forge", LLAMA_CPP], check=True
        )

    return PRODUCTS.product("chat-models", MODELS | {"engine": LLAMA_CPP, "by": CONVERSION.read_text()}, make)


@pytest.fixture(scope="module")
def call():
    python = environment("chat-clients", ("openai", "langchain-openai"))
    return lambda url, code: subprocess.run([python, "-c", CLIENTS + textwrap.dedent(code), url], check=True)


@pytest.fixture
def serve(downloads, hub, client):
    """Starts a replica, and returns its address with the problem of its first request."""

    def start(kind, *words, change=bytes):
        folder = hub.add({"a.gguf": change((downloads / f"{kind}.gguf").read_bytes())})
        engine = engine_of(client, f"{MODEL}:a.gguf", *words, cpus=1)
        port = free_port()
        here = {
            "/app/llama-server": downloads / "engine/bin/llama-server",
            "/models/org/Chat-1B/a.gguf": folder / "a.gguf",
            str(ENGINE_PORT): port,
        }
        server = stack.enter_context(
            process([here.get(word, word) for word in engine.recipe.command], port, cwd=downloads / "engine/bin")
        )
        gateway = stack.enter_context(local_gateway(port, "engine", health=HEALTH))
        until(lambda: gateway.page("/ready") or server.poll() is not None)
        first = FirstRequest(port, "org/Chat-1B", engine.path)
        until(lambda: has_ended(first))
        return f"http://127.0.0.1:{gateway.port}/v1", first.outcome()

    with ExitStack() as stack:
        yield start


def has_ended(first):
    with suppress(UnavailableError):
        first.outcome()
        return True
    return False


def with_context_of_512(model):
    """Filling four contexts of 8,192 tokens would take many minutes."""
    key = b"llama.context_length\4\0\0\0"
    return model.replace(key + (8192).to_bytes(4, "little"), key + (512).to_bytes(4, "little"), 1)


def test_more_chats_than_slots_each_fill_most_of_a_context(serve, call):
    url, problem = serve("chat", change=with_context_of_512)
    assert not problem
    code = """
        from concurrent.futures import ThreadPoolExecutor

        def chat(number, words=350):
            messages = [{"role": "user", "content": f"{number}" + " word" * words}]
            return client.chat.completions.create(model=f"run-{number}", messages=messages, max_tokens=4)

        assert all(answer.usage.prompt_tokens > 350 for answer in ThreadPoolExecutor(5).map(chat, range(5)))
        try:
            sys.exit(chat(0, 600))
        except openai.BadRequestError as error:
            assert "context" in error.message
        model = ChatOpenAI(model="chat", temperature=0, max_tokens=12, **reach)
        model = model.bind_tools([{"name": "clock", "description": "The time", "parameters": {"type": "object"}}])
        assert "Paris" in "".join(piece.content for piece in model.stream("What is the capital of France?"))
    """
    call(url, code)


def test_a_forced_tool_call_and_forced_reasoning(serve, call):
    url, problem = serve("chat", "--chat-template", TEMPLATE_WITH_TOOLS)
    assert not problem
    code = """
        city = {"type": "object", "properties": {"city": {"enum": ["Paris"]}}, "required": ["city"]}
        tool = {"name": "weather", "description": "The weather in a city", "parameters": city}
        # The model was not trained for tools, so it is shown two calls.
        model = ChatOpenAI(model="chat", temperature=0, max_tokens=60, **reach)
        model = model.bind_tools([tool], tool_choice="required", parallel_tool_calls=False)
        calls = [{"id": "1", "name": "weather", "args": {"city": "Paris"}}]
        called = {"role": "assistant", "content": "", "tool_calls": calls}
        earlier = ["The weather in Paris?", called, {"role": "tool", "tool_call_id": "1", "content": "Sunny"}]
        answer = model.invoke([*earlier, *earlier, "The weather in Paris?"])
        assert [(one["name"], one["args"]) for one in answer.tool_calls] == [("weather", {"city": "Paris"})], answer

        forced = {"grammar": 'root ::= "<" "think>Easy.</think>Four."'}
        messages = [{"role": "user", "content": "2 + 2?"}]
        message = client.chat.completions.create(model="chat", messages=messages, extra_body=forced).choices[0].message
        assert (message.reasoning_content, message.content) == ("Easy.", "Four."), message
    """
    call(url, code)


def test_an_embedder(serve, call):
    url, problem = serve("embedder")
    assert not problem
    code = """
        texts = ["A cat sleeps.", "A kitten is napping.", "Taxes rise. " * 160]
        embedder = OpenAIEmbeddings(model="e", check_embedding_ctx_length=False, **reach)
        cat, kitten, taxes = embedder.embed_documents(texts)
        likeness = lambda other: sum(a * b for a, b in zip(cat, other))
        assert likeness(kitten) > 0.5 > likeness(taxes)
        assert likeness(client.embeddings.create(model="e", input=texts[0]).data[0].embedding) > 0.99
    """
    call(url, code)


def test_a_reranker(serve, call):
    url, problem = serve("reranker")
    assert not problem
    code = """
        asked = {"model": "r", "query": "Where is Paris?", "documents": ["Cats purr.", "Paris is in France.", "No."]}
        results = client.post("/rerank", body=asked, cast_to=object)["results"]
        assert max(results, key=lambda one: one["relevance_score"])["index"] == 1, results
    """
    call(url, code)


def test_a_healthy_engine_that_cannot_answer_fails_its_first_request(serve):
    assert "/v1/embeddings: HTTP 400" in serve("embedder", "--pooling", "none")[1]
