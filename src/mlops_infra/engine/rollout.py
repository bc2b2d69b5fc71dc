"""The order of disruptive changes: host by host, so that a part of the platform keeps working."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from mlops_infra.core import Phase, Rollout, StepId, StepResult
from mlops_infra.engine.result import GOOD

__all__ = ["RolloutOrder"]


class RolloutOrder:
    """The disruptive steps of one phase, in stages: a stage starts when all steps of the one before have succeeded."""

    def __init__(self, phase: Phase, disruptive: Iterable[StepId]) -> None:
        wanted = frozenset(disruptive)
        steps = [step.id for step in phase.steps if step.id in wanted]
        self.stages = _stages(phase.rollout, steps) if phase.rollout else ((frozenset(steps),) if steps else ())

    def has_turn(self, step: StepId, results: Mapping[StepId, StepResult]) -> bool:
        """Whether the stages before this step's have ended. True for steps that are not disruptive."""
        before: set[StepId] = set()
        for stage in self.stages:
            if step in stage:
                return all(one in results for one in before)
            before |= stage
        return True

    def failure_before(self, step: StepId, results: Mapping[StepId, StepResult]) -> StepId | None:
        """The failed step of an earlier stage, which stops this one."""
        for stage in self.stages:
            if step in stage:
                return None
            for one in sorted(stage):
                if one in results and results[one].outcome not in GOOD:
                    return one
        return None


def _stages(rollout: Rollout, steps: list[StepId]) -> tuple[frozenset[StepId], ...]:
    serial = [step for step in steps if step.host in rollout.serial]
    others = [step for step in steps if step.host not in rollout.serial]
    # A worker goes first where there is one: the platform can spare it most easily.
    first, rest = others[:1] or serial[:1], others[1:]
    alone = [*first, *(step for step in serial if step not in first)]
    batches = [frozenset(rest[i : i + rollout.batch]) for i in range(0, len(rest), rollout.batch)]
    return (*(frozenset({step}) for step in alone), *batches)
