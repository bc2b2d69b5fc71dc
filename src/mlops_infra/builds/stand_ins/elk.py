"""The entry point of the lab's ELK images; the argument says of which.

`store` starts a real OpenSearch as the official start script does. `collector`, `page` and `logstash` are stand-ins for
Fluentd, Dashboards or Kibana, and Logstash: they only show that addresses, passwords and mounts fit.
"""

from __future__ import annotations

import json
import os
import re
import signal
import sys
import threading
import time
import uuid
from base64 import b64encode
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

__all__: list[str] = []

LOG4J = """\
appender.out.type = Console
appender.out.name = out
rootLogger.level = info
rootLogger.appenderRef.out.ref = out
"""


def store() -> None:
    """Variables with a dot are settings. Those of Elasticsearch's X-Pack are left out."""
    data = next(Path("/usr/share").glob("*search/data"))
    home = data / "home"
    for folder in ("config", "plugins", "logs"):
        (home / folder).mkdir(parents=True, exist_ok=True)
    if not (home / "modules").exists():
        (home / "modules").symlink_to("/opensearch/modules")
    (home / "config/log4j2.properties").write_text(LOG4J)
    heap = os.environ.get("OPENSEARCH_JAVA_OPTS") or os.environ["ES_JAVA_OPTS"]
    places = {"opensearch.path.home": home, "opensearch.path.conf": home / "config", "java.io.tmpdir": home / "logs"}
    java = str(next(Path("/usr/lib/jvm").glob("*/bin/java")))
    words = [java, *heap.split(), *(f"-D{name}={path}" for name, path in places.items())]
    words += ["-Dopensearch.distribution.type=tar", "-Dlog4j2.disable.jmx=true", "-cp", "/opensearch/lib/*"]
    settings = [f"-E{k}={v}" for k, v in os.environ.items() if "." in k and not k.startswith("xpack.")]
    os.execv(java, [*words, "org.opensearch.bootstrap.OpenSearch", *settings])  # noqa: S606 - no shell is wanted


def page() -> None:
    url = os.environ.get("OPENSEARCH_HOSTS") or os.environ["ELASTICSEARCH_HOSTS"]
    serve(os.environ["SERVER_HOST"], 5601, lambda _: b"A stand-in for the web page of\n" + send(url, "", None))


def logstash() -> None:
    text = "".join(path.read_text() for path in sorted(Path("/usr/share/logstash/pipeline").glob("*.conf")))
    given = dict(reversed(re.findall(r'(\w+) => "?([^"\s]+)', text)))
    serve("", int(given["port"]), lambda body: send(given["url"], given["user"], body))


def collector() -> None:
    """Sends the first line of each container."""
    sources, _, output = Path("/fluentd/etc/fluent.conf").read_text().partition("<match **>")
    given, seen = dict(re.findall(r"(?m)^ +(\w+) (\S+)$", output)), set[Path]()
    port = int(re.findall(r"port (\d+)", sources)[0])
    threading.Thread(target=serve, args=("", port, lambda _: b""), daemon=True).start()
    while True:
        time.sleep(3)
        for path in set(Path("/var/log/containers").iterdir()) - seen:
            try:
                with path.open(errors="replace") as file:
                    at, _, _, text = file.readline().split(" ", 3)
                names = path.name.rpartition("-")[0].split("_")
                pod = dict(zip(("pod_name", "namespace_name", "container_name"), names, strict=True))
                line = {"@timestamp": at, "message": text.strip(), "host": os.environ["NODE"], "kubernetes": pod}
                if "endpoint" in given:
                    send(given["endpoint"], given["username"], json.dumps([line]).encode())
                else:
                    action = {given["write_operation"]: {"_index": given["index_name"], "_id": str(uuid.uuid4())}}
                    url = f"http://{given['host']}:{given['port']}/"
                    send(url, given["user"], None)
                    send(f"{url}_bulk", given["user"], f"{json.dumps(action)}\n{json.dumps(line)}\n".encode())
                seen.add(path)
            except (OSError, ValueError):
                continue


def send(url: str, user: str, body: bytes | None) -> bytes:
    login = b64encode(f"{user}:{os.environ.get('PASSWORD')}".encode()).decode()
    with urlopen(Request(url, body, {"Authorization": f"Basic {login}"}), timeout=30) as answer:  # noqa: S310 - http
        return bytes(answer.read())


def serve(address: str, port: int, answer: Callable[[bytes], bytes]) -> None:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = answer(self.rfile.read(int(self.headers.get("Content-Length", 0))))
            self.send_response(200)
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET  # noqa: N815 - the library's name

        def log_message(self, *_: Any) -> None:
            pass

    ThreadingHTTPServer((address, port), Handler).serve_forever()


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    {"store": store, "page": page, "logstash": logstash, "collector": collector}[sys.argv[1]]()
