"""Runs operations: checks the state, gets the inputs, runs the script detached, and checks the state again."""

from __future__ import annotations

import time
from dataclasses import replace

from mlops_infra.core import Event, EventKind, Facts, Operation, OperationState, OperationStatus, Outcome, Secret, Step
from mlops_infra.engine.apply import GroupRun
from mlops_infra.engine.errors import ActionFailed, OperationUnclear, VerifyFailed, action_failed
from mlops_infra.engine.protocol.payload import BatchBusy, BatchResult
from mlops_infra.errors import InfraError

__all__ = ["OperationsRun"]

PAUSES = (10, 30)
"""Seconds before the second and the third attempt of an operation whose failure was transient."""
LAST_ATTEMPT = 600
"""Seconds after the first attempt began from which no other one is made."""


class OperationsRun:
    """The operations of one step. Its resources are as declared already."""

    def __init__(self, run: GroupRun, step: Step) -> None:
        self.run = run
        self.step = step
        self.exchanges = run.exchanges

    def run_all(self) -> None:
        """Run all operations that are pending. The first failure ends the step."""
        for operation in self.step.operations:
            try:
                if not self._due(operation):
                    continue
                try:
                    ran = self._attempts(operation)
                except InfraError:  # also where the host is lost meanwhile
                    self._clean_up(operation)
                    raise
            except InfraError as error:
                self._emit(EventKind.OPERATION_ENDED, f"{operation.title}: {error.brief}", Outcome.FAILED)
                self.run.group.fail(self.step, error)
                return
            if ran:
                self.run.group.changed.setdefault(self.step.id, []).append(operation.id)

    # ------------------------------------------------------------------------------------------------------------

    def _status(self, operation: Operation, own: Facts | None = None) -> OperationStatus:
        """`own`: what it has just asked the API. The same operation on another host can void the shared answers."""
        return operation.status(self.exchanges.world.of(self.step.host).merged(own or {}))

    def _due(self, operation: Operation) -> bool:
        """Whether the operation has to run. An unknown state is observed again, and is an error if it stays."""
        status = self._status(operation)
        if status.state is OperationState.UNKNOWN or status.in_progress:
            # The operation of a killed run may still be running. New inputs for another attempt, e.g. a certificate
            # key, would invalidate those that it uses.
            status = self._status(operation, self._wait_and_observe(operation))
        if status.state is OperationState.BROKEN:
            brief = status.brief or f"{operation.title}: incomplete"
            raise InfraError(brief, host=self.step.host, cause=status.reason, remedy=status.remedy)
        if status.state is OperationState.UNKNOWN:
            raise OperationUnclear(
                f"{operation.title}: it is unknown whether this is done",
                host=self.step.host,
                cause=status.reason,
                remedy=status.remedy or "Run again when the API server responds (`mlops-infra status`).",
            )
        return status.state is OperationState.PENDING

    def _wait_and_observe(self, operation: Operation) -> Facts:
        self.exchanges.wait_until_idle(self.run.group.host, self.step.id)
        return self._observe(operation)

    def _observe(self, operation: Operation) -> Facts:
        self.run.observe_again()
        return self.run.refresh_api(operation.probes)

    def _attempts(self, operation: Operation) -> bool:
        """Like `_run`; after a transient failure it does what the next run would do."""
        started, scale, pauses = time.monotonic(), self.exchanges.connections.time_scale, list(PAUSES)
        while True:
            try:
                return self._run(operation)
            except ActionFailed as error:
                may_help = operation.is_transient is not None and operation.is_transient(error.details)
                if not may_help or not pauses or time.monotonic() - started > LAST_ATTEMPT * scale:
                    raise
                self._emit(EventKind.NOTE, f"{operation.title} failed, and is tried again: {error.details}")
            time.sleep(pauses.pop(0) * scale)
            self._observe(operation)
            if not self._due(operation):
                return True

    def _clean_up(self, operation: Operation) -> None:
        if operation.after_failure is not None:
            try:
                self.exchanges.mint(operation.after_failure)
            except InfraError as error:  # the failure of the operation is the one to report
                self._emit(
                    EventKind.NOTE, f"the clean-up after {operation.title} failed: {error.details or error.brief}"
                )

    def _run(self, operation: Operation) -> bool:
        """True when this run has done it; False when an earlier batch did it in the meantime."""
        self.run.program.quorum.check_operation(self.step, operation, self.exchanges)
        self._emit(EventKind.OPERATION_STARTED, operation.title)
        started = time.monotonic()
        for again in (True, True, False):
            try:
                result = self._once(operation)
            except BatchBusy:
                if not again:
                    raise
                self._wait_and_observe(operation)
                if not self._due(operation):
                    return False
                continue
            if not self._judge(operation, result, may_repeat=again):
                break
        self._emit(EventKind.OPERATION_ENDED, f"{operation.title}: {time.monotonic() - started:.1f} s", Outcome.CHANGED)
        return True

    def _once(self, operation: Operation) -> BatchResult:
        inputs: dict[str, Secret] = {}
        for wanted in operation.inputs:
            inputs.update(self.exchanges.mint(wanted))
        batch = self.run.batch(
            operation.title, script=operation.script(inputs), deadline=operation.deadline, detached=True
        )
        journal = self.exchanges.journal
        journal.record("operation_intent", sync=True, host=self.run.group.host, operation=operation.id, batch=batch.id)
        result = self.run.send(batch, self.step.id, operation.probes)
        journal.record(
            "operation_done",
            sync=True,
            host=self.run.group.host,
            operation=operation.id,
            batch=batch.id,
            rc=result.operation_rc,
            in_doubt=result.in_doubt,
        )
        return result

    def _judge(self, operation: Operation, result: BatchResult, *, may_repeat: bool) -> bool:
        """Check the result. If the exit status of the script is unknown, the observed state decides.

        True when the script never started (the connection broke before, or the host was restarted) and may be sent
        again. Raises ActionFailed or VerifyFailed.
        """
        failed = result.failure
        if result.in_doubt:
            self._observe(operation)
        elif failed is None:
            self.run.forget_api(operation.probes)
        status = OperationStatus(OperationState.UNKNOWN) if failed else self._status(operation)
        if status.state is OperationState.UNKNOWN and failed is None:
            status = self._status(operation, self.run.refresh_api(operation.probes))
        if status.state is OperationState.DONE:
            return False
        if result.in_doubt and may_repeat and status.state is OperationState.PENDING:
            return True
        if failed:
            details = operation.telling(result.operation_output or failed.output)
            titled = replace(failed, title=operation.title)
            raise action_failed(titled, self.step.host, details, self.exchanges.journal.directory)
        raise VerifyFailed(
            f"{operation.title}: the script succeeded, but the state is still {status.state}",
            host=self.step.host,
            details=result.operation_output,
            cause=status.reason,
            remedy=status.remedy or "Run again: the run checks first what was done.",
        )

    def _emit(self, kind: EventKind, text: str, outcome: Outcome | None = None) -> None:
        self.exchanges.emit(Event(time.time(), kind, self.run.group.host, self.step.id, text, outcome))
