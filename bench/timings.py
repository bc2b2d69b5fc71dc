"""The time of one command, method or view of bench/commands.py."""

from __future__ import annotations

import signal
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

PATIENCE = 180


@dataclass(frozen=True)
class Timing:
    what: str
    seconds: float
    aim: float
    problem: str = ""


def time_command(
    command: Sequence[str], until: str = "", env: Mapping[str, str] | None = None, good_codes: Sequence[int] = (0,)
) -> tuple[float, str]:
    """Returns the seconds until a command has ended or has printed `until`, and its last words if it has failed."""
    streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    began = time.monotonic()
    with subprocess.Popen(command, env=env, text=True, errors="replace", **streams) as process:
        watchdog = threading.Timer(PATIENCE, process.kill)
        watchdog.start()
        try:
            lines = []
            for line in process.stdout:
                lines.append(line)
                if until and until in line:
                    took = time.monotonic() - began
                    process.send_signal(signal.SIGINT)
                    process.communicate()
                    return took, ""
            code = process.wait()
        finally:
            watchdog.cancel()
    took = time.monotonic() - began
    if code in good_codes and not until:
        return took, ""
    return took, f"exit {code}: {' '.join(''.join(lines[-4:]).split())[-300:]}"
