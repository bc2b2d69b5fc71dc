"""The second Prometheus and Grafana: where they run, and the proxy that uses them while the first ones are down.

A Service would spread requests over both. But only the first Grafana has the users' work, and the second Prometheus
lacks what was measured before it was added.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from mlops_infra.addons.monitoring.login import NAMESPACE
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.logging import PYTHON
from mlops_infra.phases.addon.objects import (
    NAME_LABEL,
    NOBODY,
    budget,
    config_map,
    container,
    deployment,
    digest,
    labels,
    pod_security,
    port,
    service,
)
from mlops_infra.phases.addon.shared import evict_early, restricted_service
from mlops_infra.render import plain_templates

__all__ = ["FAILOVER", "IMAGE", "anti_affinity", "apart", "entry_services", "failover_objects", "second"]

FAILOVER = "failover"
IMAGE = f"docker.io/{PYTHON}"
_PORTS = {"prometheus": 9090, "grafana": 3000}


def second(name: str) -> str:
    """The name of the second Deployment, and of its Service and claim."""
    return f"{name}-2"


def anti_affinity(name: str, others: Iterable[str] = ()) -> dict[str, Any]:
    """Prefers a node without a pod of `name`, and with less weight one without pods of `others`."""
    terms = [_term((name,), 100), *([_term(others, 50)] if others else [])]
    return {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}}


def apart(name: str) -> dict[str, Any]:
    """Prefers a node without the other one of a pair. As a requirement it could keep a pod from its volume for good."""
    first = name.removesuffix(second(""))
    return anti_affinity(second(first) if name == first else first)


def entry_services(cluster: Cluster, name: str, program: str, node_port: int) -> tuple[dict[str, Any], ...]:
    """The Service `name` with a node port, and `name`-lb with a MetalLB address."""
    number, allowed = _PORTS[program], cluster.monitoring.allow_from
    made = (
        service(name, NAMESPACE, program, (port("web", number, nodePort=node_port),), type="NodePort"),
        restricted_service(cluster, f"{name}-lb", program, number, inside=NAMESPACE, allow_from=allowed),
    )
    for spec in (one["spec"] for one in made if cluster.has_monitoring_standby):
        spec["selector"], spec["ports"][0]["targetPort"] = labels(FAILOVER), program
    return made


def failover_objects(cluster: Cluster) -> tuple[dict[str, Any], ...]:
    """Two proxies, and a Service for each of the four pods behind them."""
    script = plain_templates("monitoring", ".py")[FAILOVER]
    inside = f"{NAMESPACE}.svc.{cluster.network.dns_domain}."
    routes = (f"{number}={name}-1.{inside},{second(name)}.{inside}" for name, number in _PORTS.items())
    program = container(
        FAILOVER, IMAGE, ("/etc/failover/failover.py", "$(POD_IP)", *routes), command=["python3"], ports=_PORTS,
        cpu="10m", memory="24Mi", mounts={"/etc/failover": "script"},
        env=[{"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
        readinessProbe={"tcpSocket": {"port": "grafana"}, "initialDelaySeconds": 2, "periodSeconds": 3},
    )  # fmt: skip
    pod: dict[str, Any] = {
        "automountServiceAccountToken": False,
        "securityContext": pod_security(NOBODY),
        "affinity": anti_affinity(FAILOVER),
        "terminationGracePeriodSeconds": 3,
        "containers": [program],
        "volumes": [{"name": "script", "configMap": {"name": FAILOVER}}],
    }
    evict_early(pod)
    return (
        *(
            service(own, NAMESPACE, selects, (port("web", number),), type="ClusterIP")
            for name, number in _PORTS.items()
            for own, selects in ((f"{name}-1", name), (second(name), second(name)))
        ),
        config_map(FAILOVER, NAMESPACE, {"failover.py": script}),
        deployment(FAILOVER, NAMESPACE, pod, replicas=2, notes={"mlops-infra/config": digest(script)}),
        budget(FAILOVER, NAMESPACE),
    )


def _term(names: Iterable[str], weight: int) -> dict[str, Any]:
    chosen = {"matchExpressions": [{"key": NAME_LABEL, "operator": "In", "values": list(names)}]}
    return {"weight": weight, "podAffinityTerm": {"topologyKey": "kubernetes.io/hostname", "labelSelector": chosen}}
