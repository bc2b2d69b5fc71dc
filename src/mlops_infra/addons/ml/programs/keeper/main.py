"""The keeper of the ML services. It does what must not wait for a workstation.

Without an argument it watches: every two seconds it calls each of the WATCHERS that settings.json names. A watcher has
a dictionary of its own as its memory, whose entry `metrics` is served to Prometheus. With arguments it runs one of the
COMMANDS, which gets the words after its name.
"""

import json
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

from mlops_infra.addons.ml.programs.keeper import (
    buckets,
    dump,
    garage,
    garage_watch,
    kept_images,
    logins,
    metadata,
    nodes,
    postgres,
    run_logins,
    users_pods,
)
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.background import repeat_in_background
from mlops_infra.pod.common.metrics import MetricsServer, as_text
from mlops_infra.pod.common.sigterm import exit_at_sigterm
from mlops_infra.pod.common.web import RequestError

SETTINGS = Path("/etc/keeper/settings.json")
PERIOD = 2
PERIODS = {"runs": 0, "images": 0.2, "needed images": 10, "notes": 600, "weights": 10}
"""The other pauses. Watchers with a short one wait for a change themselves."""
WATCHERS: dict[str, Callable[[Api, Json, Json], None]] = {
    "garage": garage_watch.watch,
    "images": kept_images.watch,
    "lost pods": users_pods.free_pods_of_lost_nodes,
    "needed images": users_pods.publish_needed_images,
    "nodes": nodes.watch,
    "notes": users_pods.remove_old_notes_of_losses,
    "postgres": postgres.watch,
    "runs": run_logins.watch,
    "weights": users_pods.publish_weights_of_teams,
}
COMMANDS: dict[str, Callable[..., None]] = {
    "buckets delete": buckets.delete,
    "dump steps": dump.steps,
    "garage create_buckets": garage.create_buckets,
    "garage missing_buckets": garage.missing_buckets,
    "garage regroup": garage.regroup,
    "garage space": garage.space,
    "garage spare": garage.spare,
    "images delete": kept_images.delete_of_team,
    "logins set_up": logins.set_up,
    "logins update": logins.update,
    "metadata restore": metadata.restore,
}
"""Other releases of mlops-infra, and the scripts that they have left on the masters, use these names too."""


def start_watcher(name: str, api: Api, settings: Json, memory: Json) -> None:
    def report(failure: str) -> None:
        print(f"{name}: {failure}", flush=True)

    work = partial(WATCHERS[name], api, settings, memory)
    repeat_in_background(work, report, seconds=PERIODS.get(name, PERIOD), seconds_after_failure=PERIOD)


def watch(api: Api, settings: Json) -> None:
    memories: dict[str, Json] = {name: {} for name in settings["watchers"]}

    def metrics(_path: str) -> str:
        return "".join(as_text(memory.get("metrics", {}), "mlops_infra_ml_") for memory in memories.values())

    for name, memory in memories.items():
        start_watcher(name, api, settings, memory)
    exit_at_sigterm()
    MetricsServer(settings["port"], metrics).serve_forever()


def main(arguments: list[str]) -> None:
    api, settings = Api(), json.loads(SETTINGS.read_text("utf-8"))
    if not arguments:
        watch(api, settings)
        return
    try:
        COMMANDS[" ".join(arguments[:2])](api, settings, *arguments[2:])
    except RequestError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(sys.argv[1:])
