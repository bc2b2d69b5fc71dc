"""The keeper of the ML services. It does what must not wait for a workstation.

Without an argument it watches. Each module that settings.json names under `watchers` has a function
`watch(api, settings, memory)`, which is called every two seconds; `memory` is a dictionary of its own,
whose entry `metrics` is served to Prometheus. With the arguments MODULE FUNCTION [WORD…] it calls that function once,
with `api`, `settings` and the words.
"""

import importlib
import json
import signal
import sys
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from kube import Api, Object, RequestError

PERIOD = 2
MEMORIES: dict[str, Object] = {}


class Metrics(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        found = (pair for memory in [*MEMORIES.values()] for pair in memory.get("metrics", {}).items())
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write("".join(f"mlops_infra_ml_{name} {value}\n" for name, value in found).encode())

    def log_message(self, *_: object) -> None:
        """Scrapes are not logged."""


def repeat(name: str, watch: Callable[[Api, Object, Object], None], settings: Object) -> None:
    memory, last = MEMORIES.setdefault(name, {}), ""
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
    ThreadingHTTPServer(("", settings["port"]), Metrics).serve_forever()


if __name__ == "__main__":
    main(sys.argv[1:])
