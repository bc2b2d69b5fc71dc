"""Runs the steps of a schedule in threads, until none is left or the run is stopped."""

from __future__ import annotations

import time
import traceback
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from functools import partial

from mlops_infra.core import API, Event, EventKind, Step, StepId, StepResult
from mlops_infra.engine.apply import Group, GroupRun, RunContext
from mlops_infra.engine.connect import MAX_THREADS
from mlops_infra.engine.exchange import Exchanges
from mlops_infra.engine.failed_reads import unread_of
from mlops_infra.engine.late_guard import LateGuard
from mlops_infra.engine.latest_facts import LatestFacts
from mlops_infra.engine.observation import step_probes
from mlops_infra.engine.planner import is_settled
from mlops_infra.engine.protocol.redact import redact
from mlops_infra.engine.run_operation import OperationsRun
from mlops_infra.engine.schedule import Schedule
from mlops_infra.errors import InfraError

__all__ = ["run_schedule"]


def run_schedule(
    schedule: Schedule,
    program: RunContext,
    exchanges: Exchanges,
    *,
    stopped: Callable[[], str],
    guard: LateGuard | None,
) -> tuple[StepResult, ...]:
    """Run all steps. When `stopped` returns a reason, no further steps are started, and running ones end normally."""
    threads = min(MAX_THREADS, len(program.queries.hosts) + 1)  # one group per host, and one for the API
    with ThreadPoolExecutor(threads, thread_name_prefix="step") as pool:
        running: dict[Future[list[StepResult]], tuple[Step, ...]] = {}
        ended_at: dict[StepId, int] = {}
        report = partial(_report, set(), exchanges)
        while not schedule.done:
            if why := stopped():
                schedule.stop(why)
            for group in schedule.ready():
                unfinished = schedule.pending_on(group[0].host)
                is_stale = _is_stale(group[0], schedule, ended_at, exchanges.world)
                work = partial(_run_group, group, unfinished, program, exchanges, report=report, guard=guard)
                running[pool.submit(work, is_stale=is_stale)] = group
            report(schedule.results.values())
            if not running:
                if not schedule.done:
                    raise AssertionError("steps are left that can never start")
                break
            ended, _ = wait(running, return_when=FIRST_COMPLETED)
            for future in ended:
                for step in running.pop(future):
                    if step.host != API or step.operations:  # other steps of the API end with a read of their own
                        ended_at[step.id] = exchanges.world.now()
                schedule.finish(future.result())
            report(schedule.results.values())
    return schedule.ordered_results()


def _is_stale(step: Step, schedule: Schedule, ended_at: Mapping[StepId, int], world: LatestFacts) -> bool:
    """Whether a step of the API follows an operation, and has answers older than a step that it has waited for."""
    if step.host != API or not schedule.follows_operation(step):
        return False
    since = max(ended_at.get(one, 0) for one in step.needs | step.after)
    return not world.api_read_since(since, step_probes(step))


def _run_group(
    steps: tuple[Step, ...],
    unfinished: tuple[Step, ...],
    program: RunContext,
    exchanges: Exchanges,
    *,
    is_stale: bool,
    guard: LateGuard | None,
    report: Callable[[Iterable[StepResult]], None],
) -> list[StepResult]:
    """Run one group in its own thread. Each of its steps gets a result, also after an exception.

    `is_stale`: the answers of the API may be older than an operation, e.g. lack a node that has just joined. They do
    not prove that nothing is to do.

    A step with a failed read can look done too: without answers, an add-on that is switched off has nothing to remove.
    """
    facts = exchanges.world.of(steps[0].host)
    is_done = all(is_settled(step, facts) for step in steps)
    can_exist = steps[0].host != API or exchanges.world.observation.has_control_plane(exchanges.masters)
    is_unread = is_done and can_exist and any(unread_of(step, facts) for step in steps)
    if is_done and not is_stale and not is_unread:
        group = Group(steps, steps[0].host)
        group.end_rest()
        return group.ordered_results()
    host = _machine(steps[0], exchanges)
    group = Group(steps, host or steps[0].host, unfinished)
    if host is None:
        cause = "No API server is running, or its master cannot be reached."
        group.fail(steps[0], InfraError("no API server responds", cause=cause, remedy="mlops-infra status"))
        return group.ordered_results()
    for step in steps:
        exchanges.emit(Event(time.time(), EventKind.STEP_STARTED, host, step.id))
    run = GroupRun(program, exchanges, group)
    try:
        if guard is not None and group.scope == API:
            guard.check(run)
        if is_done and not is_unread:
            exchanges.observe(host, step_probes(steps[0]), api=True)
        run.apply_resources()
        for step in steps:
            if step.operations and not group.failed:
                # An operation may take minutes: the steps before it do not wait for that to be reported.
                group.end_rest(before=step)
                report(group.results.values())
                OperationsRun(run, step).run_all()
    except InfraError as error:
        group.fail(_current(group), error)
    except Exception as error:  # a bug that shows on one host must not stop the others
        exchanges.journal.output(host, redact("".join(traceback.format_exception(error))))
        group.fail(_current(group), _internal_error(error, exchanges))
    group.end_rest()
    return group.ordered_results()


def _current(group: Group) -> Step:
    return next((s for s in group.steps if s.id not in group.results), group.steps[-1])


def _internal_error(error: Exception, exchanges: Exchanges) -> InfraError:
    return InfraError(
        f"internal error of mlops-infra: {type(error).__name__}",
        cause="This is a bug in mlops-infra. The next run finishes what was started on the host.",
        remedy=f"Report it, with {exchanges.journal.directory / 'output.log'}.",
    )


def _machine(step: Step, exchanges: Exchanges) -> str | None:
    """The host that runs a step. For the API: the master whose API server responded, else one with a kubeconfig."""
    if step.host != API:
        return step.host
    world = exchanges.world
    able = [m for m in exchanges.masters if world.observation.has_control_plane([m])]
    known = [m for m in able if m == world.api_host]
    for master in [*known, *able]:
        try:
            exchanges.connections.session(master)
            return master
        except InfraError:
            continue
    return None


def _report(reported: set[StepId], exchanges: Exchanges, results: Iterable[StepResult]) -> None:
    """Report the result of each step once, also of steps that never started."""
    for result in [r for r in results if r.id not in reported]:
        reported.add(result.id)
        exchanges.journal.record(
            "step_ended",
            phase=result.id.phase,
            host=result.id.host,
            outcome=result.outcome,
            changed=result.changed,
            brief=result.brief,
        )
        now = time.time()
        exchanges.emit(Event(now, EventKind.STEP_ENDED, result.id.host, result.id, result.brief, result.outcome))
