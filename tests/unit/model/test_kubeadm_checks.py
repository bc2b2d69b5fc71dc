"""Settings with which kubeadm, the control plane or a kubelet would not start."""

from __future__ import annotations

import json
import tomllib
from importlib.resources import files
from pathlib import Path
from typing import Any

import pytest

from mlops_infra.model.checks.flags import check_flags
from mlops_infra.model.checks.gates import check_gates
from mlops_infra.model.load import load_text
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.model.releases.data import releases
from mlops_infra.phases.kubeadm.defaults import default_flags
from reference_platform import pinned, reference_cluster

HOSTS = {"masters": [{"name": "m1", "address": "10.0.0.1"}]}
POLICY = {"audit-policy-file": "/etc/kubernetes/audit/policy.yaml"}
LOG = {"audit-log-path": "/srv/audit/api.log"}


def said(**sections: Any) -> list[str]:
    text = json.dumps(pinned({"name": "demo", "ssh": {"user": "a"}, "hosts": HOSTS, **sections}), indent=1)
    try:
        load_text(text, Path("cluster.yaml"))
    except ConfigProblems as error:
        return [str(problem) for problem in error.problems]
    return []


@pytest.mark.parametrize(
    ("kubeadm", "message"),
    [
        ({"feature_gates": {"IPv6DualStack": True}}, "kubeadm 1.31 has no feature gate `IPv6DualStack`"),
        ({"cert_sans": ["*.*.example.org"]}, "`*.*.example.org` is neither an IP address nor a DNS name"),
        ({"api_server_args": POLICY}, "add `{path: /etc/kubernetes/audit/policy.yaml}` to `kubeadm.extra_volumes`"),
        ({"api_server_args": {"tls-sni-cert-key": "/etc/ssl/certs/a,/srv/a.key:a.example"}}, "names /srv/a.key"),
        ({"scheduler_args": {"config": "/etc/kubernetes/pki/s.yaml"}}, "names /etc/kubernetes/pki/s.yaml"),
        ({"etcd_args": {"wal-dir": "/srv/wal"}}, "use a path below /etc/kubernetes/pki/etcd or /var/lib/etcd"),
        ({"extra_volumes": [{"path": "/etc/ssl/certs/"}]}, "/etc/ssl/certs is already mounted"),
        ({"api_server_args": {"service-node-port-range": "20000-22767"}}, "does not contain 32624 (`lb.ingress.http_n"),
        ({"api_server_args": {"service-node-port-range": "30000+1000"}}, "(for instance 30000-32767)"),
        ({"api_server_args": {"service-node-port-range": "many"}}, "`many` is not a range of ports"),
        ({"api_server_args": {"advertise-address": "10.0.0.1"}}, "each master has its own"),
        ({"api_server_args": {"authorization-mode": "RBAC"}}, "need the modes Node and RBAC"),
        ({"api_server_args": {"enable-admission-plugins": "NodeRestriction,PodSecurityPolicy"}}, "PodSecurityPolicy"),
        ({"controller_manager_args": {"cluster-cidr": "10.9.0.0/16"}}, "it is `network.pod_cidr`"),
    ],
)
def test_a_setting_that_stops_the_control_plane_is_an_error(kubeadm: dict[str, Any], message: str) -> None:
    found = said(kubeadm=kubeadm)
    assert message in "\n".join(found)
    assert all(not line.startswith("cluster.yaml: ") for line in found), "each error has its line"


@pytest.mark.parametrize(
    "kubeadm",
    [
        {"cert_sans": ["*.example.org", "API.example.org", "10.0.0.9"]},
        {"api_server_args": POLICY | LOG | {"audit-log-maxage": 30}, "extra_volumes": [
            {"path": "/etc/kubernetes/audit"}, {"path": "/srv/audit", "writable": True}
        ]},
        {"api_server_args": {"audit-log-path": "-", "etcd-prefix": "/registry", "oidc-ca-file": "/etc/ssl/certs/a"}},
        {"api_server_args": {"service-node-port-range": "80-60000"}},
        {"etcd_args": {"wal-dir": "/var/lib/etcd/wal", "quota-backend-bytes": "8589934592"}},
    ],
)  # fmt: skip
def test_settings_that_work_are_accepted(kubeadm: dict[str, Any]) -> None:
    assert said(kubeadm=kubeadm) == []


