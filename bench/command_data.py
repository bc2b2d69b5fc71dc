"""Fills a platform for bench/commands.py, and empties it again. It runs with a member's login, in an empty folder.

command_data.py begin                               prints the names of what the cases need, as JSON
command_data.py grow NAMES ENDED WAITING ENDPOINTS  adds so many
command_data.py remove

Waiting runs are real. Ended runs are records in MLflow, and every tenth also has its Job, as those of the last day
have. Such a Job and each further endpoint's Deployment are copies of real ones that ask for no pod.
"""

from __future__ import annotations

import json
import secrets
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from page_data import add_run, add_sweep, experiment_named, log_points, tracking, training

from mlops_infra.client.api import Client, EndpointOptions, Options
from mlops_infra.client.runs.schedules import list_schedules
from mlops_infra.client.serving.endpoints import list_endpoints
from mlops_infra.common.json_types import Json
from mlops_infra.kube.objects import quantity
from mlops_infra.pod.contract.endpoints import PREVIOUS
from mlops_infra.pod.serving.switching import VERSION

client = Client()
PERSON = client.session.login.person
SMALL = Options(cpus=0.05, experiment=PERSON)
SLEEPS = ["sh", "-c", "echo training; exec python -m http.server"]


def new_id() -> str:
    return f"a{secrets.token_hex(4)[1:]}"


def most_of_a_node() -> Options:
    """A node holds only one such run, so the others wait, while small runs still start."""
    nodes = client.session.items("nodes", namespace="")
    memory = max(quantity(node["status"]["allocatable"]["memory"]) for node in nodes)
    return replace(SMALL, memory=f"{int(memory) * 55 // 100 // 2**20}M", priority="low")


def begin() -> dict[str, str]:
    live = client.run(SLEEPS, most_of_a_node())
    ended = client.run(["sh", "-c", "echo saved >outputs/result"], SMALL)
    server = EndpointOptions(name=PERSON, port=8000, replicas=1, max_replicas=1)
    release = client.serve(["python", "-m", "http.server"], server, Options(cpus=0.05))
    experiment = experiment_named(PERSON)
    old = add_run(experiment, new_id(), training(0))
    log_points(old.run, "loss", range(1000))
    sweep = new_id()
    add_sweep(experiment, sweep, 20)
    for run in (ended, release):
        final = client.wait(run, timeout=300)
        assert final.state == "finished", final
    return {"live": live.id, "ended": ended.id, "old": old.id, "sweep": sweep, "endpoint": PERSON}


def copy_of(original: Json, changes: dict[str, str]) -> Json:
    metadata = {key: original["metadata"][key] for key in ("name", "labels", "annotations")}
    text = json.dumps({**original, "metadata": metadata, "status": {}})
    for old, new in changes.items():
        text = text.replace(old, new)
    return json.loads(text)


def grow(names: dict[str, str], ended: int, waiting: int, endpoints: int) -> None:
    api = client.session.api
    experiment = experiment_named(PERSON)
    with ThreadPoolExecutor(6) as pool:
        added = list(pool.map(lambda number: add_run(experiment, new_id(), training(number)), range(ended)))
    real = client.get(names["ended"])
    job = api("GET", f"jobs/{real.job}")
    # Kubernetes derives these from the Job's uid.
    del job["spec"]["selector"]
    for metadata in (job["metadata"], job["spec"]["template"]["metadata"]):
        metadata["labels"] = {key: value for key, value in metadata["labels"].items() if "controller-uid" not in key}
    job["spec"]["completions"] = 0
    for identity in added[::10]:
        api("POST", "jobs", copy_of(job, {real.id: identity.id, real.run: identity.run}))
    large = most_of_a_node()
    for _ in range(waiting):
        client.run(SLEEPS, large)
    deployment = api("GET", f"deployments/serve-{PERSON}")
    deployment["spec"]["replicas"] = 0
    deployment["metadata"]["annotations"].pop(PREVIOUS, None)
    version = deployment["spec"]["template"]["metadata"]["labels"][VERSION]
    for _ in range(endpoints):
        # With the same version, removing a copy would delete the real endpoint's archive.
        api("POST", "deployments", copy_of(deployment, {PERSON: f"{PERSON}-{new_id()}", version: new_id()}))


def remove() -> None:
    """`mlops-infra ml collect` frees the room of the deleted experiment later."""
    for schedule in list_schedules(client.session):
        if schedule.person == PERSON:
            client.remove_schedule(schedule.name)
    for endpoint in list_endpoints(client.session):
        if endpoint.name.startswith(PERSON):
            client.remove(endpoint.name)
    tracking.post("experiments/delete", experiment_id=experiment_named(PERSON))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["begin"]:
            print(json.dumps(begin()))
        case ["grow", names, *counts]:
            grow(json.loads(names), *map(int, counts))
        case ["remove"]:
            remove()
        case _:
            sys.exit(__doc__)
