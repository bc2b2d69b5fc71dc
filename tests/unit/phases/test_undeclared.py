"""Flags and mounts that only the manifests have are found, and the lines that the finding names settle it."""

import json
import subprocess

import pytest

from kubeadm_manifests import manifest
from mlops_infra.core import ABSENT, API, CommandFact, Facts, Stat, StatFact
from mlops_infra.model.checks.kubeadm import check_kubeadm
from mlops_infra.phases.host.declared import DECLARED, declared_file
from mlops_infra.phases.kubeadm.config import cluster_configuration, init_yaml, new_cluster_configuration, volume_name
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION
from mlops_infra.phases.kubeadm.manifests import COMPONENTS, manifest_probe, read_manifest
from mlops_infra.phases.kubeadm.node_settings import node_settings
from mlops_infra.phases.kubeadm.shared_settings import settings_phase
from mlops_infra.phases.kubeadm.undeclared import arguments_in, undeclared_findings
from mlops_infra.phases.preflight.checks import judge, probes
from mlops_infra.render import parse_documents, to_yaml

SERVER = "kube-apiserver"
OIDC = manifest(SERVER, "oidc-issuer-url=https://id.example", "oidc-ca-file=/srv/ca.crt", mounts=(("/srv", "/srv"),))


def api_with(configuration):
    return Facts({CLUSTER_CONFIGURATION: {"data": {"ClusterConfiguration": to_yaml(configuration)}}})


def found(cluster, text, component=SERVER, configuration=None, more=None):
    facts = {"master-1": Facts({manifest_probe(component): text, **(more or {})})}
    return undeclared_findings(cluster, facts, api_with(configuration or cluster_configuration(cluster)))


def adopted(cluster):
    return cluster.with_hosts(masters=tuple(h.model_copy(update={"adopted": True}) for h in cluster.hosts.masters))


@pytest.mark.parametrize("settings", [{}, {"security": {"audit": True, "expose_metrics": False}}])
@pytest.mark.tools
def test_what_a_real_kubeadm_writes_is_no_finding(make, kubeadm, tmp_path, settings):
    version = subprocess.run([kubeadm, "version", "-o", "short"], check=True, capture_output=True, text=True).stdout
    settings = {**settings, "versions": {"kubernetes": version.strip()[1:]}}
    cluster = make(kubeadm={"etcd_args": {"snapshot-count": "5"}}, network={"dns_domain": "x.example"}, **settings)
    config = tmp_path / "init.yaml"
    config.write_text(init_yaml(cluster, cluster.hosts.masters[0]))
    for phase in (("control-plane", "all"), ("etcd", "local")):
        words = [kubeadm, "init", "phase", *phase, "--dry-run", "--config", config]
        subprocess.run(words, check=True, capture_output=True, env={"KUBEADM_INIT_DRYRUN_DIR": str(tmp_path)})
    for component in COMPONENTS:
        (written,) = tmp_path.rglob(f"{component}.yaml")
        assert not read_manifest(written.read_text()).is_damaged
        assert found(cluster, written.read_text(), component) == ()


@pytest.mark.parametrize(
    ("component", "flag"),
    [
        ("etcd", "experimental-initial-corrupt-check=true"),
        ("etcd", "experimental-watch-progress-notify-interval=5s"),
        ("etcd", "feature-gates=InitialCorruptCheck=true"),
        ("etcd", "watch-progress-notify-interval=5s"),
        ("etcd", "initial-cluster-state=existing"),
        ("etcd", "listen-metrics-urls=http://[::1]:2381"),
        ("kube-controller-manager", "cluster-signing-key-file="),
        (SERVER, "enable-admission-plugins=NodeRestriction"),
        (SERVER, "enable-admission-plugins=NodeRestriction,DenyServiceExternalIPs"),
    ],
)
def test_defaults_of_any_release_are_no_finding(cluster, component, flag):
    assert found(adopted(cluster), manifest(component, flag), component, {"kubernetesVersion": "v1.34.3"}) == ()


@pytest.mark.parametrize("is_adopted", [False, True])
def test_the_lines_of_the_finding_settle_it(make, is_adopted):
    keep = adopted if is_adopted else lambda cluster: cluster
    (finding,) = found(keep(make()), OIDC)
    assert finding.severity == "refuse"
    assert "master-1 have: kube-apiserver has --oidc-issuer-url, --oidc-ca-file, the mount of /srv" in finding.brief
    (lines,) = parse_documents(finding.remedy.split("`")[1])
    assert not list(check_kubeadm(make(**lines)))
    assert found(keep(make(**lines)), OIDC, configuration=cluster_configuration(make())) == ()


