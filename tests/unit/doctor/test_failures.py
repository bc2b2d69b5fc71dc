"""What `doctor` says about replicas, volumes and allow-lists, and about the host that a pod waits for."""

import pytest
from sick import NOW, Platform, cluster_of, deployment, item, node, pod
from test_checks import COPIED, listed
from test_more_checks import has, watched

from mlops_infra.addons.ingress.nginx import INGRESS_CONFIG
from mlops_infra.core import ApiObject, CommandFact
from mlops_infra.doctor import probes as p
from mlops_infra.doctor.checks import backup


def volume(claim, home):
    space, name = claim.split("/")
    there = {"matchExpressions": [{"key": "kubernetes.io/hostname", "values": [home]}]}
    spec = {
        "claimRef": {"namespace": space, "name": name},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [there]}},
    }
    return item("PersistentVolume", f"pvc-{name}", "", spec=spec)


def pod_of(name, home, *, ready):
    made = pod(f"{name}-x", node=home, phase="Running" if ready else "Pending")
    owners = [{"kind": "ReplicaSet", "name": f"{name}-1a"}]
    made["metadata"] |= {"namespace": "monitoring", "ownerReferences": owners, "labels": {"pod-template-hash": "1a"}}
    made["spec"]["volumes"] = [{"persistentVolumeClaim": {"claimName": name}}]
    made["status"]["conditions"].append({"type": "Ready", "status": str(ready)})
    return made


def with_allow_list(settings=None, **more):
    made, ingress = Platform(cluster=cluster_of(**more)), item("Ingress", "admin")
    ingress["metadata"]["annotations"] = {"nginx.ingress.kubernetes.io/allowlist-source-range": "10.0.0.0/8"}
    made.api[p.INGRESSES] = (ingress, item("Ingress", "open"))
    made.api[INGRESS_CONFIG] = {"data": settings or {}}
    return made


def with_claimed_name():
    made = Platform(cluster=cluster_of(ingress={"domain": "ml.example.org"}, monitoring={"enabled": True}))
    spec = {"rules": [{"host": "grafana.ml.example.org"}]}
    made.api[p.INGRESSES] = (item("Ingress", "login", spec=spec), item("Ingress", "grafana", "monitoring", spec=spec))
    return made


def with_volume(claim="shop/db", **more):
    made = Platform(cluster=cluster_of(**more))
    has(made, volume(claim, "w1"))
    return made


def with_volume_backups(hours=50, failures=0, success=True, more=()):
    made, then = with_volume(backup={**COPIED, "volumes": {"enabled": True}}), int(NOW.timestamp()) - hours * 3600
    lines = [f"since {then}", f"mlops_infra_volume_backup_failures {failures}", *more]
    lines += [f"mlops_infra_volume_backup_last_success_timestamp_seconds {then}"] * success
    (probe,) = backup._volumes.needs(made.cluster, made.cluster.host_named("w1"))
    made.facts["w1"][probe] = CommandFact(0, "\n".join(lines))
    return made


def advice(platform):
    return {one.check: one.finding for one in platform.diagnosis().advice}


def test_prometheus_waits_for_the_node_of_its_volume_and_for_no_other_dead_host():
    sick = watched([])
    sick.api[ApiObject("apps/v1", "Deployment", "prometheus", "monitoring")] = deployment(0, 1)
    has(sick, pod_of("prometheus", "", ready=False), volume("monitoring/prometheus", "w2"))
    listed(sick, node("w1", "Unknown"), node("w2", "Unknown"))
    sick.lose("w1")
    sick.lose("w2")
    follows = {one.host: {f.check for f in one.follows} for one in sick.findings}
    assert {"monitoring.prometheus", "pods.pending"} <= follows["w2"] - follows["w1"]


def test_two_replicas_on_one_node_are_advice():
    assert "monitoring.replicas: 2" in advice(watched([]))["monitoring.replicas"].remedy
    for second, is_advised in (("w1", True), ("w2", False)):
        sick = Platform(cluster=cluster_of(monitoring={"replicas": 2}))
        has(sick, pod_of("prometheus", "w1", ready=True), pod_of("prometheus-2", second, ready=True))
        assert ("monitoring.replicas" in advice(sick)) is is_advised


def with_dns_on(*homes):
    made = Platform()
    for number, home in enumerate(homes):
        server = pod_of("coredns", home, ready=True)
        server["metadata"] |= {"namespace": "kube-system", "name": f"coredns-{number}"}
        has(made, server)
    return made


def test_all_pods_of_coredns_on_one_node_are_advice():
    assert "delete pod/coredns-1" in advice(with_dns_on("w1", "w1"))["dns.spread"].remedy
    assert "dns.spread" not in advice(with_dns_on("w1", "w2"))


def test_allow_lists_are_reported_until_the_proxy_protocol_is_on():
    assert with_allow_list().only.finding.evidence == "shop/admin"
    assert not with_allow_list(lb={"ingress": {"proxy_protocol": True}}).findings


def test_allow_lists_are_reported_where_nginx_believes_the_clients_header():
    found = with_allow_list(settings={"use-forwarded-headers": "true"}, lb={"ingress": {"proxy_protocol": True}})
    assert "an address that the client can choose" in found.only.finding.brief


def test_an_ingress_that_claims_a_name_of_the_platform_is_named():
    (found,) = (one.finding for one in with_claimed_name().findings if one.check == "ingress.names")
    assert found.evidence == "shop/login: grafana.ml.example.org" and "-n shop delete ingress login" in found.remedy


def test_a_backup_that_has_left_out_objects_is_a_finding_that_names_them():
    more = ["mlops_infra_volume_backup_left_out 7", "incomplete mlops-ml/dump - 7 datasets/a b//c\todd-part"]
    found = with_volume_backups(hours=1, more=more).only.finding
    assert "incomplete: it lacks 7" in found.brief and found.evidence.startswith("'datasets/a b//c': a part of its key")


def test_only_volumes_of_users_need_a_backup():
    assert "shop/db" in advice(with_volume())["backup.unsaved"].brief
    assert "`backup.schedule.enabled: true`" in advice(with_volume())["backup.unsaved"].remedy
    assert "backup.unsaved" not in advice(with_volume("monitoring/prometheus")) | advice(with_volume_backups())


@pytest.mark.parametrize(
    ("state", "said"),
    [
        ({"hours": 1}, []),
        ({"hours": 1, "success": False}, []),
        ({"hours": 1, "failures": 1}, ["the last backup of its volumes has failed"]),
        ({"success": False}, ["its volumes have had no backup for 2 d"]),
    ],
)
def test_the_backup_of_a_node_is_judged_by_its_metrics(state, said):
    assert [one.finding.brief for one in with_volume_backups(**state).findings] == said
