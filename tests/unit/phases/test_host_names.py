"""The platform's host names and namespaces, and what the ML stores need of the ingress controller."""

from dataclasses import replace

import pytest

from mlops_infra.addons.ingress import traefik
from mlops_infra.addons.ingress.addon import ADDON as INGRESS
from mlops_infra.addons.ingress.reserved import policy_objects, reserved_hosts
from mlops_infra.addons.logging.addon import ADDON as LOGGING
from mlops_infra.addons.ml.addon import ADDON as ML
from mlops_infra.addons.monitoring.addon import ADDON as MONITORING
from mlops_infra.core import ABSENT, Facts, Secret
from mlops_infra.model.checks.cluster import check_access
from mlops_infra.phases.addon.registry import addons
from mlops_infra.phases.running_versions import WORKLOADS
from mlops_infra.resources import ApiObjects
from mlops_infra.resources.api_objects import probe_of

DOMAIN = {"domain": "ml.example.org"}
DATABASE = {"address": "db.example.org", "name": "ml", "user": "ml", "password": {"env": "A"}}
S3 = {"bucket": "site", "access_key": {"env": "A"}, "secret_key": {"env": "A"}}


def applied(*phases):
    return [one for phase in phases for step in phase.steps for one in step.resources if isinstance(one, ApiObjects)]


@pytest.mark.parametrize(
    "parts",
    [
        {"ml": {"tracking": True, "registry": True, "database": DATABASE}, "logging": {"store": "victorialogs"}},
        {"ml": {"registry": True, "s3": S3}, "monitoring": {"login": {"enabled": False}}},
        {"monitoring": {"enabled": False}},
    ],
)
def test_the_names_that_the_platform_serves_are_reserved(make, context, parts):
    cluster = make(ingress=DOMAIN, **parts)
    context = replace(context, secrets={name: Secret(name) for name in ML.secrets(cluster)})
    phases = (phase(cluster, context) for phase in (MONITORING.phase, LOGGING.phase, ML.phase))
    ingresses = [one for group in applied(*phases) for one in group.manifests if one["kind"] == "Ingress"]
    assert sorted(rule["host"] for one in ingresses for rule in one["spec"]["rules"]) == sorted(reserved_hosts(cluster))
    for one in ingresses:
        (others,) = policy_objects(cluster)[0]["spec"]["matchConstraints"]["namespaceSelector"]["matchExpressions"]
        assert one["metadata"]["namespace"] in others["values"]


def test_a_platform_without_a_domain_has_no_policy(cluster):
    assert policy_objects(cluster) == ()


def test_traefik_reads_none_of_its_own_kinds(make):
    (program,) = traefik.objects(make(ingress={"controller": "traefik"}))[-1]["spec"]["template"]["spec"]["containers"]
    providers = {word.split(".")[1] for word in program["args"] if word.startswith("--providers.")}
    assert providers == {"kubernetesingressnginx", "file"}


def test_operators_get_no_namespace_of_an_add_on(make):
    names = sorted({addon.namespace for addon in addons()} | {one.namespace for one in WORKLOADS.values()})
    cluster = make(access={"operator_namespaces": [*names, "mlops-ml-team"]})
    found = {names[one.keys[-1]]: one.later for one in check_access(cluster)}
    assert list(found) == names
    assert found["mlops-ml"] and found["cnpg-system"] and found["kueue-system"], "released files still load"


@pytest.mark.parametrize(("ml", "seconds"), [({}, 600), ({"registry": True}, 3600)])
def test_traefik_gives_layers_and_artifacts_more_time(make, ml, seconds):
    made = traefik.objects(make(ingress=DOMAIN | {"controller": "traefik"}, ml=ml))
    assert f"https.transport.respondingtimeouts.readtimeout={seconds}s" in str(made)
    assert ("no-expect@file" in str(made), "no-expect:" in str(made)) == (bool(ml), bool(ml))


def test_nginx_gets_the_settings_for_the_stores_and_keeps_those_of_the_site(make, context):
    manifest = context.manifest("ingress_nginx").replace(b'{allow-snippet-annotations: "false"}', b"null")
    phase = INGRESS.phase(make(ingress=DOMAIN, ml={"registry": True}), replace(context, manifest=lambda _: manifest))
    (declared,) = (one for one in applied(phase) if one.inventory == "ingress")
    (settings,) = (one for one in declared.manifests if one["kind"] == "ConfigMap")
    found = dict.fromkeys(declared.probes(), ABSENT) | {probe_of(one): one for one in declared.manifests}
    change = declared.diff(Facts(found | {probe_of(settings): settings | {"data": {"use-gzip": "true"}}}))
    assert "worker-shutdown-timeout: (none) → " in change.diff and "enable-underscores-in-headers" in change.diff
    assert "use-gzip" not in change.diff + str(change.actions)
