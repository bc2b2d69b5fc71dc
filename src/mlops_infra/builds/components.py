"""The programs, packages, images and files of the platform in the lab, as data."""

from __future__ import annotations

from mlops_infra.builds.golang import GoProgram
from mlops_infra.model.releases.addons import traits

__all__ = [
    "CNI_PLUGINS",
    "CONTROL_PLANE",
    "INGRESS_MODULE",
    "cni_plugins",
    "containerd",
    "coredns",
    "crictl",
    "etcd",
    "flannel",
    "ingress",
    "kube_state_metrics",
    "kubernetes",
    "metallb",
]

CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy")
CNI_PLUGINS = ("main/bridge", "main/loopback", "ipam/host-local", "meta/portmap")
"""The plugins of containernetworking/plugins that Flannel and containerd run."""


def kubernetes(version: str) -> GoProgram:
    """The programs of Kubernetes; `version` is e.g. 1.31.4."""
    stamp = "k8s.io/component-base/version"
    commands = ("kubeadm", "kubelet", *CONTROL_PLANE, "kubectl")
    return GoProgram(
        name="kubernetes",
        module="k8s.io/kubernetes",
        version=f"v{version}",
        commands={name: f"k8s.io/kubernetes/cmd/{name}" for name in commands},
        stamps={
            f"{stamp}.gitVersion": f"v{version}",
            f"{stamp}.gitMajor": "1",
            f"{stamp}.gitMinor": version.split(".")[1],
            f"{stamp}.gitTreeState": "clean",
            f"{stamp}.gitCommit": "0" * 40,
        },
    )


def crictl() -> GoProgram:
    """One release serves all versions of Kubernetes: they speak the same version of the CRI."""
    module, version = "sigs.k8s.io/cri-tools", "v1.37.0"
    return GoProgram(
        name="crictl",
        module=module,
        version=version,
        commands={"crictl": f"{module}/cmd/crictl"},
        own=("",),  # all: its libraries are of a later Kubernetes
        stamps={f"{module}/pkg/version.Version": version},
    )


def containerd(version: str) -> GoProgram:
    module = "github.com/containerd/containerd" + ("" if version.startswith("1.") else "/v2")
    return GoProgram(
        name="containerd",
        module=module,
        version=f"v{version}",
        commands={name: f"{module}/cmd/{name}" for name in ("containerd", "containerd-shim-runc-v2", "ctr")},
        tags="no_btrfs no_zfs no_devmapper",
        own=("github.com/containerd/", "k8s.io/cri-api"),
        stamps={f"{module}/version.Version": f"v{version}"},
    )


def etcd(version: str) -> tuple[GoProgram, ...]:
    """Server and tools, which are separate Go modules. From 3.6 on etcdutl has what etcdctl did with snapshots."""
    # With the gRPC of Kubernetes 1.32, etcdctl 3.5.24 finds no server ("produced zero addresses").
    own = ("go.etcd.io/", "google.golang.org/grpc", "go.opentelemetry.io/")  # telemetry needs the gRPC of its release
    tools = ("etcdctl",) if version.startswith("3.5.") else ("etcdctl", "etcdutl")
    server, utl = "go.etcd.io/etcd/server/v3", "go.etcd.io/etcd/etcdutl/v3"
    return (
        GoProgram(name="etcd", module=server, version=f"v{version}", commands={"etcd": server}, own=own),
        *(
            GoProgram(
                name=tool,
                module=f"go.etcd.io/etcd/{tool}/v3",
                version=f"v{version}",
                commands={tool: f"go.etcd.io/etcd/{tool}/v3"},
                own=own,
                alike=(utl,) if tool == "etcdctl" else (),
            )
            for tool in tools
        ),
    )


def coredns(version: str) -> GoProgram:
    """CoreDNS without the plugins that bring the SDK of a cloud provider or tracer, three quarters of its code."""
    module = "github.com/coredns/coredns"
    return GoProgram(
        name="coredns",
        module=module,
        version=f"v{version}",
        commands={"coredns": module},
        left_out=("plugin/azure", "plugin/clouddns", "plugin/route53", "plugin/trace"),
    )


def flannel(version: str) -> GoProgram:
    """Flannel without its backends for UDP, which is written in C, and for a cloud."""
    module = "github.com/flannel-io/flannel"
    installer = {"install-conf": f"{module}/cmd/install_conf"} if traits("flannel", version)["has_installer"] else {}
    return GoProgram(
        name="flannel",
        module=module,
        version=f"v{version}",
        commands={"flanneld": module, **installer},
        # These releases exit if klog lacks a flag that came with the libraries of Kubernetes 1.36.
        own=("k8s.io/klog",) if installer else (),
        left_out=("pkg/backend/udp", "pkg/backend/tencentvpc"),
    )


def cni_plugins(version: str) -> GoProgram:
    module = "github.com/containernetworking/plugins"
    return GoProgram(
        name="cni",
        module=module,
        version=f"v{version}",
        own=("github.com/vishvananda/",),
        commands={path.split("/")[1]: f"{module}/plugins/{path}" for path in CNI_PLUGINS},
        stamps={f"{module}/pkg/utils/buildversion.BuildVersion": f"v{version}"},
    )


def metallb(version: str) -> GoProgram:
    module = "go.universe.tf/metallb"
    return GoProgram(
        name="metallb",
        module=module,
        version=f"v{version}",
        commands={"metallb-controller": f"{module}/controller", "metallb-speaker": f"{module}/speaker"},
    )


def kube_state_metrics(version: str) -> GoProgram:
    module = "k8s.io/kube-state-metrics/v2"
    return GoProgram(
        name="kube-state-metrics",
        module=module,
        version=f"v{version}",
        commands={"kube-state-metrics": module},
        stamps={"github.com/prometheus/common/version.Version": f"v{version}"},
    )


INGRESS_MODULE = ("k8s.io/ingress-nginx", "v0.0.0-20240708192948-52c50467d67d")
"""The only version of the ingress controller in the Go module proxy: a commit between 1.11.0 and 1.11.1."""


def ingress(version: str) -> GoProgram:
    """The controller and the program that stops it; `version` is the version that it reports."""
    module, number = INGRESS_MODULE
    return GoProgram(
        name="ingress",
        module=module,
        version=number,
        own=("github.com/prometheus/procfs",),
        commands={
            "nginx-ingress-controller": f"{module}/cmd/nginx",
            "wait-shutdown": f"{module}/cmd/waitshutdown",
        },
        stamps={f"{module}/version.RELEASE": f"v{version}"},
        # The version in its go.mod is not in Go's checksum database.
        replaced={"github.com/ncabatoff/process-exporter": "v0.7.10"},
    )
