"""The sidecar of the log store: it serves its health and metrics, maintains it, and prints the cluster's events.

Its argument is a JSON file with its settings, which addons/logging/store.py writes.
"""

import json
import sys
from collections.abc import Callable
from pathlib import Path

from mlops_infra.addons.logging.programs.events import Events
from mlops_infra.addons.logging.programs.output import say
from mlops_infra.addons.logging.programs.search import Search
from mlops_infra.addons.logging.programs.server import Server
from mlops_infra.addons.logging.programs.victorialogs import VictoriaLogs
from mlops_infra.pod.common.background import repeat_in_background
from mlops_infra.pod.common.sigterm import exit_at_sigterm


def repeat(work: Callable[[], None], seconds: float) -> None:
    """Repeats work in the background, for ever. A failure is printed once, and tried again soon."""

    def report(failure: str) -> None:
        say(f"cannot {work.__name__}, trying again: {failure}")

    repeat_in_background(work, report, seconds=seconds, seconds_after_failure=3)


def main() -> None:
    exit_at_sigterm()
    settings = json.loads(Path(sys.argv[1]).read_text("utf-8"))
    store = Search(settings) if "index" in settings else VictoriaLogs(settings)
    server = Server(settings["port"], store)
    repeat(server.count, 30)
    repeat(Events().watch, 1)
    repeat(store.maintain, 30)
    server.serve_forever()


if __name__ == "__main__":
    main()
