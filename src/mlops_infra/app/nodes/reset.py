"""`reset`: hosts become bare machines again: the whole platform, or hosts that are in no cluster any more."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path, PurePosixPath

from mlops_infra.app.backup.create import NewBundle, StepTimer, take_backup
from mlops_infra.app.backup.database_dumps import DatabaseDump, dump_of, fetch_dump, latest, new_dump
from mlops_infra.app.backup.store import directory_of, newest
from mlops_infra.app.change import Person, apply_proposal
from mlops_infra.app.foreign_losses import Loss, losses_of
from mlops_infra.app.no_api import no_api
from mlops_infra.app.outage.guards import balances, foreign_platform
from mlops_infra.app.platform import Platform, Proposal, check_names
from mlops_infra.app.site.kubeconfig import CLUSTER_CA
from mlops_infra.app.site.running_values import note_values
from mlops_infra.core import API, HostProblem
from mlops_infra.doctor.probes import HAPROXY, KEEPALIVED
from mlops_infra.engine.errors import PlanMoved
from mlops_infra.engine.manifest import read_manifest
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode, InfraError, UnreachableError
from mlops_infra.kube.probes import NODES, nodes_in
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.removal import MEMBERS, leftovers, members_of
from mlops_infra.phases.addon.waiting_files import FOLDERS, loss_findings, on_disk
from mlops_infra.phases.lifecycle.removal import reset_phases
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["Reset", "ResetDone", "ResetPlan"]

_ETCD, _NODE, _BACKUPS = "/var/lib/etcd/member", "/var/lib/kubelet/config.yaml", "/var/lib/mlops-infra/backups"


@dataclass(frozen=True, slots=True)
class ResetPlan:
    """`paths`: what is removed, by host. `silent`: hosts that did not respond, and keep everything.

    `newest_backup`: when the newest bundle on this workstation was made. `reasons`: why it is refused.
    """

    proposal: Proposal
    paths: Mapping[str, Sequence[str]]
    silent: tuple[HostProblem, ...]
    newest_backup: datetime | None
    reasons: tuple[str, ...] = ()
    unsaved: tuple[PreflightFinding, ...] = ()
    """One for the files of each run's pod that only a host has."""

    @property
    def nodes(self) -> tuple[str, ...]:
        return self._with(_NODE)

    @property
    def etcd(self) -> tuple[str, ...]:
        """The hosts with data of etcd."""
        return self._with(_ETCD)

    @property
    def volumes(self) -> tuple[str, ...]:
        """As `namespace/claim on host`: local-path names their directories pvc-UID_NAMESPACE_CLAIM."""
        names = ((host, path.name.split("_", 1)) for host, path in self._all() if path.name.startswith("pvc-"))
        return tuple(f"{name[-1].replace('_', '/')} on {host}" for host, name in names)

    @property
    def backups(self) -> Mapping[str, int]:
        """The number of bundles and dumps that the masters have made themselves, by host."""
        hosts = [host for host, path in self._all() if str(path.parent) == _BACKUPS]
        return {host: hosts.count(host) for host in hosts}

    @property
    def latest_dump(self) -> DatabaseDump | None:
        """Of those of the ML database on the masters."""
        dumps = (dump_of(path.name, host) for host, path in self._all() if str(path.parent) == _BACKUPS)
        return latest(filter(None, dumps))

    @property
    def losses(self) -> set[str]:
        return {*self.paths, *self.volumes, *(finding.brief for finding in self.unsaved)}

    def _with(self, path: str) -> tuple[str, ...]:
        return tuple(host for host, paths in self.paths.items() if path in paths)

    def _all(self) -> Iterator[tuple[str, PurePosixPath]]:
        yield from ((host, PurePosixPath(path)) for host, paths in self.paths.items() for path in paths)


@dataclass(frozen=True, slots=True)
class ResetDone:
    """`backup`: what was made before; None where there was nothing to back up, or nobody wanted it.

    `dump`: the copy of the latest dump of the ML database on this workstation.
    """

    plan: ResetPlan
    run: RunResult
    backup: NewBundle | None = None
    dump: Path | None = None

    @property
    def exit_code(self) -> ExitCode:
        return self.run.exit_code or (ExitCode.PARTLY if self.plan.silent else ExitCode.DONE)


