"""`masters move`: gives the only master its new address, by a backup of its present state and a restore of that."""

from __future__ import annotations

from dataclasses import dataclass

from mlops_infra.app.backup.create import StepTimer, take_backup
from mlops_infra.app.change import Person, PlatformChange, change
from mlops_infra.app.platform import Platform
from mlops_infra.app.restore.restore_preflight import observe_hosts
from mlops_infra.app.restore.run_restore import RestoreCluster, Restored
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.errors import ExitCode, InfraError, UnreachableError, UsageError
from mlops_infra.operations.etcd_snapshot import SCRIPT_COMMAND
from mlops_infra.operations.restore import etcd_on_loopback_script

__all__ = ["Move", "MoveMaster", "Moved"]

_ETCD_DEADLINE = 300


@dataclass(frozen=True, slots=True)
class Move:
    """`domain` is that of the platform's websites and endpoints, if it has one."""

    master: str
    old: str
    new: str
    domain: str


@dataclass(frozen=True, slots=True)
class Moved:
    move: Move
    restored: Restored

    @property
    def exit_code(self) -> ExitCode:
        return self.restored.exit_code


@dataclass(frozen=True, slots=True)
class MoveMaster(PlatformChange[Move, Moved]):
    """The change of `masters move`. The machine and cluster.yaml have the new address already."""

    steps: StepTimer
    question: str = "Move it?"

    def plan(self, platform: Platform) -> Move:
        cluster = platform.cluster
        if not cluster.can_move:
            raise UsageError(
                "Only a platform of one host, which mlops-infra has built, can move this way",
                remedy="A worker only needs its new address in cluster.yaml, and `up`. For one of several masters: "
                "mlops-infra masters replace NAME --address ADDRESS. Any other master needs its old address back.",
            )
        master = cluster.hosts.masters[0]
        new = master.node_address
        try:
            state = observe_hosts(platform.context, platform.transport)[0][master.name]
        except UnreachableError as error:
            raise UnreachableError(
                f"{master.name} cannot be reached at {master.address}",
                details=error.details,
                remedy="Write its new address into cluster.yaml, and run: mlops-infra hosts trust",
            ) from error
        if state.stopped_manifest:
            raise InfraError(
                "a move or a restore was interrupted",
                host=master.name,
                remedy="Run that restore again. After a move: mlops-infra backup restore --roll-back",
            )
        if not state.joined_as or not state.data:
            remedy = "Check the address. To bring the platform to a new machine: mlops-infra backup restore"
            raise InfraError("this machine has no platform", host=master.name, remedy=remedy)
        if not state.has_moved_to(new):
            remedy = "Give the machine its new address, write that into cluster.yaml, and run this again."
            raise UsageError(f"The platform is at {new} already", remedy=remedy)
        if new not in state.addresses:
            remedy = "Correct `address` or `internal_address` in cluster.yaml."
            raise InfraError(f"{new} is not an address of this machine", host=master.name, remedy=remedy)
        if state.joined_as in state.addresses:
            raise InfraError(
                f"it still has its old address, {state.joined_as}",
                host=master.name,
                cause="The platform would keep working there, and lose what users do during the move.",
                remedy="Take that address from the machine, and run this again.",
            )
        return Move(master.name, state.joined_as, new, cluster.ingress.domain or "")

    def apply(self, platform: Platform, person: Person, planned: Move) -> Moved:
        context = platform.context
        person.note("· starting etcd without its old address")
        session = platform.transport.connect(targets_of(context)[planned.master])
        deadline = _ETCD_DEADLINE * platform.cluster.timeouts.scale
        reply = session.exchange(SCRIPT_COMMAND, etcd_on_loopback_script(), deadline=deadline)
        if reply.rc != 0:
            raise InfraError(
                "its etcd does not start, so its present state cannot be saved",
                host=planned.master,
                details=reply.stderr[-300:],
                remedy="Run this again, or go back to the last backup at the new address: mlops-infra backup restore",
            )
        bundle = take_backup(context, platform.transport, self.steps).bundle
        restore = RestoreCluster(str(bundle), self.steps, roll_back=True, question="")
        return Moved(planned, change(platform, person, restore))
