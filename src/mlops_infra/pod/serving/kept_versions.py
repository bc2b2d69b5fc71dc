"""What an endpoint keeps of its versions when a release has ended."""

from __future__ import annotations

import json
import time
from dataclasses import replace

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract import keys
from mlops_infra.pod.contract.endpoints import PREVIOUS, THIRD
from mlops_infra.pod.contract.order import Rollout
from mlops_infra.pod.serving.content import Content, withdrawing, withdrawn_from
from mlops_infra.pod.serving.probation import LONGEST, Probation, last_passed, probation_of
from mlops_infra.pod.serving.rejections import is_rejected, rejections_of, remembering
from mlops_infra.pod.serving.switching import (
    REPLACED,
    annotating,
    exclude_each_other,
    previous_of,
    template_in,
    version_of,
)

DISPLACED = "mlops/displaced"
"""The annotation of a Deployment with the pod template that was its previous one, until a release has ended."""


def settle(deployment: Json, rollout: Rollout, *, is_replayed: bool) -> tuple[list[Json], list[Json]]:
    """Returns the patch that ends the release of the Deployment's version, and the pod templates that it drops.

    The replaced version stays, unless it is equal, because that is no way back. So does the last one that has passed.
    """
    replaced = previous_of(deployment)
    if replaced is None:
        return [], []
    own = Content.of(deployment["spec"]["template"])
    before = Content.of(replaced)

    def is_released_again(other: Content) -> bool:
        return own.repeats(other, before, keeps_options=rollout.keeps_options)

    withdrawn = [other for other in withdrawn_from(deployment) if not is_released_again(other)]
    rejections = [one for one in rejections_of(deployment) if not is_released_again(one.content)]
    probation = _probation(deployment, replaced, rollout, is_replayed=is_replayed)
    previous = replaced
    displaced = template_in(deployment, DISPLACED)
    if own.whole == before.whole:
        probation = _continued(probation, probation_of(deployment))
        if displaced and version_of(displaced) not in {other.version for other in withdrawn}:
            previous = displaced
    older = [template for template in (displaced, template_in(deployment, THIRD)) if template]
    for template in older:
        if rollout.replaces or exclude_each_other(replaced, template):
            template["metadata"]["annotations"][REPLACED] = own.version
    others = [template for template in (replaced, *older) if template is not previous]
    third = next((template for template in others if version_of(template) == probation.last_passed), None)
    steps = [
        withdrawing(withdrawn),
        remembering(rejections),
        probation.noting(),
        annotating(DISPLACED, ""),
        annotating(PREVIOUS, json.dumps(previous)),
        annotating(THIRD, json.dumps(third) if third else ""),
    ]
    return steps, [template for template in others if template is not third]


def _continued(new: Probation, noted: Probation | None) -> Probation:
    """Returns the probation of a version that equals the one it has replaced. Beside itself any version would pass."""
    if noted == new:
        return new
    if new.last_passed == new.against:
        return replace(new, state="passed", last_passed=new.version)
    if noted and noted.version == new.against:
        return replace(noted, version=new.version)
    return replace(new, state="unproven")


def _probation(deployment: Json, replaced: Json, rollout: Rollout, *, is_replayed: bool) -> Probation:
    own = deployment["spec"]["template"]
    noted = probation_of(deployment)
    if noted and noted.version == version_of(own):
        return noted  # An earlier pod of this release has begun it.
    only_alerts = rollout.only_alerts
    if is_rejected(replaced, deployment):
        only_alerts = "bring back a version that has failed too"
    return Probation(
        version=version_of(own),
        against=version_of(replaced),
        last_passed=last_passed(deployment, version_of(replaced)),
        until=time.time() + LONGEST,
        only_alerts=only_alerts,
        allows_slower=rollout.allows_slower,
        judges_refusals=keys.are_mounted_in(own) and not is_replayed,
    )
