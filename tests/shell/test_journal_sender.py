"""The service that sends a host's journal to the log store, with stand-ins for journalctl and curl."""

from __future__ import annotations

import json

import pytest
from sandbox import Sandbox, needs_root

from mlops_infra.addons.logging.journals import STATE, sender
from reference_platform import reference_cluster

pytestmark = needs_root

# /tmp/journal has the lines. Addresses in /tmp/down do not respond, /tmp/code is the answer of the others.
STANDINS = r"""
set -e
cat >/usr/local/bin/journalctl <<'END'
#!/bin/sh
for word; do case $word in --after-cursor=*) from=${word#*=} ;; esac; done
awk -v from="${from:-}" 'from == "" || seen { print } index($0, "\"__CURSOR\":\"" from "\"") { seen = 1 }' /tmp/journal
END
cat >/usr/local/bin/curl <<'END'
#!/bin/sh
for url; do case $url in @*) batch=${url#@} ;; esac; done
address=${url#http://}; address=${address%%/*}
if grep -qxF "$address" /tmp/down; then echo 'curl: (7) refused' >&2; printf 000; exit 7; fi
code=$(cat /tmp/code)
case $code in 200) cat "$batch" >>/tmp/got; echo "$address" >>/tmp/asked ;; esac
printf %s "$code"
END
chmod 755 /usr/local/bin/*
: >/tmp/down; : >/tmp/got; echo 200 >/tmp/code
"""


def line(number: int, message: object) -> str:
    return json.dumps({"__CURSOR": f"s=a;i={number}", "MESSAGE": message}, separators=(",", ":")) + "\n"


@pytest.fixture
def host(sandbox: Sandbox) -> Sandbox:
    hosts = {
        "lb": [{"name": "lb-1", "address": "10.0.0.1"}],
        "masters": [{"name": "m1", "address": "10.0.1.1"}],
        "workers": [{"name": "w1", "address": "10.0.2.1"}, {"name": "w2", "address": "10.0.2.2"}],
    }
    cluster = reference_cluster({"name": "demo", "ssh": {"user": "o"}, "hosts": hosts})
    script = sender(cluster, cluster.host_named("lb-1")).replace("sleep 3", "sleep 0.1").replace("2000", "20")
    assert sandbox.exchange("cat >/tmp/sender", script.encode()).rc == 0
    sandbox.run(STANDINS)
    return sandbox


def journal(host: Sandbox, *lines: str) -> None:
    assert host.exchange("cat >>/tmp/journal", "".join(lines).encode()).rc == 0


def sent(host: Sandbox, count: int) -> list[object]:
    """Runs the service until `count` lines have arrived in all, or for 0 until it has noticed that the store is down.

    Ends it as systemd does, and returns all messages.
    """
    done = f'[ "$(wc -l </tmp/got)" -ge {count} ]' if count else f"[ -e {STATE}/down ]"
    host.run(
        f"sh /tmp/sender >>/tmp/said 2>&1 & n=0; until {done} || [ $n = 400 ]; do sleep 0.1; n=$((n + 1)); done\n"
        "sleep 0.3; kill $!; wait $! || :"
    )
    return [json.loads(one)["MESSAGE"] for one in host.run("cat /tmp/got").splitlines()]


def test_every_line_is_sent_once_also_after_a_restart(host: Sandbox) -> None:
    journal(host, *(line(n, f"number {n}") for n in range(50)))
    assert sent(host, 50) == [f"number {n}" for n in range(50)]
    journal(host, line(50, "number 50"))
    assert sent(host, 51) == [f"number {n}" for n in range(51)]


def test_lines_wait_while_the_store_is_full(host: Sandbox) -> None:
    journal(host, line(1, "one"))
    host.run("echo 429 >/tmp/code")
    assert sent(host, 0) == []
    assert int(host.run(f"cat {STATE}/down")) > 0
    journal(host, line(2, "two"))
    host.run("echo 200 >/tmp/code")
    assert sent(host, 2) == ["one", "two"]
    said = host.run(f"[ ! -e {STATE}/down ] && cat /tmp/said").splitlines()
    assert len(said) == 2, "one line when it begins, and one when it ends"
    assert "does not respond" in said[0] and "responds again" in said[1]


def test_another_node_is_asked_when_the_first_is_down(host: Sandbox) -> None:
    host.run("echo 10.0.2.1:30428 >/tmp/down")
    journal(host, line(1, "one"))
    assert sent(host, 1) == ["one"]
    assert host.run("cat /tmp/asked") == "10.0.2.2:30428\n"


def test_texts_that_journalctl_writes_as_bytes_are_texts_again(host: Sandbox) -> None:
    texts = ['\x1b[31mred\x1b[0m "quoted" \\ ü', 'a "MESSAGE":[1,2] in a text', "two\nlines"]
    journal(host, line(1, list(texts[0].encode())), *(line(n, text) for n, text in enumerate(texts[1:], 2)))
    assert sent(host, 3) == texts
