"""Gives MLflow 1,000 ended runs for bench/page.py, and prints the ids of the sweep and of the run with 1 GiB of log.

It runs with a member's login, and adds nothing if an earlier call has finished.
"""

from __future__ import annotations

import random
import time
from concurrent.futures import ThreadPoolExecutor

from mlops_infra.client.base.login import current
from mlops_infra.pod.common.tracking import LOG_PART, Tracking
from mlops_infra.pod.contract.jobs import PARENT_TAG
from mlops_infra.pod.contract.order import Identity
from mlops_infra.pod.contract.recipe import Recipe, Sweep
from mlops_infra.pod.jobs.children import derived_id, record, recorded

RUNS = 1000
IN_SWEEP = 50
POINTS = 5000
METRICS = ("loss", "accuracy", "lr", "system/gpu_0_utilization_percentage")
LOG_BYTES = 2**30

tracking = Tracking(current().variables, retry_seconds=60, uses_proxy=True)


def add_run(experiment: str, id_: str, recipe: Recipe) -> Identity:
    identity = record(tracking, recipe, Identity(id_, "bench", experiment_id=experiment))
    tracking.end(identity.run, "FINISHED")
    return identity


def training(number: int, **tags: str) -> Recipe:
    return Recipe(command=["true"], gpus=1, tags={"mlops.command": f"python train.py --seed {number}", **tags})


def log_points(run: str, key: str, steps: range) -> None:
    now = int(time.time() * 1000)
    points = [{"key": key, "value": random.random(), "step": step, "timestamp": now + step} for step in steps]
    tracking.post("runs/log-batch", run_id=run, metrics=points)


def fill(experiment: str, sweep_id: str, long_id: str) -> None:
    long = add_run(experiment, long_id, training(0))
    line = b"epoch 12 step 123456 loss 0.123456 accuracy 0.9876 lr 3.0e-04.\n"
    part = (line * (LOG_PART // len(line) + 1))[:LOG_PART]
    folder = f"{long.artifacts}/logs/2026-01-01T000000Z-run-{long_id}-0-abcde"

    def add_plain(number: int) -> None:
        add_run(experiment, derived_id(experiment, "plain", number), training(number))

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda n: tracking.upload(f"{folder}/{n:06}.log", part), range(LOG_BYTES // LOG_PART)))
        for key in METRICS:
            for start in range(0, POINTS, 1000):
                log_points(long.run, key, range(start, start + 1000))
        list(pool.map(add_plain, range(RUNS - IN_SWEEP - 2)))
    add_sweep(experiment, sweep_id, IN_SWEEP)


def add_sweep(experiment: str, sweep_id: str, runs: int) -> None:
    def add_trial(number: int) -> None:
        trial = add_run(experiment, derived_id(sweep_id, number), training(number, **{PARENT_TAG: sweep_id}))
        log_points(trial.run, "loss", range(1))

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(add_trial, range(runs)))
    values = Sweep(values=[{"seed": str(number)} for number in range(runs)], at_most=4)
    recipe = Recipe(
        kind="sweep", command=["true"], sweep=values, tags={"mlops.command": "python train.py --seed {seed}"}
    )
    tracking.upload(f"{add_run(experiment, sweep_id, recipe).artifacts}/mlops.json", recipe.to_json().encode())


def experiment_named(name: str) -> str:
    """Returns the id of an experiment, which is created if it is missing."""
    for found in tracking.post("experiments/search", max_results=1000).get("experiments", ()):
        if found["name"] == name:
            return found["experiment_id"]
    return tracking.post("experiments/create", name=name)["experiment_id"]


def main() -> None:
    experiment = experiment_named("bench-page")
    sweep_id = derived_id(experiment, "sweep")
    long_id = derived_id(experiment, "long")
    if not recorded(tracking, experiment, sweep_id):
        fill(experiment, sweep_id, long_id)
    print(sweep_id, long_id)


if __name__ == "__main__":
    main()
