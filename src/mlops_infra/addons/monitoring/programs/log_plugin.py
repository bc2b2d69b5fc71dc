"""Installs a plugin of Grafana.

The arguments are the URL of its archive, the archive's sha256, and Grafana's directory of plugins. MIRROR_LOGIN can
hold `USER:PASSWORD`. A failure is no error: the dashboards of metrics are needed most when something else is down.
"""

import hashlib
import os
import signal
import sys
import tarfile
import tempfile
import urllib.request
from base64 import b64encode
from contextlib import suppress
from http.client import HTTPException
from urllib.error import HTTPError

from mlops_infra.common.tls import client_context
from mlops_infra.common.waiting import tries

SECONDS = 180
PAUSES = (1, 4, 10, 20, 25)
"""These are the seconds between attempts: DNS and the pod network may not work yet when a platform starts."""


def install(url: str, sha256: str, plugins: str) -> None:
    request = urllib.request.Request(url)  # noqa: S310 - cluster.yaml admits http(s) URLs only
    if login := os.environ.get("MIRROR_LOGIN"):
        # Not sent to another host that the mirror redirects to.
        request.add_unredirected_header("Authorization", f"Basic {b64encode(login.encode()).decode()}")
    digest = hashlib.sha256()
    trust = client_context()
    with urllib.request.urlopen(request, timeout=15, context=trust) as answer, tempfile.TemporaryFile() as file:  # noqa: S310
        while part := answer.read(2**20):
            digest.update(part)
            file.write(part)
        signal.alarm(0)
        if digest.hexdigest() != sha256:
            raise ValueError(f"its sha256 is {digest.hexdigest()}, not the pinned {sha256}")
        file.seek(0)
        with tarfile.open(fileobj=file) as archive:
            archive.extractall(plugins)  # noqa: S202 - the pinned archive


def install_with_retries(*arguments: str) -> None:
    for is_last in tries(PAUSES):
        try:
            install(*arguments)
        except (OSError, HTTPException) as error:
            if is_last or (isinstance(error, HTTPError) and error.code < 500 and error.code != 429):
                raise
        else:
            return


def too_slow(*_: object) -> None:
    raise ValueError(f"the download takes more than {SECONDS} s")


if __name__ == "__main__":
    signal.signal(signal.SIGALRM, too_slow)
    signal.alarm(SECONDS)
    try:
        install_with_retries(*sys.argv[1:])
    except (OSError, HTTPException, ValueError) as error:
        message = f"Grafana starts without the plugin for logs: {sys.argv[1]}: {error}\n"
        sys.stdout.write(message)
        # The kubelet has made this file, and copies it into the pod's status, where `doctor` reads it.
        with suppress(OSError), open("/dev/termination-log", "r+", encoding="utf-8") as log:  # noqa: PTH123
            log.write(message)
