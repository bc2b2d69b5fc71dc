"""What `doctor` says of manifests that were edited on all masters alike, or are damaged."""

from sick import Platform, flags

from kubeadm_manifests import manifest
from mlops_infra.phases.kubeadm.config import cluster_configuration
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION
from mlops_infra.phases.kubeadm.manifests import manifest_probe
from mlops_infra.render import to_yaml

SERVER = manifest_probe("kube-apiserver")


def test_a_flag_that_kubeadm_does_not_know_is_reported_with_its_line():
    platform = Platform()
    text = to_yaml(cluster_configuration(platform.cluster))
    platform.api[CLUSTER_CONFIGURATION] = {"data": {"ClusterConfiguration": text}}
    for host in platform.cluster.hosts.masters:
        platform.facts[host.name][SERVER] = manifest("kube-apiserver", "oidc-client-id=k8s")
    (found,) = platform.findings
    assert found.check == "cp.flags"
    assert 'kubeadm: {"api_server_args": {"oidc-client-id": "k8s"}}' in found.finding.evidence


def test_an_empty_manifest_is_reported():
    platform = Platform()
    platform.facts[platform.cluster.hosts.masters[1].name][SERVER] = ""
    (found,) = platform.findings
    assert (found.check, found.finding.remedy) == ("cp.manifest", "mlops-infra up")


def test_the_only_master_with_a_key_is_not_told_to_drop_it():
    platform = Platform()
    platform.of_master("m2", "flag", *flags("m2", encryption_provider_config="/srv/enc.yaml"))
    (found,) = platform.findings
    assert found.finding.remedy == "mlops-infra plan"
