"""The schedules that exist: their state, an extra run, a pause, and their end."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from zoneinfo import ZoneInfoNotFoundError

from cronsim import CronSimError

from mlops_infra.client.base.session import ExistsError, Session
from mlops_infra.client.runs.runs import Run, all_runs, as_stopped, find_run, own_jobs, run_of
from mlops_infra.client.runs.timetable import next_time
from mlops_infra.client.runs.waiting_jobs import why_jobs_wait
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError, UnreachableError, UsageError
from mlops_infra.pod.contract.jobs import ID, SCHEDULE, STARTS, exit_code_of, was_stopped
from mlops_infra.pod.contract.names import ORDER, job_name_of
from mlops_infra.pod.contract.order import Result
from mlops_infra.pod.contract.programs_release import is_schedule_outdated
from mlops_infra.pod.jobs import objects
from mlops_infra.pod.jobs.children import stop_jobs
from mlops_infra.pod.jobs.schedule import (
    BY_HAND,
    HAS_STARTED,
    age_order,
    cron_job_name,
    drop_waiting_starters,
    run_id_of,
)

_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,40}[a-z0-9])?")
_LONGEST_START = 300


@dataclass(frozen=True, slots=True)
class Time:
    """One time of a schedule. `id`, `state` and `reason` are those of its run, once that exists."""

    id: str
    began: str
    state: str
    exit_code: int | None
    reason: str


@dataclass(frozen=True, slots=True)
class Schedule:
    """A schedule. `next` is in ISO 8601, and empty while it is paused. `last` is the last time that has ended."""

    name: str
    person: str
    command: str
    every: str
    time_zone: str
    is_paused: bool
    next: str
    last: Time | None
    present: Time | None
    is_outdated: bool = False
    """Whether it runs the programs of an older release."""


def check_name(name: str) -> None:
    if not _NAME.fullmatch(name):
        brief = f"`{name}` is not a valid schedule name" if name else "A schedule needs a name"
        raise UsageError(brief, remedy="Give --name up to 42 of a-z, 0-9 and `-`.")


def list_schedules(session: Session) -> list[Schedule]:
    cron_jobs = session.items("cronjobs", SCHEDULE)
    starters = session.items("jobs", STARTS) if cron_jobs else []
    active = _active_times(session, starters)
    return [_schedule(cron_job, starters, active) for cron_job in cron_jobs]


def find_schedule(session: Session, name: str) -> Schedule | None:
    if not (cron_job := find_cron_job(session, name)):
        return None
    starters = session.items("jobs", f"{STARTS}={name}")
    return _schedule(cron_job, starters, _active_times(session, starters))


def schedule_named(session: Session, name: str) -> Schedule:
    if (found := find_schedule(session, name)) is None:
        raise InfraError(f"There is no schedule {name}", remedy="`mlops ps` lists the schedules.")
    return found


def newest_run(session: Session, schedule: Schedule) -> str:
    """Returns the id of the run of its present or last time. Raises InfraError if that has had none."""
    if not (newest := schedule.present or schedule.last):
        details = "It is paused." if schedule.is_paused else f"Its first run is due at {schedule.next}."
        remedy = f"mlops schedule {schedule.name} --now"
        raise InfraError(f"{schedule.name} has not run yet", details=details, remedy=remedy)
    try:
        return find_run(session, newest.id).id
    except UnreachableError:
        raise
    except InfraError:
        raise InfraError(f"{schedule.name} has started no run for {newest.began}", details=newest.reason) from None


def set_paused(session: Session, name: str, *, is_paused: bool) -> Schedule:
    """A run under way goes on."""
    schedule_named(session, name)
    session.api("PATCH", f"cronjobs/{cron_job_name(name)}", {"spec": {"suspend": is_paused}})
    if is_paused:
        drop_waiting_starters(session.api, name)
    return schedule_named(session, name)


def start_now(session: Session, name: str, say: Callable[[str], None]) -> Run:
    """Starts a run of a schedule, also of a paused one, and returns it."""
    present = schedule_named(session, name).present
    if present and any(job["spec"].get("suspend") for job in session.items("jobs", f"{STARTS}={name}")):
        drop_waiting_starters(session.api, name)
        present = schedule_named(session, name).present
    if present:
        raise InfraError(f"{name} is running already", remedy=f"To follow it: mlops logs -f {present.id}")
    starter = session.api("POST", "jobs", extra_starter(find_cron_job(session, name) or {}))
    path, id_ = f"jobs/{starter['metadata']['name']}", run_id_of(starter)
    say(f"starting {id_}")
    for _ in range(_LONGEST_START):
        if job := session.api("GET", f"jobs/{job_name_of('run', id_)}"):
            return run_of(job)
        if (starter := session.api("GET", path)) is None:
            raise InfraError(f"{name} was changed or removed meanwhile", remedy="mlops ps")
        if exit_code_of(starter):
            raise InfraError(f"{name} has failed. {_time(starter).reason}".strip())
        time.sleep(1)
    raise InfraError(f"{id_} has not started yet, and will when the platform lets it", remedy="mlops ps")


def extra_starter(cron_job: Json) -> Json:
    """Returns the Job of a starter outside the timetable."""
    template, about = cron_job["spec"]["jobTemplate"], cron_job["metadata"]
    owner = {
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "name": about["name"],
        "uid": about["uid"],
        "controller": True,
    }
    name = f"{about['name']}-{int(time.time())}"
    starter = objects.manifest("Job", name, template["metadata"]["labels"], spec=template["spec"])
    starter["metadata"] |= {"annotations": {BY_HAND: "manual"}, "ownerReferences": [owner]}
    return starter


def store_programs(session: Session) -> None:
    """Sends the archive of our programs, unless the namespace has it."""
    with suppress(ExistsError):
        # This trial fails if it exists. Unlike a GET it downloads nothing, and needs no right to read ConfigMaps.
        session.api("POST", "configmaps", objects.manifest("ConfigMap", objects.programs_name()), dryRun="All")
        session.api("POST", "configmaps", objects.programs())


def remove_schedule(session: Session, name: str) -> list[Run]:
    """Removes a schedule with its secrets. Returns the runs that this has stopped."""
    set_paused(session, name, is_paused=True)
    session.api("DELETE", "jobs", labelSelector=f"{STARTS}={name}", propagationPolicy="Background")
    stopped = list(
        map(as_stopped, stop_jobs(session.api, session.tracking, session.items("jobs", f"{SCHEDULE}={name}")))
    )
    # Last, so that an interrupted removal can be repeated.
    session.api("DELETE", f"cronjobs/{cron_job_name(name)}", propagationPolicy="Background")
    return stopped


def find_cron_job(session: Session, name: str) -> Json | None:
    found = session.api("GET", f"cronjobs/{cron_job_name(name)}") if _NAME.fullmatch(name) else None
    return found if found and SCHEDULE in found["metadata"].get("labels", {}) else None


def _schedule(cron_job: Json, all_starters: Sequence[Json], active: Mapping[str, Time]) -> Schedule:
    name, spec = cron_job["metadata"]["labels"][SCHEDULE], cron_job["spec"]
    # Not as an Order, which refuses the fields that it does not know.
    order = json.loads(spec["jobTemplate"]["spec"]["template"]["metadata"]["annotations"][ORDER])
    starters = sorted((job for job in all_starters if job["metadata"]["labels"][STARTS] == name), key=age_order)
    times = list(map(_time, starters))
    zone = spec.get("timeZone") or "UTC"
    upcoming = ""
    if not spec.get("suspend"):
        # Somebody may have edited it with kubectl, or this machine may lack the zone.
        with suppress(CronSimError, ZoneInfoNotFoundError):
            upcoming = next_time(spec["schedule"], zone)
    return Schedule(
        name=name,
        person=order["person"],
        command=order["tags"]["mlops.command"],
        every=spec["schedule"],
        time_zone=zone,
        is_paused=bool(spec.get("suspend")),
        next=upcoming,
        last=next((ended for ended in reversed(times) if ended.id not in active), None),
        present=next((active[each.id] for each in times if each.id in active), None),
        is_outdated=is_schedule_outdated(cron_job),
    )


def _time(starter: Json) -> Time:
    """Returns a time as far as the Job of its starter tells."""
    code = exit_code_of(starter)
    result = Result.of_job(starter)
    state = {None: "running", 0: "finished"}.get(code, "failed")
    if result and was_stopped(result):
        state = "stopped"
    reason = result.problem.partition("\n")[0] if result else ""
    return Time(run_id_of(starter), starter["metadata"]["creationTimestamp"], state, code, reason)


def _active_times(session: Session, starters: Sequence[Json]) -> dict[str, Time]:
    """Returns by id the times that have not ended. A starter runs also while its run waits."""
    active = {run_id_of(job): job for job in starters if exit_code_of(job) is None}
    if not active:
        return {}
    runs = {run.id: run for run in all_runs(session, own_jobs(session, f"{ID} in ({','.join(sorted(active))})"))}
    reasons = why_jobs_wait(session, [job for job in active.values() if not job["status"].get("ready")], {})

    def present(starter: Json) -> Time:
        own = _time(starter)
        run = runs.get(own.id)
        if run and not run.has_ended:
            return replace(own, state=run.state, reason=run.reason.partition("\n")[0])
        if run or HAS_STARTED in starter["metadata"].get("annotations", {}):
            return own  # The runs that it has started may outlast it.
        return replace(
            own, state="waiting", reason=reasons.get(starter["metadata"]["name"]) or "its run is not submitted yet"
        )

    return {id_: present(starter) for id_, starter in active.items()}
