"""`mlops pull --unsaved`: fetches the files that a run has left unsaved on its nodes.

They may hold secrets, so they pass through neither the store nor a log. A short-lived pod on their node sends them
through the API server's `exec`, which only operators may use.
"""

from __future__ import annotations

import filecmp
import inspect
import json
import os
import secrets
import shutil
import tarfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath
from typing import BinaryIO

from mlops_infra.client.base.login import NEW_GRANT
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs import leftover_sender
from mlops_infra.client.runs.pod_access import may_use
from mlops_infra.client.runs.pull import Pulled
from mlops_infra.client.runs.runs import Run
from mlops_infra.client.runs.save_status import Kept
from mlops_infra.client.runs.staging import staging, staging_name
from mlops_infra.common.json_types import Json
from mlops_infra.common.text import some_of
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.pod.contract.names import RUN_ACCOUNT, RUNS_CLAIM, RUNS_FOLDER
from mlops_infra.pod.jobs import objects
from mlops_infra.pod.snapshots.home import HOME, LEFTOVERS, TMP, path_in_spool
from mlops_infra.pod.snapshots.packs import remove
from mlops_infra.pod.snapshots.snapshot import SHOWN_AS

_LABEL = "mlops/sends-unsaved"
_CONTAINER = "sender"
_OTHER_FOLDER = "Choose another folder with --to."
_LONGEST_START = 180
_LONGEST_TRANSFER = 86400
_OUTPUT, _ERRORS, _STATUS = 1, 2, 3
"""The channels of `exec`, one of which each message has as its first byte."""


def pull_unsaved(session: Session, run: Run, folder: Path, *, overwrite: bool, say: Callable[[str], None]) -> Pulled:
    """Fetches the leftovers into a folder. Those of several pods each get a folder with their pod's name in it."""
    if not may_use(session, "exec"):
        raise InfraError("Only an operator can fetch unsaved files, because they may hold secrets", remedy=NEW_GRANT)
    kept = Kept.of(session, run)
    late = [Kept.of(session, run, name) for name in kept.late]
    places = sorted({place for each in (kept, *late) for place in each.leftovers})
    if not places:
        ending = "has left no unsaved files on a node" if run.has_ended else "has not ended"
        raise InfraError(f"{run.id} {ending}", remedy=f"To fetch its saved files: mlops pull {run.id}")
    is_new = not folder.exists()
    # An interrupted pull leaves its folder behind, and a killed one also its downloads.
    is_empty = all(path.name == staging_name(f"{run.id}-unsaved") for path in folder.glob("*"))
    notices = []
    problems = []
    with staging(f"{run.id}-unsaved", folder, lambda _: None) as staged:
        remove(staged)  # A pull that was killed may have left half a file.
        try:
            for place in places:
                node, _, pod = place.partition("/")
                say(f"fetching the unsaved files from {node}")
                target = staged / PurePosixPath(pod).name if len(places) > 1 else staged
                try:
                    notices += _fetch(session, node, pod, target)
                except InfraError as error:
                    remove(target)
                    problems.append(error)
            fetched = _move(staged, folder, overwrite=overwrite)
        finally:
            remove(staged)
    if problems and not fetched:
        if is_new:
            folder.rmdir()
        raise problems[0]
    if is_empty:
        # Otherwise the next commit, or the next run, might take a secret along.
        (folder / ".gitignore").write_text("*\n", "ascii")
    return Pulled(fetched, notices, next(iter(problems), None))


def _fetch(session: Session, node: str, pod: str, target: Path) -> list[str]:
    """Unpacks the leftovers of one pod. Returns what the sender has said about unreadable ones."""
    command = ["python3", "-I", "-c", inspect.getsource(leftover_sender), f"{RUNS_FOLDER}/{pod}/{LEFTOVERS}"]
    with _sender_on(session, node) as sender:
        reading, writing = os.pipe()
        sending = session.start(_receive(session, sender, command, os.fdopen(writing, "wb")))
        damage = None
        with os.fdopen(reading, "rb") as stream:
            try:
                count = _unpack(stream, target)
                stream.read()
            except tarfile.TarError as error:
                damage = error
        try:
            said = sending.result()
            if damage:
                raise damage
        except Exception as error:  # Each layer of the connection has its own errors.
            raise UnreachableError(
                f"The transfer from {node} has failed", details=str(error), remedy="Try again."
            ) from error
    if not count and not said:
        raise InfraError(f"The unsaved files are no longer on {node}, which has needed their room")
    return said.splitlines()


@contextmanager
def _sender_on(session: Session, node: str) -> Iterator[str]:
    """Yields the name of a running pod that can read the folders of runs on this node."""
    # An earlier `mlops` may have been killed before it could delete its own.
    for left in session.items("pods", _LABEL):
        if left["status"].get("phase") in ("Succeeded", "Failed"):
            session.api("DELETE", f"pods/{left['metadata']['name']}")
    name = session.api("POST", "pods", _pod(session.settings.image, node))["metadata"]["name"]
    try:
        began = time.monotonic()
        while (status := (session.api("GET", f"pods/{name}") or {}).get("status", {})).get("phase") != "Running":
            if status.get("phase") == "Failed" or time.monotonic() > began + _LONGEST_START:
                messages = [part.get("message", "") for part in (status, *status.get("conditions", ()))]
                raise InfraError(
                    f"No pod starts on {node}, which has the unsaved files",
                    details=" ".join(filter(None, messages)),
                    remedy="Try again later. If it lasts, ask your administrator to run `mlops-infra doctor`.",
                )
            time.sleep(0.5)
        yield name
    finally:
        with suppress(InfraError):
            session.api("DELETE", f"pods/{name}", gracePeriodSeconds=0)


