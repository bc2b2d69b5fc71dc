import subprocess
from collections.abc import Callable
from datetime import date
from pathlib import Path
from typing import Any

import pytest

from mlops_infra.core import Secret
from mlops_infra.model.checks.cluster import check
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations.kubeadm import Joiner, kubeadm_join
from mlops_infra.phases.kubeadm.config import (
    api_server,
    cluster_configuration,
    init_yaml,
    join_document,
    kube_proxy_configuration,
    kubelet_configuration,
)
from mlops_infra.render import parse_documents

MINTED = {
    "token": Secret("abcdef.0123456789abcdef"),
    "ca": Secret("Q0E="),
    "certificate_key": Secret("a" * 64),
    "member": Secret("none"),
}


def documents(cluster: Cluster) -> dict[str, Any]:
    return {d["kind"]: d for d in parse_documents(init_yaml(cluster, cluster.hosts.masters[0]))}


def validated(kubeadm: str, text: bytes, tmp_path: Path) -> None:
    path = tmp_path / "config.yaml"
    path.write_bytes(text)
    command = [kubeadm, "config", "validate", "--config", str(path)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "unknown field" not in done.stderr


def test_the_audit_log_is_mounted_and_its_limits_can_be_changed(make: Callable[..., Cluster]) -> None:
    cluster = make(security={"audit": True}, kubeadm={"api_server_args": {"audit-log-maxage": "90"}})
    server = documents(cluster)["ClusterConfiguration"]["apiServer"]
    arguments = {one["name"]: one["value"] for one in server["extraArgs"]}
    assert arguments["audit-log-maxage"] == "90"
    mounted = {one["mountPath"] for one in server["extraVolumes"]}
    assert mounted == {arguments["audit-policy-file"], str(Path(arguments["audit-log-path"]).parent)}


@pytest.mark.parametrize(
    "parts",
    [
        {},
        {"security": {"expose_metrics": False, "audit": True}},
        {"hosts": {"masters": [{"name": "m1", "address": "10.0.0.2"}]}, "lb": {"external": "lb.example.com"}},
        {
            "kubelet": {"config": {"evictionHard": {"nodefs.available": "0%"}}, "extra_args": {"v": "2"}},
            "kubeadm": {
                "cert_sans": ["API.example.org", "*.example.net"],
                "feature_gates": {"EtcdLearnerMode": True},
                "api_server_args": {"audit-policy-file": "/etc/kubernetes/audit.yaml", "audit-log-path": "/srv/a/log"},
                "extra_volumes": [{"path": "/etc/kubernetes/audit.yaml"}, {"path": "/srv/a", "writable": True}],
                "kube_proxy": {"conntrack": {"maxPerCore": 0}},
            },
        },
    ],
    ids=["plain", "closed", "external", "extended"],
)
@pytest.mark.tools
def test_kubeadm_accepts_the_configuration(
    make: Callable[..., Cluster], kubeadm: str, tmp_path: Path, parts: dict[str, Any]
) -> None:
    cluster = make(**parts)
    assert not [finding for finding in check(cluster, {}, today=date.today()) if not finding.warning]
    validated(kubeadm, init_yaml(cluster, cluster.hosts.masters[0]).encode(), tmp_path)


@pytest.mark.parametrize(("name", "role"), [("master-2", "master"), ("worker-1", "worker")])
@pytest.mark.tools
def test_kubeadm_accepts_a_join(cluster: Cluster, kubeadm: str, tmp_path: Path, name: str, role: Any) -> None:
    host = cluster.host_named(name)
    joiner = Joiner(name, host.node_address, role, api_server(cluster), join_document(cluster, host))
    join, discovery = kubeadm_join(joiner, seed="master-1", kubernetes="1.31.4").script(MINTED).files
    there = tmp_path / "discovery.yaml"
    there.write_bytes(discovery.content)
    validated(kubeadm, join.content.replace(discovery.path.encode(), str(there).encode()), tmp_path)


def test_join_secrets_are_in_a_private_file_and_in_no_script(cluster: Cluster) -> None:
    host = cluster.host_named("master-2")
    operation = kubeadm_join(
        Joiner("master-2", host.node_address, "master", api_server(cluster), join_document(cluster, host)),
        seed="master-1",
        kubernetes="1.31.4",
    )
    script = operation.script(MINTED)
    join, discovery = script.files
    for file in script.files:
        assert file.mode == 0o600
        assert file.sensitive
        assert file.path.startswith("/run/")
    assert b"abcdef.0123456789abcdef" in join.content
    (document,) = parse_documents(join.content.decode())
    assert document["discovery"]["file"] == {"kubeConfigPath": discovery.path}
    (kubeconfig,) = parse_documents(discovery.content.decode())
    assert kubeconfig["clusters"] == [
        {"name": "", "cluster": {"server": "https://api.site.internal:6443", "certificate-authority-data": "Q0E="}}
    ]
    for secret in ("token", "ca", "certificate_key"):
        assert MINTED[secret].reveal() not in script.text
    assert 'rm -f "$config"' in script.text


def test_metrics_listen_on_all_addresses_or_on_localhost(make: Callable[..., Cluster]) -> None:
    for exposed, address in ((True, "0.0.0.0"), (False, "127.0.0.1")):
        found = documents(make(security={"expose_metrics": exposed}))
        cluster = found["ClusterConfiguration"]
        assert cluster["controllerManager"]["extraArgs"] == [{"name": "bind-address", "value": address}]
        assert cluster["scheduler"]["extraArgs"] == [{"name": "bind-address", "value": address}]
        assert cluster["etcd"]["local"]["extraArgs"] == [
            {"name": "listen-metrics-urls", "value": f"http://{address}:2381"}
        ]
        assert found["KubeProxyConfiguration"]["metricsBindAddress"] == f"{address}:10249"


def test_the_certificate_is_valid_for_every_address_of_the_api(make: Callable[..., Cluster]) -> None:
    names = cluster_configuration(make(kubeadm={"cert_sans": ["api.example.org"]}))["apiServer"]["certSANs"]
    assert names == ["api.site.internal", "10.0.0.1", "10.0.0.11", "10.0.0.12", "10.0.0.13", "api.example.org"]


@pytest.mark.parametrize(
    ("version", "gates"),
    [
        ("1.31.4", {"ControlPlaneKubeletLocalMode": True}),
        ("1.32.1", {"ControlPlaneKubeletLocalMode": True}),
        ("1.33.0", None),
    ],
)
def test_the_feature_gate_is_set_where_kubeadm_has_it_off(
    make: Callable[..., Cluster], version: str, gates: dict[str, bool] | None
) -> None:
    assert cluster_configuration(make(versions={"kubernetes": version})).get("featureGates") == gates


@pytest.mark.parametrize(
    ("given", "enabled"),
    [
        ({}, "NodeRestriction,DenyServiceExternalIPs"),
        ({"enable-admission-plugins": "NodeRestriction"}, "NodeRestriction"),
        ({"disable-admission-plugins": "DenyServiceExternalIPs"}, None),
    ],
)
def test_a_new_cluster_denies_external_ips_unless_the_file_says_otherwise(
    make: Callable[..., Cluster], given: dict[str, str], enabled: str | None
) -> None:
    server = documents(make(kubeadm={"api_server_args": given}))["ClusterConfiguration"]["apiServer"]
    arguments = {one["name"]: one["value"] for one in server.get("extraArgs", [])}
    assert arguments.get("enable-admission-plugins") == enabled


def test_the_users_kubelet_settings_override_ours(make: Callable[..., Cluster]) -> None:
    found = kubelet_configuration(make(kubelet={"config": {"serverTLSBootstrap": False, "maxPods": 50}}))
    assert found["serverTLSBootstrap"] is False
    assert found["maxPods"] == 50
    assert found["cgroupDriver"] == "systemd"


@pytest.mark.parametrize(
    ("kube_proxy", "metallb", "ipvs"),
    [
        ({"mode": "ipvs"}, {}, {"strictARP": True}),
        ({"mode": "ipvs", "ipvs": {"scheduler": "lc"}}, {}, {"strictARP": True, "scheduler": "lc"}),
        ({"mode": "ipvs", "ipvs": {"strictARP": False}}, {}, {"strictARP": False}),
        ({"mode": "ipvs"}, {"enabled": False}, None),
        ({}, {}, None),
    ],
)
def test_with_ipvs_only_metallb_answers_arp_requests_for_services(
    make: Callable[..., Cluster], kube_proxy: dict[str, Any], metallb: dict[str, Any], ipvs: dict[str, Any] | None
) -> None:
    assert kube_proxy_configuration(make(kubeadm={"kube_proxy": kube_proxy}, metallb=metallb)).get("ipvs") == ipvs


def test_the_kubelet_accepts_swap_that_is_kept(make: Callable[..., Cluster]) -> None:
    assert kubelet_configuration(make(host={"swap": "keep"}))["failSwapOn"] is False
    assert "failSwapOn" not in kubelet_configuration(make())


def test_the_nodes_name_and_address_are_those_of_the_file(make: Callable[..., Cluster]) -> None:
    cluster = make(
        hosts={
            "lb": [{"name": "lb", "address": "10.0.0.1"}],
            "masters": [{"name": "m", "address": "192.0.2.1", "internal_address": "10.0.0.2"}],
        }
    )
    init = documents(cluster)["InitConfiguration"]
    assert init["nodeRegistration"]["name"] == "m"
    assert init["localAPIEndpoint"]["advertiseAddress"] == "10.0.0.2"
    assert init["nodeRegistration"]["kubeletExtraArgs"] == [
        {"name": "hostname-override", "value": "m"},
        {"name": "node-ip", "value": "10.0.0.2"},
        {"name": "config-dir", "value": "/etc/mlops-infra/kubelet"},
    ]


@pytest.mark.parametrize(
    ("taints", "expected"),
    [
        (None, [{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}]),
        ([], []),
        ([{"key": "k", "value": "v", "effect": "NoExecute"}], [{"key": "k", "value": "v", "effect": "NoExecute"}]),
    ],
)
def test_a_master_has_the_taints_of_its_role_unless_the_file_has_others(
    make: Callable[..., Cluster], taints: Any, expected: Any
) -> None:
    masters = [{"name": f"m{n}", "address": f"10.0.0.{n}", "taints": taints} for n in (2, 3, 4)]
    cluster = make(hosts={"masters": masters})
    assert documents(cluster)["InitConfiguration"]["nodeRegistration"]["taints"] == expected


def test_kubernetes_1_37_gets_another_etcd_than_kubeadms(make: Callable[..., Cluster]) -> None:
    before, after = (
        cluster_configuration(make(versions={"kubernetes": version}))["etcd"]["local"]
        for version in ("1.36.8", "1.37.3")
    )
    assert not {"imageRepository", "imageTag"} & set(before)
    assert (after["imageRepository"], after["imageTag"]) == ("quay.io/coreos", "v3.7.4")
