"""`upgrade rehearse`: a backup restored to the lab's copy of the hosts, and upgraded there.

The copy has a directory of its own, so that neither the site nor the lab of the same cluster.yaml is touched. It is
built from the bundle alone, as after the loss of the workstation. Its network has no way out.
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from shlex import quote
from typing import Any

from mlops_infra.app.backup.bundle import read_manifest
from mlops_infra.app.backup.chosen import bundle_named, identities_of
from mlops_infra.app.backup.create import StepTimer
from mlops_infra.app.change import Person, change
from mlops_infra.app.outage.leaving import Allowed
from mlops_infra.app.platform import Platform, Request, open_platform
from mlops_infra.app.restore.recover_site import recover_site
from mlops_infra.app.restore.run_restore import RestoreCluster, Restored
from mlops_infra.app.sigterm import ended_by_sigterm
from mlops_infra.app.site.backup_keys import key_path
from mlops_infra.app.site.context import open_site
from mlops_infra.app.site.pinned_manifests import check_pinned
from mlops_infra.app.site.running_values import known_values
from mlops_infra.app.site.ssh_targets import targets
from mlops_infra.app.upgrade.apply import Upgrade, Upgraded
from mlops_infra.app.upgrade.availability import INGRESSES, PATIENCE, Polled, Targets, polling, settled, urls_of
from mlops_infra.builds.mirror import ensure_built
from mlops_infra.core import API, ApiList, Emit
from mlops_infra.doctor.evidence.objects import name_of
from mlops_infra.engine.interrupt import interruptible
from mlops_infra.errors import ConfigError, ExitCode, InfraError, UsageError
from mlops_infra.lab import lifecycle, state
from mlops_infra.lab.enter import lab_network
from mlops_infra.lab.poll import READABLE, request
from mlops_infra.lab.status import need_free_machine
from mlops_infra.mirror import MirrorPlan, default_directory
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.edit import remove_value, set_value
from mlops_infra.model.load import load_cluster
from mlops_infra.model.releases.upgrade_path import is_older, upgrade_path
from mlops_infra.model.site import Site
from mlops_infra.resources import kubectl_prelude

__all__ = ["Rehearsal", "Rehearsed", "path_from", "rehearse"]

_BUDGETS = ApiList("poddisruptionbudgets.policy")


@dataclass(frozen=True, slots=True)
class Rehearsal:
    """What to try. `bundle`: a path, a name, or `last`. `to`: as for `upgrade apply`. `keep`: the copy stays."""

    bundle: str
    to: str = ""
    keys: Sequence[Path] = ()
    keep: bool = False


@dataclass(frozen=True, slots=True)
class Rehearsed:
    """`start`: the version of Kubernetes in the bundle. `upgraded`: None where the restore failed.

    `polled`: by `api` and `ingress`. `lost`: workloads that were ready before the upgrade, and are not after it.
    `never_ready`: those that were not ready on the copy before. `silent`: URLs of Ingresses that did not respond
    before, and were not polled. `logs`: the directory of the runs.
    """

    bundle: Path
    start: str
    logs: Path
    restored: Restored
    upgraded: Upgraded | None = None
    polled: Mapping[str, Polled] = field(default_factory=dict)
    lost: tuple[str, ...] = ()
    never_ready: tuple[str, ...] = ()
    silent: tuple[str, ...] = ()

    @property
    def exit_code(self) -> ExitCode:
        done = self.upgraded
        run = self.restored.run if done is None else done.stopped or (done.converged.run if done.converged else None)
        if run is not None and run.exit_code is not ExitCode.DONE:
            return ExitCode.INTERRUPTED if run.exit_code is ExitCode.INTERRUPTED else ExitCode.FAILED
        good = self.checked and not self.lost and not any(one.failed for one in self.polled.values())
        return ExitCode.DONE if good else ExitCode.CHANGES

    @property
    def checked(self) -> bool:
        """Whether `up` and the smoke test after the upgrade found nothing."""
        return self.upgraded is not None and self.upgraded.exit_code is ExitCode.DONE


def rehearse(config: Path, wanted: Rehearsal, person: Person, steps: StepTimer, emit: Emit) -> Rehearsed:
    """`config`: cluster.yaml of the site. `emit` gets the progress of the lab and its mirror.

    Raises LabError where this machine has a lab already or cannot have one, UsageError where there is nothing to
    upgrade, BundleError, and what a restore or an upgrade raises that is refused. The copy is removed then, too.
    """
    need_free_machine()
    site = open_site(config)
    bundle, keys = bundle_named(site, wanted.bundle), identities_of(site, wanted.keys)
    kubelet = read_manifest(bundle, keys).versions.get("kubelet", "")  # Kubernetes v1.31.4
    start = kubelet.rpartition("v")[2] or site.declared.kubernetes
    path = path_from(start, wanted.to, site.declared.kubernetes)
    copy = Site(site.site.directory.parent / "rehearsal" / "cluster.yaml", lab=True)
    with ended_by_sigterm():
        try:
            cluster = _write_site(copy, bundle, keys, start)
            # Before the hosts start: beside a whole platform a build takes three times as long.
            for version in path:
                ensure_built(default_directory(), emit, plan=MirrorPlan.of(cluster).with_kubernetes(version))
            lifecycle.up(cluster, copy.config, emit)
            with lab_network():
                done = Rehearsed(bundle, start, copy.runs, _restore(copy, bundle, person, steps))
                return _upgrade(copy, done, path[-1], person, steps) if done.restored.proof else done
        finally:
            if wanted.keep and state.load():
                file, home = quote(str(copy.config)), quote(str(copy.config.parent))
                person.note(f"The copy stays. To remove it: mlops-infra -c {file} lab down && rm -r {home}")
            else:
                person.note("· removing the copy")
                with interruptible(lambda: person.note("The copy is being removed: some seconds more.")):
                    _remove(copy, emit)


def path_from(start: str, wanted: str, declared: str) -> tuple[str, ...]:
    """The releases to pass, as for `upgrade apply`. `declared`: the version in cluster.yaml. Raises UsageError."""
    path = upgrade_path(start, wanted or (declared if is_older(start, declared) else ""))
    if not path:
        raise UsageError(
            f"There is nothing to rehearse: the backup has Kubernetes {start} already",
            remedy="Name a newer version with --to.",
        )
    return path


def _write_site(copy: Site, bundle: Path, keys: Sequence[Any], start: str) -> Cluster:
    """The files of the copy: those of the bundle, with the version that ran then, and the keys that open it."""
    home = copy.config.parent
    shutil.rmtree(home, ignore_errors=True)
    home.mkdir(mode=0o700, parents=True)
    recover_site(bundle, (), keys, copy)
    key_path(copy).touch(mode=0o600)
    key_path(copy).write_text("".join(f"{key}\n" for key in keys), "utf-8")
    set_value(copy.config, ("versions", "kubernetes"), start)
    # The copy cannot reach any destination, and would report that.
    with suppress(ConfigError):
        remove_value(copy.config, ("backup", "copies"))
    set_value(copy.config, ("backup", "nowhere"), value=True)
    set_value(copy.config, ("backup", "schedule", "enabled"), value=False)
    cluster = load_cluster(copy.config, extra_check=check_pinned, strict=False, running=known_values(copy)).cluster
    if cluster.lb.external:
        raise InfraError(
            f"The copy would have no load balancer: {cluster.lb.external} (lb.external) is outside cluster.yaml",
            cause="The lab has only the hosts of the file, and the nodes reach the API through that address.",
        )
    return cluster


def _remove(copy: Site, emit: Emit) -> None:
    """Removes the lab, and all files but the logs: they hold the secrets of the platform."""
    if left := lifecycle.down(copy.config, emit):
        raise InfraError(
            "not everything of the copy could be removed",
            details="\n".join(left),
            remedy=f"mlops-infra -c {quote(str(copy.config))} lab down",
        )
    for path in (*copy.config.parent.glob("*"), *copy.directory.glob("*")):
        if path not in (copy.directory.parent, copy.runs):
            shutil.rmtree(path) if path.is_dir() else path.unlink()


def _restore(copy: Site, bundle: Path, person: Person, steps: StepTimer) -> Restored:
    person.note(f"· restoring {bundle.name} on the copy")
    with open_platform(Request(copy.config, lab=True), person.ask_secret) as platform:
        return change(platform, person, RestoreCluster(str(bundle), steps, question=""))


def _upgrade(copy: Site, done: Rehearsed, to: str, person: Person, steps: StepTimer) -> Rehearsed:
    """`done`: with the restore. Requests are sent from the lab's network, in which this must run."""
    whole = Request(copy.config, lab=True)
    with open_platform(whole, person.ask_secret) as platform:
        person.note("· waiting for the workloads of the backup")
        before = settled(platform)
        seen = platform.observe({API: frozenset({INGRESSES, _BUDGETS})}).api
        _drop_budgets(platform, seen.value(_BUDGETS) or (), person)
        ingress, cluster = urls_of(platform.cluster, seen.value(INGRESSES) or ()), platform.cluster
    silent = tuple(url for url in ingress.urls if request(url, ingress.address, PATIENCE))
    api = f"https://{cluster.endpoint_name}:{cluster.endpoint_port}{READABLE}"
    clients = {
        "api": Targets(cluster.endpoint_address, (api,)),
        "ingress": replace(ingress, urls=tuple(url for url in ingress.urls if url not in silent)),
    }
    with polling(clients) as polled, open_platform(whole, person.ask_secret) as platform:
        upgraded = change(platform, person, Upgrade(to, (), steps, Allowed(jobs=True), question=""))
    done = replace(done, upgraded=upgraded, polled=polled, never_ready=tuple(sorted(before)), silent=silent)
    if done.exit_code in (ExitCode.FAILED, ExitCode.INTERRUPTED):
        return done
    with open_platform(whole, person.ask_secret) as platform:
        person.note("· waiting for the workloads after the upgrade")
        return replace(done, lost=tuple(sorted(settled(platform, before) - before)))


def _drop_budgets(platform: Platform, budgets: Sequence[Mapping[str, Any]], person: Person) -> None:
    """Deletes disruption budgets whose pods are not ready on the copy, for instance without their database outside:
    they would let no node be drained."""
    short = [b for b in budgets if b["status"].get("currentHealthy", 0) < b["status"].get("desiredHealthy", 0)]
    if not short:
        return
    lines = (f"kubectl -n {quote(b['metadata']['namespace'])} delete pdb {quote(b['metadata']['name'])}" for b in short)
    master = targets(platform.cluster, platform.context.site.config.parent)[platform.cluster.hosts.masters[0].name]
    script = "\n".join((kubectl_prelude() + "set -e", *lines, ""))
    reply = platform.transport.connect(master).exchange("exec sh -s", script.encode(), deadline=60)
    if reply.rc != 0:
        raise InfraError(
            "disruption budgets could not be deleted on the copy", host=master.name, details=reply.stderr[-600:]
        )
    person.note(f"· disruption budgets without ready pods, deleted on the copy: {', '.join(map(name_of, short))}")
