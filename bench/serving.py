"""Our model server with its gateway, beside that of 0.5.0, `mlflow models serve`, MLServer, BentoML and LitServe.

python bench/serving.py [MODEL…]        exit 1: a bound is missed. It needs wrk, two cores and 8 GiB of disk.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median

from common import RELEASE
from earlier_release import extract
from results import publish

from local_replica import environment, free_port, local_gateway, model_server, process, until
from mlops_infra.client.serving.served_model import SERVER_PACKAGES
from mlops_infra.pod.common.web import RequestError, request

RIVALS = Path(__file__).parent / "rivals/serving"
MODELS, CALLERS, SECONDS = ("linear", "forest", "torch"), 32, int(os.environ.get("BENCH_SECONDS", "4"))
COMMON = ("mlflow-skinny==3.18.0", "scikit-learn", "torch", *SERVER_PACKAGES)
"""All servers get uvloop and httptools."""
PACKAGES = {"MLServer": "mlserver==1.7.1", "BentoML": "bentoml==1.4.40", "LitServe": "litserve==0.2.19"}
ONE_CORE, ONE_THREAD = ("taskset", "-c", "0"), {"OMP_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1"}
WINE = [14.2, 1.7, 2.4, 15.6, 127, 2.8, 3.1, 0.3, 2.3, 5.6, 1, 3.9, 1065]
BODY = {"inputs": [WINE]}
Target = tuple[str, dict[str, object]]
"""A URL, and the request for it."""
EARLIER = """
import pathlib, serving, sys
with serving.ours(pathlib.Path(sys.argv[1]), 1) as (url, _):
    print(url, flush=True)
    sys.stdin.read()
"""
"""Starts the server and the gateway of the latest release, with that release's own benchmark."""
ROUNDS = 3
MOST_ADDED = 0.5
"""Our aim for the time that a request takes beyond the model's, as a share of the best rival's."""


@dataclass(frozen=True)
class Load:
    """Requests a second, and their 99th percentile in milliseconds."""

    rate: float
    p99: float
    failed: int

    def __str__(self) -> str:
        return f"{self.rate:,.0f} ({self.p99:,.1f})" + (f", {self.failed} failed" if self.failed else "")


@dataclass(frozen=True)
class Figures:
    """Those of one server. `added` is the milliseconds that one caller waits beyond the model's own time."""

    one: Load
    added: float
    many: Load


def python_of(server: str) -> Path:
    return environment(server.lower(), (*COMMON, PACKAGES[server]) if server in PACKAGES else COMMON)


@contextmanager
def ours(model: Path, batch: int) -> Iterator[Target]:
    with (
        model_server(python_of("ours"), model, prefix=ONE_CORE, variables=ONE_THREAD, batch=batch) as (_, port),
        local_gateway(port, "model", prefix=ONE_CORE) as gateway,
    ):
        yield f"http://127.0.0.1:{gateway.port}/invocations", BODY


@contextmanager
def earlier(model: Path) -> Iterator[Target]:
    source = model.with_name(RELEASE)
    extract(RELEASE, source, "bench", "tests")
    env = os.environ | {"PYTHONPATH": f"{source / 'src'}:{source / 'bench'}"}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", EARLIER, model], env=env, cwd=source, text=True, **pipes) as child:
        yield next(line.strip() for line in child.stdout if line.startswith("http")), BODY
        child.communicate()


@contextmanager
def without_server(model: Path) -> Iterator[Callable[[], float]]:
    """Yields a function that times one prediction on the servers' core, in milliseconds."""
    env = os.environ | ONE_THREAD | {"MODEL": str(model), "BATCH": "1", "PORT": "0"}
    command = [*ONE_CORE, python_of("ours"), RIVALS / "without_server.py", json.dumps(WINE)]
    with subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as child:

        def milliseconds() -> float:
            print(file=child.stdin, flush=True)
            return float(child.stdout.readline())

        milliseconds()
        yield milliseconds


@contextmanager
def rival(name: str, model: Path, batch: int) -> Iterator[Target]:
    python, port, folder = python_of(name if name in PACKAGES else "ours"), free_port(), model.parent
    env = os.environ | ONE_THREAD | {"MODEL": str(model), "BATCH": str(batch), "PORT": str(port)}
    env |= {"PYTHONPATH": str(RIVALS), "PATH": f"{python.parent}:{os.environ['PATH']}"}
    env |= {"BENTOML_DO_NOT_TRACK": "true", "BENTOML_HOME": str(folder / "bentoml"), "DO_NOT_TRACK": "true"}
    path, body = "/predict", BODY
    if name == "LitServe":
        command = ["python", RIVALS / "with_litserve.py"]
    elif name == "BentoML":
        command = ["bentoml", "serve", "with_bentoml:Wine", "--host=127.0.0.1", f"--port={port}"]
    elif name == "MLServer":
        settings = {"host": "127.0.0.1", "http_port": port, "grpc_port": free_port(), "metrics_endpoint": None}
        (folder / "settings.json").write_text(json.dumps(settings | {"parallel_workers": 0, "debug": False}))
        batching = {"max_batch_size": batch, "max_batch_time": 0.002} if batch > 1 else {}
        served = {"name": "m", "implementation": "with_mlserver.Wine", **batching}
        (folder / "model-settings.json").write_text(json.dumps(served))
        command, path = ["mlserver", "start", "."], "/v2/models/m/infer"
        body = {"inputs": [{"name": "wine", "datatype": "FP64", "shape": [1, len(WINE)], "data": WINE}]}
    else:
        command, path = ["mlflow", "models", "serve", "-m", model, "--env-manager=local", "-p", port], "/invocations"
    with (
        (folder / f"{name}.log").open("w") as log,
        process([*ONE_CORE, *command], port, env=env, cwd=folder, stdout=log, stderr=log) as child,
    ):
        if child.poll() is not None:
            raise SystemExit(f"{name} has not started:\n{Path(log.name).read_text()[-2000:]}")
        yield f"http://127.0.0.1:{port}{path}", body


