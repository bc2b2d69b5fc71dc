"""Watches the replicas of a new version while they start and get their first callers, and rejects a bad one."""

from __future__ import annotations

from collections.abc import Collection

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.job import Job, StoppedError
from mlops_infra.pod.common.log import Log
from mlops_infra.pod.common.masking import mask_secrets
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.contract.endpoints import (
    ENDPOINT,
    HELD,
    HELD_SHARE,
    LONGEST_WAIT,
    PROMOTED,
    is_rolled_out,
    why_unscheduled,
)
from mlops_infra.pod.contract.jobs import PROGRESS, conditions
from mlops_infra.pod.contract.order import Rollout
from mlops_infra.pod.serving.archives import IS_DAMAGED
from mlops_infra.pod.serving.canary import Comparison, Trial
from mlops_infra.pod.serving.counts import Counts
from mlops_infra.pod.serving.first_request import why_unanswered
from mlops_infra.pod.serving.prefetch import has_fetched
from mlops_infra.pod.serving.rejections import ALLOW_SLOWER, CORRECT_IT, CondemnedError
from mlops_infra.pod.serving.replicas import Replicas, crashes_of, last_error_in, progress_of, ready_among, why_broken
from mlops_infra.pod.serving.switching import INGRESS_DELAY, STORED_ENVIRONMENT

_SAY_EVERY = 45
_UNTESTED = "Its probation will judge it by its next callers."
_IF_EXPECTED = f"If that is expected, add {ALLOW_SLOWER}."


