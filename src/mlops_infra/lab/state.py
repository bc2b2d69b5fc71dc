"""The state of the lab between commands, and a lock against simultaneous changes."""

from __future__ import annotations

import fcntl
import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from mlops_infra.common.files import write_atomically
from mlops_infra.lab.errors import LabError
from mlops_infra.lab.paths import LOCK, STATE, STATE_FILE
from mlops_infra.lab.requirements import need_root
from mlops_infra.lab.twin import Twin

__all__ = ["LabState", "current", "load", "locked", "other_lab", "other_labs", "save"]


@dataclass(frozen=True, slots=True)
class LabState:
    """`config` is the absolute path of the cluster.yaml of this lab."""

    config: Path
    twin: Twin


def save(state: LabState, path: Path = STATE_FILE) -> None:
    """Writes the state file atomically."""
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    data = {"config": str(state.config), "twin": asdict(state.twin)}
    write_atomically(path, json.dumps(data, indent=1).encode())


def load(path: Path = STATE_FILE) -> LabState | None:
    """The state of the running (or crashed) lab; None if there is none or its file cannot be read."""
    try:
        data = json.loads(path.read_text())
        return LabState(config=Path(data["config"]), twin=Twin.from_data(data["twin"]))
    except OSError, ValueError, KeyError, TypeError:
        return None


def current(config: Path | None = None) -> LabState:
    """The state of the lab. Raises LabError if there is none, or if it belongs to another file than `config`."""
    need_root()
    found = load()
    if found is None:
        raise LabError("there is no lab on this machine", remedy="mlops-infra lab up")
    if config is not None and found.config != config.resolve():
        raise other_lab(found)
    return found


def other_lab(found: LabState) -> LabError:
    return LabError(
        f"the lab on this machine belongs to {found.config}",
        cause="a machine can have only one lab",
        remedy=f"mlops-infra -c {found.config} lab down, or use that file with -c",
    )


def other_labs() -> tuple[Path, ...]:
    """The state files of the other labs of this machine."""
    return tuple(path for path in STATE.parent.glob(f"mlops-infra-lab*/{STATE_FILE.name}") if path != STATE_FILE)


@contextmanager
def locked(path: Path = LOCK) -> Iterator[None]:
    """Locks the lab during a change. Raises LabError if another command has the lock."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise LabError("another command is changing the lab", remedy="wait until it has finished") from error
        yield
