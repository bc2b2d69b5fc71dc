"""What the real gateway adds to the first and to the last token of a streamed answer, before a mock engine.

python bench/language_model.py [PAIRS]        exit 1: a bound is missed. Only the usual number writes the result.

The time that a real engine needs for a token varies by much more than the gateway adds, and would hide that.
"""

from __future__ import annotations

import json
import subprocess
import sys
import time
from contextlib import closing
from http.client import HTTPConnection
from statistics import median, quantiles

import common  # noqa: F401 - it puts the tests' helpers on the path
import mock_engine
from results import publish

from local_replica import free_port, local_gateway, process, until

PAIRS = 500
MOST_ADDED = 2
REQUEST = json.dumps({"prompt": "1, 2, 3,", "max_tokens": mock_engine.TOKENS, "stream": True})


def stream(port: int) -> list[float]:
    """Returns the milliseconds until each token, on a new connection."""
    with closing(HTTPConnection("127.0.0.1", port)) as connection:
        began = time.monotonic()
        connection.request("POST", "/v1/completions", REQUEST, {"Authorization": "Bearer key"})
        return [(time.monotonic() - began) * 1000 for line in connection.getresponse() if line.startswith(b"data: {")]


def measure(pairs: int) -> tuple[list[list[float]], list[list[float]]]:
    """Returns the answers without the gateway and through it. Each way is the first in every other pair."""
    port = free_port()
    engine = [sys.executable, mock_engine.__file__, port]
    with process(engine, port, stderr=subprocess.DEVNULL), local_gateway(port, "engine") as gateway:
        until(lambda: stream(gateway.port))
        answers: dict[int, list[list[float]]] = {port: [], gateway.port: []}
        for pair in range(pairs):
            for way in sorted(answers, reverse=bool(pair % 2)):
                answers[way].append(stream(way))
    assert all(len(answer) == mock_engine.TOKENS for way in answers.values() for answer in way), "tokens are missing"
    return answers[port], answers[gateway.port]


def main(pairs: int = PAIRS) -> int:
    bare, through = measure(pairs)
    lines = [
        f"The engine is a mock, which sends {mock_engine.TOKENS} tokens, {mock_engine.SECONDS_A_TOKEN * 1000:g} ms "
        f"apart. The gateway is real. Medians of {pairs} pairs of answers, on new connections over loopback.",
        "",
        "| token | mock engine alone, ms | with the gateway, ms | added, ms | middle half of the pairs, ms |",
        "|---|---|---|---|---|",
    ]
    additions = []
    for name, index in (("first", 0), ("last", -1)):
        before = [answer[index] for answer in bare]
        after = [answer[index] for answer in through]
        low, added, high = quantiles(new - old for old, new in zip(before, after, strict=True))
        lines.append(f"| {name} | {median(before):.2f} | {median(after):.2f} | {added:.2f} | {low:.2f} to {high:.2f} |")
        additions.append(added)
    lines += ["", f"The bound is {MOST_ADDED} ms more for each."]
    if pairs == PAIRS:
        publish("language-model", "The gateway before a mock of a language model", lines)
    else:
        print("\n".join(lines))
    return int(max(additions) > MOST_ADDED)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
