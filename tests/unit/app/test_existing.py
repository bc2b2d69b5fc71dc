"""A cluster.yaml from a cluster that somebody else built."""

from __future__ import annotations

import copy
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from kubeadm_manifests import manifest
from mlops_infra.addons.metallb.state import POOLS
from mlops_infra.app.init.existing import read
from mlops_infra.app.init.existing.convert import convert
from mlops_infra.app.init.existing.haproxy import Entrance, entrances
from mlops_infra.app.init.existing.login import Login
from mlops_infra.app.init.existing.read import (
    CLASSES,
    INGRESS,
    METRICS,
    MONITORING,
    SERVICE,
    WORKLOADS,
    Existing,
    read_cluster,
)
from mlops_infra.app.init.new_config import compose
from mlops_infra.core import ABSENT, Command, CommandFact, Facts, Unknown, Unreadable
from mlops_infra.engine.connect import Master
from mlops_infra.engine.observation import ADMIN_KUBECONFIG
from mlops_infra.engine.protocol.parse_api import TOO_LARGE
from mlops_infra.errors import InfraError
from mlops_infra.kube.probes import NODES
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.load import load_text
from mlops_infra.model.site import Site
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION, drift
from mlops_infra.phases.kubeadm.manifests import manifest_probe
from mlops_infra.render import render, to_yaml
from mlops_infra.testing.platform import FakePlatform, FakeWire

HAPROXY = """\
global
  maxconn 4000
defaults
  mode tcp
frontend kube
  bind *:6443
  default_backend masters
backend masters
  server a 10.0.0.11:6443 check
  server b 10.0.0.12:6443 check
  server c 10.0.0.13:6443 check
listen web
  bind :80,:8080
  server w 10.0.0.21:30080
frontend secure
  bind 10.0.0.2:443 ssl crt /etc/ssl/own.pem
  default_backend web-tls
backend web-tls
  server w 10.0.0.21:30080
listen postgres
  bind *:5432   # not of the cluster
  server db 10.0.0.50:5432
listen numbers
  bind *:9000
  stats enable
"""
CONFIGURATION: dict[str, Any] = {
    "kind": "ClusterConfiguration",
    "apiVersion": "kubeadm.k8s.io/v1beta3",
    "clusterName": "kubernetes",
    "kubernetesVersion": "v1.31.4",
    "controlPlaneEndpoint": "k8s.example.org:6443",
    "networking": {"podSubnet": "10.42.0.0/16", "serviceSubnet": "10.43.0.0/16", "dnsDomain": "cluster.local"},
    "etcd": {"local": {"dataDir": "/var/lib/etcd"}},
}
KEEPS_OFF = {"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}


def node(name: str, address: str, *, master: bool = False, **labels: str) -> dict[str, Any]:
    own = {"node-role.kubernetes.io/control-plane": ""} if master else {}
    return {
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, **own, **labels}},
        "spec": {"taints": [KEEPS_OFF]} if master else {},
        "status": {
            "addresses": [{"type": "InternalIP", "address": address}, {"type": "Hostname", "address": name}],
            "nodeInfo": {"containerRuntimeVersion": "containerd://1.7.27", "kubeletVersion": "v1.31.4"},
        },
    }


THREE = (
    node("a", "10.0.0.11", master=True),
    node("b", "10.0.0.12", master=True),
    node("c", "10.0.0.13", master=True),
    node("w", "10.0.0.21", rack="r1"),
)


def api(nodes: tuple[dict[str, Any], ...] = THREE, configuration: dict[str, Any] = CONFIGURATION, **more: Any) -> Facts:
    answers = {
        NODES: nodes,
        CLUSTER_CONFIGURATION: {"data": {"ClusterConfiguration": to_yaml(configuration)}},
        INGRESS: more.get("ingress", ()),
        CLASSES: more.get("classes", ()),
        METRICS: more.get("metrics", ABSENT),
        MONITORING: ABSENT,
        POOLS: more.get("pools", ABSENT),
        SERVICE: {"spec": {"clusterIPs": ["10.43.0.1"]}},
        **dict.fromkeys(WORKLOADS, ()),
    }
    images = [{"spec": {"template": {"spec": {"containers": [{"image": image}]}}}} for image in more.get("images", ())]
    return Facts({**answers, WORKLOADS[0]: tuple(images)})


