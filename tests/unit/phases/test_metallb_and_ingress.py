"""MetalLB's and the ingress controller's manifests as this platform has them."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from sick import certificate

from mlops_infra.addons.ingress.addon import ADDON as INGRESS
from mlops_infra.addons.ingress.certificate import WebhookCertificate
from mlops_infra.addons.ingress.nginx import objects
from mlops_infra.addons.metallb.addon import ADDON as METALLB
from mlops_infra.addons.metallb.objects import patched, pools
from mlops_infra.core import ABSENT, API, ApiObject, Facts, Shell, StepId, Unknown
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.lb.phase import haproxy_config
from mlops_infra.resources import ApiObjects, ApiReady
from mlops_infra.resources.api_inventory import Owned
from mlops_infra.resources.api_objects import probe_of

POOL = {"pool": ["10.0.0.100-10.0.0.110"], "pools": {"public": ["10.0.0.200-10.0.0.203"]}}


def of(made: tuple[dict[str, Any], ...], kind: str, name: str) -> dict[str, Any]:
    return next(o for o in made if o["kind"] == kind and o["metadata"]["name"] == name)


def test_the_certificate_that_the_controller_replaces_is_not_declared(context: PhaseContext) -> None:
    made = patched(context.manifest("metallb"))
    assert "caBundle" not in str(made) and "creationTimestamp" not in str(made)
    assert len(made) == 5


def test_controllers_are_evicted_from_a_dead_node_after_30_seconds(cluster: Cluster, context: PhaseContext) -> None:
    for made, name in (
        (patched(context.manifest("metallb")), "controller"),
        (objects(context.manifest("ingress_nginx"), cluster), "ingress-nginx-controller"),
    ):
        tolerated = of(made, "Deployment", name)["spec"]["template"]["spec"]["tolerations"]
        assert {(t["key"], t["tolerationSeconds"]) for t in tolerated} == {
            ("node.kubernetes.io/not-ready", 30),
            ("node.kubernetes.io/unreachable", 30),
        }


def test_pools_have_the_names_of_the_file_and_one_advertisement_for_all(make: Callable[..., Cluster]) -> None:
    made = pools(make(metallb=POOL))
    assert [(o["kind"], o["metadata"]["name"]) for o in made] == [
        ("IPAddressPool", "default-pool"),
        ("IPAddressPool", "public"),
        ("L2Advertisement", "default-l2-adv"),
    ]
    assert of(made, "IPAddressPool", "default-pool")["spec"]["addresses"] == ["10.0.0.100-10.0.0.110"]
    assert made[-1]["spec"]["ipAddressPools"] == ["default-pool", "public"]


def test_a_pool_can_be_reserved_for_the_services_that_request_it(make: Callable[..., Cluster]) -> None:
    reserved = {"addresses": ["10.0.0.200/30"], "auto_assign": False, "avoid_buggy_ips": True}
    cluster = make(metallb={"pools": {"public": reserved, "older": ["10.0.0.210-10.0.0.211"]}})
    made = pools(cluster)
    assert of(made, "IPAddressPool", "public")["spec"] == {
        "addresses": ["10.0.0.200/30"], "autoAssign": False, "avoidBuggyIPs": True
    }  # fmt: skip
    assert of(made, "IPAddressPool", "older")["spec"]["autoAssign"], "a list keeps its meaning"
    assert METALLB.pending(cluster) == ()
    assert (
        "no address pool for Services that request none"
        in METALLB.pending(make(metallb={"pools": {"public": reserved}}))[0]
    )


def test_without_a_pool_metallb_is_installed(make: Callable[..., Cluster], context: PhaseContext) -> None:
    (step,) = METALLB.phase(make(), context).steps
    install, none, ready = step.resources
    assert isinstance(install, ApiObjects) and install.manifests and install.inventory == "metallb"
    assert isinstance(ready, ApiReady) and [w["kind"] for w in ready.workloads] == ["Deployment", "DaemonSet"]
    assert isinstance(none, ApiObjects) and not none.manifests


def test_a_missing_pool_is_pending_with_the_command_that_sets_it(make: Callable[..., Cluster]) -> None:
    (said,) = METALLB.pending(make())
    assert "the ingress controller's" in said and "mlops-infra metallb set-pool" in said
    assert "the ingress controller's" not in METALLB.pending(make(ingress={"controller": "none"}))[0]
    assert METALLB.pending(make(metallb=POOL)) == ()
    assert METALLB.pending(make(metallb={"enabled": False})) == ()


def test_the_webhook_does_not_judge_requests_of_mlops_infra(context: PhaseContext) -> None:
    made = patched(context.manifest("metallb"))
    (hook,) = of(made, "ValidatingWebhookConfiguration", "metallb-webhook-configuration")["webhooks"]
    (condition,) = hook["matchConditions"]
    assert condition["expression"].endswith('request.options.fieldManager != "mlops-infra"')


@pytest.mark.parametrize(("version", "asking"), [("0.15.3", set()), ("0.16.2", {"controller", "speaker"})])
def test_metallb_may_ask_who_reads_protected_metrics(
    make: Callable[..., Cluster], context: PhaseContext, version: str, asking: set[str]
) -> None:
    (step,) = METALLB.phase(make(versions={"metallb": version}), context).steps
    made = next(r for r in step.resources if isinstance(r, ApiObjects))
    bound = [o for o in made.manifests if o.get("roleRef", {}).get("name") == "system:auth-delegator"]
    assert {(who["namespace"], who["name"]) for o in bound for who in o["subjects"]} == {
        ("metallb-system", name) for name in asking
    }


def test_metallb_ignores_changes_of_pools_until_all_are_written(
    make: Callable[..., Cluster], context: PhaseContext
) -> None:
    """In between, a range that moves to another pool is in none, and its Services would lose their addresses."""

    def declared(**metallb: Any) -> ApiObjects:
        (step,) = METALLB.phase(make(metallb=metallb), context).steps
        return next(r for r in step.resources if r.id == "api:MetalLB's pools" and isinstance(r, ApiObjects))

    before = declared(pool=["10.0.0.100-10.0.0.110"])
    after = declared(pools={"web": ["10.0.0.100-10.0.0.104"], "mail": ["10.0.0.105-10.0.0.110"]})
    (inventory,) = before.probes() - {probe_of(m) for m in before.manifests}
    lines = "".join(f"{Owned.of(m).line}\n" for m in before.manifests)
    there = Facts(
        {
            **dict.fromkeys(after.probes(), ABSENT),
            **{probe_of(m): m for m in before.manifests},
            inventory: {"data": {"objects": lines}},
        }
    )
    change = after.diff(there)
    assert change is not None
    _, pause, apply, remove, _ = (a for a in change.actions if isinstance(a, Shell))
    (one, same) = json.loads(pause.stdin)["spec"]["addresses"]
    assert one == same, "a configuration with the same range twice is invalid: MetalLB keeps the last valid one"
    assert [json.loads(line)["metadata"]["name"] for line in apply.stdin.splitlines()] == [
        "web",
        "mail",
        "default-l2-adv",
    ]
    gone = [json.loads(line)["metadata"]["name"] for line in remove.stdin.splitlines()]
    assert gone == ["default-pool", json.loads(pause.stdin)["metadata"]["name"]]


@pytest.mark.parametrize("parts", [{"metallb": {"enabled": False}}, {"ingress": {"controller": "none"}}])
def test_a_disabled_add_on_has_no_objects_but_keeps_its_inventory(
    make: Callable[..., Cluster], context: PhaseContext, parts: dict[str, Any]
) -> None:
    phase = METALLB.phase if "metallb" in parts else INGRESS.phase
    (step,) = phase(make(**parts), context).steps
    assert all(isinstance(r, ApiObjects) and not r.manifests and r.inventory for r in step.resources)


def test_both_wait_for_the_network_and_for_no_successful_join(cluster: Cluster, context: PhaseContext) -> None:
    for phase in (METALLB.phase(cluster, context), INGRESS.phase(cluster, context)):
        (step,) = phase.steps
        assert step.host == API and StepId("network", API) in step.needs
        assert StepId("workers", "worker-1") in step.after and StepId("workers", "worker-1") not in step.needs


def test_the_node_ports_are_those_that_the_load_balancer_uses(cluster: Cluster, context: PhaseContext) -> None:
    made = objects(context.manifest("ingress_nginx"), cluster)
    ports = of(made, "Service", "ingress-nginx-controller")["spec"]["ports"]
    assert {p["name"]: p["nodePort"] for p in ports} == {"http": 32624, "https": 31316}
    text = haproxy_config(cluster, context)
    assert "worker-1 10.0.0.21:32624" in text and "worker-1 10.0.0.21:31316" in text


def test_a_second_service_has_an_address_and_selects_the_controller(cluster: Cluster, context: PhaseContext) -> None:
    made = of(objects(context.manifest("ingress_nginx"), cluster), "Service", "ingress-nginx-controller-lb")
    assert made["metadata"]["namespace"] == "ingress-nginx" and made["spec"]["type"] == "LoadBalancer"
    assert {p["port"]: p["targetPort"] for p in made["spec"]["ports"]} == {80: "http", 443: "https"}
    assert made["spec"]["selector"] == {
        "app.kubernetes.io/name": "ingress-nginx",
        "app.kubernetes.io/component": "controller",
    }


def test_the_master_creates_the_certificate_instead_of_upstreams_jobs(cluster: Cluster, context: PhaseContext) -> None:
    made = objects(context.manifest("ingress_nginx"), cluster)
    assert not [o for o in made if o["kind"] in {"Job", "ServiceAccount", "ClusterRole"}]
    assert of(made, "ValidatingWebhookConfiguration", "ingress-nginx-admission")
    (step,) = INGRESS.phase(cluster, context).steps
    made_here = next(r for r in step.resources if isinstance(r, WebhookCertificate))
    assert "openssl" in made_here.script
    assert "DNS:ingress-nginx-controller-admission.ingress-nginx.svc" in made_here.script


def secret(days: float = 400, **data: str) -> dict[str, Any]:
    return {"data": {"ca": "Q0E=", "key": "a2V5", "cert": certificate(datetime.now(UTC) + timedelta(days)), **data}}


def webhook(ca: str | None = "Q0E=") -> dict[str, Any]:
    return {"webhooks": [{"clientConfig": {"caBundle": ca} if ca else {}}]}


@pytest.mark.parametrize(
    ("kept", "configured", "said"),
    [
        (secret(), webhook(), None),
        (secret(31), webhook(), None),
        (secret(29), webhook(), "it expires within 30 days"),
        (secret(-1), webhook(), "it expires within 30 days"),
        (secret(cert="eA=="), webhook(), "it cannot be read"),
        (secret(key=""), webhook(), "it is incomplete"),
        ({}, webhook(), "it is incomplete"),
        (secret(), webhook("b3RoZXI="), "the configuration of the webhook has another CA"),
        (secret(), webhook(None), "the configuration of the webhook has another CA"),
        (secret(), ABSENT, "the configuration of the webhook has another CA"),
        (ABSENT, webhook(), "it does not exist"),
        (Unknown("no leader"), webhook(), ""),
        (secret(), Unknown("no leader"), ""),
    ],
)
def test_the_certificate_is_created_again_when_it_does_not_hold(kept: Any, configured: Any, said: str | None) -> None:
    made = WebhookCertificate("create it")
    there = {ApiObject("v1", "Secret", "ingress-nginx-admission", "ingress-nginx"): kept}
    version, kind = "admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration"
    change = made.diff(Facts({**there, ApiObject(version, kind, "ingress-nginx-admission"): configured}))
    assert (change.diff if change else None) == said


def test_the_controller_has_two_replicas_on_two_nodes_and_a_disruption_budget(
    cluster: Cluster, context: PhaseContext
) -> None:
    made = objects(context.manifest("ingress_nginx"), cluster)
    spec = of(made, "Deployment", "ingress-nginx-controller")["spec"]
    assert spec["replicas"] == 2
    (constraint,) = spec["template"]["spec"]["topologySpreadConstraints"]
    assert (constraint["maxSkew"], constraint["topologyKey"]) == (1, "kubernetes.io/hostname")
    marks = of(made, "IngressClass", "nginx")["metadata"]["annotations"]
    assert marks == {"ingressclass.kubernetes.io/is-default-class": "true"}
    assert of(made, "PodDisruptionBudget", "ingress-nginx-controller")["spec"]["minAvailable"] == 1


@pytest.mark.tools
def test_the_image_is_pinned_by_digest_unless_the_site_has_its_own(
    make: Callable[..., Cluster], context: PhaseContext
) -> None:
    def image(**parts: Any) -> str:
        made = objects(context.manifest("ingress_nginx"), make(**parts))
        containers = of(made, "Deployment", "ingress-nginx-controller")["spec"]["template"]["spec"]["containers"]
        return str(containers[0]["image"])

    assert image().startswith("registry.k8s.io/ingress-nginx/controller:v1.11.5@sha256:")
    assert image(ingress={"image": "registry.site/nginx:1"}) == "registry.site/nginx:1"
    with pytest.raises(InfraError, match="not supported by this version") as caught:
        image(versions={"ingress_nginx": "1.99.0"})
    assert "no image is pinned for 1.99.0" in caught.value.details


def test_every_script_of_add_ons_is_valid_sh(make: Callable[..., Cluster], context: PhaseContext) -> None:
    cluster = make(metallb=POOL)
    changes = [r.diff(Facts()) for p in (METALLB.phase, INGRESS.phase) for r in p(cluster, context).steps[0].resources]
    scripts = [a.script for c in changes if c is not None for a in c.actions if isinstance(a, Shell)]
    assert len(scripts) >= 10
    for script in scripts:
        for shell in ("dash", "bash"):
            done = subprocess.run([shell, "-n"], input=script, capture_output=True, text=True, check=False)
            assert done.returncode == 0, f"{shell}: {done.stderr}\n{script}"


def test_an_unknown_manifest_is_refused_with_a_message(cluster: Cluster, context: PhaseContext) -> None:
    other = replace(context, manifest=lambda name: b"kind: Namespace\napiVersion: v1\nmetadata: {name: x}\n")
    for phase, what in ((METALLB.phase, "MetalLB"), (INGRESS.phase, "ingress-nginx")):
        with pytest.raises(InfraError, match=f"the manifest of {what} is not supported"):
            phase(cluster, other)


def test_the_load_balancers_check_the_health_of_the_controller(
    make: Callable[..., Cluster], context: PhaseContext
) -> None:
    backend = haproxy_config(make(), context).split("\nbackend ingress-https\n")[1].split("\n\n")[0]
    assert "uri /healthz" in backend and "check-ssl verify none" in backend
    without = haproxy_config(make(ingress={"controller": "none"}), context)
    assert "/healthz" not in without
