"""Runs the programs that a build needs, and finds missing ones."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from mlops_infra.mirror.progress import MirrorError

__all__ = ["compress", "follow", "missing_programs", "run"]

PACKAGE_OF = {
    "gpg": "gnupg",
    "apt-get": "apt",
    "dpkg-deb": "dpkg",
    "mmdebstrap": "mmdebstrap",
    "gcc": "gcc libc6-dev",
    "docker-registry": "docker-registry",
    "mvn": "maven",
    "ip": "iproute2",
}
"""The Debian package of each program."""


def missing_programs(*names: str) -> tuple[str, ...]:
    """The Debian packages of all `names` that are not on PATH."""
    return tuple(PACKAGE_OF.get(name, name) for name in names if shutil.which(name) is None)


def run(
    command: Sequence[str | Path],
    *,
    what: str,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
    stdin: bytes = b"",
    deadline: float = 3600,
    remedy: str = "",
) -> bytes:
    """Runs `command` and returns its output. Raises MirrorError with its last messages if it fails.

    `what` completes "could not …"; `deadline` is in seconds; `env` is added to this process's environment.
    """
    words = [str(word) for word in command]
    try:
        done = subprocess.run(
            words,
            cwd=cwd,
            env={**os.environ, **(env or {})},
            input=stdin,
            capture_output=True,
            timeout=deadline,
            check=False,
        )
    except FileNotFoundError as error:
        raise MirrorError(
            f"could not {what}: {words[0]} is not installed",
            remedy=f"apt-get install {PACKAGE_OF.get(words[0], words[0])}",
        ) from error
    except subprocess.TimeoutExpired as error:
        brief = f"could not {what}: not finished after {deadline:.0f} s"
        raise MirrorError(brief, details=" ".join(words), remedy=remedy) from error
    if done.returncode:
        tail = "\n".join((done.stderr + done.stdout[-4000:]).decode(errors="replace").splitlines()[-25:])
        details = f"$ {' '.join(words)}\n{tail}"
        raise MirrorError(f"could not {what} (exit {done.returncode})", details=details, remedy=remedy)
    return done.stdout


def compress(plain: Path, packed: Path) -> None:
    """Writes `packed` with zstd. All hosts of a lab unpack it on the same cores, and gzip is several times slower.

    Raises MirrorError.
    """
    run(["zstd", "-1", "--quiet", "--force", "-o", packed, "--", plain], what=f"compress {plain.name}")


def follow(
    command: Sequence[str | Path], *, what: str, cwd: Path, env: Mapping[str, str], line: Callable[[str], None]
) -> None:
    """Runs `command` like `run`, and calls `line` for each line of its messages, as soon as it is written."""
    words, said = [str(word) for word in command], []
    with subprocess.Popen(
        words, cwd=cwd, env={**os.environ, **env}, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE, text=True, errors="replace",
    ) as child:  # fmt: skip
        for text in child.stderr or ():
            said.append(text)
            line(text.rstrip())
    if child.returncode:
        tail = "".join(said[-25:])
        raise MirrorError(f"could not {what} (exit {child.returncode})", details=f"$ {' '.join(words)}\n{tail}")