def existing(facts: Facts, **more: Any) -> Existing:
    found = {
        "endpoint": "k8s.example.org:6443",
        "addresses": ("10.0.0.2",),
        "names": ("a", "k8s.example.org", "kubernetes", "kubernetes.default.svc", "old.example.org", "10.43.0.1"),
        "haproxy": HAPROXY,
    }
    return Existing(facts, Master("a", "10.0.0.11"), **{**found, **more})


def written(found: Existing, address: str = "10.0.0.11") -> tuple[Cluster, list[str]]:
    answers, notes = convert(found, Login(address, "ops"))
    return load_text(compose(answers), Path("cluster.yaml")).cluster, [note.message for note in notes]


def test_the_file_describes_the_cluster_and_keeps_what_serves() -> None:
    facts = api()
    cluster, notes = written(existing(facts))
    assert [h.name for h in cluster.all_hosts] == ["a", "b", "c", "w"]
    assert all(h.adopted for h in cluster.nodes)
    assert cluster.hosts.workers[0].labels == {"rack": "r1"}
    assert (cluster.endpoint_name, cluster.lb.external) == ("k8s.example.org", "10.0.0.2")
    assert cluster.network.cni == "none"
    assert (cluster.metallb.enabled, cluster.ingress.controller) == (False, "none")
    assert cluster.kubeadm.cert_sans == ("old.example.org",)
    assert drift(cluster, facts) == ()
    assert [note.split(" has no place")[0] for note in notes] == [
        "port 8080 of HAProxy on 10.0.0.2 (`web`)",
        "port 443 of HAProxy on 10.0.0.2 (`secure`)",
        "port 5432 of HAProxy on 10.0.0.2 (`postgres`)",
    ]
    assert (cluster.lb.ingress.http_node_port, cluster.lb.stats.port) == (30080, 9000)


def test_a_plain_cluster_of_one_master_needs_no_endpoint() -> None:
    bare = {key: value for key, value in CONFIGURATION.items() if key != "controlPlaneEndpoint"}
    bare["networking"] = {"serviceSubnet": "10.96.0.0/12", "dnsDomain": "cluster.local"}
    facts = api((node("one", "192.168.1.5", master=True), node("two", "192.168.1.6")), bare)
    cluster, notes = written(
        existing(facts, endpoint="192.168.1.5:6443", addresses=("192.168.1.5",), haproxy=None), "192.168.1.5"
    )
    assert cluster.endpoint_address == "192.168.1.5"
    assert drift(cluster, facts) == ()
    assert notes == ["kubeadm does not know the pod network"]


def test_masters_keep_their_taints_where_there_are_no_workers() -> None:
    nodes = copy.deepcopy(THREE[:3])
    del nodes[0]["spec"]["taints"]
    cluster, _ = written(existing(api(nodes)))
    assert [cluster.runs_pods(host) for host in cluster.hosts.masters] == [True, False, False]


def test_addons_of_others_are_not_installed_again() -> None:
    def klass(name: str, default: str = "false") -> dict[str, Any]:
        return {"metadata": {"name": name, "annotations": {"storageclass.kubernetes.io/is-default-class": default}}}

    cluster, _ = written(existing(api(classes=(klass("slow"), klass("ceph", "true")), metrics={"kind": "APIService"})))
    assert (cluster.storage.class_name, cluster.metrics.enabled, cluster.monitoring.enabled) == ("ceph", False, True)
    cluster, _ = written(existing(api(classes=(klass("local-path"),), images=("quay.io/prometheus/prometheus:v3",))))
    assert not cluster.storage.is_ours, "a class of somebody else with the name of ours"
    assert not cluster.monitoring.enabled
    cluster, _ = written(existing(api().merged({WORKLOADS[0]: TOO_LARGE})))
    assert not cluster.monitoring.enabled, "a list that was not read may have a Prometheus"


@pytest.mark.parametrize(
    ("etcd", "runtime", "why"),
    [
        ({"external": {"endpoints": []}}, "containerd://2.0.0", "etcd does not run on the masters"),
        ({"local": {"dataDir": "/data"}}, "containerd://2.0.0", "/data"),
        ({"local": {"dataDir": "/var/lib/etcd"}}, "cri-o://1.31.0", "cri-o"),
    ],
)
def test_a_cluster_that_cannot_be_managed_is_refused(etcd: dict[str, Any], runtime: str, why: str) -> None:
    nodes = copy.deepcopy(THREE)
    for one in nodes:
        one["status"]["nodeInfo"]["containerRuntimeVersion"] = runtime
    with pytest.raises(InfraError, match=why):
        convert(existing(api(nodes, {**CONFIGURATION, "etcd": etcd})), Login("10.0.0.11", "ops"))


