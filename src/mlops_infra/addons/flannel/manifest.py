"""Flannel's upstream manifest with our changes: pod network, backend, network interface, and address of the API."""

from __future__ import annotations

import json
from typing import Any

from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.render import parse_documents

__all__ = ["BACKEND", "patched"]

BACKEND = "mlops-infra/backend"
"""An annotation that restarts the pods: flanneld reads its configuration only when it starts."""
_ROUTES = "mlops-infra/routes"
"""An annotation that restarts the pods once where the hosts had no service that restores routes. That service cannot
know the routes that were lost before it came."""


def patched(manifest: bytes, cluster: Cluster) -> tuple[dict[str, Any], ...]:
    """The manifest's objects with our changes. Raises InfraError where the manifest is not as expected.

    `--iface` also accepts an address: the node's address selects the right interface on hosts with several.
    Flannel connects to the API at the endpoint, as kubelets do. The address of the Service `kubernetes` works only
    after kube-proxy has written its rules. A flanneld that starts earlier waits 30 s and exits: the node is not Ready.
    """
    documents = parse_documents(manifest.decode())
    try:
        config = next(d for d in documents if d["kind"] == "ConfigMap")
        template = next(d for d in documents if d.get("kind") == "DaemonSet")["spec"]["template"]
        network = json.loads(config["data"]["net-conf.json"])
        network["Network"] = cluster.network.pod_cidr
        if (backend := cluster.network.backend) != "vxlan":
            network["Backend"] = {"Type": backend} if backend == "host-gw" else {"Type": "vxlan", "DirectRouting": True}
            template.setdefault("metadata", {}).setdefault("annotations", {})[BACKEND] = backend
            if backend == "vxlan-direct":
                template["metadata"]["annotations"][_ROUTES] = "restored"
        config["data"]["net-conf.json"] = json.dumps(network, indent=2) + "\n"
        flanneld = next(c for c in template["spec"]["containers"] if c["name"] == "kube-flannel")
        flanneld["args"].append(f"--iface={cluster.network.interface or '$(NODE_IP)'}")
        flanneld["env"] += [
            {"name": "KUBERNETES_SERVICE_HOST", "value": cluster.endpoint_name},
            {"name": "KUBERNETES_SERVICE_PORT", "value": str(cluster.endpoint_port)},
        ]
        if not cluster.network.interface:
            flanneld["env"].append({"name": "NODE_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.hostIP"}}})
    except (StopIteration, KeyError, ValueError) as error:
        raise InfraError(
            "Flannel's manifest is not supported by this version of mlops-infra",
            cause="`versions.flannel` names a release with another manifest",
            remedy="use the version that `mlops-infra init` writes, or set `network.cni: none` and install another CNI",
        ) from error
    return tuple(documents)
