"""The keeper of the ML services. It does what must not wait for a workstation.

Without an argument it watches. Each module that settings.json names under `watchers` has a function
`watch(api, settings, memory)`, which is called every two seconds; `memory` is a dictionary of its own.
With the arguments MODULE FUNCTION [WORD…] it calls that function once, with `api`, `settings` and the words.
"""

import importlib
import json
import signal
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

from kube import Api, Object, RequestError

PERIOD = 2


def repeat(name: str, watch: Callable[[Api, Object, Object], None], settings: Object) -> None:
    memory, last = Object(), ""
    while True:
        try:
            watch(Api(), settings, memory)
            last = ""
        except Exception as error:  # one odd answer must not stop the watch
            if repr(error) != last:
                print(f"{name}: {(last := repr(error))}", flush=True)
        time.sleep(PERIOD)


def main(arguments: list[str]) -> None:
    settings = json.loads(Path(__file__).with_name("settings.json").read_text())
    if arguments:
        module, function, *words = arguments
        try:
            getattr(importlib.import_module(module), function)(Api(), settings, *words)
        except RequestError as error:
            sys.exit(str(error))
        return
    for name in settings["watchers"]:
        watch = importlib.import_module(name).watch
        threading.Thread(target=repeat, args=(name, watch, settings), daemon=True).start()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    signal.pause()


if __name__ == "__main__":
    main(sys.argv[1:])
