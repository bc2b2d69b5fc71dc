"""What the gateway costs a language model: the first token and the tokens a second, beside the bare llama.cpp.

python bench/language_model.py        exit 1: a bound is missed. It needs micromamba.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from statistics import median

import common  # noqa: F401 - it puts the tests' helpers on the path
from results import publish

from local_replica import environment, free_port, local_gateway, process, until

MODEL, LLAMA_CPP, TOKENS, TIMES = "HuggingFaceTB/SmolLM2-135M-Instruct", "llama.cpp=9222=cpu*", 32, 15
CONVERSION = Path(__file__).parents[1] / "tests/lab/gguf_model.py"
REQUEST = {"prompt": "1, 2, 3,", "max_tokens": TOKENS, "ignore_eos": True, "temperature": 0, "stream": True}


def stream(port: int) -> tuple[float, float]:
    """Returns the milliseconds until the first token, and the tokens a second after it."""
    with closing(HTTPConnection("127.0.0.1", port)) as connection:
        began = time.monotonic()
        connection.request("POST", "/v1/completions", json.dumps(REQUEST), {"Authorization": "Bearer key"})
        times = [time.monotonic() for line in connection.getresponse() if line.startswith(b"data: {")]
    if len(times) < TOKENS:
        return 0, 0
    return (times[0] - began) * 1000, (TOKENS - 1) / (times[TOKENS - 1] - times[0])


def main() -> int:
    with tempfile.TemporaryDirectory() as folder:
        converter = environment("gguf", ("gguf", "huggingface_hub", "safetensors", "ml_dtypes"))
        subprocess.run([converter, CONVERSION, MODEL, model := f"{folder}/chat.gguf"], check=True)
        subprocess.run(
            ["micromamba", "create", "-qy", "-p", f"{folder}/engine", "-c", "conda-forge", LLAMA_CPP], check=True
        )
        port = free_port()
        engine = [f"{folder}/engine/bin/llama-server", "-m", model, "--port", port, "--threads", 1, "--ctx-size", 2048]
        with process(engine, port, stderr=subprocess.DEVNULL), local_gateway(port, "engine") as gateway:
            until(lambda: stream(port)[1])
            # In turns, so that both meet the same machine.
            pairs = [(stream(port), stream(gateway.port)) for _ in range(TIMES)]
    (bare_first, bare_rate), (first, rate) = (map(median, zip(*way, strict=True)) for way in zip(*pairs, strict=True))
    lines = [
        f"{MODEL} on {LLAMA_CPP} with one thread, over loopback. Medians of {TIMES} answers of {TOKENS} tokens.",
        "",
        f"- first token: {first:.1f} ms through the gateway, and {bare_first:.1f} ms without (bound: 5 more)",
        f"- tokens a second: {rate:.1f} and {bare_rate:.1f}, which is {rate / bare_rate:.2f}× (bound 0.95)",
    ]
    publish("language-model", "A language model behind the gateway", lines)
    return int(first > bare_first + 5 or rate < 0.95 * bare_rate)


if __name__ == "__main__":
    sys.exit(main())
