"""The add-on `workbench`: the settings, caches and accounts that the command `mlops` uses, and the node keeper."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from mlops_infra.addons.ml.keeper import has_run_logins
from mlops_infra.addons.ml.login import Login, schedule_logins, serving_logins
from mlops_infra.addons.ml.shared import NAMESPACE, REGION, S3_PORT, Stores
from mlops_infra.addons.queue.kueue import idle_limit, preemption_grace
from mlops_infra.addons.workbench import guards
from mlops_infra.addons.workbench.host import HOSTS_PHASE, TOOLS, hosts_phase
from mlops_infra.addons.workbench.keeper import NODE_KEEPER, TRACKING_URI, UNSAVED_RULE, node_keeper_objects
from mlops_infra.addons.workbench.report import REPORT, Report
from mlops_infra.addons.workbench.unproved_schedules import UnprovedSchedules
from mlops_infra.app.guards.capability import GuardsPlans
from mlops_infra.core import API, ApiObject, Facts, Phase, Plan, Probe, Resource, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.eviction import reserve_variables
from mlops_infra.model.references import referenced_text
from mlops_infra.model.releases.addons import addon_images, engine_images
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.units import size_of
from mlops_infra.phases.access import OPERATOR, VIEWER, hides_teams, team_role
from mlops_infra.phases.addon.capabilities import HasInputs, IsMonitored, Reports, RunsOnHosts
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.addon.team_volumes import CACHE, RUN_FOLDERS, free_released_volumes
from mlops_infra.phases.addon.waiting_files import NOTES
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.proxy import proxy_environment
from mlops_infra.phases.outbound import outbound_proxy
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.pod.contract.names import (
    CACHE_CLAIM,
    CONDA_MIRROR,
    LAUNCH_ACCOUNT,
    NOTES_MAP,
    OF_TEAMS,
    RELEASE_ACCOUNT,
    RUN_ACCOUNT,
    RUNS_CLAIM,
    SCHEDULE_LOGIN,
    SERVING_LOGIN,
    SETTINGS_FILE,
    SETTINGS_MAP,
    SHARED_CLAIM,
    SITE_FOLDER,
    TOOLS_CLAIM,
)
from mlops_infra.pod.contract.settings import Settings
from mlops_infra.resources import ApiObjects, ApiReady

if TYPE_CHECKING:
    from mlops_infra.app.scope import Request

__all__ = ["ADDON"]

_ENDPOINT_PRIORITY = "mlops-endpoint"
_CA = "workbench.ca_file"
_USERS = """\
root:x:0:0::/root:/bin/sh
mlops::1000:1000::/work:/opt/mlops/shell
nobody:x:65534:65534::/nonexistent:/usr/sbin/nologin
"""
"""The /etc/passwd of a run. sshd refuses a user that is not in it."""


def _rule(group: str, resources: str, verbs: str) -> Manifest:
    return {"apiGroups": [group], "resources": resources.split(), "verbs": verbs.split()}


_OWN_JOB = [_rule("", "pods", "list patch delete"), _rule("batch", "jobs", "get patch")]
_ENDPOINT = {
    "": "services",
    "apps": "deployments",
    "networking.k8s.io": "ingresses",
    "autoscaling": "horizontalpodautoscalers",
    "policy": "poddisruptionbudgets",
}
_USERS_OF_WEIGHTS = [
    _rule("", "pods", "list"),
    _rule("apps", "deployments", "list"),
    _rule("batch", "jobs cronjobs", "list"),
]
"""What a release reads before it deletes a copy of weights."""
_RIGHTS = {
    RUN_ACCOUNT: [*_OWN_JOB, UNSAVED_RULE],
    RELEASE_ACCOUNT: [
        *_OWN_JOB,
        *(_rule(group, kind, "get create patch delete") for group, kind in _ENDPOINT.items()),
        *_USERS_OF_WEIGHTS,
        _rule("", "pods/log", "get"),
        _rule("", "secrets", "delete"),
    ],
}
"""By service account. Operators have all of these rights themselves."""
_GROUPS = sorted({group for rules in _RIGHTS.values() for rule in rules for group in rule["apiGroups"]})


def _variables(cluster: Cluster) -> dict[str, str]:
    """What all pods of `mlops` get."""
    own, mlflow, s3 = cluster.workbench, f"mlflow.{NAMESPACE}", f"s3.{NAMESPACE}"
    found = {"MLFLOW_TRACKING_URI": TRACKING_URI, "MLFLOW_HTTP_REQUEST_TIMEOUT": "3600"}
    found |= reserve_variables(cluster)
    if cluster.ml.has_object_store:
        found |= {"AWS_ENDPOINT_URL": f"http://{s3}:{S3_PORT}", "AWS_DEFAULT_REGION": REGION}
    if index := own.package_index:
        found |= {"UV_DEFAULT_INDEX": index, "PIP_INDEX_URL": index}
        found |= {"PIP_TRUSTED_HOST": urlsplit(index).netloc} if index.startswith("http:") else {}
    if own.conda_mirror:
        found[CONDA_MIRROR] = own.conda_mirror
    if own.hf_endpoint:
        found["HF_ENDPOINT"] = own.hf_endpoint
    if own.ca_file:
        found |= dict.fromkeys(("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "GIT_SSL_CAINFO"), f"{SITE_FOLDER}/ca.crt")
        # These two add the site's CAs to those of the image. wget knows no variable for a CA.
        found["NODE_EXTRA_CA_CERTS"] = f"{SITE_FOLDER}/ca.crt"
        found["SYSTEM_WGETRC"] = f"{SITE_FOLDER}/wgetrc"
    if proxy := proxy_environment(cluster):
        direct = [proxy["NO_PROXY"], "127.0.0.1", mlflow, s3]
        for url in (index, own.conda_mirror, own.hf_endpoint):
            # Named one by one, because pip and other Python programs do not understand networks in NO_PROXY.
            if url and not outbound_proxy(cluster, url):
                direct.append(urlsplit(url).hostname or "")
        proxy["NO_PROXY"] = ",".join(direct)
        found |= proxy | {name.lower(): value for name, value in proxy.items()}
    return found


def _variables_of(login: Login, cluster: Cluster) -> dict[str, str]:
    return login.for_mlflow | (login.for_s3 if cluster.ml.has_object_store else {})


def _settings(cluster: Cluster, namespace: str) -> Settings:
    images = addon_images("workbench", cluster.versions)
    engines = engine_images(cluster.versions)
    claims = {TOOLS_CLAIM: "/opt/mlops"}
    if cluster.ml.shared:
        claims[SHARED_CLAIM] = "/shared"
    team = namespace if namespace in cluster.team_names else ""
    neighbours = list(cluster.access.operator_namespaces) if hides_teams(cluster) and not team else []
    return Settings(
        team=team,
        namespaces=neighbours,
        image=images["uv"],
        gateway_image=images["gateway"],
        vllm_image=engines["vllm"],
        llama_cpp_image=engines["llama_cpp"],
        llama_cpp_cuda_image=engines["llama_cpp_cuda"],
        domain=cluster.ingress.domain or "",
        cache_size=size_of(cluster.workbench.cache_size),
        variables=_variables(cluster),
        claims=claims,
        has_queue=cluster.ml.queue,
        gpu_grace=preemption_grace(cluster),
        idle_gpus=idle_limit(cluster),
        mirrored=sorted(cluster.mirrors.registries),
        endpoint_priority=_ENDPOINT_PRIORITY,
        has_run_logins=has_run_logins(cluster),
        bucket=(team or next(iter(cluster.ml.buckets), "")) if cluster.ml.has_object_store else "",
    )


class Workbench(RunsOnHosts, HasInputs, GuardsPlans, IsMonitored, Reports):
    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        return ("workbench",) if cluster.workbench.enabled else ()

    def with_inputs(self, cluster: Cluster, context: PhaseContext, base: Path) -> PhaseContext:
        name = cluster.workbench.ca_file
        return replace(context, texts={**context.texts, _CA: referenced_text(base, name, _CA)}) if name else context

    def after(self, cluster: Cluster) -> Iterable[StepId]:
        yield StepId("access", API)
        if self.is_on(cluster):
            # The node keeper needs the namespace of the ML services, and the folders on its node.
            yield StepId("ml", API)
            yield from (StepId(HOSTS_PHASE, node.name) for node in cluster.pod_nodes)

    def listed(self, cluster: Cluster) -> Iterable[tuple[str, str, ApiObject]]:
        return [(NODE_KEEPER.name, "", NODE_KEEPER)] if self.is_installed(cluster) else []

    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        objects = tuple(self._objects(cluster, context)) if self.is_installed(cluster) else ()
        before = (free_released_volumes(),)
        parting = "runs lose their results, and served models cannot start new replicas"
        declared = ApiObjects("workbench", objects, inventory=self.name, before=before, parting=parting)
        keepers = tuple(made for made in objects if made["kind"] == NODE_KEEPER.kind)
        if not keepers:
            return (declared,)
        schedules = UnprovedSchedules({name: _settings(cluster, name) for name in cluster.user_namespaces})
        return (declared, ApiReady("node keeper", keepers), schedules)

    def plan_probes(self, cluster: Cluster) -> Iterable[Probe[Any]]:
        return (NOTES, *guards.PROBES) if self.is_on(cluster) else (NOTES,)

    def findings(self, cluster: Cluster, request: Request, plan: Plan, api: Facts) -> Iterable[PreflightFinding]:
        if self.is_on(cluster):
            yield from guards.refusals(cluster, api)
        yield from guards.stranded_files(cluster, api, is_allowed=request.allow_result_loss)

    def host_phases(self) -> Iterable[Callable[[Cluster, PhaseContext], Phase]]:
        yield hosts_phase

    def disk_probes(self, cluster: Cluster, host: Host) -> Iterable[Probe[Any]]:
        return [REPORT] if self.is_on(cluster) and host in cluster.pod_nodes else []

    def disk_users(self, facts: Facts) -> Iterable[str]:
        report = Report.of(facts.value(REPORT) or "")
        return [disk.summary for disk in report.disks if disk.has_notable_caches] if report else []

    def _objects(self, cluster: Cluster, context: PhaseContext) -> Iterator[Manifest]:
        for name in cluster.user_namespaces:
            settings = _settings(cluster, name)
            team = settings.team
            neighbours = settings.namespaces
            stores = Stores(cluster, context)
            logins = {
                SERVING_LOGIN: _variables_of(serving_logins(stores, team)[0], cluster),
                SCHEDULE_LOGIN: _variables_of(schedule_logins(stores, team)[0], cluster),
            }
            roles = (team_role(team), team_role(team, "operator")) if team else (VIEWER, OPERATOR)
            files = {
                SETTINGS_FILE: settings.to_json(),
                "ca.crt": context.texts.get(_CA, ""),
                "passwd": _USERS,
            }
            if cluster.workbench.ca_file:
                files["wgetrc"] = f"ca_certificate = {SITE_FOLDER}/ca.crt\n"
            folders = {
                CACHE_CLAIM: f"{CACHE}/{name}",
                RUNS_CLAIM: f"{RUN_FOLDERS}/{name}",
                TOOLS_CLAIM: TOOLS,
            }
            yield from manifests(
                "workbench/team", cluster, team=name, folders=folders, files=files, logins=logins, rights=_RIGHTS,
                settings_map=SETTINGS_MAP, notes_map=NOTES_MAP,
                launch_account=LAUNCH_ACCOUNT, launch_roles=roles, namespaces=neighbours,
            )  # fmt: skip
            if settings.bucket and not team:
                yield from manifests(
                    "workbench/weights",
                    cluster,
                    space=name,
                    account=RELEASE_ACCOUNT,
                    rules=_USERS_OF_WEIGHTS,
                    namespaces=neighbours,
                    weights_map=OF_TEAMS,
                )
        if cluster.teams:
            yield from manifests("workbench/weights-of-teams", cluster, name=OF_TEAMS, rules=_USERS_OF_WEIGHTS)
        if cluster.user_namespaces:
            yield from manifests("workbench/tokens", cluster, accounts=[*_RIGHTS, LAUNCH_ACCOUNT], groups=_GROUPS)
        yield from manifests("workbench/priority", cluster, name=_ENDPOINT_PRIORITY)
        yield from node_keeper_objects(Stores(cluster, context))


ADDON = Workbench(
    name="workbench",
    title="Workbench",
    namespace=NAMESPACE,
    workloads={},
    switch=("workbench.enabled", "false"),
    logs={NODE_KEEPER.name: f"{NAMESPACE}_{NODE_KEEPER.name}-*/*"},
)
