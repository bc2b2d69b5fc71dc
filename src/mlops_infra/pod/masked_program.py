"""Runs the program of a replica, and keeps its secrets out of the container's log and termination message.

The arguments are the names of the secret variables, joined by commas, and the command. With the arguments
`--copy-python FOLDER` it copies the Python and the modules that it needs, so that it can run in another image.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from threading import Thread

from mlops_infra.pod.common import portable_python
from mlops_infra.pod.common.masking import mask_secrets, masked, printed_forms, secrets_among
from mlops_infra.pod.common.text import say

_TERMINATION_LOG = Path("/dev/termination-log")
_PASSED_ON = (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2)
_STOP_SIGNALS = (signal.SIGWINCH, signal.SIGPWR, signal.SIGRTMIN + 3)
"""Further signals that images name as their STOPSIGNAL."""
_LAST_OUTPUT = 2
"""The seconds to wait for the end of the output, which a process that the program leaves behind may keep open."""


def _copy_output(pipe: int, secrets: Collection[bytes]) -> None:
    # Python aborts at its exit if another thread is writing to sys.stdout.
    with os.fdopen(os.dup(sys.stdout.fileno()), "wb") as log:
        for text in masked(iter(lambda: os.read(pipe, 2**16), b""), secrets):
            log.write(text)
            log.flush()


def _variables_at_start() -> dict[bytes, bytes]:
    """Returns those of the container. Python adds LC_CTYPE to its own, for a locale that the image may not know."""
    entries = (entry.partition(b"=") for entry in Path("/proc/self/environ").read_bytes().split(b"\0"))
    return {name: value for name, _, value in entries if name}


def run(command: list[str], secrets: Collection[bytes], termination_log: Path = _TERMINATION_LOG) -> int:
    """Returns the program's exit code, as a shell gives it."""
    reading, writing = os.pipe()
    try:
        # A container's program leads its session, and some signal their workers through its process group.
        program = subprocess.Popen(
            command, stdout=writing, stderr=writing, env=_variables_at_start(), start_new_session=True
        )
    except OSError as error:
        say(f"{command[0]} cannot be started: {error.strerror}")
        return 127 if isinstance(error, FileNotFoundError) else 126
    os.close(writing)
    for number in (*_PASSED_ON, *_STOP_SIGNALS):
        signal.signal(number, lambda received, _: program.send_signal(received))
    copying = Thread(target=_copy_output, args=(reading, secrets), daemon=True)
    copying.start()
    code = program.wait()
    copying.join(_LAST_OUTPUT)
    with suppress(OSError):
        termination_log.write_bytes(mask_secrets(termination_log.read_bytes(), secrets))
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    if sys.argv[1] == "--copy-python":
        portable_python.copy_to(Path(sys.argv[2]))
    else:
        values = secrets_among(sys.argv[1].split(","), os.environ).values()
        # At an ordinary exit, Python ends a running thread with a library that the image may lack.
        os._exit(run(sys.argv[2:], printed_forms(values)))
