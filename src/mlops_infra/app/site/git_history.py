"""The versions of cluster.yaml that git has."""

from __future__ import annotations

import io
import subprocess
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from mlops_infra.model.sections.timeouts import without_timeouts

__all__ = ["Version", "is_shallow", "versions"]

_MOST = 500


@dataclass(frozen=True, slots=True)
class Version:
    """`text`: as the masters would record it. `time`: of its commit, in ISO 8601 and UTC."""

    text: str = field(repr=False)
    time: str


def versions(config: Path, revisions: str = "HEAD") -> list[Version]:
    """Newest first, also those of merged branches. None without git or a repository."""
    config = config.resolve()
    log = ("log", "--full-history", "--topo-order", "--no-show-signature", f"-{_MOST}", "--format=%H %ct")
    commits = [line.split() for line in _git(config, *log, revisions, "--", config.name).decode().splitlines()]
    asked = "".join(f"{commit}:./{config.name}\n" for commit, _ in commits)
    blobs, found = io.BytesIO(_git(config, "cat-file", "--batch", stdin=asked) if commits else b""), []
    for _, seconds in commits:
        header = blobs.readline().split()
        if header and header[-1].isdigit():  # else the commit has deleted the file
            text = blobs.read(int(header[-1]) + 1)[:-1].decode("utf-8", "replace").replace("\r\n", "\n")
            found.append(Version(without_timeouts(text), datetime.fromtimestamp(int(seconds), UTC).isoformat()))
    return found


def is_shallow(config: Path) -> bool:
    return _git(config.resolve(), "rev-parse", "--is-shallow-repository").strip() == b"true"


def _git(config: Path, *arguments: str, stdin: str = "") -> bytes:
    command = ("git", "--literal-pathspecs", "-C", str(config.parent), *arguments)
    try:
        return subprocess.run(command, input=stdin.encode(), capture_output=True, timeout=20, check=True).stdout
    except OSError, subprocess.SubprocessError:
        return b""
