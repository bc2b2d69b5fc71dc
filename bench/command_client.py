"""Times `mlops` or the Python API for bench/commands.py, on a member's machine. It prints each timing as JSON.

command_client.py mlops|api NAMES
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable
from dataclasses import asdict
from typing import Any

from command_list import CLIENT, METHODS
from timings import PATIENCE, Timing, time_command

from mlops_infra.client.api import Client, EndpointOptions, Options
from mlops_infra.errors import InfraError


def report(timing: Timing) -> None:
    print(json.dumps(asdict(timing)), flush=True)


def time_commands(names: dict[str, str]) -> None:
    for case in CLIENT:
        took, problem = time_command(["mlops", *case.words(names)], case.until)
        report(Timing(f"mlops {case.text}", took, case.aim, problem))


def timed(method: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
    """Returns what the method returns, or None if it fails."""
    result = None
    problem = ""
    began = time.monotonic()
    try:
        result = method(*arguments, **options)
    except (InfraError, TimeoutError) as error:
        problem = " ".join(str(error).split())[:300]
    report(Timing(f"Client.{method.__name__}", time.monotonic() - began, METHODS[method.__name__], problem))
    return result


def time_runs(client: Client, names: dict[str, str]) -> None:
    small = Options(cpus=0.05, experiment=names["person"])
    if run := timed(client.run, ["python", "train.py"], small):
        timed(client.wait, run, timeout=PATIENCE)
        for method in (client.get, client.logs, client.files):
            timed(method, run)
        timed(client.pull, run, names["out"])
        timed(client.remove_files, run)
        timed(client.reports, [run])
    for method in (client.storage, client.runs, client.secrets, client.webhooks):
        timed(method)
    timed(client.set_secret, "OF_THE_BENCHMARK", "a value")
    timed(client.remove_secret, "OF_THE_BENCHMARK")
    timed(client.trials, names["sweep"])
    if sweep := timed(client.sweep, ["echo", "{n}"], {"n": [1, 2]}, small):
        timed(client.stop, sweep)


def time_schedules(client: Client, names: dict[str, str]) -> None:
    name = f"{names['new']}-daily"
    if run := timed(client.schedule, ["true"], "0 3 1 1 *", Options(name=name, cpus=0.05, experiment=names["person"])):
        client.wait(run, timeout=PATIENCE)
        for method in ("get", "pause", "resume", "start", "remove"):
            timed(getattr(client, f"{method}_schedule"), name)


def time_endpoints(client: Client, names: dict[str, str]) -> None:
    name = names["endpoint"]
    server = EndpointOptions(name=name, hold=True, port=8000, replicas=1, max_replicas=1)
    options = Options(cpus=0.05, env={"BY": names["new"]})
    if release := timed(client.serve, ["python", "-m", "http.server"], server, options):
        client.wait(release, timeout=PATIENCE)
        timed(client.promote, name)
        client.wait(release, timeout=PATIENCE)
        timed(client.end_probation, name)
        timed(client.rollback, name)
    for method in (client.endpoint, client.key, client.callers):
        timed(method, name)
    for method in (client.add_key, client.replace_key, client.withdraw_key):
        timed(method, name, "bench")
    copies = client.session.items("deployments")
    if spare := next((one for one in copies if one["metadata"]["name"].startswith(f"serve-{name}-")), None):
        timed(client.remove, spare["metadata"]["name"].removeprefix("serve-"))


def time_methods(names: dict[str, str]) -> None:
    client = Client()
    for part in (time_runs, time_schedules, time_endpoints):
        part(client, names)


if __name__ == "__main__":
    {"mlops": time_commands, "api": time_methods}[sys.argv[1]](json.loads(sys.argv[2]))
