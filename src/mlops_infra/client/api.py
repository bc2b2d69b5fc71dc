"""The Python API of `mlops`: docs/reference/python-client.md. The commands call it too."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from queue import SimpleQueue
from typing import TYPE_CHECKING

from mlops_infra.client.base.failures import explaining
from mlops_infra.client.base.log_decoder import LogDecoder
from mlops_infra.client.base.login import current, outer_run
from mlops_infra.client.base.run_options import EndpointOptions, Options, check_type, check_words
from mlops_infra.client.base.session import Session
from mlops_infra.client.base.storage import RunSize, Storage, storage_of
from mlops_infra.client.project.defaults import completed
from mlops_infra.client.project.env_files import EnvFiles, read_env_files
from mlops_infra.client.runs import runs, schedules
from mlops_infra.client.runs.follow import Follower
from mlops_infra.client.runs.inputs import refuse_inputs_of_runs, refuse_moving_inputs
from mlops_infra.client.runs.inside import next_child_id
from mlops_infra.client.runs.new_schedule import make_schedule
from mlops_infra.client.runs.prepare import check_request, submission_of_run, submission_of_tree
from mlops_infra.client.runs.pull import Pulled, pull
from mlops_infra.client.runs.remove import Removal, Removed, UnsavedFiles, check_not_removed
from mlops_infra.client.runs.reports import Report, as_they_are, reports_of, runs_of_sweep
from mlops_infra.client.runs.resume_conflicts import settle_conflicts
from mlops_infra.client.runs.runs import Run
from mlops_infra.client.runs.save_status import after_stop, final_state
from mlops_infra.client.runs.saved_files import Listing, list_files
from mlops_infra.client.runs.schedules import Schedule
from mlops_infra.client.runs.submit import Submission, trials_of
from mlops_infra.client.runs.sweeps import USUAL_AT_MOST, check_at_most, sweep_of
from mlops_infra.client.runs.timetable import summer_time_warning, timetable_of
from mlops_infra.client.runs.waiting_files import notes_by_run
from mlops_infra.client.serving import endpoints, promotion
from mlops_infra.client.serving.endpoint_keys import Caller, Keys
from mlops_infra.client.serving.endpoint_state import Candidate, FailedRelease, Probation, Traffic
from mlops_infra.client.serving.endpoints import Endpoint
from mlops_infra.client.team import secrets as team_secrets
from mlops_infra.client.team import webhooks as team_webhooks
from mlops_infra.client.team.secrets import Secret
from mlops_infra.client.team.webhooks import Webhook
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.contract.keys import DEFAULT_CALLER
from mlops_infra.pod.jobs.trials import Trial

if TYPE_CHECKING:
    # What releases need is imported when one is made, so that a run does not wait for it.
    from mlops_infra.client.serving.releases import NewVersion

__all__ = [
    "Caller",
    "Candidate",
    "Client",
    "Endpoint",
    "EndpointOptions",
    "FailedRelease",
    "InfraError",
    "Listing",
    "Options",
    "Probation",
    "Pulled",
    "Removed",
    "Report",
    "Run",
    "RunSize",
    "Schedule",
    "Secret",
    "Storage",
    "Traffic",
    "Trial",
    "Webhook",
]

_DEFAULTS, _ENDPOINT_DEFAULTS = Options(), EndpointOptions()


def _ignore(_: str) -> None:
    pass


def _below_outer_run(submission: Submission, *request: object) -> Submission:
    """Inside a run, gives a submission the id by which a later pod of that run finds it again."""
    if outer := outer_run():
        submission.put_below(outer, next_child_id(outer, submission.recipe.kind, *request))
    return submission


class Client:
    """The platform, as the stored login of `mlops login` reaches it. All methods raise InfraError.

    `folder` takes the place of the commands' current folder, and `say` gets their notices.
    """

    def __init__(self, folder: str | os.PathLike[str] = ".", *, say: Callable[[str], None] | None = None) -> None:
        self._folder, self._say = Path(folder), say or _ignore
        self._session: Session | None = None
        if not self._folder.is_dir():
            raise UsageError(f"{folder} is not a folder")

    @property
    def session(self) -> Session:
        """The connections of the login that is stored now. This is for the commands, and not a part of the API."""
        login = current()
        if self._session is None or self._session.login != login:
            self._session = Session(login)
        return self._session

    @explaining()
    def run(
        self,
        command: Sequence[str] = (),
        options: Options = _DEFAULTS,
        *,
        again: str = "",
        resume: str = "",
        snapshot: str = "",
        overwrite: bool = False,
    ) -> Run:
        """Starts a run, and returns it at once."""
        submission = self.prepare_run(
            command, options, again=again, resume=resume, snapshot=snapshot, overwrite=overwrite
        )
        submission.choose_input(is_passed=False)
        return self.start(submission)

    @explaining()
    def sweep(
        self,
        command: Sequence[str],
        each: Mapping[str, Sequence[object]],
        options: Options = _DEFAULTS,
        *,
        at_most: int = USUAL_AT_MOST,
    ) -> Run:
        """Starts a run for each combination of the values, which replace `{NAME}`. Returns the sweep at once."""
        return self.start(self.prepare_sweep(command, each, options, at_most=at_most))

    @explaining()
    def trials(self, sweep: Run | str) -> list[Trial]:
        """Returns the runs of a sweep, with their values and their last metrics."""
        return trials_of(self.session, self._find(sweep))

    @explaining()
    def schedule(
        self,
        command: Sequence[str],
        every: str,
        options: Options,
        *,
        time_zone: str = "",
        deadline: str | None = None,
        keep_last: int | None = None,
    ) -> Run:
        """Starts to create or change the schedule with the name in `options`. `wait` tells whether that has worked."""
        return self.start(
            self.prepare_schedule(command, every, options, time_zone=time_zone, deadline=deadline, keep_last=keep_last)
        )

    @explaining()
    def get_schedule(self, name: str) -> Schedule:
        """Returns a schedule as it is now."""
        return schedules.schedule_named(self.session, name)

    @explaining()
    def start_schedule(self, name: str) -> Run:
        """Starts a run of a schedule now, also of a paused one, and returns that run."""
        return schedules.start_now(self.session, name, self._say)

    @explaining()
    def pause_schedule(self, name: str) -> Schedule:
        """Lets a schedule start no more runs. One that is under way goes on."""
        return schedules.set_paused(self.session, name, is_paused=True)

    @explaining()
    def resume_schedule(self, name: str) -> Schedule:
        """Ends the pause of a schedule. If it has missed a time, a run starts at once."""
        return schedules.set_paused(self.session, name, is_paused=False)

    @explaining()
    def remove_schedule(self, name: str) -> list[Run]:
        """Removes a schedule, and returns the runs that this has stopped."""
        return schedules.remove_schedule(self.session, name)

    @explaining()
    def get(self, run: Run | str) -> Run:
        """Returns a run as it is now."""
        session, found = self.session, self._find(run)
        if found.state == "waiting" and (job := session.api("GET", f"jobs/{found.job}")):
            (found,) = runs.with_reasons(session, [job])
        return runs.with_notes(found, notes_by_run(session))

    @explaining()
    def runs(self, *, with_ended: bool = False) -> list[Run]:
        """Returns the runs of `mlops ps`, or with `with_ended` those of `mlops ps --all`. The oldest is first."""
        session = self.session
        return runs.all_runs(session, runs.own_jobs(session)) if with_ended else runs.runs_under_way(session)

    @explaining()
    def reports(self, wanted: Sequence[Run | str]) -> list[Report]:
        """Returns runs as they are now, with their parameters and last metrics. A sweep stands for its started runs."""
        check_type("wanted", wanted, list | tuple, "a list of runs or ids")
        session = self.session
        found: list[Run] = []
        for run in map(self._find, wanted):
            found += (runs_of_sweep(session, run) if run.kind == "sweep" else []) or [run]
        return reports_of(session, as_they_are(session, found)) if found else []

    @explaining()
    def wait(self, run: Run | str, *, show: Callable[[str], None] | None = None, timeout: float | None = None) -> Run:
        """Waits until a run has ended and its files are saved, and returns it, also if it has failed.

        `show` gets its log as it grows. After `timeout` seconds TimeoutError is raised, and the run goes on.
        If its last files wait for room in the store, InfraError is raised. A release is also returned when it is held.
        """
        check_type("timeout", timeout, int | float | None, "a number of seconds")
        if show is not None and not callable(show):
            raise UsageError("`show` has to be a function, such as sys.stdout.write")
        session, began, show = self.session, time.monotonic(), show or _ignore
        # The log arrives in the session's thread. There `show` could neither use this client nor raise an error.
        parts, decoder = SimpleQueue[str](), LogDecoder()

        def show_new_parts() -> None:
            while not parts.empty():
                show(parts.get())

        with Follower(session, self._find(run), lambda *part: parts.put(decoder.text_of(*part)), self._say) as follower:
            follower.catch_up()
            for present in follower.steps():
                show_new_parts()
                if present.is_held:
                    return present
                if present.cannot_get_its_image:
                    raise InfraError(f"{present.id} cannot start: {present.reason}", remedy=f"mlops stop {present.id}")
                if timeout is not None and time.monotonic() - began > timeout:
                    raise TimeoutError(f"{present.id} has not ended and saved its files within {timeout} s")
        show_new_parts()
        if follower.run.state == "saving":
            raise InfraError(f"{follower.run.id} has ended, but {follower.run.reason}", remedy=follower.run.remedy)
        return final_state(session, follower.run)[0]

    @explaining()
    def logs(self, run: Run | str, *, tail: int | None = None) -> dict[str, str]:
        """Returns a run's log so far, or its last `tail` lines, by pod. The oldest pod is the first."""
        if tail is not None and (type(tail) is not int or tail < 0):
            raise UsageError("`tail` has to be a whole number of at least 0")
        parts: dict[str, bytearray] = {}

        def add(pod: str, data: bytes) -> None:
            parts.setdefault(pod, bytearray()).extend(data)

        Follower(self.session, self._find(run), add, self._say).show_so_far(tail)
        return {pod: parts[pod].decode(errors="replace") for pod in sorted(parts)}

    @explaining()
    def files(self, run: Run | str, *, paths: Sequence[str] = (), snapshot: str = "") -> Listing:
        """Returns the files that `pull` would fetch now, and the snapshots that can be chosen."""
        check_words("paths", paths)
        found = self._find(run)
        check_not_removed(self.session, found.id, found.artifacts, self._say)
        return list_files(self.session, found, paths, snapshot)

    @explaining()
    def pull(
        self,
        run: Run | str,
        to: str | os.PathLike[str] | None = None,
        *,
        paths: Sequence[str] = (),
        snapshot: str = "",
        overwrite: bool = False,
        allow_incomplete: bool = False,
    ) -> Pulled:
        """Fetches a run's files. If some are lost or not saved yet, it fetches the others, and raises InfraError.

        With `allow_incomplete` that error is the result's `problem` instead.
        """
        check_words("paths", paths)
        session, found = self.session, self._find(run)
        if found.state == "finished" and found.nodes == 1 and not snapshot:
            # Its pod has reported that as its last step, and takes seconds more to end.
            runs.wait_for_uploads(session, [found.id], self._say)
        elif found.has_ended and not snapshot:
            runs.wait_until_saved(session, [found], self._say)
        check_not_removed(session, found.id, found.artifacts, self._say)
        folder = self._folder / to if to else None
        pulled = pull(
            session, found, folder, self._folder, overwrite=overwrite, paths=paths, snapshot=snapshot, say=self._say
        )
        if pulled.problem and not allow_incomplete:
            raise pulled.problem
        return pulled

    @explaining()
    def pull_unsaved(
        self,
        run: Run | str,
        to: str | os.PathLike[str] | None = None,
        *,
        paths: Sequence[str] = (),
        overwrite: bool = False,
        allow_incomplete: bool = False,
    ) -> Pulled:
        """Fetches the files that an ended run has left unsaved on its nodes. Only an operator may do that.

        If one of several nodes cannot send them, it raises InfraError, or with `allow_incomplete` sets `problem`.
        """
        from mlops_infra.client.runs.pull_unsaved import pull_unsaved

        check_words("paths", paths)
        found = self._find_when_saved(run)
        folder = self._folder / (to or f"outputs/{found.id}-unsaved")
        pulled = pull_unsaved(self.session, found, folder, paths=paths, overwrite=overwrite, say=self._say)
        if pulled.problem and not allow_incomplete:
            raise pulled.problem
        return pulled

    @explaining()
    def unsaved_files(self, run: Run | str, *, paths: Sequence[str] = ()) -> Listing:
        """Returns the files that `pull_unsaved` would fetch now. Only an operator may list them."""
        from mlops_infra.client.runs.pull_unsaved import list_unsaved

        check_words("paths", paths)
        return list_unsaved(self.session, self._find_when_saved(run), paths)

    def _find_when_saved(self, run: Run | str) -> Run:
        found = self._find(run)
        if found.has_ended:
            runs.wait_until_saved(self.session, [found], self._say)
        check_not_removed(self.session, found.id, found.artifacts, self._say)
        return found

    @explaining()
    def remove_files(self, run: Run | str, paths: Sequence[str] = (), *, dry_run: bool = False) -> Removed:
        """Deletes these paths, or all files, from all snapshots of a run or of a sweep's runs. It does not ask."""
        removal = self.prepare_removal(run, paths)
        return removal.planned if dry_run else removal.apply()

    @explaining()
    def remove_unsaved(self, run: Run | str) -> list[str]:
        """Gives up an ended run's files that wait for room, or else its other unsaved ones. Returns their nodes."""
        return UnsavedFiles(self.session, self._find(run)).give_up()

    @explaining()
    def stop(self, run: Run | str) -> Run:
        """Stops a run with the runs that it started, and waits for their last files. Raises InfraError without them."""
        session = self.session
        stopped = runs.stop_with_children(session, self._find(run))
        runs.wait_until_saved(session, stopped, self._say)
        for each in stopped:
            _, problem = after_stop(session, each)
            if problem:
                raise problem
        return stopped[0]

    @explaining()
    def secrets(self) -> list[Secret]:
        """Returns the team's secrets, without their values."""
        return team_secrets.list_secrets(self.session)

    @explaining()
    def set_secret(self, name: str, value: str) -> None:
        """Stores a secret for the team, which `Options(secrets=[name])` takes unless the environment has it."""
        team_secrets.set_secret(self.session, name, value, self._say)

    @explaining()
    def remove_secret(self, name: str, *, in_use: bool = False) -> None:
        """Removes a secret of the team. `in_use` allows that although a schedule will fail without it."""
        team_secrets.remove_secret(self.session, name, in_use=in_use)

    @explaining()
    def webhooks(self) -> list[Webhook]:
        """Returns the team's webhooks, without their URLs."""
        return team_webhooks.list_webhooks(self.session)

    @explaining()
    def set_webhook(self, name: str, url: str) -> None:
        """Stores a webhook for the team, and tests it. After a failed test it stays, and InfraError is raised."""
        team_webhooks.set_webhook(self.session, name, url, self._say)

    @explaining()
    def test_webhook(self, name: str) -> None:
        """Sends a test message from the platform. Raises InfraError unless the webhook takes it."""
        team_webhooks.send_test(self.session, name, self._say)

    @explaining()
    def remove_webhook(self, name: str) -> None:
        """Removes a webhook."""
        team_webhooks.remove_webhook(self.session, name)

    @explaining()
    def storage(self) -> Storage:
        """Returns the room for results, the bytes of each person, and the largest runs."""
        return storage_of(self.session)

    @explaining()
    def serve(
        self,
        what: str | Sequence[str],
        endpoint: EndpointOptions = _ENDPOINT_DEFAULTS,
        options: Options = _DEFAULTS,
        *,
        resume: str = "",
    ) -> Run:
        """Starts the release of a model, or of a server's command. `wait` tells whether it took over."""
        return self.prepare_version(what, endpoint, options, resume=resume).release()

    @explaining()
    def endpoint(self, name: str) -> Endpoint:
        """Returns an endpoint as it is now."""
        return endpoints.endpoint_named(self.session, name)

    @explaining()
    def key(self, name: str, caller: str = DEFAULT_CALLER) -> str:
        """Returns the key of one of an endpoint's callers."""
        return self._keys(name).of(caller)

    @explaining()
    def callers(self, name: str) -> list[Caller]:
        """Returns who has a key for an endpoint."""
        return self._keys(name).callers()

    @explaining()
    def add_key(self, name: str, caller: str) -> str:
        """Gives a new caller a key, and returns it when it works."""
        return self._keys(name).add(caller)

    @explaining()
    def replace_key(self, name: str, caller: str) -> str:
        """Gives a caller a new key, and returns it when it works. The old one works until it is withdrawn."""
        return self._keys(name).replace(caller)

    @explaining()
    def withdraw_key(self, name: str, caller: str, *, only_old: bool = False) -> None:
        """Withdraws a caller's keys, or only the one that was replaced."""
        self._keys(name).withdraw(caller, only_old=only_old)

    @explaining()
    def promote(self, name: str) -> Run:
        """Lets an endpoint's held canary take over. Returns its release at once, and `wait` tells how that ends."""
        return promotion.promote(self.session, name)

    @explaining()
    def end_probation(self, name: str) -> Endpoint:
        """Lets the version that an endpoint serves count as passed."""
        promotion.end_probation(self.session, name)
        return self.endpoint(name)

    @explaining()
    def rollback(self, name: str, *, to: str = "", public: bool = False) -> Endpoint:
        """Serves the previous version of an endpoint again, or that with this id, and waits until all replicas do.

        `public` allows one that needs no key, in place of one that does.
        """
        from mlops_infra.client.serving.rollback import roll_back

        return roll_back(self.session, name, self._say, to, public=public)

    @explaining()
    def remove(self, name: str, *, keep_keys: bool = False) -> None:
        """Removes an endpoint with its versions, and with its keys unless a later one of its name is to have them."""
        endpoints.remove(self.session, name, self._say, keep_keys=keep_keys)

    @explaining()
    def start(self, submission: Submission) -> Run:
        """Starts what was prepared. This and the methods that prepare are only for the commands."""
        return submission.started_before() or runs.run_of(submission.start())

    def prepare_run(
        self,
        command: Sequence[str],
        options: Options,
        *,
        again: str,
        resume: str,
        snapshot: str = "",
        at_most: int | None = None,
        overwrite: bool = False,
    ) -> Submission:
        check_request(command, options, self._folder, again=again, resume=resume)
        if snapshot and not resume:
            raise UsageError("--snapshot needs --resume", remedy=f"mlops run --resume ID --snapshot {snapshot}")
        if overwrite and not (resume and command):
            remedy = "mlops run --resume ID --overwrite -- COMMAND"
            raise UsageError("--overwrite needs --resume and a command, with which your files are sent", remedy=remedy)
        earlier = self._find(again or resume) if again or resume else None
        if earlier and resume and earlier.kind == "sweep":
            raise UsageError(
                f"{earlier.id} is a sweep", remedy=f"To repeat what has failed: mlops run --again {resume}"
            )
        if earlier and not command:
            submission = submission_of_run(self.session, earlier, options, self._say)
            env_files = read_env_files(options, self._folder, self._say)
            submission.kept_secrets = env_files.secrets_for_repeating(submission.recipe.secrets, self._say)
            submission.recipe = env_files.with_guesses(submission.recipe)
        else:
            submission = self._of_project(command, *completed(options, "run", self._folder, self._say))
        if earlier and resume:
            submission.resume(earlier, has_own_limit=options.save_limit is not None, snapshot=snapshot)
            settle_conflicts(submission, overwrite=overwrite)
        if at_most is not None:
            check_at_most(at_most)
            if not (sweep := submission.recipe.sweep):
                raise UsageError("--at-most is for a sweep", remedy="Add --each NAME=VALUES, or leave it out.")
            submission.recipe = replace(submission.recipe, sweep=replace(sweep, at_most=at_most))
        return _below_outer_run(submission, list(command), options, again, resume, snapshot)

    def prepare_sweep(
        self, command: Sequence[str], each: Mapping[str, Sequence[object]], options: Options, *, at_most: int
    ) -> Submission:
        check_request(command, options, self._folder)
        options, env_files = completed(options, "run", self._folder, self._say)
        sweep = sweep_of(each, at_most, command, options)
        if options.priority is None and self.session.settings.has_queue:
            # In a team only priority and age count, so a sweep would hold up all colleagues.
            options = replace(options, priority="low")
        submission = self._of_project(command, options, env_files)
        submission.recipe = replace(submission.recipe, kind="sweep", sweep=sweep)
        return _below_outer_run(submission, list(command), options, sweep.values)

    def prepare_schedule(
        self,
        command: Sequence[str],
        every: str,
        options: Options,
        *,
        time_zone: str,
        deadline: str | None,
        keep_last: int | None,
    ) -> Submission:
        check_request(command, options, self._folder)
        schedules.check_name(options.name)
        options, env_files = completed(options, "run", self._folder, self._say)
        refuse_moving_inputs(options, command)
        timetable = timetable_of(every, time_zone, deadline, options.limits().get("seconds", 0), keep_last)
        if warning := summer_time_warning(timetable):
            self._say(warning)
        if options.name in (endpoint.name for endpoint in endpoints.list_endpoints(self.session)):
            raise UsageError(f"An endpoint has the name {options.name}", remedy="Choose another --name.")
        submission = self._of_project(command, options, env_files)
        make_schedule(submission, timetable, options, self._say)
        if all(webhook.problem for webhook in self.webhooks()):
            self._say("the team has no working webhook, so no member is notified if it fails: mlops webhook set NAME")
        return _below_outer_run(submission, list(command), options, timetable)

    def prepare_removal(self, run: Run | str, paths: Sequence[str]) -> Removal:
        check_words("paths", paths)
        self.session.refuse_old_platform()
        found = self._find(run)
        if found.has_ended:
            runs.wait_until_saved(self.session, [found], self._say)
        return Removal(self.session, found, paths)

    def _of_project(self, command: Sequence[str], options: Options, env_files: EnvFiles) -> Submission:
        recipe = options.recipe("run", command)
        submission = submission_of_tree(
            self.session, recipe, options.packages, self._folder, self._say, as_of=options.as_of, env_files=env_files
        )
        if options.with_mlops:
            submission.add_client()
        return submission

    def prepare_version(
        self, what: str | Sequence[str], endpoint: EndpointOptions, options: Options, *, resume: str
    ) -> NewVersion:
        from mlops_infra.client.serving.releases import NewVersion, check_version

        words = [what] if isinstance(what, str) and what.startswith(("models:", "hf://", "s3://")) else what
        check_words("the command", words)
        check_type("endpoint", endpoint, EndpointOptions, "EndpointOptions(…)")
        check_type("options", options, Options, "Options(…)")
        if options.limits().keys() - {"gpus", "gpu_type", "cpus", "memory"} or options.experiment or options.with_mlops:
            raise UsageError("An endpoint takes no nodes, time, priority, save_limit, experiment or with_mlops")
        if options.allow_oom_kills is not None:
            raise UsageError("An endpoint takes no allow_oom_kills")
        if options.name:
            raise UsageError("The name of an endpoint belongs in EndpointOptions")
        refuse_inputs_of_runs(options)
        check_version(words, endpoint, resume)
        version = NewVersion.prepare(self.session, words, endpoint, options, self._folder, self._say)
        if resume:
            version.submission.resume(self._find(resume), has_own_limit=False)
            settle_conflicts(version.submission, overwrite=False)
        _below_outer_run(version.submission, list(words), endpoint, options, resume)
        return version

    def _keys(self, name: str) -> Keys:
        return Keys(self.session, name, self._say)

    def _find(self, run: Run | str) -> Run:
        check_type("run", run, Run | str, "a Run or its id")
        return runs.find_run(self.session, run.id if isinstance(run, Run) else run)