def test_another_value_of_a_default_flag_is_found(cluster):
    (finding,) = found(cluster, manifest(SERVER, "authorization-mode=Node,RBAC,Webhook", "profiling"))
    assert '{"authorization-mode": "Node,RBAC,Webhook", "profiling": "true"}' in finding.remedy
    (finding,) = found(cluster, manifest("etcd", "quota-backend-bytes=8589934592"), "etcd")
    assert "etcd_args" in finding.remedy


def test_what_kubeadm_knows_or_up_removes_is_no_finding(make):
    before = make(kubeadm={"api_server_args": {"profiling": "false"}})
    text = manifest(SERVER, "profiling=false")
    assert found(make(), text, configuration=new_cluster_configuration(before)) == ()
    assert found(make(), text, configuration={"apiServer": {"extraArgs": {"profiling": "false"}}}) == ()
    record = declared_file(*node_settings(before, before.hosts.masters[0])).data.decode()
    assert found(make(), text, more={DECLARED: record}) == ()
    assert (
        found(make(), manifest(SERVER, mounts=(("/srv", "/srv"),)).replace(": v1\n", f": {volume_name('/srv')}\n"))
        == ()
    )


def test_what_cluster_yaml_cannot_hold_is_named_for_kubeadm(cluster):
    text = manifest(SERVER, "oidc-ca-file=/in/ca", "api-audiences=a", "api-audiences=b", mounts=(("/srv", "/in"),))
    (finding,) = found(cluster, text)
    assert "cluster.yaml" not in finding.remedy
    assert '{"name": "api-audiences", "value": "b"}' in finding.remedy
    assert '"hostPath": "/srv", "mountPath": "/in"' in finding.remedy


def test_a_value_of_one_master_is_only_a_warning(cluster):
    assert [one.severity for one in found(cluster, manifest(SERVER, "bind-address=10.0.0.11"))] == ["warn"]


def test_a_plan_refuses_only_where_a_manifest_is_written(cluster):
    def severities(second):
        facts = {"master-1": Facts({manifest_probe(SERVER): OIDC}), "master-2": Facts(second)}
        return [one.severity for one in judge(cluster, {**facts, API: api_with(cluster_configuration(cluster))})]

    assert severities({manifest_probe(SERVER): OIDC}) == ["warn"]
    assert severities({Stat("/etc/kubernetes/kubelet.conf"): ABSENT}) == ["refuse"]
    assert severities({manifest_probe(SERVER): ""}) == ["refuse"]


@pytest.mark.parametrize("version", ["v1beta3", "v1beta4"])
def test_kubeadm_of_an_adopted_cluster_learns_only_what_runs_and_is_declared(make, context, version):
    declared = {"oidc-ca-file": "/srv/ca.crt", "oidc-issuer-url": "https://other.example", "profiling": "false"}
    cluster = adopted(make(kubeadm={"api_server_args": declared, "extra_volumes": [{"path": "/srv"}]}))
    ((running,),) = (step.resources for step in settings_phase(cluster, context).steps if step.host == "master-1")
    files = {manifest_probe(SERVER): OIDC}
    (patch,) = running.diff(api_with({"apiVersion": f"kubeadm.k8s.io/{version}"}).merged(files)).actions
    (written,) = parse_documents(json.loads(patch.stdin)["data"]["ClusterConfiguration"])
    assert arguments_in(written["apiServer"]) == {"oidc-ca-file": ("/srv/ca.crt",)}
    assert isinstance(written["apiServer"]["extraArgs"], dict) is (version == "v1beta3")
    assert [volume["hostPath"] for volume in written["apiServer"]["extraVolumes"]] == ["/srv"]
    assert running.diff(api_with(written).merged(files)) is None


def test_a_mounted_file_is_demanded_only_of_masters_that_will_not_get_it(make):
    cluster = make(kubeadm={"extra_volumes": [{"path": "/srv"}]})
    runs, lacks = {manifest_probe(SERVER): manifest(SERVER)}, {Stat("/srv"): ABSENT}
    has = {Stat("/srv"): StatFact("directory", 0o700, "root", "root", 1)}
    facts = {"master-1": runs | has, "master-2": runs | lacks, "master-3": lacks}
    for name, known in facts.items():
        asked = probes(cluster, cluster.host_named(name))
        known |= {one: CommandFact(0, "prepared yes") for one in asked if getattr(one, "id", "") == "preflight"}
    (finding,) = judge(cluster, {name: Facts(known) for name, known in facts.items()})
    assert finding.host == "master-2"
    assert "ssh master-1 sudo tar -C / -chf - /srv | ssh master-2" in finding.remedy
