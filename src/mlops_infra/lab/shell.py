"""Runs programs on this machine."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from mlops_infra.lab.errors import LabError

__all__ = ["run", "succeeds"]


def run(arguments: Sequence[str | Path], *, timeout: float = 300, environment: Mapping[str, str] | None = None) -> str:
    """Runs a program and returns its output. Raises LabError with its error message if it fails or takes too long."""
    words = [str(word) for word in arguments]
    try:
        done = subprocess.run(words, capture_output=True, text=True, timeout=timeout, check=False, env=environment)
    except FileNotFoundError as error:
        raise LabError(f"{words[0]} is not installed", remedy="mlops-infra lab up --install") from error
    except subprocess.TimeoutExpired as error:
        raise LabError(f"`{' '.join(words)}` did not finish within {timeout:g} s") from error
    if done.returncode != 0:
        messages = (done.stderr.strip() or done.stdout.strip()).splitlines()
        raise LabError(
            f"`{' '.join(words)}` failed with status {done.returncode}: {messages[-1] if messages else 'no message'}",
            details="\n".join(messages[-20:]),
        )
    return done.stdout


def succeeds(arguments: Sequence[str | Path], *, timeout: float = 60) -> bool:
    """Whether the program exits with 0; its output is ignored."""
    try:
        run(arguments, timeout=timeout)
    except LabError:
        return False
    return True
