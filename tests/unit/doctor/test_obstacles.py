"""What stops drains and repairs: broken extensions of the API, budgets, lost etcd data, unfinished commands."""

from __future__ import annotations

import pytest
from sick import Platform, cluster_of, item, node
from test_checks import listed
from test_more_checks import budget, has

from mlops_infra.core import CommandFact, HostProblem
from mlops_infra.doctor import probes as p
from mlops_infra.doctor.check import Severity
from mlops_infra.kube.node import REBOOT, REMOVAL, UPGRADE

ENGINE = {"service": {"namespace": "policy", "name": "engine"}}
NAME = "kubernetes.io/metadata.name"
NOT_SYSTEM = {"matchExpressions": [{"key": NAME, "operator": "NotIn", "values": ["kube-system"]}]}


def rules(*resources, **more):
    return [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": resources, **more}]


def dead_webhook(s, kind=0, **more):
    hook = {"name": "pods.policy", "clientConfig": ENGINE, "failurePolicy": "Fail", "rules": rules("pods")}
    s.api[p.WEBHOOKS[kind]] = ({"metadata": {"name": "policy"}, "webhooks": [hook | more]},)


def engine(s, *ready, **spec):
    """Its Service, with an endpoint on w2 for each of `ready`."""
    has(s, item("Service", "engine", "policy", spec=spec))
    metadata = {"name": "engine-x", "namespace": "policy", "labels": {"kubernetes.io/service-name": "engine"}}
    endpoints = [{"conditions": {"ready": one}, "nodeName": "w2"} for one in ready]
    s.api[p.ENDPOINT_SLICES] = ({"metadata": metadata, "endpoints": endpoints or None},)


def unavailable(s, spec=ENGINE):
    state = {"type": "Available", "status": "False", "reason": "FailedDiscoveryCheck", "message": "no response"}
    s.api[p.API_SERVICES] = ({"metadata": {"name": "v1.x.io"}, "spec": spec, "status": {"conditions": [state]}},)


def converted(s, service="policy/engine"):
    s.facts["m1"][p.conversions(s.cluster.host_named("m1"))] = CommandFact(0, f"conversion\trules.x.io {service}\n")


def two_budgets(s):
    has(s, *(budget(1, name=name) | {"spec": {"selector": {}}} for name in ("web", "all")))


def test_a_webhook_without_its_service_is_named_with_what_it_blocks(sick):
    dead_webhook(sick, namespaceSelector=NOT_SYSTEM)
    assert (sick.only.check, sick.only.severity) == ("extensions.broken", Severity.ERROR)
    found = sick.only.finding
    assert found.brief == "the Service policy/engine does not exist, which blocks new pods"
    assert found.evidence == (
        "webhook pods.policy of validatingwebhookconfiguration policy refuses CREATE of pods in all namespaces but "
        "kube-system"
    )
    assert "delete --ignore-not-found validatingwebhookconfiguration/policy" in found.remedy


@pytest.mark.parametrize(
    ("hook", "blocked"),
    [
        ({"rules": rules("*")}, "new pods"),
        ({"rules": rules("pods/binding")}, "new pods"),
        ({"rules": rules("pods/eviction")}, "evictions"),
        ({"rules": rules("*/*", apiGroups=["*"], operations=["*"])}, "new pods, evictions"),
        ({"rules": rules("configmaps", "pods/exec")}, "requests"),
        ({"rules": rules("pods", operations=["UPDATE"])}, "requests"),
        ({"rules": rules("*", apiGroups=["cert-manager.io"])}, "requests"),
        ({"rules": rules("*", scope="Cluster")}, "requests"),
        ({"namespaceSelector": {"matchLabels": {"mesh": "on"}}}, "requests"),
        ({"objectSelector": {"matchLabels": {"mesh": "on"}}}, "requests"),
        ({"matchConditions": [{"name": "some", "expression": "false"}]}, "requests"),
    ],
)
def test_only_what_blocks_pods_or_evictions_is_an_error(sick, hook, blocked):
    dead_webhook(sick, 1, **hook)
    assert sick.only.finding.brief.endswith(f"which blocks {blocked}")
    assert sick.only.severity is (Severity.WARNING if blocked == "requests" else Severity.ERROR)


@pytest.mark.parametrize(
    "well",
    [
        lambda s: dead_webhook(s, failurePolicy="Ignore"),
        lambda s: dead_webhook(s, clientConfig={"url": "https://policy.example.test"}),
        lambda s: dead_webhook(s, rules=None),
        lambda s: [dead_webhook(s), converted(s), engine(s, False, True)],
        lambda s: [dead_webhook(s), engine(s, type="ExternalName")],
        lambda s: converted(s, "/"),
        lambda s: converted(s, "metallb-system/metallb-webhook-service"),
        lambda s: unavailable(s, {"service": {"namespace": "kube-system", "name": "metrics-server"}}),
    ],
)
def test_what_works_fails_open_or_has_its_own_check_is_no_finding(sick, well):
    well(sick)
    assert sick.findings == ()


def test_a_metrics_server_of_somebody_else_has_no_other_check():
    sick = Platform(cluster=cluster_of(metrics={"enabled": False}))
    unavailable(sick, {"service": {"namespace": "kube-system", "name": "metrics-server"}})
    assert sick.reported == [("extensions.broken", "")]


def test_one_service_is_one_finding(sick):
    for sicken in (dead_webhook, unavailable, converted, engine):
        sicken(sick)
    assert sick.only.finding.brief == (
        "the Service policy/engine has no ready endpoint, which blocks new pods, the deletion of namespaces, "
        "conversions of custom resources"
    )
    assert [line.split()[0] for line in sick.only.finding.evidence.splitlines()] == ["webhook", "APIService", "CRD"]
    assert "delete" not in sick.only.finding.remedy


def test_an_aggregated_api_that_does_not_answer_is_a_warning(sick):
    engine(sick, True)
    unavailable(sick)
    assert sick.only.severity is Severity.WARNING
    assert "FailedDiscoveryCheck: no response" in sick.only.finding.evidence


def test_a_dead_node_is_the_cause_of_its_dead_webhook(sick):
    dead_webhook(sick)
    engine(sick, False)
    listed(sick, node("w2", "Unknown"))
    assert (sick.only.check, [one.check for one in sick.only.follows]) == ("node.ready", ["extensions.broken"])


def test_a_pod_with_two_budgets_can_never_be_evicted(sick):
    two_budgets(sick)
    assert (sick.only.check, sick.only.severity) == ("pdb.overlap", Severity.ERROR)
    assert sick.only.finding.evidence == "shop/web: web, all"
    sick.api[p.OBJECTS][0]["metadata"]["ownerReferences"] = [{"kind": "DaemonSet", "name": "web"}]
    assert sick.findings == ()


def test_a_closed_budget_is_a_warning_because_an_operator_may_open_it(sick):
    has(sick, budget(0))
    assert sick.only.severity is Severity.WARNING
    assert "never" not in sick.only.finding.brief


def test_lost_etcd_data_is_not_an_interrupted_run(sick):
    sick.etcd_data_is_lost("m2")
    sick.half_done.append(HostProblem("m2", "the data of its etcd member is gone"))
    assert sick.reported == [("etcd.data", "m2")]
    assert "platform.half" not in [one.check for one in sick.only.follows]
    assert sick.only.finding.remedy == "mlops-infra masters replace m2 --allow-reset"


def test_only_a_restore_helps_where_most_masters_have_lost_their_data(sick):
    sick.etcd_data_is_lost("m1")
    sick.etcd_data_is_lost("m2")
    remedies = {one.finding.remedy for one in sick.findings if one.check == "etcd.data"}
    assert remedies == {"mlops-infra backup restore --roll-back"}


@pytest.mark.parametrize(
    ("host", "mark", "command"),
    [
        ("w1", UPGRADE, "mlops-infra upgrade apply"),
        ("w1", REBOOT, "mlops-infra hosts patch w1"),
        ("w1", REMOVAL, "mlops-infra workers remove w1"),
        ("m2", REMOVAL, "mlops-infra masters remove m2"),
    ],
)
def test_a_node_that_a_command_has_cordoned_gets_that_command(sick, host, mark, command):
    cordoned = node(host, unschedulable=True)
    cordoned["metadata"]["annotations"][mark] = "x"
    listed(sick, cordoned)
    assert sick.only.finding.remedy.partition("   #")[0] == command
