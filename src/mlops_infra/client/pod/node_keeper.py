"""The node keeper: it saves the results that runs had to leave on its node."""

from __future__ import annotations

import json
import os
import signal
import sys
import time
import traceback
from collections.abc import Callable
from functools import partial
from pathlib import Path
from threading import Thread

from .tracking import Tracking

_LOGINS = Path("/etc/mlops/logins")
_RESCUED_EVERY = 15


def say(text: str) -> None:
    print(text, flush=True)  # noqa: T201 - the log of the pod


def repeat(what: str, work: Callable[[], object], seconds: float) -> None:
    """Does the work for ever. A failure is logged when it differs from the last one."""
    last = ""
    while True:
        try:
            work()
            last = ""
        except Exception as error:
            if repr(error) != last:
                say(f"{what} has failed, and is tried again:\n{traceback.format_exc()}")
            last = repr(error)
        time.sleep(seconds)


def save_results(namespace: str, cache: Path) -> None:
    # Here, so that not even a fault in these modules stops the keeper's other work.
    from .api import Api
    from .rescue import rescue

    variables = json.loads((_LOGINS / namespace).read_bytes())
    rescue(cache, Tracking(variables, patience=0), Api(namespace), os.environ["NODE"])


def main() -> None:
    settings = json.loads(Path(__file__).with_name("settings.json").read_bytes())
    caches = {namespace: Path(folder) for namespace, folder in settings["caches"].items()}
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    signal.signal(signal.SIGIO, signal.SIG_IGN)
    # One team's large upload must not hold up the others.
    for namespace, cache in caches.items():
        job = (f"{namespace}: saving results", partial(save_results, namespace, cache), _RESCUED_EVERY)
        Thread(target=repeat, args=job, daemon=True).start()
    signal.pause()


if __name__ == "__main__":
    main()
