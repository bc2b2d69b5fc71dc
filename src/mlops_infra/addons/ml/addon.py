"""The add-on `ml`: MLflow and a registry for images, on PostgreSQL and an object store."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from mlops_infra.addons.ml import garage_nodes
from mlops_infra.addons.ml.database import OPERATOR, restart_warnings
from mlops_infra.addons.ml.disks import disk_findings
from mlops_infra.addons.ml.dump import DUMP
from mlops_infra.addons.ml.guards import refusals
from mlops_infra.addons.ml.image_rules import with_noted_images
from mlops_infra.addons.ml.object_store import STORE_PROBES, as_observed, servers_of
from mlops_infra.addons.ml.registry import REGISTRY, catalogue_in, catalogue_probes
from mlops_infra.addons.ml.shared import NAMESPACE, ROOT, Stores, has_dump, public_host, secret_sources
from mlops_infra.addons.ml.stages import STORES, own_stores, stages
from mlops_infra.addons.ml.tool import LOGIN_LABEL, PHASE, hosts_phase
from mlops_infra.addons.ml.tracking import MLFLOW
from mlops_infra.app.capabilities.data import ManagesCopies
from mlops_infra.app.capabilities.logins import GrantsLogins, LoginStore
from mlops_infra.app.guards.capability import GuardsPlans
from mlops_infra.core import ApiObject, Facts, Phase, Plan, Probe, Resource, StepId
from mlops_infra.migrations.seaweedfs import unnoted_store
from mlops_infra.migrations.wide_rights import wide_rights
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.references import referenced_text
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.ml import GARAGE, SEAWEEDFS, SINGLE_GARAGE, STORE_NAMES
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.site import Site
from mlops_infra.phases.addon.capabilities import (
    AddonData,
    HasInputs,
    HasWebPages,
    IsMonitored,
    OnHost,
    Reports,
    RunsOnHosts,
)
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.report import HostReport
from mlops_infra.ui.capabilities import DrillsBackup

if TYPE_CHECKING:
    from mlops_infra.app.outage.situation import Situation
    from mlops_infra.app.platform import Platform
    from mlops_infra.app.scope import Request
    from mlops_infra.app.site.context import SiteContext
    from mlops_infra.terminal.console import Style

__all__ = ["ADDON"]

_API_SECONDS = 180
"""After a restore all pods start at once, and an API server that was ready can miss its check."""


class MlServices(
    RunsOnHosts, HasInputs, GuardsPlans, ManagesCopies, DrillsBackup, GrantsLogins, HasWebPages, IsMonitored, Reports
):
    lasting_secrets = (ROOT,)
    login_label = LOGIN_LABEL

    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        ml, stores = cluster.ml, set(cluster.ml_stores)
        wanted = {
            "postgres": ml.has_database,
            "garage": bool(stores - {SEAWEEDFS}),
            "seaweedfs": SEAWEEDFS in stores,
            "mlflow": ml.tracking,
            "registry": ml.registry,
            "ml-keeper": ml.has_stores,
            # It has rclone, with which a migration copies, and pg_dump for a site's own PostgreSQL.
            "ml-backup": has_dump(cluster) or len(stores) > 1 or (cluster.dumps_ml_database and not ml.has_database),
        }
        return tuple(part for part, is_on in wanted.items() if is_on)

    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        return stages(cluster, context)

    def after(self, cluster: Cluster) -> Iterable[StepId]:
        # The dump before a migration needs age and the public keys on the master.
        return (StepId(PHASE, master.name) for master in cluster.hosts.masters if cluster.dumps_ml_database)

    def on_host(self, cluster: Cluster, host: Host) -> OnHost:
        return OnHost(packages=("age",) if cluster.dumps_ml_database and host in cluster.hosts.masters else ())

    def workloads_of(self, cluster: Cluster) -> dict[str, ApiObject]:
        own = super().workloads_of(cluster)
        return own | {"garage": servers_of(SINGLE_GARAGE)} if own and SINGLE_GARAGE in cluster.ml_stores else own

    def survives_a_dead_node(self, cluster: Cluster) -> bool:
        return cluster.ml.has_stores and cluster.ml_replicas > 1

    def host_phases(self) -> Iterable[Callable[[Cluster, PhaseContext], Phase]]:
        yield hosts_phase

    def secrets(self, cluster: Cluster) -> Mapping[str, SecretSource]:
        return secret_sources(cluster)

    def with_inputs(self, cluster: Cluster, context: PhaseContext, base: Path) -> PhaseContext:
        own = {"ml.database.ca_file": cluster.ml.database, "ml.s3.ca_file": cluster.ml.s3}
        texts = {key: referenced_text(base, one.ca_file, key) for key, one in own.items() if one and one.ca_file}
        return replace(context, texts={**context.texts, **texts})

    def plan_probes(self, cluster: Cluster) -> Iterable[Probe[Any]]:
        if not self.is_on(cluster):
            return ()
        return *STORE_PROBES, *garage_nodes.probes(cluster), *own_stores(cluster), *catalogue_probes(cluster)

    def findings(self, cluster: Cluster, request: Request, plan: Plan, api: Facts) -> Iterable[PreflightFinding]:
        if not self.is_on(cluster):
            return ()
        return *refusals(cluster, api, request.rotate), *wide_rights(cluster)

    def upgrade_findings(self, site: SiteContext, parts: Mapping[str, tuple[str, str]]) -> Iterable[PreflightFinding]:
        return restart_warnings(site.cluster, parts)

    def host_findings(
        self, cluster: Cluster, plan: Plan, api: Facts, reports: Mapping[str, HostReport]
    ) -> Iterable[PreflightFinding]:
        changes_stores = any(change.resource == f"api:{STORES}" for step in plan.steps for change in step.changes)
        return disk_findings(cluster, api, reports) if changes_stores else ()

    def findings_from(self, node: str, site: SiteContext, forward: Callable[..., Any]) -> Iterable[PreflightFinding]:
        if site.cluster.ml.database or site.cluster.ml.s3:
            from mlops_infra.addons.ml.site_stores import login_findings
            from mlops_infra.app.inputs.phase_inputs import phase_context

            yield from login_findings(Stores(site.cluster, phase_context(site)), node, forward)

    def data(self, cluster: Cluster) -> AddonData:
        dump, database = f"{NAMESPACE}/{DUMP}", f"{NAMESPACE}/postgres-*"
        objects = {name: f"{NAMESPACE}/data-{name}-[0-9]" for name in STORE_NAMES}
        # Nothing fills the new claim of a store that is switched off.
        running = [database] * cluster.ml.has_database
        running += [objects[GARAGE], objects[SEAWEEDFS]] * cluster.ml.has_object_store
        copies = (dump, *running) if cluster.ml_replicas > 1 else ()
        return AddonData(saved=(dump,) * has_dump(cluster), left_out=(database, *objects.values()), copies=copies)

    def store_probes(self) -> frozenset[Probe[Any]]:
        return STORE_PROBES

    def as_running(self, cluster: Cluster, api: Facts, *, is_new: bool) -> Cluster:
        running = as_observed(cluster.with_ml_store("") if is_new else cluster, api)
        return with_noted_images(running, api, catalogue_in(cluster, api))

    def notes(self, cluster: Cluster, site: Site) -> Mapping[Path, str]:
        return {site.object_store: f"{cluster.ml_store}\n"} if cluster.ml.has_object_store else {}

    def as_noted(self, cluster: Cluster, site: Site) -> Cluster:
        if not cluster.ml.has_object_store:
            return cluster
        with suppress(OSError, ValueError):
            name = site.object_store.read_text("utf-8").strip()
            return cluster.with_ml_store(name if name in STORE_NAMES else "")
        return cluster.with_ml_store(unnoted_store(site, ROOT))

    def kept_settings(self, before: Cluster, after: Cluster) -> Mapping[str, Any]:
        # Below three nodes the default is one instance, but the stores cannot shrink: the third waits for a new node.
        would_shrink = after.ml.has_own_stores and after.ml_replicas != before.ml_replicas
        return {"replicas": before.ml_replicas} if would_shrink else {}

    def room_findings(self, now: Situation, node: str) -> Iterable[PreflightFinding]:
        from mlops_infra.addons.ml.new_instances import replacement_findings

        return replacement_findings(now, node)

    def spare(self, platform: Platform, node: str) -> None:
        from mlops_infra.addons.ml.stores import StoreAdmin, spare

        spare(StoreAdmin(platform, f"{node} still has data", "mlops-infra doctor"), node)

    def discard(self, platform: Platform, claims: Sequence[str]) -> None:
        from mlops_infra.addons.ml.stores import StoreAdmin, discard

        admin = StoreAdmin(platform, f"The claims {', '.join(claims)} were not deleted", "Run the same command again.")
        discard(admin, [claim.partition("/")[2] for claim in claims])

    def recover(self, platform: Platform, empty: Sequence[str]) -> None:
        from mlops_infra.addons.ml.stores import StoreAdmin, recover

        remedy = "To replace them by their last backup: mlops-infra ml restore"
        admin = StoreAdmin(platform, "The ML stores stay empty", remedy, _API_SECONDS * platform.cluster.timeouts.scale)
        recover(admin, [claim.partition("/")[2] for claim in empty])

    def restore_notes(self, platform: Platform) -> Iterable[str]:
        from mlops_infra.addons.ml.restore import metadata_notes

        return metadata_notes(platform)

    def drill(self, platform: Platform, style: Style) -> tuple[bool, str, Mapping[str, Any] | None]:
        from mlops_infra.addons.ml import drill, view

        done = drill.drill_ml(platform) if has_dump(platform.cluster) else None
        return (done.ok, view.drill_text(done, style), view.drill_shape(done)) if done else (True, "", None)

    @property
    def logins(self) -> LoginStore:
        from mlops_infra.addons.ml import logins

        return logins

    def subdomains(self, cluster: Cluster) -> Iterable[str]:
        is_on = {"mlflow": cluster.ml.tracking, "registry": cluster.ml.registry, "s3": cluster.ml.has_object_store}
        return filter(is_on.get, is_on)

    def links(self, cluster: Cluster) -> Mapping[str, tuple[str, str]]:
        if not cluster.ml.tracking:
            return {}
        return {"mlflow": (f"https://{public_host(cluster, 'mlflow')}", "")}

    def self_checked(self, cluster: Cluster) -> Iterable[str]:
        # CloudNativePG moves the primary away from a cordoned node. Either budget may exist: ours, or the operator's.
        return f"{NAMESPACE}/postgres-one-primary", f"{NAMESPACE}/postgres-primary"


_PODS = ("postgres", "garage", "objects", "mlflow", "registry", "keeper")
ADDON = MlServices(
    name="ml",
    title="ML services",
    namespace=NAMESPACE,
    workloads={
        "cloudnative_pg": OPERATOR,
        "garage": servers_of(GARAGE),
        "seaweedfs": servers_of(SEAWEEDFS),
        "mlflow": MLFLOW,
        "distribution": REGISTRY,
    },
    logs={"cloudnative-pg": f"{OPERATOR.namespace}_*/*", **{name: f"{NAMESPACE}_{name}-*/*" for name in _PODS}},
    has_volumes=True,
)
