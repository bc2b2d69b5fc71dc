"""Before a new version gets a caller's request, it has to answer those that the served one answers."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.wait_for_platform import Waiting
from mlops_infra.pod.common.web import RequestError, unavailable
from mlops_infra.pod.contract.endpoints import gateway_settings
from mlops_infra.pod.contract.order import Rollout
from mlops_infra.pod.serving.content import Content
from mlops_infra.pod.serving.exchange import Answer, Request
from mlops_infra.pod.serving.first_request import EMBEDDINGS, RERANK, TRANSCRIPTIONS
from mlops_infra.pod.serving.rejections import ALLOW_DIFFERENT, ALLOW_SLOWER, CORRECT_IT, CondemnedError, rejections_of
from mlops_infra.pod.serving.replay_access import Access, access_to
from mlops_infra.pod.serving.replay_requests import distinct, shortened, stored_checks, stored_example
from mlops_infra.pod.serving.replay_verdict import Ask, Baseline, Verdict, ask_new, ask_served, is_refusal
from mlops_infra.pod.serving.sample import Sample
from mlops_infra.pod.serving.switching import STORED

_MOST_FOR_ENGINES = 20
_COMPARED_OF_ENGINES = (EMBEDDINGS, RERANK, "/v2/rerank", TRANSCRIPTIONS)
_IF_INTENDED = f"Correct it. If this change is intended, add {ALLOW_DIFFERENT}."


class Replay:
    """The replay of one release. It has the sample and the served version's answers only in memory."""

    def __init__(
        self, rollout: Rollout, job: Job, tracking: Tracking, waiting: Waiting, say: Callable[[str], None]
    ) -> None:
        self._rollout = rollout
        self._job = job
        self._tracking = tracking
        self._waiting = waiting
        self._say = say
        self._host = rollout.serving["ingresses"]["spec"]["rules"][0]["host"]
        self._is_model = _has_model_server(rollout.serving["deployments"]["spec"]["template"])
        # A user's own server may have side effects.
        self._has_sample = self._is_model or rollout.has_engine
        self._sample = Sample()
        self._baseline = Baseline()
        self._is_first_version = False
        self._accepts_failures = False
        self.has_passed = False
        """Whether the new version has answered any replayed request."""

    @property
    def has_requests(self) -> bool:
        return bool(self._baseline.required)

    def prepare_first_version(self) -> None:
        self._is_first_version = True
        self._baseline = Baseline(self._checks())

    def ask_served(self, running: Json, pods: list[Json]) -> None:
        """Collects the requests, and the answers of these replicas of the Deployment."""
        template = running["spec"]["template"]
        rejected = [rejection.content.version for rejection in rejections_of(running)]
        self._accepts_failures = self._rollout.allows_different and self._rollout.repeats in rejected
        checks = self._checks()
        if not (checks or self._has_sample):
            return
        with access_to(pods, self._job, self._host) as replicas:
            self._take_samples(replicas)
            requests = distinct([*checks, *self._examples(template, replicas), *self._sampled()])
            self._baseline = ask_served(requests, _asking(replicas), comparable=self._comparable(requests, template))
        if self._has_sample and not any(replica.knows_replay for replica in replicas):
            self._say("warning: no replica of the served version could give a sample of its callers' requests")
        self._describe_baseline()

    def judge(self, pods: list[Json]) -> None:
        """Replays to one of these replicas of the new version. Raises CondemnedError, or RunError without an answer."""
        if not self.has_requests:
            return
        self._say(f"replaying {len(self._baseline.required)} request(s) to the new version")
        with access_to(pods, self._job, self._host) as replicas:
            try:
                verdict = ask_new(
                    self._baseline,
                    _asking(replicas),
                    is_model=self._is_model,
                    allows_slower=self._rollout.allows_slower,
                )
            except RequestError as error:
                problem = f"The requests could not be replayed to the new version: {error.message}."
                raise RunError(problem, "Run `mlops serve` again.") from None
        self._judge_statuses(verdict)
        if self._baseline.compared:
            self._judge_differences(verdict)
        if left := len(self._baseline.required) - len(verdict.answers):
            self._say(f"warning: the new version is too slow for the remaining {left} request(s) of the replay")
        self._say(f"the new version has answered {verdict.answered} replayed request(s)")
        self.has_passed = verdict.answered > 0

    def collect_sample(self, pods: list[Json]) -> None:
        """Adds what these replicas have sampled by now, before they end."""
        if self._has_sample:
            with access_to(pods, self._job, self._host) as replicas:
                self._take_samples(replicas)

    def hand_on_sample(self, pods: list[Json]) -> None:
        """Gives the sample to the replicas that serve from now on, without what the old version has refused."""
        outdated = {request for request, answer in self._baseline.answers.items() if is_refusal(answer)}
        requests = [request for request in self._sample.oldest_first() if request not in outdated]
        if not requests:
            return
        holders = 0
        with suppress(RequestError), access_to(pods, self._job, self._host) as replicas:
            for replica in replicas:
                with suppress(RequestError):
                    replica.add_to_sample(requests)
                    holders += 1
        if not holders:
            self._say("warning: no replica has taken the sample of requests, so the next release has only later ones")

    def _checks(self) -> list[Request]:
        if not self._rollout.has_checks:
            return []
        checks = self._waiting.when_possible(lambda: stored_checks(self._job, self._tracking))
        return list(map(shortened, checks)) if self._rollout.has_engine else checks

    def _take_samples(self, replicas: Sequence[Access]) -> None:
        if not self._has_sample:
            return
        self._sample.add(request for replica in replicas for request in replica.requests if not request.origin)
        for replica in replicas:
            try:
                # One by one, so that the samples of many replicas are never in memory together.
                for request in replica.large_requests():
                    self._sample.add([request])
            except RequestError as error:
                self._say(f"warning: {replica.name} has not given all its large requests: {error.message}")

    def _sampled(self) -> list[Request]:
        requests = self._sample.rarest_first()
        if self._rollout.has_engine:
            return list(map(shortened, requests[:_MOST_FOR_ENGINES]))
        return requests

    def _examples(self, served: Json, replicas: Sequence[Access]) -> list[Request]:
        if not (self._has_sample and _has_model_server(served)):
            return []
        for replica in replicas:
            if examples := [request for request in replica.requests if request.origin]:
                return examples
        path = served["metadata"]["annotations"][STORED]
        return self._waiting.when_possible(lambda: stored_example(self._tracking, path))

    def _comparable(self, requests: list[Request], served: Json) -> set[Request]:
        """Returns the requests whose answers are compared. Any change of a language model alters what it writes."""
        if self._is_model and _has_model_server(served):
            return set(requests)
        return {request for request in requests if self._has_sample and request.path in _COMPARED_OF_ENGINES}

    def _describe_baseline(self) -> None:
        baseline = self._baseline
        if not baseline.requests:
            self._say("warning: there is no request to replay. Give some with --check")
        elif not baseline.answers:
            self._say("warning: the served version could not be asked, so the new one's answers are not compared")
        elif missing := len(baseline.requests) - len(baseline.answers):
            self._say(f"the served version has given no answer in time to {missing} of the requests")
        if unanswered := baseline.unanswered:
            first = unanswered[0]
            self._say(
                f"warning: {len(unanswered)} request(s) are left out, because the served version does not answer them "
                f"either, such as {first.origin or 'one of a caller'} (status {baseline.answers[first].status})"
            )

    def _judge_statuses(self, verdict: Verdict) -> None:
        if failures := verdict.failures():
            if verdict.may_be_outage:
                remedy = f"Run `mlops serve` again when it can answer. If it is only slow, add {ALLOW_SLOWER}."
                raise RunError(f"The new version is rejected: {failures}.", remedy)
            if not self._accepts_failures:
                anyway = f"--allow-repeat {self._job.id} {ALLOW_DIFFERENT}"
                remedy = f"Correct it. If no caller sends such requests any more, add {anyway}"
                raise CondemnedError(failures, CORRECT_IT if self._is_first_version else remedy)
            self._say(f"warning: {failures}")
        if refusals := verdict.refusals():
            self._refuse_unless_intended(refusals)

    def _judge_differences(self, verdict: Verdict) -> None:
        differences = verdict.differences()
        if self._baseline.unsteady:
            self._say("outputs in which the served version differs from itself are not compared")
        if differences.is_gross:
            self._refuse_unless_intended(str(differences))
        elif differences.is_large:
            self._say(f"warning: {differences}, but so few may be chance. Give more requests with --check")
        elif differences.share.total:
            self._say(str(differences))
        elif verdict.answered:
            self._say("warning: the answers have no steady class or number to compare")

    def _refuse_unless_intended(self, why: str) -> None:
        if not self._rollout.allows_different:
            raise CondemnedError(why, _IF_INTENDED, ALLOW_DIFFERENT)
        self._say(f"{why}, which {ALLOW_DIFFERENT} accepts")


def _has_model_server(template: Json) -> bool:
    # The helpers of early releases are not told so, and those served only registered models with it.
    return bool(gateway_settings(template).get("is_model_server")) or Content.of(template).is_model


def _asking(replicas: Sequence[Access]) -> Ask:
    """Returns a function that asks one ready replica, and the next when that one is lost."""
    left = [replica for replica in replicas if replica.is_ready]

    def ask(request: Request, seconds: float) -> Answer:
        while left:
            try:
                return left[0].send(request, seconds)
            except RequestError:
                del left[0]
        raise unavailable("no ready replica can be reached")

    return ask
