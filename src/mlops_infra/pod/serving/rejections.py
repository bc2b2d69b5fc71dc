"""The versions that their answers have condemned. An endpoint remembers them like those that were rolled back."""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.contract.order import Rollout
from mlops_infra.pod.serving.content import REMEMBERED, Content, withdrawn_from
from mlops_infra.pod.serving.switching import annotating, version_of

ALLOW_DIFFERENT, ALLOW_SLOWER = "--allow-different", "--allow-slower"
CORRECT_IT = "Correct it, and run `mlops serve` again."
_REJECTED = "mlops/rejected"
"""The annotation of a Deployment. The schedules of release 0.5 could not read these among the withdrawn versions."""
_LONGEST_REASON = 400


class CondemnedError(RunError):
    """A version is rejected for its answers. `excuse` is the option that would have accepted them, if there is one.

    `why` is stored where more people can read it than a log, so only `explained` may quote one.
    """

    def __init__(self, why: str, remedy: str = CORRECT_IT, excuse: str = "", explained: str = "") -> None:
        super().__init__(f"The new version is rejected: {explained or why}.", remedy)
        self.why = why[:_LONGEST_REASON]
        self.excuse = excuse


@dataclass(frozen=True)
class Rejection:
    content: Content
    why: str
    excuse: str

    def is_excused_by(self, rollout: Rollout) -> bool:
        return {ALLOW_DIFFERENT: rollout.allows_different, ALLOW_SLOWER: rollout.allows_slower}.get(self.excuse, False)


def rejections_of(deployment: Json) -> list[Rejection]:
    noted = json.loads(deployment["metadata"].get("annotations", {}).get(_REJECTED, "[]"))
    return [Rejection(Content(**fields["content"]), fields["why"], fields["excuse"]) for fields in noted]


def is_rejected(template: Json, deployment: Json) -> bool:
    return any(rejection.content.version == version_of(template) for rejection in rejections_of(deployment))


def remembering(rejections: Iterable[Rejection]) -> Json:
    """Returns the step of a patch that makes these the rejected versions."""
    last = list(dict.fromkeys(rejections))[-REMEMBERED:]
    return annotating(_REJECTED, json.dumps(list(map(asdict, last))))


def why_not_again(own: Content, running: Json, rollout: Rollout) -> RunError | None:
    """Returns the error for a version that was rolled back or rejected, unless the release's options allow it."""
    served = Content.of(running["spec"]["template"])

    def repeats(other: Content) -> bool:
        return own.repeats(other, served, keeps_options=rollout.keeps_options)

    withdrawn = [other.version for other in withdrawn_from(running) if repeats(other)]
    rejections = [other for other in rejections_of(running) if repeats(other.content)]
    if rollout.repeats in (*withdrawn, *(other.content.version for other in rejections)):
        return None
    keeps = f"The endpoint keeps serving version {served.version} ({served.serves})."
    if withdrawn:
        return RunError(
            f"This is version {withdrawn[-1]} again, which was rolled back. {keeps}",
            f"Release another model or other code. To serve this one after all, add --allow-repeat {withdrawn[-1]}",
        )
    if unexcused := [other for other in rejections if not other.is_excused_by(rollout)]:
        last = unexcused[-1]
        option = last.excuse or f"--allow-repeat {last.content.version}"
        return RunError(
            f"This is version {last.content.version} again, which was rejected: {last.why}. {keeps}",
            f"Release another model or other code. To try this one again, add {option}",
        )
    return None