@pytest.mark.parametrize(
    ("kubernetes", "sections", "message"),
    [
        ("1.31.4", {"kubeadm": {"api_server_args": {"audit-log-max-age": 1}}}, "did you mean `audit-log-maxage`?"),
        ("1.31.4", {"kubeadm": {"api_server_args": {"insecure-port": 0}}}, "kube-apiserver of Kubernetes 1.31 has no"),
        ("1.31.4", {"kubeadm": {"scheduler_args": {"policy-config-file": "a"}}}, "no flag `policy-config-file`"),
        ("1.37.3", {"kubeadm": {"etcd_args": {"experimental-corrupt-check-time": "1h"}}}, "mean `corrupt-check-time`?"),
        ("1.31.4", {"kubeadm": {"etcd_args": {"quota_backend_bytes": 1}}}, "did you mean `quota-backend-bytes`?"),
        ("1.35.0", {"kubelet": {"extra_args": {"pod-infra-container-image": "a"}}}, "(remove it)"),
    ],
)
def test_flags_that_a_component_does_not_have_are_errors(
    kubernetes: str, sections: dict[str, Any], message: str
) -> None:
    (found,) = said(versions={"kubernetes": kubernetes}, **sections)
    assert message in found


@pytest.mark.parametrize("volumes", [[], [{"path": "/srv/audit"}]])
def test_an_audit_log_that_stays_in_the_pod_is_a_warning(volumes):
    kubeadm = {"api_server_args": LOG, "extra_volumes": volumes}
    text = json.dumps({"name": "demo", "ssh": {"user": "a"}, "hosts": HOSTS, "kubeadm": kubeadm})
    warnings = load_text(text, Path("cluster.yaml")).warnings
    assert "add `{path: /srv/audit, writable: true}` to `kubeadm.extra_volumes`" in {one.hint for one in warnings}


def test_a_deprecated_flag_that_help_hides_is_accepted_until_it_is_removed():
    kubeadm = {"api_server_args": {"cloud-provider": "external"}}
    assert not said(kubeadm=kubeadm)
    assert "has no flag `cloud-provider`" in said(kubeadm=kubeadm, versions={"kubernetes": "1.34.3"})[0]


def test_flags_that_a_component_has_are_accepted() -> None:
    base = {"name": "demo", "ssh": {"user": "a"}, "hosts": HOSTS}
    places = {
        "kube-apiserver": "api_server_args",
        "kube-controller-manager": "controller_manager_args",
        "kube-scheduler": "scheduler_args",
        "etcd": "etcd_args",
    }
    of_kubeadm = {
        place: dict.fromkeys(default_flags(reference_cluster(base), component), "")
        for component, place in places.items()
    }
    kubelet = {"extra_args": {"pod_infra-container-image": "a"}}
    cluster = reference_cluster(base | {"kubeadm": of_kubeadm, "kubelet": kubelet})
    assert [finding.message for finding in check_flags(cluster)] == []


@pytest.mark.parametrize(
    ("version", "sections", "message"),
    [
        ("1.33.13", {"kubelet": {"config": {"featureGates": {"AppArmor": True}}}}, "has no feature gate `AppArmor`"),
        ("1.33.13", {"kubeadm": {"kube_proxy": {"featureGates": {"AppArmor": True}}}}, "kube_proxy.featureGates`"),
        ("1.33.13", {"kubeadm": {"scheduler_args": {"feature-gates": "kube:AppArmor=true"}}}, "`AppArmor`"),
        ("1.33.13", {"kubelet": {"extra_args": {"feature-gates": "A=1, SidecarContainers=0"}}}, "Containers` off"),
        ("1.33.13", {"kubelet": {"extra_args": {"feature-gates": "SidecarContainers=True,"}}}, ""),
        ("1.32.13", {"kubelet": {"config": {"featureGates": {"AppArmor": True, "SidecarContainers": False}}}}, ""),
        ("1.34.3", {"kubeadm": {"scheduler_args": {"emulated-version": "1.33", "feature-gates": "NodeSwap=0"}}}, ""),
        ("1.33.13", {"kubeadm": {"etcd_args": {"feature-gates": "AppArmor=true"}}}, ""),
    ],
)
def test_removed_and_locked_gates_of_kubernetes_are_errors(
    version: str, sections: dict[str, Any], message: str
) -> None:
    found = said(versions={"kubernetes": version}, **sections)
    assert [message in one for one in found] == ([True] if message else [])


@pytest.mark.parametrize(("gate", "is_known"), [("EphemeralContainers", False), ("NodeSwap", True), ("AllBeta", True)])
def test_an_unknown_gate_is_a_warning(gate: str, is_known: bool) -> None:
    kubeadm = {"api_server_args": {"feature-gates": f"{gate}=true"}}
    cluster = reference_cluster({"name": "demo", "ssh": {"user": "a"}, "hosts": HOSTS, "kubeadm": kubeadm})
    assert [finding.warning for finding in check_gates(cluster)] == ([] if is_known else [True])


