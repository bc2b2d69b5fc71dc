"""What kubeadm wrote once follows cluster.yaml: on nodes that are there, and for those that come later."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from mlops_infra.core import ABSENT, API, ApiObject, Change, Facts, PutFile, ReadText, Shell, StatFact
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.declared import DECLARED, declared_file
from mlops_infra.phases.host.running_node import JOINED, OnRunningNode
from mlops_infra.phases.host.runtime import runtime_phase
from mlops_infra.phases.kubeadm.config import (
    cluster_configuration,
    init_yaml,
    kube_proxy_configuration,
    kubelet_configuration,
)
from mlops_infra.phases.kubeadm.defaults import default_flags
from mlops_infra.phases.kubeadm.node_settings import StaticPod, node_settings
from mlops_infra.phases.kubeadm.shared_settings import SharedSettings, settings_phase
from mlops_infra.render import parse_documents, to_yaml
from mlops_infra.resources import ApiObjects

MANIFEST = """\
apiVersion: v1
kind: Pod
metadata:
  name: kube-apiserver
spec:
  containers:
  - command:
    - kube-apiserver
    - --advertise-address=10.110.190.22
    - --goaway-chance=0
    image: registry.k8s.io/kube-apiserver:v1.31.4
    volumeMounts:
    - mountPath: /etc/ssl/certs
      name: ca-certs
      readOnly: true
  hostNetwork: true
  volumes:
  - hostPath:
      path: /etc/ssl/certs
      type: DirectoryOrCreate
    name: ca-certs
