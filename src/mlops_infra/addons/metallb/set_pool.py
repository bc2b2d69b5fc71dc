"""`metallb set-pool`: the addresses of a pool, in cluster.yaml and in the cluster."""

from __future__ import annotations

from dataclasses import dataclass

from mlops_infra.addons.metallb.addresses import PoolChange, PoolRequest, prepare, refuse, wait_until_answered
from mlops_infra.addons.metallb.state import MetallbState
from mlops_infra.app.change import Person, PlatformChange, change
from mlops_infra.app.platform import Platform, Proposal
from mlops_infra.app.up import Converge, Converged
from mlops_infra.common.files import replace_file
from mlops_infra.core import API
from mlops_infra.errors import ExitCode, InfraError

__all__ = ["ApplyPool", "PoolSet", "SetPool"]

_PHASES = frozenset({"metallb", "record"})
"""The cluster's own copy of cluster.yaml changes with the file."""


@dataclass(frozen=True, slots=True)
class PoolSet:
    """`state`: MetalLB once every Service answered at its address; None where the run did not finish."""

    change: PoolChange
    converged: Converged
    state: MetallbState | None = None

    @property
    def exit_code(self) -> ExitCode:
        return self.converged.run.exit_code


class ApplyPool(Converge):
    """Applies the new cluster.yaml, unless that would also interrupt hosts: the person agreed to a pool only."""

    def refuse(self, planned: Proposal) -> None:
        super().refuse(planned)
        steps = [step for step in planned.plan.steps if step.id.host != API]
        hosts = dict.fromkeys(step.id.host for step in steps if any(change.disruptive for change in step.changes))
        if hosts:
            raise InfraError(
                f"other changes would interrupt {', '.join(hosts)}; the pool was not changed",
                cause="cluster.yaml has changes that were not applied yet.",
                remedy="mlops-infra up, then set the pool again",
            )


@dataclass(frozen=True, slots=True)
class SetPool(PlatformChange[PoolChange, PoolSet]):
    """Writes cluster.yaml, its comments kept, and applies it. The file is restored where the run was refused."""

    wanted: PoolRequest
    question: str = "Continue?"

    def plan(self, platform: Platform) -> PoolChange:
        return prepare(platform, self.wanted)

    def refuse(self, planned: PoolChange) -> None:
        refuse(planned)

    def apply(self, platform: Platform, person: Person, planned: PoolChange) -> PoolSet:
        config = platform.request.config
        before = config.read_bytes()
        platform.truth.before_edit(platform.context.site, platform.record())
        replace_file(config, planned.text.encode())
        try:
            edited = platform.reread(phases=_PHASES, allow_readdress=self.wanted.allow_readdress)
            done = change(edited, person, ApplyPool(question=""))
        except InfraError, KeyboardInterrupt:
            replace_file(config, before)
            raise
        if done.run.exit_code is not ExitCode.DONE:
            person.note(f"{config} names the new pool; `mlops-infra metallb apply` continues from here")
            return PoolSet(planned, done)
        return PoolSet(planned, done, wait_until_answered(platform, person.note))