def answers(target: Target) -> bool:
    with suppress(RequestError):
        return bool(request("POST", *target, {"Authorization": "Bearer key"}))
    return False


def load(target: Target, callers: int, seconds: int) -> Load:
    headers = 'wrk.headers["Content-Type"] = "application/json"; wrk.headers["Authorization"] = "Bearer key"'
    with tempfile.NamedTemporaryFile("w", suffix=".lua") as script:
        Path(script.name).write_text(f"wrk.method = 'POST'; wrk.body = '{json.dumps(target[1])}'; {headers}")
        wrk = ["wrk", "-t1", f"-c{callers}", f"-d{seconds}s", "--timeout=30s", "--latency", "-s", script.name]
        said = subprocess.check_output(["taskset", "-c", "1", *wrk, target[0]], text=True)
    ((amount, unit),) = re.findall(r"99%\s+([\d.]+)(\w+)", said)
    failed = sum(map(int, re.findall(r"(?:Non-2xx or 3xx responses:|read|write|timeout) (\d+)", said)))
    rate = float(re.findall(r"Requests/sec:\s+(\S+)", said)[0])
    return Load(rate, float(amount) * {"us": 0.001, "ms": 1, "s": 1000}[unit], failed)


def measure(server: Callable[[], AbstractContextManager[Target]], own_time: Callable[[], float]) -> Figures:
    """The first second warms the server up. The machine's speed drifts, so the model is timed after each round."""
    with server() as target:
        until(lambda: answers(target))
        load(target, 1, 1)
        rounds = [(load(target, 1, 1), own_time()) for _ in range(ROUNDS)]
        many = load(target, CALLERS, SECONDS)
    alone = [one for one, _ in rounds]
    typical = Load(median(map(_rate, alone)), median(one.p99 for one in alone), sum(one.failed for one in alone))
    return Figures(typical, median(1000 / one.rate - own for one, own in rounds), many)


def compare(model: Path) -> tuple[list[str], bool]:
    servers = {"ours": partial(ours, model, 1), f"ours, --batch {CALLERS}": partial(ours, model, CALLERS)}
    servers[f"ours at {RELEASE}"] = partial(earlier, model)
    servers["mlflow models serve"] = partial(rival, "MLflow", model, 1)
    for name in PACKAGES:
        servers |= {name: partial(rival, name, model, 1), f"{name}, batching": partial(rival, name, model, CALLERS)}
    with without_server(model) as own_time:
        found = {name: measure(server, own_time) for name, server in servers.items()}
        own = own_time()
    plain, batching, before, *others = found.values()
    alone = plain.one.rate / max(other.one.rate for other in others)
    gain = batching.many.rate / max(other.many.rate for other in others)
    share = plain.added / min(other.added for other in others)
    is_measurable = all(figures.added > 0 for figures in found.values())
    lines = [f"| {model.name} | 1 caller | added to {own:.2f} ms | {CALLERS} callers |", "|---|---|---|---|"]
    lines += (f"| {name} | {each.one} | {each.added:.2f} | {each.many} |" for name, each in found.items())
    lines += ["", f"- {alone:.2f}× the best rival with one caller (bound 1); with --batch {gain:.1f}× (bound 2)"]
    if is_measurable:
        lines.append(
            f"- we add {share:.2f} of what the best rival adds to the model's own time (aim {MOST_ADDED}), and "
            f"{plain.added / before.added:.2f} of what {RELEASE} adds"
        )
    else:
        lines.append("- the model's own time varies by more than a server adds")
    lines.append("")
    print("\n".join(lines), flush=True)
    is_fast = alone >= 1 and gain >= 2 and batching.many.p99 < min(other.many.p99 for other in others)
    return lines, is_fast and is_measurable and share <= MOST_ADDED and not (plain.one.failed or batching.many.failed)


def _rate(measured: Load) -> float:
    return measured.rate


def main(names: list[str]) -> int:
    lines = [
        "Requests a second, with the 99th percentile in ms. One row a request, over loopback with open connections.",
        "All processes of a server are on one core, ours with HAProxy and its helper. wrk is on the other.",
        f"The median of {ROUNDS} times 1 s with one caller, and {SECONDS} s with {CALLERS}. Rivals have no gateway,",
        f"and batches of {CALLERS} after 2 ms (BentoML chooses its own wait): {', '.join(PACKAGES.values())}.",
        "",
    ]
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([python_of("ours"), RIVALS / "models.py"], cwd=folder, check=True)
        parts = [compare(Path(folder, name)) for name in names or MODELS]
    if not names:
        publish("serving", "Model servers", lines + [line for found, _ in parts for line in found])
    return int(not all(is_reached for _, is_reached in parts))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
