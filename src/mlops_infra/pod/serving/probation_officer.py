"""Carries out an endpoint's probation: it notes the verdict, and rolls a version back that has failed."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api, unchanged_since
from mlops_infra.pod.contract.endpoints import ENDPOINT, is_rolled_out
from mlops_infra.pod.contract.jobs import exit_code_of
from mlops_infra.pod.serving.content import ROLLED_BACK_TO, Content, withdrawing, withdrawn_from
from mlops_infra.pod.serving.probation import Judge, Probation, State, probation_of
from mlops_infra.pod.serving.rejections import Rejection, rejections_of, remembering
from mlops_infra.pod.serving.replicas import Replicas
from mlops_infra.pod.serving.switching import adjust, annotating, previous_of, switch, version_of
from mlops_infra.pod.serving.traffic import Ledger

BEFORE_ROLLBACK = "before its rollback"
"""By these words `mlops logs` finds the last lines of a failed version in the watcher's log."""
_MOST_CRASHES = 2


class ProbationOfficer:
    """All its state is in the endpoint's Deployment. Its methods raise RequestError, and can then be repeated."""

    def __init__(self, api: Api, endpoint: str, ledger: Ledger, say: Callable[[str], None]) -> None:
        self._api = api
        self._endpoint = endpoint
        self._ledger = ledger
        self._say = say
        self._judge: Judge | None = None

    def look(self, deployment: Json, now: float) -> None:
        probation = probation_of(deployment)
        if probation is None or probation.serving != version_of(deployment["spec"]["template"]):
            return
        if probation.state == "rolling back" and is_rolled_out(deployment):
            self._change(deployment, [replace(probation, state="rolled back", decided=now).noting()])
            self._say(f"all replicas serve version {probation.against} again")
        if probation.state == "running":
            state, why = self._verdict(probation, now)
            if state == "running":
                return
            probation = replace(probation, state=state, why=why, decided=now)
            deployment = self._note(deployment, probation)
        # A release under way has compared its version with this one, and will put this one back if it fails.
        if (
            probation.state == "failed"
            and not probation.only_alerts
            and not is_being_released(self._api, self._endpoint)
        ):
            self._roll_back(deployment, replace(probation, state="rolling back"))

    def _verdict(self, probation: Probation, now: float) -> tuple[State, str]:
        new = self._ledger.tally_of(probation.version)
        old = self._ledger.tally_of(probation.against)
        # A replica that is down gets no requests, so its counts would not show this.
        if new.crashes > _MOST_CRASHES and not old.crashes:
            return "failed", f"its program has crashed or hung {new.crashes} times"
        if self._judge is None or self._judge.probation != probation:
            self._judge = Judge(probation)
        return self._judge.verdict(self._ledger.recent_with_open(probation.version), old.recent, now)

    def _note(self, deployment: Json, probation: Probation) -> Json:
        steps = [probation.noting()]
        previous = previous_of(deployment)
        if probation.state == "failed" and previous:
            content = Content.of(deployment["spec"]["template"]).withdrawn_for(Content.of(previous))
            steps.append(remembering([*rejections_of(deployment), Rejection(content, probation.why, "")]))
        noted = self._change(deployment, steps)
        self._say(f"the probation of version {probation.version} has ended as {probation.state}. {probation.why}")
        return noted

    def _roll_back(self, deployment: Json, probation: Probation) -> None:
        present = deployment["spec"]["template"]
        previous = previous_of(deployment)
        if previous is None or version_of(previous) != probation.against:
            return
        withdrawn = [*withdrawn_from(deployment), Content.of(present).withdrawn_for(Content.of(previous))]
        steps = [
            *switch(previous, present, replaces=False),
            annotating(ROLLED_BACK_TO, probation.against),
            withdrawing(withdrawn, probation.against),
            probation.noting(),
        ]
        # The logs go with the replicas.
        failing = Replicas(self._api, deployment["metadata"]["name"], probation.version)
        last_words = failing.last_lines() + failing.failed_requests()
        # This comes first, because nothing would repeat it afterwards.
        adjust(self._api, deployment | {"spec": deployment["spec"] | {"template": previous}})
        self._change(deployment, steps)
        self._say(f"rolling back to version {probation.against}")
        for line in last_words.decode(errors="replace").splitlines():
            self._say(f"version {probation.version} {BEFORE_ROLLBACK}: {line.removeprefix('mlops: ')}")

    def _change(self, deployment: Json, steps: list[Json]) -> Json:
        """Fails if a person has decided meanwhile."""
        path = f"deployments/{deployment['metadata']['name']}"
        return dict(self._api("PATCH", path, [unchanged_since(deployment), *steps]))


def is_being_released(api: Api, endpoint: str) -> bool:
    jobs = api("GET", "jobs", labelSelector=f"{ENDPOINT}={endpoint}")["items"]
    return any(exit_code_of(job) is None for job in jobs)