@dataclass(frozen=True, slots=True)
class Reset:
    """`names`: of hosts; empty for the whole platform. `steps` reports those of the backup, which `backs_up` wants.

    `loses_volumes`: the data of volumes may be lost, which no backup has.
    """

    names: tuple[str, ...]
    steps: StepTimer
    backs_up: bool = True
    loses_volumes: bool = False

    @property
    def question(self) -> str:
        return f"Make {', '.join(self.names) or 'all hosts'} bare?"

    def plan(self, platform: Platform) -> ResetPlan:
        """Raises UsageError for an unknown host, InfraError for one in use, UnreachableError where none responds."""
        cluster = platform.cluster
        check_names(cluster, self.names)
        hosts = [host for host in cluster.all_hosts if not self.names or host.name in self.names]
        if self.names:
            _check_left(platform, hosts)
        proposal = platform.plan_only(reset_phases(cluster, hosts), ())
        silent = proposal.plan.problems
        if silent:
            away = {problem.host for problem in silent}
            hosts = [host for host in hosts if host.name not in away]
            if not hosts:
                raise UnreachableError(
                    f"None of the hosts responds: {', '.join(away)}",
                    details="\n".join(f"{problem.host}: {problem.brief}" for problem in silent),
                    remedy="mlops-infra hosts ping",
                )
            # The engine would want to lock a majority of the masters, also of those that are gone.
            masters = tuple(host for host in cluster.hosts.masters if host.name not in away)
            platform = platform.with_cluster(cluster.with_hosts(masters=masters))
            proposal = platform.plan_only(reset_phases(cluster, hosts), ())
        look, seen = leftovers(cluster.storage.path), proposal.observation
        answers = {host.name: seen.of(host.name).value(look) for host in hosts}
        backup = newest(cluster, platform.context.site)
        found = ResetPlan(
            proposal,
            {name: answer.stdout.splitlines() for name, answer in answers.items() if answer is not None},
            silent,
            backup.created if backup else None,
            unsaved=tuple(_unsaved(platform, [host.name for host in hosts if host not in cluster.hosts.lb])),
        )
        # Where no record names a platform, the CA tells. Our own hosts may differ in it after a failed installation.
        if any(read_manifest(seen.of(name)) is None for name in found.paths):
            names = dict.fromkeys((*found.paths, *(master.name for master in platform.cluster.hosts.masters)))
            seen = platform.look(dict.fromkeys(names, frozenset({CLUSTER_CA})))
        return replace(found, reasons=tuple(self._reasons(cluster, found, seen)))

    def is_needed(self, planned: ResetPlan) -> bool:
        return not planned.proposal.plan.is_empty

    def accepts_stale_file(self, platform: Platform, planned: ResetPlan) -> bool:
        """Only an earlier file names a host that was removed. The cluster itself tells whether that host is in use."""
        del platform, planned
        return bool(self.names)

    def refuse(self, planned: ResetPlan) -> None:
        if planned.reasons:
            raise InfraError("Nothing was changed: something would be lost", details="\n".join(planned.reasons))

    def losses(self, platform: Platform, planned: ResetPlan) -> list[Loss]:
        del platform
        return losses_of(planned.proposal.plan)

    def apply(self, platform: Platform, person: Person, planned: ResetPlan) -> ResetDone:
        if not self.is_needed(planned):
            return ResetDone(planned, apply_proposal(platform, person, planned.proposal, exactly=False))
        reached, backup = planned.proposal.platform, None
        with reached.locked([master.name for master in reached.cluster.hosts.masters] or [*planned.paths]):
            # The question may have been open for long.
            again = self.plan(platform)
            self.refuse(again)
            if more := again.losses - planned.losses:
                details = "\n".join(sorted(more))
                raise PlanMoved("There is more to delete than was confirmed", details=details, remedy="Run it again.")
            if planned.etcd and self.backs_up and not self.names:
                backup = self._back_up(platform)
                person.show(backup)
            dump = self._keep_dump(platform, person, again) if self.backs_up else None
            run = apply_proposal(platform, person, again.proposal, exactly=False)
        if not self.names and run.changed:
            # It is for a cluster that does not exist any more. `up` fetches that of the next one.
            platform.context.site.kubeconfig.unlink(missing_ok=True)
            note_values(platform.context.site, {})
        return ResetDone(planned, run, backup, dump)

    def _reasons(self, cluster: Cluster, found: ResetPlan, seen: Observation) -> Iterator[str]:
        """What forbids it."""
        for host in found.paths:
            if (manifest := read_manifest(seen.of(host))) is not None and manifest.cluster == cluster.name:
                continue
            yield from (f"{brief}: {remedy} in cluster.yaml" for brief, remedy in foreign_platform(cluster, seen, host))
        if found.volumes and not self.loses_volumes:
            volumes = ", ".join(found.volumes)
            yield f"no backup has the data of these volumes: {volumes}. Copy it, or add --allow-volume-loss"
        refusals = [finding for finding in found.unsaved if finding.severity == "refuse"]
        yield from (finding.brief for finding in refusals)
        yield from dict.fromkeys(f"  try: {finding.remedy}" for finding in refusals)

    def _keep_dump(self, platform: Platform, person: Person, planned: ResetPlan) -> Path | None:
        dump = planned.latest_dump
        if platform.cluster.dumps_ml_database and not self.names:
            new = new_dump(platform, planned.etcd)
            dump = latest(filter(None, (new, dump)))
            if dump is None:
                person.note("The ML database cannot be dumped, and the masters have no earlier dump: none is kept.")
            elif dump is not new:
                person.note(f"The ML database has no new dump with runs. That of {dump.created:%F %R} UTC is kept.")
        if dump is None:
            return None
        try:
            return fetch_dump(platform, dump, directory_of(platform.cluster, platform.context.site))
        except InfraError as error:
            raise InfraError(
                f"Nothing was changed: {error.brief}",
                host=error.host,
                details=error.details,
                remedy="Run it again. To lose the dumps of the ML database: --no-backup",
            ) from error

    def _back_up(self, platform: Platform) -> NewBundle:
        try:
            return take_backup(platform.context, platform.transport, self.steps)
        except InfraError as error:
            raise InfraError(
                f"Nothing was changed, because the backup failed: {error.brief}",
                host=error.host,
                details=error.details,
                cause=error.cause,
                remedy=f"{error.remedy}   To lose the cluster without a new backup: --no-backup",
            ) from error