def test_haproxy_files_of_any_shape_are_read() -> None:
    assert entrances("", ()) == ()
    assert entrances("\n \nfrontend\nbind\nbackend x\n server\nlisten a :7\n server s 1.1.1.1\n", ()) == (
        Entrance("a", 7, 0),
    )


def test_a_master_is_asked_twice_and_the_load_balancer_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    platform = FakePlatform("10.0.0.11", "10.0.0.2")
    master, balancer = platform.hosts.values()
    master.files = {
        "/etc/kubernetes/admin.conf": b"",
        "/etc/kubernetes/manifests/kube-apiserver.yaml": b"- --advertise-address=10.0.0.11\n- --secure-port=6443\n",
    }
    look = Command("existing-master", render("hosts/existing-master.sh.j2"))
    master.answers = {look: CommandFact(0, "endpoint k8s.example.org:6443\naddress 10.0.0.2\nname old.example.org\n")}
    balancer.files = {"/etc/haproxy/haproxy.cfg": HAPROXY.encode()}
    platform.api, platform.serving = dict(api()), {"10.0.0.11"}
    monkeypatch.setattr(read, "transport_of", lambda *_: platform)
    monkeypatch.setattr(read, "ShWire", lambda: FakeWire(platform))
    monkeypatch.setattr(read, "trust", lambda *_, **__: None)
    person: Any = SimpleNamespace(ask_secret=None)
    login = Login("10.0.0.11", "ops")
    found = read_cluster(Site(tmp_path / "cluster.yaml"), login, person)
    assert (found.endpoint, found.names, found.haproxy) == ("k8s.example.org:6443", ("old.example.org",), HAPROXY)
    assert platform.channels == {"10.0.0.11": 2, "10.0.0.2": 1}
    balancer.down = True
    found = read_cluster(Site(tmp_path / "cluster.yaml"), login, person)
    assert (found.haproxy, found.silent) == (None, "10.0.0.2 refused the connection")
    platform.api[CLASSES] = Unknown("the API's answer is incomplete")
    with pytest.raises(InfraError, match="the list of storageclasses could not be read") as unread:
        read_cluster(Site(tmp_path / "cluster.yaml"), login, person)
    assert unread.value.remedy.endswith("on the master, run kubectl get --raw '/readyz?verbose'")
    master.answers[ADMIN_KUBECONFIG] = Unreadable("stat failed")
    with pytest.raises(InfraError, match=r"admin\.conf could not be read") as unread:
        read_cluster(Site(tmp_path / "cluster.yaml"), login, person)
    assert unread.value.remedy.endswith("on the master, run sudo ls -lR /etc/kubernetes")
    del master.answers[ADMIN_KUBECONFIG]
    del master.files["/etc/kubernetes/manifests/kube-apiserver.yaml"]
    with pytest.raises(InfraError, match="not a master"):
        read_cluster(Site(tmp_path / "cluster.yaml"), login, person)


def test_flags_and_mounts_that_were_added_by_hand_are_carried_over(tmp_path: Path) -> None:
    flags = ("encryption-provider-config=/srv/enc.yaml", "bind-address=10.0.0.11", "allow-privileged=true")
    files = Facts({manifest_probe("kube-apiserver"): manifest("kube-apiserver", *flags, mounts=(("/srv", "/srv"),))})
    answers, notes = convert(existing(api().merged({MONITORING: {}}), files=files), Login("10.0.0.11", "ops"))
    cluster = load_text(compose(answers), tmp_path / "cluster.yaml").cluster
    assert cluster.kubeadm.api_server_args == {"encryption-provider-config": "/srv/enc.yaml"}
    assert [volume.path for volume in cluster.kubeadm.extra_volumes] == ["/srv"]
    assert any("--bind-address of kube-apiserver" in note.message for note in notes)
    assert not cluster.security.encrypt_secrets
    assert not cluster.monitoring.enabled, "the cluster has a namespace of that name"