def _pod(image: str, node: str) -> Json:
    """Returns a pod that reserves nothing, and so does not wait in the queue."""
    container = objects.container(_CONTAINER, image, ["sleep", str(_LONGEST_TRANSFER)], {})
    container["env"] = []
    container["volumeMounts"] = [{"name": "runs", "mountPath": RUNS_FOLDER, "readOnly": True}]
    container["resources"] = {"requests": {"cpu": "0", "memory": "0"}}
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
    spec = objects.pod({}, [container], has_gpus=True)["spec"] | {
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}},
        "volumes": [{"name": "runs", "persistentVolumeClaim": {"claimName": RUNS_CLAIM}}],
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 0,
        "serviceAccountName": RUN_ACCOUNT,
        "automountServiceAccountToken": False,
    }
    return objects.manifest("Pod", f"unsaved-{secrets.token_hex(4)}", {_LABEL: "true"}, spec=spec)


async def _receive(session: Session, pod: str, command: list[str], output: BinaryIO) -> str:
    """Runs a command in the pod, and passes its output on. Returns its standard error, and raises if it fails."""
    said = b""
    with output:
        async with session.execute(pod, _CONTAINER, command) as socket:
            while (message := await socket.receive_bytes())[0] != _STATUS or not message[1:]:
                if message[0] == _OUTPUT:
                    output.write(message[1:])
                elif message[0] == _ERRORS:
                    said += message[1:]
    text = said.decode(errors="replace")
    if (status := json.loads(message[1:]))["status"] != "Success":
        raise ConnectionError(text[-1000:] or status.get("message"))
    return text


def _local_name(in_spool: str) -> str:
    """Returns the name of a leftover in the pulled folder. Raises TarError for one that would lead out of it."""
    if not {"", ".", ".."}.isdisjoint(in_spool.replace("\\", "/").split("/")) or (os.name == "nt" and ":" in in_spool):
        raise tarfile.TarError(f"it has the path {in_spool!a}")
    for root, shown in (("", "project-files"), (HOME, SHOWN_AS[HOME]), (TMP, SHOWN_AS[TMP])):
        if in_spool.startswith(start := f"{path_in_spool(root)}/"):
            return f"{shown}/{in_spool.removeprefix(start)}"
    raise tarfile.TarError(f"it has the path {in_spool!a}")


def _unpack(stream: BinaryIO, target: Path) -> int:
    """Writes the files and links of an archive, and returns their number. Python 3.11.2 has no safe `extractall`."""
    count = 0
    links = {}
    with tarfile.open(fileobj=stream, mode="r|") as archive:
        for member in archive:
            path = target / _local_name(member.name)
            if member.issym():
                links[path] = member.linkname
            elif member.isfile() and (content := archive.extractfile(member)):
                path.parent.mkdir(parents=True, exist_ok=True)
                with path.open("wb") as file:
                    shutil.copyfileobj(content, file)
                path.chmod(member.mode & 0o700 | 0o600)
                os.utime(path, (member.mtime, member.mtime))
                count += 1
    # Last, and the innermost first, so that nothing is written through one.
    for path in sorted(links, reverse=True):
        path.parent.mkdir(parents=True, exist_ok=True)
        if not os.path.lexists(path):
            path.symlink_to(links[path])
            count += 1
    return count


def _move(staged: Path, folder: Path, *, overwrite: bool) -> list[Path]:
    """Moves the fetched files and links into place, and returns them."""
    names = [path.relative_to(staged) for path in sorted(staged.rglob("*")) if path.is_symlink() or path.is_file()]
    for name in names:
        if not (folder / name).parent.resolve().is_relative_to(folder.resolve()) or _is_folder(folder / name):
            raise InfraError(f"Nothing was fetched: something is in the way of {folder / name}", remedy=_OTHER_FOLDER)
    different = [name.as_posix() for name in names if _differs(folder / name, staged / name)]
    if different and not overwrite:
        raise InfraError(
            f"Nothing was fetched: these files in {folder} have different content: {some_of(different)}",
            remedy=f"{_OTHER_FOLDER} Or add --overwrite to lose them.",
        )
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (staged / name).replace(folder / name)
    return [folder / name for name in names]


def _is_folder(path: Path) -> bool:
    return path.is_dir() and not path.is_symlink()


def _differs(present: Path, new: Path) -> bool:
    if present.is_symlink() and new.is_symlink():
        return present.readlink() != new.readlink()
    if not os.path.lexists(present):
        return False
    return present.is_symlink() or new.is_symlink() or not filecmp.cmp(present, new, shallow=False)
