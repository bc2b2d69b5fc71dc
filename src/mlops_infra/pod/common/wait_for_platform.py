"""Lets a run wait while the platform cannot serve it, instead of failing."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from typing import TypeVar

from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.notes import obstacle
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError, ignoring
from mlops_infra.pod.contract.notes import FULL_STORE, LOGIN_IS_REFUSED, Note, read_notes
from mlops_infra.pod.contract.run_login import TICKET_VARIABLE, USER, present_login

_RETRIED_EVERY = 5
_WITH_GPUS = 120
"""The seconds for which a run waits before it lets others have its GPUs for a while."""
_SILENT = 60
"""The seconds without a sign of life after which a node's keeper is taken for dead."""
_NEW_LOGIN = 20
"""The seconds for which it is no news that the run's login does not work yet."""
_NO_LOGIN = (
    "MLflow does not accept the run's login yet. If that lasts with a valid grant, ask your administrator to run "
    "`mlops-infra doctor --only ml`. If that finds nothing, stop the run and start it again"
)
_Result = TypeVar("_Result")


def _reason_for(error: RequestError) -> str:
    if error.status != 401:
        return obstacle(error)
    if TICKET_VARIABLE in os.environ:
        return _NO_LOGIN
    return f"{obstacle(error)}; `mlops login` with a new grant lets it continue"


class Waiting:
    """The waits of one pod. Both methods raise StoppedError when the pod is told to stop."""

    def __init__(self, job: Job, tracking: Tracking, say: Callable[[str], None], *, has_gpus: bool) -> None:
        self._job, self._tracking, self._say, self._has_gpus = job, tracking, say, has_gpus
        self._reason = ""
        self._awaits_login = TICKET_VARIABLE in os.environ

    def when_possible(self, step: Callable[[], _Result]) -> _Result:
        """Repeats a step while the store is full or away, or the grant is refused."""
        failing_since = None
        while True:
            attempted = time.monotonic()
            try:
                if self._awaits_login:
                    self._wait_for_login()
                result = step()
            except RequestError as error:
                if not self._may_pass(error):
                    raise
                now = time.monotonic()
                # A long download that has failed was work, and no wait.
                if failing_since is None or now - attempted > _WITH_GPUS:
                    failing_since = now
                self._wait(_reason_for(error), now - failing_since)
                if present_login() != os.environ:
                    self._job.start_again()  # Only a new pod has the new grant in its variables.
            else:
                self._go_on()
                return result

    def for_unsaved_files(self) -> list[Note]:
        """Waits while a node still tries to save the files of the run's earlier pods. Returns the hopeless ones."""
        began, heard = time.monotonic(), dict[Note, float]()
        while True:
            now = time.monotonic()
            notes = [note for note in read_notes(self._job.api) if note.origin.id == self._job.id]
            notes = [note for note in notes if note.origin.pod not in self._job.peers and not note.is_aside]
            heard = {note: heard.get(note, now) for note in notes}
            alive = [note for note in notes if not note.is_lost and now < heard[note] + _SILENT]
            if not alive:
                self._go_on()
                return notes
            because = f", because {alive[0].why}" if alive[0].why else ""
            reason = f"the last checkpoint is still on {alive[0].origin.node}{because}"
            self._wait(reason, now - began if because else 0)

    def _wait_for_login(self) -> None:
        """Waits for the role of the run's login, which the keeper gives it last. Raises RequestError."""
        server = self._tracking.server
        for seconds in self._job.every(0.1):
            with ignoring(401, 403):
                if server.call("GET", "/api/3.0/mlflow/users/roles/list", username=os.environ[USER]).get("roles"):
                    self._awaits_login = False
                    return
            if self._reason or seconds > _NEW_LOGIN:
                raise RequestError(server.url, 401, _NO_LOGIN)

    def _may_pass(self, error: RequestError) -> bool:
        """Whether the failure is one of the platform's own stores that ends by itself, or with a new grant."""
        own = (self._tracking.server.url, os.environ.get("MLOPS_OWN_S3", ""))
        if not any(url and error.url.startswith(url) for url in own):
            return False
        return obstacle(error) in (*FULL_STORE, LOGIN_IS_REFUSED) or not 0 < error.status < 500 or error.status == 429

    def _wait(self, reason: str, waited: float) -> None:
        # The details of a failure vary from one attempt to the next.
        if reason.partition(" (")[0] != self._reason.partition(" (")[0]:
            self._say(f"waiting: {reason}")
            self._job.note_wait(reason)
            self._reason = reason
        if self._has_gpus and waited > _WITH_GPUS:
            self._job.ask_for_pause()
        self._job.sleep(_RETRIED_EVERY)

    def _go_on(self) -> None:
        if self._reason:
            self._job.note_wait(None)
            self._reason = ""
