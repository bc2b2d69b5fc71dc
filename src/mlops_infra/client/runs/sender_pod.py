"""A short-lived pod that reads unsaved files on a node.

They may hold secrets, so they pass through neither the store nor a log. They come through the API server's `exec`,
which only operators may use.
"""

from __future__ import annotations

import inspect
import json
import os
import secrets
import tarfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import BinaryIO, NamedTuple, TypeVar

from mlops_infra.client.base.session import Session
from mlops_infra.client.runs import leftover_sender
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.pod.contract.names import RUN_ACCOUNT, RUNS_CLAIM, RUNS_FOLDER
from mlops_infra.pod.jobs import objects
from mlops_infra.pod.snapshots.home import LEFTOVERS

_LABEL = "mlops/sends-unsaved"
_CONTAINER = "sender"
_LONGEST_START = 180
_LONGEST_TRANSFER = 86400
_OUTPUT, _ERRORS, _STATUS = 1, 2, 3
"""The channels of `exec`, one of which each message has as its first byte."""
_Result = TypeVar("_Result")


class Sender(NamedTuple):
    """The running pod `name`, which reads the leftovers of the `ended_pod`."""

    session: Session
    name: str
    node: str
    ended_pod: str

    def run(self, ranges: Sequence[str], read: Callable[[BinaryIO], _Result]) -> tuple[_Result, list[str]]:
        """Runs leftover_sender.py. Returns what `read` makes of its output, and its lines about unreadable files."""
        listing = f"{RUNS_FOLDER}/{self.ended_pod}/{LEFTOVERS}"
        command = ["python3", "-I", "-c", inspect.getsource(leftover_sender), *ranges, listing]
        reading, writing = os.pipe()
        sending = self.session.start(_receive(self.session, self.name, command, os.fdopen(writing, "wb")))
        damage = None
        with os.fdopen(reading, "rb") as stream:
            try:
                result = read(stream)
                stream.read()
            except (tarfile.TarError, ValueError) as error:
                damage = error
        try:
            said = sending.result()
            if damage:
                raise damage
        except Exception as error:  # Each layer of the connection has its own errors.
            brief = f"The transfer from {self.node} has failed"
            raise UnreachableError(brief, details=str(error), remedy="Try again.") from error
        return result, said.splitlines()


@contextmanager
def sender_for(session: Session, place: str) -> Iterator[Sender]:
    """Yields a pod that can read the leftovers at this `NODE/POD`."""
    node, _, ended_pod = place.partition("/")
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
        yield Sender(session, name, node, ended_pod)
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