class Watch:
    """Its methods raise RunError if the version is rejected. They hide `secrets` in what they take from its logs."""

    def __init__(self, rollout: Rollout, job: Job, tracking: Tracking, log: Log, secrets: Collection[bytes]) -> None:
        self.rollout = rollout
        self.job = job
        self.tracking = tracking
        self.log = log
        self._secrets = secrets
        self.template = rollout.serving["deployments"]["spec"]["template"]

    def wait_until_fetched(self, fetchers: Replicas, count: int) -> None:
        for seconds in self.job.every(1):
            pods = fetchers.new()
            busy = [pod for pod in pods if not has_fetched(pod) and not why_unscheduled([pod])]
            self._refuse_if(fetchers, why_broken(busy, may_end=True))
            done = sum(map(has_fetched, pods))
            if done == count:
                break
            if not busy and seconds > _SAY_EVERY:
                self.log.say(f"warning: only {done} of {count} nodes could fetch them, so the pause will be longer")
                break
            if seconds > (limit := self.rollout.start_timeout):
                self._refuse_if(fetchers, f"its files and images were not fetched in {limit} s (--start-timeout)")

    def judge(self, new: Replicas, old: Replicas | None, history: Counts, *, is_replayed: bool) -> None:
        """Raises RunError if the new replicas do worse than the old ones, or than their history if they are gone."""
        trial = Trial(self.rollout.trial)
        for seconds in self.job.every(1):
            pods = new.new()
            self._refuse_if(new, why_broken(pods, may_end=True))
            counts = new.counts()
            if counts.statuses.total():
                self._condemn_if(new, why_broken(pods))
            self._refuse_if(new, why_broken(pods))
            comparison = self._compare(counts, old, history)
            is_final = trial.is_over(comparison, seconds)
            self._condemn_if(new, comparison.fault(is_final=is_final))
            if is_final:
                self._refuse_if(new, "" if ready_among(new.new()) else "it is not ready any more")
                self._condemn_if(new, comparison.slowness(), _IF_EXPECTED, ALLOW_SLOWER)
                who = "the canary" if old else "the new version"
                if doubt := comparison.doubt():
                    self.log.say(f"warning: {who} takes over, because this may be chance: {doubt}. {_UNTESTED}")
                elif counts.accepted:
                    self.log.say(f"{who} has answered {counts.accepted} requests, and takes over")
                elif counts.refused:
                    self.log.say(f"warning: {who} has only refused requests, so it takes over untested. {_UNTESTED}")
                elif is_replayed:
                    self.log.say(f"{who} has had no caller, and takes over after its replay")
                else:
                    self.log.say(f"warning: {who} has answered no request, so it takes over untested. {_UNTESTED}")
                return
            if trial.overtime(seconds) > 60 and not counts.replicas:
                self._refuse_if(new, "its metrics cannot be read")

    def hold(self, canary: Replicas, old: Replicas, history: Counts) -> None:
        """Returns when a person has promoted the canary. Raises RunError if it clearly fails before that."""
        api = self.job.api
        endpoint = self.template["metadata"]["labels"][ENDPOINT]
        share = self.rollout.share
        self.job.sleep(INGRESS_DELAY)
        api("PATCH", f"deployments/{canary.name}", {"metadata": {"annotations": {HELD_SHARE: str(share)}}})
        progress = f"{HELD} {share}% of the requests, until `mlops promote {endpoint}` or `mlops rollback {endpoint}`"
        # An earlier pod of this release may have held it, and somebody may have decided since.
        if not self.job.annotation(PROMOTED):
            self.log.say(f"the canary is {progress}")
            self.job.sleep(1)  # `mlops serve` shows that line before it ends.
            api("PATCH", f"jobs/{self.job.name}", {"metadata": {"annotations": {PROGRESS: progress}}})
        try:
            person = self._wait_for_promotion(canary, old, history)
        except RunError:
            api("PATCH", f"jobs/{self.job.name}", {"metadata": {"annotations": {PROGRESS: "its canary is rejected"}}})
            raise
        except StoppedError:
            self.log.say("this pod is stopped, and removes the canary")
            raise
        self.log.say(f"{person} has promoted the canary, and it takes over")

    def _wait_for_promotion(self, canary: Replicas, old: Replicas, history: Counts) -> str:
        """Returns who has promoted it."""
        while not (person := self.job.annotation(PROMOTED)):
            pods = canary.new()
            self._refuse_if(canary, why_broken(pods, may_end=True))
            # Its node may reboot meanwhile.
            self._condemn_if(canary, why_broken([pod for pod in pods if crashes_of(pod)]))
            comparison = self._compare(canary.counts(), old, history)
            self._condemn_if(canary, comparison.fault(is_final=False))
            self._condemn_if(canary, comparison.clear_slowness(), _IF_EXPECTED, ALLOW_SLOWER)
            self.job.sleep(2)
        return person

    def _compare(self, counts: Counts, old: Replicas | None, history: Counts) -> Comparison:
        return Comparison(
            new=counts,
            old=old.counts().since(history) if old else history,
            history=history,
            allows_slower=self.rollout.allows_slower,
        )

    def wait_until_ready(self, replicas: Replicas) -> Json:
        """Returns the Deployment when all its replicas are ready. Each of them has the whole time to start."""
        last_obstacle, most_ready, began, said = "", 0, 0.0, 0.0
        for seconds in self.job.every(1):
            deployment = self.job.api("GET", f"deployments/{replicas.name}")
            self._refuse_if(replicas, "" if deployment else "its Deployment was deleted")
            if is_rolled_out(deployment):
                break
            pods = replicas.new()
            self._refuse_if(replicas, why_broken(pods))
            obstacle = why_unscheduled(pods) or conditions(deployment).get("ReplicaFailure", {}).get("message", "")
            if obstacle and obstacle != last_obstacle:
                self.log.say(f"a replica waits: {obstacle}")
                last_obstacle = obstacle
            if not obstacle and seconds - said > _SAY_EVERY:
                self.log.say(f"after {seconds:.0f} s, {progress_of(pods, deployment['spec']['replicas'])}")
                said = seconds
            are_old_ones_ending = self.rollout.replaces and not pods and seconds < LONGEST_WAIT
            if ready_among(pods) > most_ready or are_old_ones_ending:
                most_ready, began = ready_among(pods), seconds
            if seconds - began > (limit := self.rollout.start_timeout):
                self._refuse_if(replicas, f"it was not ready in {limit} s (--start-timeout). {obstacle}")
        return dict(deployment)

    def try_engine(self, replicas: Replicas) -> None:
        if self.rollout.has_engine:
            self._refuse_if(replicas, why_unanswered(replicas.new, self.job.every(1)))
            self.log.say("the engine has answered its first request")

    def _refuse_if(self, replicas: Replicas, why: str) -> None:
        """Raises RunError if there is a reason, which may be a passing one."""
        if why:
            raise RunError(f"The new version is rejected: {self._explain(replicas, why)}.", CORRECT_IT)

    def _condemn_if(self, replicas: Replicas, why: str, remedy: str = CORRECT_IT, excuse: str = "") -> None:
        """Raises CondemnedError if its answers give a reason."""
        if why:
            # The brackets may hold a program's last words.
            raise CondemnedError(why.partition(" (")[0], remedy, excuse, self._explain(replicas, why))

    def _explain(self, replicas: Replicas, why: str) -> str:
        """Returns the reason with the error in a replica's log, and adds that log to its own."""
        why = mask_secrets(why.encode(), self._secrets).decode().strip(" .")
        ended = mask_secrets(replicas.log_of_ended(), self._secrets)
        self.log.add(mask_secrets((ended or replicas.last_lines()) + replicas.failed_requests(), self._secrets))
        if (error := last_error_in(ended).rstrip(".")) not in why:
            why += f". Its log says: {error}"
        environment = self.template["metadata"]["annotations"].get(STORED_ENVIRONMENT)
        if f"{environment} {IS_DAMAGED}" in why:
            self.tracking.delete(environment)  # Otherwise the next release would use it too.
        return why
