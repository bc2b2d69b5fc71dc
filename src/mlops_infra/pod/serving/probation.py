"""The time after a takeover in which a version is judged further, because its canary has had too few requests."""

from __future__ import annotations

import json
from collections import Counter
from dataclasses import asdict, dataclass, replace
from typing import Literal

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.endpoints import LONGEST_WAIT
from mlops_infra.pod.contract.formats import known_fields
from mlops_infra.pod.serving.canary import Comparison
from mlops_infra.pod.serving.counts import GAVE_UP, Counts
from mlops_infra.pod.serving.switching import annotating

State = Literal["running", "passed", "unproven", "failed", "rolling back", "rolled back"]
LONGEST = 3 * 86400
"""In seconds. A version of Friday night meets the callers of Monday."""
ENOUGH = 500
"""So many requests show a version of which a tenth fails."""
_FEWEST = 50
"""With fewer requests at the end of its time, a version is unproven."""
_FEWEST_REFUSALS = 20
"""Fewer may be somebody's typing errors."""
_UNTIL_HANGS_SHOW = LONGEST_WAIT + 180
"""A request that hangs is counted when it ends, at the latest when the ingress controller gives it up."""
_OF_WRONG_KEYS = (401, 403)
_PROBATION = "mlops/probation"
"""The annotation of an endpoint's Deployment with its latest probation."""


@dataclass(frozen=True, kw_only=True)
class Probation:
    """The probation of `version`, which has replaced the version `against`. The times are seconds since 1970."""

    version: str
    against: str
    last_passed: str
    """The last version that had passed before it."""
    until: float
    state: State = "running"
    decided: float = 0
    why: str = ""
    """Why it has failed."""
    only_alerts: str = ""
    """Why it must not be rolled back automatically, if it must not."""
    allows_slower: bool = False
    judges_refusals: bool = False
    """Whether 4xx counts. After a replay it is a caller's mistake, and on a public endpoint anybody can cause it."""

    @property
    def serving(self) -> str:
        """The version that the Deployment has in this state. With another, the probation no longer applies."""
        return self.against if self.state in ("rolling back", "rolled back") else self.version

    def noting(self) -> Json:
        """Returns the step of a patch that stores it."""
        return annotating(_PROBATION, json.dumps(asdict(self)))


def probation_of(deployment: Json) -> Probation | None:
    text = deployment["metadata"].get("annotations", {}).get(_PROBATION)
    return Probation(**known_fields(json.loads(text), Probation)) if text else None


def last_passed(deployment: Json, served: str) -> str:
    """Returns the last version that has passed, as seen from a served one. One without a probation counts as passed."""
    probation = probation_of(deployment)
    if probation is None or served not in (probation.version, probation.against):
        return served
    if served == probation.version and probation.state == "passed":
        return served
    return probation.last_passed


class Judge:
    """Decides one probation, by looking at it again and again."""

    def __init__(self, probation: Probation) -> None:
        self.probation = probation
        self._enough_since: float | None = None

    def verdict(self, new: Counts, old: Counts, now: float) -> tuple[State, str]:
        """Returns the state, with the reason for a failure.

        No open request counts as hanging: the old version has none to compare with, and a server's streams may rightly
        be silent for long. They count in favour of the new version, because errors often come sooner than answers.
        """
        comparison = self._compare(new, old)
        if why := comparison.fault(is_final=False) or comparison.clear_slowness():
            return "failed", why
        if self._enough_since is None and new.accepted >= ENOUGH:
            self._enough_since = now
        has_enough = self._enough_since is not None and now - self._enough_since > _UNTIL_HANGS_SHOW
        if not has_enough and now < self.probation.until:
            return "running", ""
        if new.accepted < _FEWEST:
            return "unproven", ""
        if why := comparison.fault(is_final=True) or comparison.slowness():
            return "failed", why
        return "passed", ""

    def _compare(self, new: Counts, old: Counts) -> Comparison:
        new = replace(new.ended, waiting=Counter({0: new.under_way})).without(_OF_WRONG_KEYS)
        old = old.without(_OF_WRONG_KEYS)
        if not self.probation.judges_refusals or new.refused < _FEWEST_REFUSALS:
            new = new.without(range(400, GAVE_UP))
        return Comparison(new=new, old=old, history=old, allows_slower=self.probation.allows_slower)