status: {}
"""


def record(cluster: Cluster, context: PhaseContext) -> ApiObjects:
    """What `up` notes of its settings in the cluster."""
    (step,) = settings_phase(cluster, context).steps
    (found,) = (r for r in step.resources if isinstance(r, ApiObjects))
    return found


def shared(cluster: Cluster, context: PhaseContext, made: Cluster, **changes: Any) -> dict[str, Change]:
    """What `up` changes in the ConfigMaps of a cluster that it created for `made`."""
    kubeadm = cluster_configuration(made) | {"imageRepository": "registry.k8s.io"}
    documents = {
        "kubeadm-config": ("ClusterConfiguration", kubeadm),
        "kubelet-config": ("kubelet", kubelet_configuration(made) | {"clusterDNS": ["10.96.0.10"]}),
        "kube-proxy": ("config.conf", kube_proxy_configuration(made) | {"mode": ""}),
    }
    facts = Facts(
        {
            ApiObject("v1", "ConfigMap", name, "kube-system"): {"data": {key: to_yaml(said | changes.get(name, {}))}}
            for name, (key, said) in documents.items()
        }
        | {
            ApiObject("v1", "ConfigMap", m["metadata"]["name"], "kube-system"): m
            for m in record(made, context).manifests
        }
    )
    (step,) = settings_phase(cluster, context).steps
    assert step.host == API
    settings = (r for r in step.resources if isinstance(r, SharedSettings))
    return {r.id.removeprefix("settings:"): c for r in settings if (c := r.diff(facts)) is not None}


def written(change: Change) -> dict[str, Any]:
    """The document that a change of a ConfigMap writes."""
    (patch,) = change.actions
    assert isinstance(patch, Shell)
    ((_, text),) = json.loads(patch.stdin)["data"].items()
    return parse_documents(text)[0]


def node(cluster: Cluster, host: str, before: Cluster | None = None, **files: str) -> dict[str, Change]:
    """What `up` changes on a node with these files, by id. `before`: what it made the node for."""
    noted = declared_file(*node_settings(before, before.host_named(host))).data.decode() if before else ABSENT
    paths = {"kubelet": "/var/lib/kubelet/config.yaml", "api": "/etc/kubernetes/manifests/kube-apiserver.yaml"}
    facts = Facts(
        {
            DECLARED: noted,
            JOINED: StatFact("file", 0o600, "root", "root", 1),
            **{ReadText(paths[n]): text for n, text in files.items()},
        }
    )
    resources = node_settings(cluster, cluster.host_named(host))
    return {r.id: c for r in resources if (c := r.diff(facts)) is not None}


def content(change: Change) -> str:
    (put,) = change.actions
    assert isinstance(put, PutFile)
    return put.content.decode()


def test_a_cluster_as_kubeadm_made_it_is_right(make: Callable[..., Cluster], context: PhaseContext) -> None:
    assert shared(make(), context, make()) == {}
    created = {d["kind"]: d for d in parse_documents(init_yaml(make(), make().hosts.masters[0]))}
    new = {"kubeadm-config": created["ClusterConfiguration"]}
    assert shared(make(), context, make(), **new) == {}, "its admission plugins are for new clusters only"
    one, other = (make(kubelet={"config": {"imageMinimumGCAge": age}}) for age in ("60s", "1m0s"))
    assert shared(one, context, other) == {}, "two spellings of one duration"


def test_a_configmap_that_cannot_be_read_is_left_alone(cluster: Cluster, context: PhaseContext) -> None:
    (step,) = settings_phase(cluster, context).steps
    assert [r.diff(Facts()) for r in step.resources] == [None] * 4


@pytest.mark.parametrize(
    ("parts", "name", "shown"),
    [
        (
            {"kubeadm": {"api_server_args": {"goaway-chance": "0.001"}}},
            "kubeadm-config",
            "(none) → 0.001",
        ),
        ({"kubeadm": {"cert_sans": ["api.example.org"]}}, "kubeadm-config", "api.example.org"),
        ({"kubelet": {"config": {"evictionHard": {"memory.available": "1Gi"}}}}, "kubelet-config", "(none) → 1Gi"),
        ({"kubeadm": {"kube_proxy": {"mode": "nftables"}}}, "kube-proxy", "mode:  → nftables"),
    ],
)
def test_new_nodes_get_a_changed_setting(
    make: Callable[..., Cluster], context: PhaseContext, parts: dict[str, Any], name: str, shown: str
) -> None:
    wanted = make(**parts)
    (changed,) = shared(wanted, context, make()).items()
    assert changed[0] == name
    assert shown in changed[1].diff
    assert shared(wanted, context, make(), **{name: written(changed[1])}) == {}


def test_settings_that_only_the_cluster_has_stay(make: Callable[..., Cluster], context: PhaseContext) -> None:
    there = cluster_configuration(make())
    there["apiServer"] |= {
        "certSANs": [*there["apiServer"]["certSANs"], "own"],
        "extraArgs": [{"name": "v", "value": "2"}, {"name": "goaway-chance", "value": "0"}],
    }
    wanted = make(kubeadm={"cert_sans": ["api.example.org"], "api_server_args": {"goaway-chance": "0.001"}})
    new = written(shared(wanted, context, make(), **{"kubeadm-config": there})["kubeadm-config"])
    assert {"own", "api.example.org"} < set(new["apiServer"]["certSANs"])
    assert new["apiServer"]["extraArgs"] == [{"name": "v", "value": "2"}, {"name": "goaway-chance", "value": "0.001"}]
    assert new["networking"] == there["networking"]


def test_a_running_kubelet_gets_a_changed_setting(make: Callable[..., Cluster]) -> None:
    text = to_yaml(kubelet_configuration(make()) | {"maxPods": 110, "clusterDNS": ["10.96.0.10"]})
    assert node(make(), "worker-1", kubelet=text) == {}
    wanted = make(kubelet={"config": {"maxPods": 50}})
    change = node(wanted, "worker-1", kubelet=text)["kubelet-settings"]
    assert change.diff == "maxPods: 110 → 50"
    assert [h.id for h in change.notifies] == ["restart:kubelet.service"]
    assert "clusterDNS:" in content(change)
    assert node(wanted, "worker-1", kubelet=content(change)) == {}


def test_a_running_api_server_gets_changed_flags_and_files(make: Callable[..., Cluster]) -> None:
    wanted = make(
        kubeadm={
            "api_server_args": {"goaway-chance": "0.001", "audit-policy-file": "/etc/kubernetes/audit/policy.yaml"},
            "extra_volumes": [{"path": "/etc/kubernetes/audit"}],
        }
    )
    change = node(wanted, "master-1", api=MANIFEST)["static-pod:kube-apiserver"]
    assert "--goaway-chance: 0 → 0.001" in change.diff
    assert "file: (none) → /etc/kubernetes/audit" in change.diff
    (pod,) = parse_documents(content(change))
    (container,) = pod["spec"]["containers"]
    assert container["command"] == [
        "kube-apiserver",
        "--goaway-chance=0.001",
        "--audit-policy-file=/etc/kubernetes/audit/policy.yaml",
        "--advertise-address=10.110.190.22",
    ]
    assert [m["mountPath"] for m in container["volumeMounts"]] == ["/etc/kubernetes/audit", "/etc/ssl/certs"]
    assert [v["hostPath"]["path"] for v in pod["spec"]["volumes"]] == ["/etc/kubernetes/audit", "/etc/ssl/certs"]
    lines = content(change).splitlines()
    assert [line for line in MANIFEST.splitlines() if line not in lines] == ["    - --goaway-chance=0"]
    assert node(wanted, "master-1", api=content(change)) == {}
    assert "static-pod:kube-apiserver" not in node(make(), "master-1", api=MANIFEST)


def test_what_left_the_file_leaves_a_running_kubelet(make: Callable[..., Cluster]) -> None:
    settings = {"maxPods": 50, "evictionHard": {"memory.available": "1Gi"}, "clusterDNS": ["169.254.20.10"]}
    before = make(kubelet={"config": settings}, host={"swap": "keep"})
    there = kubelet_configuration(before) | {"featureGates": {}, "rotateCertificates": True}
    change = node(make(), "worker-1", before, kubelet=to_yaml(there))["kubelet-settings"]
    assert parse_documents(content(change)) == [
        kubelet_configuration(make()) | {"clusterDNS": ["10.96.0.10"], "featureGates": {}, "rotateCertificates": True}
    ]
    assert "maxPods: 50 → (none)" in change.diff
    assert node(make(), "worker-1", make(), kubelet=content(change)) == {}


def test_what_left_the_file_leaves_a_running_api_server(make: Callable[..., Cluster]) -> None:
    before = make(kubeadm={"api_server_args": {"goaway-chance": "0", "authorization-mode": "Node,RBAC,Webhook"}})
    there = MANIFEST.replace("    image:", "    - --authorization-mode=Node,RBAC,Webhook\n    image:")
    change = node(make(), "master-1", before, api=there)["static-pod:kube-apiserver"]
    assert change.diff == "--authorization-mode: Node,RBAC,Webhook → Node,RBAC\n--goaway-chance: 0 → (none)"
    (pod,) = parse_documents(content(change))
    assert pod["spec"]["containers"][0]["command"] == [
        "kube-apiserver", "--authorization-mode=Node,RBAC", "--advertise-address=10.110.190.22",
    ]  # fmt: skip
    assert node(make(), "master-1", make(), api=content(change)) == {}


def test_what_a_person_has_set_stays(make: Callable[..., Cluster], context: PhaseContext) -> None:
    """Never declared, or changed since."""
    before = make(kubeadm={"api_server_args": {"goaway-chance": "0.5"}}, kubelet={"config": {"maxPods": 50}})
    there = to_yaml(kubelet_configuration(before) | {"maxPods": 60, "podPidsLimit": 9})
    assert node(make(), "master-1", before, kubelet=there, api=MANIFEST) == {}
    own = kubelet_configuration(before) | {"maxPods": 60, "clusterDNS": ["10.96.0.10"]}
    assert "kubelet-config" not in shared(make(), context, before, **{"kubelet-config": own})


def test_what_left_the_file_reaches_no_new_node(make: Callable[..., Cluster], context: PhaseContext) -> None:
    before = make(
        kubeadm={"api_server_args": {"goaway-chance": "0"}, "kube_proxy": {"mode": "nftables"}, "cert_sans": ["a.org"]},
        kubelet={"config": {"maxPods": 50}},
    )
    changes = shared(make(), context, before)
    new = {name: written(change) for name, change in changes.items()}
    assert new["kubeadm-config"] == cluster_configuration(make()) | {"imageRepository": "registry.k8s.io"}
    assert "maxPods" not in new["kubelet-config"]
    assert record(make(), context).manifests == (), "most platforms need no record"
    assert record(make(), context).diff(Facts()) is None


@pytest.mark.tools
def test_kubeadm_sets_the_flags_that_return(make: Callable[..., Cluster], kubeadm: str, tmp_path: Path) -> None:
    cluster = make()
    config = tmp_path / "init.yaml"
    config.write_text(init_yaml(cluster, cluster.hosts.masters[0]))
    for phase in (["control-plane", "all"], ["etcd", "local"]):
        command = [kubeadm, "init", "phase", *phase, "--dry-run", "--config", str(config)]
        subprocess.run(command, env={"KUBEADM_INIT_DRYRUN_DIR": str(tmp_path)}, check=True, capture_output=True)
    declared = {
        r.component: r.declared for r in node_settings(cluster, cluster.hosts.masters[0]) if isinstance(r, StaticPod)
    }
    for component, always in declared.items():
        (manifest,) = tmp_path.rglob(f"{component}.yaml")
        flags = dict(re.findall("- --([^=]+)=(.*)", manifest.read_text()))
        defaults = default_flags(cluster, component)
        for refused in ("advertise-address", "secure-port", "service-cluster-ip-range", "cluster-cidr"):
            flags.pop(refused, None)
        assert flags.keys() - always.keys() <= defaults.keys()
        new = {"enable-admission-plugins": "NodeRestriction"}  # `up` gives new clusters another value
        assert {n: v for n, v in (flags | new).items() if defaults.get(n)} == {n: v for n, v in defaults.items() if v}


def test_these_changes_are_rolled_out_like_others_that_restart_a_node(cluster: Cluster, context: PhaseContext) -> None:
    (step,) = (s for s in runtime_phase(cluster, context).steps if s.host == "master-1")
    proved = {r.id for r in step.resources if isinstance(r, OnRunningNode)}
    assert {r.id for r in node_settings(cluster, cluster.hosts.masters[0])} < proved
