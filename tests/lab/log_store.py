"""A platform with a log store, and what the tests of both kinds of store ask it."""

from __future__ import annotations

import base64
import json
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import urlencode

from platform_lab import PlatformLab, wait_for

from mlops_infra.render.writers import curl_config

__all__ = [
    "apply",
    "arrive_once",
    "counts",
    "found",
    "home",
    "http",
    "logging_with",
    "prometheus",
    "rows",
    "store_pod",
    "talk",
    "wait_for_content_alerts",
]

NODE = "10.110.190.22"
SECRETS = {"admin": "log-store", "reader": "log-readers", "writer": "log-writers"}
TALK = """\
import sys, time
name, count, rate = sys.argv[1], *map(int, sys.argv[2:])
began = time.monotonic()
for number in range(count):
    print(name, number, "x" * 150, flush=True)
    if number % 20 == 0:
        time.sleep(max(0, began + number / rate - time.monotonic()))
time.sleep(1e6)
"""


@contextmanager
def logging_with(lab: PlatformLab, *, audit: bool = True, **settings: Any) -> Iterator[PlatformLab]:
    """Installs this `logging` section and the audit log. The next `up` after the end removes them."""
    before = lab.config.read_text()
    changed = re.sub(r"(?m)^logging:.*\n(  .*\n)*", f"logging: {json.dumps(settings)}\n", before)
    lab.config.write_text(changed.replace("  audit: false", f"  audit: {json.dumps(audit)}"))
    try:
        lab("--lab", "mirror", "build", timeout=3000)
        lab.up()
        yield lab
    finally:
        lab.config.write_text(before)


def http(
    lab: PlatformLab, user: str, path: str, body: str = "", *, method: str = "", port: int = 30428
) -> tuple[int, str]:
    """Status and body of the answer. `user`: one of SECRETS, or empty."""
    login = lab.config.with_name("login")
    password = (lab.state / "secrets" / SECRETS[user]).read_text().strip() if user else ""
    if user == "reader":
        stored = lab.kubectl("-n central-logs get secret mlops-infra-log-readers -o jsonpath={.data.password}")
        password = base64.b64decode(stored).decode()
    login.write_text(curl_config(user=f"{user}:{password}") if user else "")
    words = ["curl", "-sg", "--noproxy", "*", "-m", "300", "-K", str(login), "-w", "%{http_code}"]
    words += ["--data-binary", "@-", "-H", "Content-Type: application/json"] if body else []
    words += [*(["-X", method] if method else []), f"http://{NODE}:{port}{path}"]
    inside = ["ip", "netns", "exec", f"lab{lab.instance}-net"]
    out = subprocess.run([*inside, *words], input=body, capture_output=True, text=True, check=False).stdout
    return int(out[-3:]), out[:-3]


def found(lab: PlatformLab, *words: str) -> list[dict[str, str]]:
    """The lines of `logs`."""
    return list(lab.json("logs", *words, "-n", "20000")["lines"])


def prometheus(lab: PlatformLab, query: str) -> list[dict[str, str]]:
    """The labels of each series."""
    _, text = http(lab, "", f"/api/v1/query?{urlencode({'query': query})}", port=30900)
    return [one["metric"] for one in json.loads(text)["data"]["result"]]


def store_pod(lab: PlatformLab, name: str) -> dict[str, Any]:
    pods = lab.kubectl(f"-n central-logs get pods -l app.kubernetes.io/name={name} -o json")
    return dict(json.loads(pods)["items"][0])


def wait_for_content_alerts(lab: PlatformLab, host: str) -> None:
    """Writes lines in the name of kernel and kubelet: the hosts of a lab have no kernel log."""
    lab.on(host, "echo 'Memory cgroup out of memory: Killed process 7 (python3)' | systemd-cat -t kernel")
    lab.on(host, """echo '"Eviction manager: pod is evicted successfully" pod="a/b"' | systemd-cat -t kubelet""")
    firing = f'ALERTS{{alertname=~"OutOfMemoryKillLogged|PodEvictionLogged",host="{host}",alertstate="firing"}}'
    wait_for(lambda: len(prometheus(lab, firing)) == 2, 180, 3)


# --- VictoriaLogs -----------------------------------------------------------------------------------------------------


def apply(lab: PlatformLab, manifest: str) -> None:
    lab.kubectl(f"apply -f - <<'END'\n{manifest}\nEND")


def rows(lab: PlatformLab, query: str) -> list[dict[str, str]]:
    """As they are in the store; `logs` would hide doubles. None while it does not respond."""
    status, text = http(lab, "reader", f"/select/logsql/query?{urlencode({'query': query})}")
    assert status != 400, text
    return [json.loads(row) for row in text.splitlines()] if status == 200 else []


def home(lab: PlatformLab) -> str:
    return str(store_pod(lab, "victoria-logs")["spec"]["nodeName"])


def talk(lab: PlatformLab, name: str, count: int, rate: int) -> str:
    """Starts a pod with both styles of label that prints numbered lines. Returns its node, which is not the store's."""
    node = "worker-1" if home(lab) != "worker-1" else "worker-2"
    command = ["python3", "-c", TALK, name, str(count), str(rate)]
    program = {"name": "talker", "image": "docker.io/library/python:3.13-slim", "command": command}
    spec = {"nodeName": node, "restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "containers": [program]}
    meta = {"name": name, "labels": {"app": "talker", "app.kubernetes.io/name": "talker"}}
    apply(lab, json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec}))
    wait_for(lambda: counts(lab, name)[0] > 0, every=1)
    return node


def counts(lab: PlatformLab, name: str) -> tuple[int, int]:
    """The numbered lines that begin with this name: different ones, and all."""
    answer = rows(lab, f'_msg:="{name} "* | stats count_uniq(_msg) different, count() lines')
    return (int(answer[0]["different"]), int(answer[0]["lines"])) if answer else (0, 0)


def arrive_once(lab: PlatformLab, wanted: dict[str, int]) -> None:
    wait_for(lambda: all(counts(lab, name)[0] == count for name, count in wanted.items()), 240, 3)
    time.sleep(12)  # the longest pause of a sender that tries again
    assert {name: counts(lab, name)[1] for name in wanted} == wanted