def test_flags_with_which_no_kubelet_starts_are_errors() -> None:
    flags = {"container-runtime": "remote", "node-labels": "node-role.kubernetes.io/worker="}
    assert len(said(kubelet={"extra_args": flags})) == 2
    assert said(kubelet={"extra_args": {"node-labels": "example.com/rack=a", "cloud-provider": "external"}}) == []


@pytest.mark.parametrize(
    ("sections", "message"),
    [
        ({"kubelet": {"config": {"maxPod": 200}}}, "has no field `maxPod` (did you mean `maxPods`?)"),
        ({"kubelet": {"config": {"maxPods": "200"}}}, "`kubelet.config.maxPods` must be a whole number"),
        ({"kubelet": {"config": {"maxPods": 20.5}}}, "`kubelet.config.maxPods` must be a whole number"),
        ({"kubelet": {"config": {"shutdownGracePeriod": 30}}}, "must be a time such as 30s"),
        ({"kubelet": {"config": {"shutdownGracePeriod": "30"}}}, "must be a time such as 30s"),
        (
            {"kubelet": {"config": {"systemReserved": {"cpu": 1}}}},
            "systemReserved.cpu` must be text (put it in quotes)",
        ),
        ({"kubelet": {"config": {"featureGates": {"A": "true"}}}}, "featureGates.A` must be `true` or `false`"),
        ({"kubelet": {"config": {"clusterDNS": [10]}}}, "`kubelet.config.clusterDNS[0]` must be text"),
        ({"kubelet": {"config": {"cpuManagerPolicy": "Static"}}}, "cannot be `Static` (allowed: `none` or `static`)"),
        ({"kubeadm": {"kube_proxy": {"mode": "IPVS"}}}, "allowed: `iptables` or `ipvs` or `nftables`"),
        ({"kubelet": {"config": {"singleProcessOOMKill": True}}}, "it exists since 1.32"),
        ({"kubeadm": {"kube_proxy": {"ipvs": {"strictArp": True}}}}, "did you mean `strictARP`?"),
        ({"kubeadm": {"kube_proxy": {"ipvs": True}}}, "`kubeadm.kube_proxy.ipvs` must be a mapping"),
    ],
)
def test_fields_that_kubeadm_does_not_know_are_errors(sections: dict[str, Any], message: str) -> None:
    (found,) = said(**sections)
    assert message in found


def test_fields_of_the_components_are_accepted() -> None:
    kubelet = {
        "maxPods": 200,
        "evictionHard": {"memory.available": "5%"},
        "authentication": {"anonymous": {"enabled": False}},
        "systemReserved": {"cpu": "1", "memory": None},
        "syncFrequency": "1m30.5s",
        "topologyManagerPolicy": "single-numa-node",
        "memoryThrottlingFactor": 0.9,
    }
    proxy = {"mode": "", "ipvs": {"strictARP": True, "syncPeriod": "0"}}
    assert said(kubelet={"config": kubelet}, kubeadm={"kube_proxy": proxy}) == []


def test_every_supported_release_has_its_lists_of_gates() -> None:
    supported = [minor for minor in releases().kubernetes if minor >= releases().oldest_kubernetes]
    assert list(releases().kubeadm_gates) == supported
    of_kubernetes = tomllib.loads((files("mlops_infra.model.checks") / "feature_gates.toml").read_text())
    assert list(of_kubernetes["locked"]) == supported


@pytest.mark.parametrize(
    ("sections", "message"),
    [
        (
            {"control_plane_endpoint": "api.example.com:6443"},
            "write `api.example.com` (the port belongs in `lb.api_port`",
        ),
        ({"control_plane_endpoint": "https://10.0.0.1/"}, "write `10.0.0.1`"),
        ({"control_plane_endpoint": "m1", "lb": {"external": "m1"}}, "`m1` is the host m1, not a load balancer"),
        ({"control_plane_endpoint": "api.localhost"}, "`api.localhost` is another machine on each host"),
        ({"network": {"pod_cidr": "10.9.0.0/16,fd00:9::/56"}}, "dual-stack is not supported"),
    ],
)
def test_a_message_names_the_value_to_correct(sections: dict[str, Any], message: str) -> None:
    (found,) = said(**sections)
    assert message in found


def test_a_wrong_external_load_balancer_is_one_problem() -> None:
    masters = [{"name": f"m{n}", "address": f"10.0.0.{n}"} for n in (1, 2, 3)]
    (found,) = said(hosts={"masters": masters}, lb={"external": "lb_1"})
    assert "`lb_1` is neither an IP address nor a DNS name" in found
