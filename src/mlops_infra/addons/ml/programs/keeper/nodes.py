"""Takes the pods of a dead node out of their Services, half a minute before the node controller does.

CloudNativePG starts a failover only then. A kubelet that is back finds the status wrong, and corrects it.
"""

import socket
import time
from concurrent.futures import ThreadPoolExecutor

from mlops_infra.addons.ml.programs.keeper.objects import is_ready, path_of
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.web import RequestError

LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
OVERDUE = 3 / 8
"""The part of its duration after which a lease counts as not renewed. A kubelet renews it after a quarter."""


def watch(api: Api, _: Json, memory: Json) -> None:
    is_alive = heartbeats(api, memory)
    if all(is_alive.values()):
        return
    pods = [pod for pod in api.items(path_of("pods")) if is_ready(pod) and port_of(pod)]
    with ThreadPoolExecutor(16) as pool:
        seen = list(zip(pods, pool.map(accepts, pods), strict=True))
    # A node whose pods answer has lost only its kubelet. If no pod answers, the keeper itself may be cut off.
    reached = {pod["spec"]["nodeName"] for pod, answers in seen if answers}
    if not any(is_alive.get(node) for node in reached):
        return
    for pod in pods:
        node = pod["spec"]["nodeName"]
        if is_alive.get(node) is False and node not in reached:
            mark_not_ready(api, pod)


def heartbeats(api: Api, memory: Json) -> dict[str, bool]:
    """Returns for each node whether its kubelet renews its lease, by the keeper's clock: the nodes' may differ."""
    # Time in which the API did not answer is no evidence.
    before, renewed, is_alive = memory.pop("renewed", {}), {}, {}
    for lease in api.items(LEASES):
        node, spec, now = lease["metadata"]["name"], lease["spec"], time.monotonic()
        stamp, since = before.get(node, (None, now))
        renewed[node] = (spec.get("renewTime"), since if stamp == spec.get("renewTime") else now)
        is_alive[node] = now - renewed[node][1] < OVERDUE * spec.get("leaseDurationSeconds", 40)
    memory["renewed"] = renewed
    return is_alive


def port_of(pod: Json) -> int | None:
    """Returns the port of the pod's readiness probe, on which a ready pod is known to listen."""
    for container in pod["spec"]["containers"]:
        probe = container.get("readinessProbe", {})
        if port := (probe.get("httpGet") or probe.get("tcpSocket") or {}).get("port"):
            numbers = {declared.get("name"): declared["containerPort"] for declared in container.get("ports", ())}
            number: int = numbers.get(port, port)
            return number
    return None


def accepts(pod: Json) -> bool:
    try:
        socket.create_connection((pod["status"]["podIP"], port_of(pod)), timeout=1.5).close()
    except OSError:
        return False
    return True


def mark_not_ready(api: Api, pod: Json) -> None:
    name, node = pod["metadata"]["name"], pod["spec"]["nodeName"]
    change = {"status": "False", "reason": "NodeSilent", "message": f"{node} and its pods do not answer"}
    change["lastTransitionTime"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    conditions = [
        condition | change if condition["type"] == "Ready" else condition for condition in pod["status"]["conditions"]
    ]
    unchanged = {"resourceVersion": pod["metadata"]["resourceVersion"]}
    try:
        api.patch(path_of(f"pods/{name}/status"), {"metadata": unchanged, "status": {"conditions": conditions}})
    except RequestError as error:
        print(f"nodes: {error}", flush=True)
    else:
        print(f"nodes: {name} is marked as not ready: {change['message']}", flush=True)
