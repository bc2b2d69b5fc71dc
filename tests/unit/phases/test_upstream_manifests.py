"""The released manifests of MetalLB and Flannel have what this program changes in them and relies on."""

from __future__ import annotations

import hashlib
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from mlops_infra.addons.flannel import manifest as flannel
from mlops_infra.addons.metallb import objects as metallb
from mlops_infra.builds import components
from mlops_infra.builds.golang import MACHINE_GO, Toolchain
from mlops_infra.builds.source import MODULES
from mlops_infra.core import Facts
from mlops_infra.mirror.progress import MirrorError
from mlops_infra.mirror.versions import Versions
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import traits
from mlops_infra.phases.preflight.ports import guarded_ports, needed_ports
from mlops_infra.phases.running_versions import WORKLOADS, running_versions
from mlops_infra.render.catalogue import Artifact
from pinned import ARTIFACTS

pytestmark = pytest.mark.tools

Objects = tuple[dict[str, Any], ...]
WEBHOOK = "ValidatingWebhookConfiguration", "metallb-webhook-configuration"


def pinned(name: str) -> pytest.MarkDecorator:
    found = [item for item in ARTIFACTS if item.name == name]
    return pytest.mark.parametrize("item", found, ids=[item.version for item in found])


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Callable[[Artifact], bytes]:
    """Reads a manifest from the Go module of its project. The test is skipped where no module proxy responds."""
    go = shutil.which("go") or next((path for path in MACHINE_GO if Path(path).exists()), None)
    if go is None:
        pytest.skip("no Go on this machine")
    scratch = tmp_path_factory.mktemp("modules")

    def read(item: Artifact) -> bytes:
        module, path = MODULES[item.name], item.url.split("/", 6)[-1]
        try:
            content = (Toolchain(Path(go), "").module(module, f"v{item.version}", scratch) / path).read_bytes()
        except MirrorError as error:
            pytest.skip(str(error))
        assert hashlib.sha256(content).hexdigest() == item.sha256
        return content

    return read


def find(objects: Objects, kind: str, name: str) -> dict[str, Any]:
    return next(o for o in objects if (o["kind"], o["metadata"]["name"]) == (kind, name))


def images(objects: Objects) -> set[str]:
    pods = [o["spec"]["template"]["spec"] for o in objects if o["kind"] in {"Deployment", "DaemonSet"}]
    return {c["image"] for pod in pods for c in (*pod.get("initContainers", ()), *pod["containers"])}


@pinned("metallb")
def test_metallb(item: Artifact, released: Callable[[Artifact], bytes], make: Callable[..., Cluster]) -> None:
    made = metallb.patched(released(item))
    assert "caBundle" not in str(made)
    (component,) = {hook["matchConditions"][0]["name"] for hook in find(made, *WEBHOOK)["webhooks"]}
    assert component == "not-mlops-infra"
    assert images(made) == set(Versions(metallb=item.version).images(frozenset({"metallb"})))
    assert running_versions(Facts({WORKLOADS["metallb"]: find(made, "Deployment", "controller")})) == {
        "metallb": item.version
    }
    speaker = find(made, "DaemonSet", "speaker")["spec"]["template"]
    assert speaker["metadata"]["labels"] == {"app": "metallb", "component": "speaker"}
    assert "exclude-from-external-load-balancers" in str(speaker["spec"]["affinity"])
    metrics = traits("metallb", item.version)
    assert {"name": metrics["port_name"], "containerPort": metrics["port"]} in speaker["spec"]["containers"][0]["ports"]
    assert find(made, "Service", "metallb-webhook-service")
    # Every field of the pools is known to this version.
    for declared in metallb.pools(make(metallb={"pool": ["10.0.0.100-10.0.0.110"]})):
        resource = find(made, "CustomResourceDefinition", f"{declared['kind'].lower()}s.metallb.io")["spec"]
        (served,) = [v for v in resource["versions"] if declared["apiVersion"] == f"metallb.io/{v['name']}"]
        assert set(declared["spec"]) <= set(served["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"])


@pinned("flannel")
def test_flannel(item: Artifact, released: Callable[[Artifact], bytes], make: Callable[..., Cluster]) -> None:
    cluster = make(versions={"flannel": item.version})
    made = flannel.patched(released(item), cluster)
    assert images(made) == set(Versions(flannel=item.version).images(frozenset({"flannel"})))
    workload = find(made, "DaemonSet", "kube-flannel-ds")
    assert running_versions(Facts({WORKLOADS["flannel"]: workload})) == {"flannel": item.version}
    pod = workload["spec"]["template"]["spec"]
    (flanneld,) = pod["containers"]
    assert "--iface=$(NODE_IP)" in flanneld["args"]
    # The image that the lab builds has the programs, and the ports are those that must be free on nodes.
    called = {c["command"][0] for c in (*pod["initContainers"], flanneld)}
    assert called == {"cp", *(f"/opt/bin/{name}" for name in components.flannel(item.version).commands)}
    ports = {port["containerPort"] for port in flanneld.get("ports", ())}
    assert ports == needed_ports(cluster, "worker") - needed_ports(make(network={"cni": "none"}), "worker")
    assert {port for g in guarded_ports(cluster, "worker") if "health of Flannel" in g.what for port in g.ports} == {
        str(port) for port in ports
    }
