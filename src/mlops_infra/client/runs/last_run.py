"""The run that was last started for a project from this machine, which `logs` and `pull` take without an id."""

from __future__ import annotations

import hashlib
from contextlib import suppress
from pathlib import Path

from mlops_infra.client.base.login import home
from mlops_infra.client.base.session import Session
from mlops_infra.client.project.tree import root_of
from mlops_infra.errors import UsageError


def _file(session: Session, folder: Path) -> Path:
    key = repr((session.login.platform, session.namespace, str(root_of(folder.resolve()))))
    return home() / "last-runs" / hashlib.sha256(key.encode(errors="replace")).hexdigest()[:20]


def remember_run(session: Session, folder: Path, id_: str) -> None:
    # The run has started, and its id is shown.
    with suppress(OSError):
        (file := _file(session, folder)).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(id_, "ascii")


def last_run(session: Session, folder: Path) -> str:
    """Returns its id. Raises UsageError if there is none."""
    try:
        return _file(session, folder).read_text("ascii")
    except FileNotFoundError:
        remedy = "Give an id or a name, from `mlops ps --all`."
        raise UsageError("No run of this project was started from this machine", remedy=remedy) from None
