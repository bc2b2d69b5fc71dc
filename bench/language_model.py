"""What the real gateway and router add to the first and to the last token of a streamed answer, before a mock engine.

python bench/language_model.py [PAIRS]        exit 1: a bound is missed. Only the usual number writes the result.

The time that a real engine needs for a token varies by much more than the gateway adds, and would hide that.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from statistics import median, quantiles

import common  # noqa: F401 - it puts the tests' helpers on the path
import mock_engine
from results import publish

from local_replica import free_port, local_gateway, process, running_haproxy, until
from mlops_infra.client.serving import router_config
from mlops_infra.pod.contract.keys import by_digest
from mlops_infra.pod.routing.routes import LOAD, ROUTES_FILE, lua_literal
from mlops_infra.pod.serving.admin_socket import ask_haproxy

PAIRS = 500
MOST_ADDED = 2
REQUEST = json.dumps({"prompt": "1, 2, 3,", "max_tokens": mock_engine.TOKENS, "stream": True, "model": "m"})


def stream(port: int) -> list[float]:
    """Returns the milliseconds until each token, on a new connection."""
    with closing(HTTPConnection("127.0.0.1", port)) as connection:
        began = time.monotonic()
        connection.request("POST", "/v1/completions", REQUEST, {"Authorization": "Bearer key"})
        return [(time.monotonic() - began) * 1000 for line in connection.getresponse() if line.startswith(b"data: {")]


@contextmanager
def local_router(gateway_port: int) -> Iterator[int]:
    """Yields the port of the one URL, whose only model is behind this gateway."""
    route = {"is_engine": True, "keys": dict.fromkeys(by_digest({"KEY": b"key"}), True)}
    route |= {"replicas": ["127.0.0.1"], "canaries": [], "is_grpc": False}
    routes = {"revision": "1", "shared": "127", "team_keys": {}, "by_subdomain": {}, "endpoints": {"m": route}}
    port = free_port()
    with tempfile.TemporaryDirectory() as folder:
        files = router_config.files(folder, folder, f"127.0.0.1:{port}", gateway_port)
        for name, text in (files | {ROUTES_FILE: f"return {lua_literal(routes)}"}).items():
            Path(folder, name).write_text(text)
        with running_haproxy(folder):
            ask_haproxy(folder, LOAD)
            yield port


def measure(pairs: int) -> list[list[list[float]]]:
    """Returns the answers of the engine alone, through the gateway, and through the router too. Their order varies."""
    port = free_port()
    engine = [sys.executable, mock_engine.__file__, port]
    with (
        process(engine, port, stderr=subprocess.DEVNULL),
        local_gateway(port, "engine") as gateway,
        local_router(gateway.port) as router,
    ):
        until(lambda: stream(router))
        answers: dict[int, list[list[float]]] = {port: [], gateway.port: [], router: []}
        for pair in range(pairs):
            for way in sorted(answers, reverse=bool(pair % 2)):
                answers[way].append(stream(way))
    assert all(len(answer) == mock_engine.TOKENS for way in answers.values() for answer in way), "tokens are missing"
    return list(answers.values())


def main(pairs: int = PAIRS) -> int:
    bare, own_url, one_url = measure(pairs)
    lines = [
        f"The engine is a mock, which sends {mock_engine.TOKENS} tokens, {mock_engine.SECONDS_A_TOKEN * 1000:g} ms "
        f"apart. The gateway is real, and so is the router before it. Medians of {pairs} pairs of answers, on new "
        "connections over loopback.",
        "",
        "| part | token | without it, ms | with it, ms | added, ms | middle half of the pairs, ms |",
        "|---|---|---|---|---|---|",
    ]
    additions = []
    for part, without, through in (("gateway", bare, own_url), ("router", own_url, one_url)):
        for name, index in (("first", 0), ("last", -1)):
            before = [answer[index] for answer in without]
            after = [answer[index] for answer in through]
            low, added, high = quantiles(new - old for old, new in zip(before, after, strict=True))
            figures = f"{median(before):.2f} | {median(after):.2f} | {added:.2f} | {low:.2f} to {high:.2f}"
            lines.append(f"| {part} | {name} | {figures} |")
            additions.append(added)
    lines += ["", f"The bound is {MOST_ADDED} ms more for each."]
    if pairs == PAIRS:
        publish("language-model", "The gateway and the router before a mock of a language model", lines)
    else:
        print("\n".join(lines))
    return int(max(additions) > MOST_ADDED)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
