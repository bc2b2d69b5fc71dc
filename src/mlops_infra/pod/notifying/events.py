"""Finds what a team has to hear of in the objects of its namespace.

A message leaves the platform, so it has only reasons that quote no log.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.endpoints import ENDPOINT
from mlops_infra.pod.contract.jobs import ID, STARTS, WAS_STOPPED, exit_code_of
from mlops_infra.pod.contract.order import Result
from mlops_infra.pod.contract.sleep import sleep_state
from mlops_infra.pod.jobs.schedule import HAS_STARTED, run_id_of
from mlops_infra.pod.serving.probation import probation_of
from mlops_infra.pod.serving.rejections import rejections_of
from mlops_infra.pod.serving.switching import version_of

_LONGEST_REASON = 400


@dataclass(frozen=True)
class Event:
    """Something that happened to the schedule or the endpoint `name`. Its `key` is the same whenever it is seen."""

    kind: str
    name: str
    id: str
    text: str
    reason: str = ""
    command: str = ""
    """What shows more."""

    @property
    def key(self) -> str:
        return f"{self.kind}/{self.name}/{self.id}"

    def message(self, namespace: str) -> str:
        """Returns it in Slack's markup. As code, a user's text mentions nobody in Mattermost and Discord either."""
        lines = [f"{namespace}: {self.text}"]
        if self.reason:
            lines.append("`{}`".format(self.reason.splitlines()[0][:_LONGEST_REASON].replace("`", "'")))
        if self.command:
            lines.append(f"See `{self.command}`")
        return "\n".join(lines).replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")


def down(name: str) -> Event:
    return Event("endpoint-down", name, "", f"the endpoint {name} is down: no replica is ready.", command="mlops ps")


def up_again(name: str) -> Event:
    return Event("endpoint-up", name, "", f"the endpoint {name} answers again.")


def failed_schedules(starters: Sequence[Json]) -> Iterator[Event]:
    """A starter's Job also ends if its pod or that of its run could not report, as after the loss of their node."""
    for starter in starters:
        code = exit_code_of(starter)
        result = Result.of_job(starter) or Result(code or 0, "It has not reported within its deadline.")
        if not code or result.problem == WAS_STOPPED:
            continue
        name = starter["metadata"]["labels"][STARTS]
        id_ = run_id_of(starter)
        has_run = HAS_STARTED in starter["metadata"].get("annotations", {})
        text = f"the schedule {name} has failed with exit code {code}."
        yield Event("schedule-failed", name, id_, text, result.problem, f"mlops logs {id_}" if has_run else "mlops ps")


def rejected_releases(releases: Sequence[Json], deployments: Sequence[Json]) -> Iterator[Event]:
    reasons = {found.content.version: found.why for deployment in deployments for found in rejections_of(deployment)}
    for job in filter(exit_code_of, releases):
        name = job["metadata"]["labels"][ENDPOINT]
        id_ = job["metadata"]["labels"][ID]
        text = f"the release {id_} of the endpoint {name} was rejected."
        yield Event("release-rejected", name, id_, text, reasons.get(id_, ""), f"mlops logs {id_}")


def failed_probations(deployments: Sequence[Json]) -> Iterator[Event]:
    for deployment in deployments:
        probation = probation_of(deployment)
        if probation is None:
            continue
        name = deployment["metadata"]["labels"][ENDPOINT]
        failure = f"version {probation.version} of the endpoint {name} has failed its probation"
        if probation.state in ("rolling back", "rolled back"):
            text = f"{failure}, and is rolled back to {probation.against}."
            yield Event("rolled-back", name, probation.version, text, probation.why, f"mlops logs {name}")
        elif probation.state == "failed":
            text = f"{failure}, and still serves."
            yield Event("probation-failed", name, probation.version, text, probation.why, "mlops ps")


def unready_endpoints(releases: Sequence[Json], deployments: Sequence[Json], router: Json | None) -> set[str]:
    """Returns those without a ready replica. If a release is starting its version there, its result tells."""
    unfinished = {job["metadata"]["labels"][ID] for job in releases if exit_code_of(job) is None}
    starting = {
        deployment["metadata"]["labels"][ENDPOINT]
        for deployment in deployments
        if version_of(deployment["spec"]["template"]) in unfinished
    }
    unready = [one for one in deployments if not answers(one, router) and (one["spec"]["replicas"] or sleep_state(one))]
    return {deployment["metadata"]["labels"][ENDPOINT] for deployment in unready} - starting


def answers(deployment: Json, router: Json | None) -> bool:
    """Whether an endpoint has a ready replica, or sleeps behind a router that can wake it."""
    answering = router if sleep_state(deployment) in ("asleep", "waking") else deployment
    return bool(answering and answering["status"].get("readyReplicas"))