def _unsaved(platform: Platform, hosts: Sequence[str]) -> Iterator[PreflightFinding]:
    """Asks only the hosts, because a reset works without the API."""
    if not hosts:
        return
    seen = platform.look(dict.fromkeys(hosts, frozenset({FOLDERS})))
    is_allowed = platform.request.allow_result_loss
    for host in hosts:
        waiting = on_disk(host, seen.of(host))
        if waiting is None:
            yield from loss_findings(host, None, is_allowed=is_allowed)
        for files in waiting or ():
            yield from loss_findings(host, [files], is_allowed=is_allowed)


def _check_left(platform: Platform, hosts: Sequence[Host]) -> None:
    """Raises InfraError while the cluster uses one of these hosts, or may use it."""
    cluster = platform.cluster
    masters = {master.name: frozenset({MEMBERS}) for master in cluster.hosts.masters}
    balancers = {lb.name: frozenset({HAPROXY, KEEPALIVED}) for lb in cluster.hosts.lb}
    seen = platform.look({API: frozenset({NODES}), **masters, **balancers})
    if seen.api.value(NODES) is None:
        if any(name not in seen.facts for name in masters) or seen.has_control_plane(masters):
            error = no_api(f"whether the cluster uses {', '.join(host.name for host in hosts)}", seen)
            error.remedy = "mlops-infra doctor   To uninstall the whole platform: mlops-infra reset"
            raise error
        return
    used = {host.name: way for host in hosts if (way := _way_out(cluster, host, hosts, seen))}
    if used:
        raise InfraError(
            f"Nothing was changed: the cluster uses {', '.join(used)}",
            details="\n".join(f"{name}: {way}" for name, way in used.items()),
            remedy="Let it leave the cluster first, as shown for each host. For the whole platform: mlops-infra reset",
        )


def _way_out(cluster: Cluster, host: Host, hosts: Sequence[Host], seen: Observation) -> str:
    """How this host leaves the cluster properly; empty if it is not in use."""
    if host in cluster.hosts.lb:
        others = [other for other in cluster.hosts.lb if other not in hosts]
        return (
            ""
            if cluster.lb.vip and any(balances(cluster, seen, other) for other in others)
            else "no other load balancer would take its address over"
        )
    members = {one.name for master in cluster.hosts.masters for one in members_of(seen.of(master.name)) or ()}
    if host.name not in nodes_in(seen.api).keys() | members:
        return ""
    return f"mlops-infra {cluster.role(host.name)}s remove {host.name}"
