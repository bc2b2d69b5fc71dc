"""Services: kube-proxy, and addresses of the platform that a Service takes over."""

from __future__ import annotations

from mlops_infra.doctor.check import OK, Check, Finding, Severity, Verdict, api_probes, kubectl
from mlops_infra.doctor.evidence.needs import workload_needs
from mlops_infra.doctor.evidence.objects import Item, name_of, of_objects
from mlops_infra.doctor.evidence.workloads import NODE_CAUSES, api_objects, daemonset_runs, kubeadm_addon
from mlops_infra.doctor.probes import KUBE_PROXY, OBJECTS, kubelet, output_of
from mlops_infra.doctor.view import View
from mlops_infra.phases.preflight.ports import PROXY_HEALTH_PORT


@Check.named(
    "svc.kubeproxy",
    Severity.ERROR,
    scope="cluster",
    needs=workload_needs,
    api=api_objects(KUBE_PROXY),
    depends_on=NODE_CAUSES,
)
def _kube_proxy(view: View, _: str) -> Verdict:
    """Does kube-proxy run and work on every node? kube-proxy implements Services and node ports on its node. Its health
    endpoint is queried on every node."""
    verdict = daemonset_runs(
        view,
        KUBE_PROXY,
        "kube-proxy",
        container="kube-proxy",
        remedy=kubeadm_addon(view, "kube-proxy"),
    )
    if verdict is not OK:
        return verdict
    sick = {}
    for node in view.cluster.nodes:
        answer = (output_of(view.facts(node.name), kubelet(view.cluster)) or {}).get("proxyz")
        if answer and " 200" not in answer[0]:
            sick[node.name] = answer[0]
    if not sick:
        return OK
    return Finding(
        f"kube-proxy is not healthy on {', '.join(sick)}",
        "\n".join(f"{h}: http://127.0.0.1:{PROXY_HEALTH_PORT}/healthz: {w}" for h, w in sick.items()),
        "it cannot connect to the API, or cannot write the kernel's rules",
        kubectl(view.a_master, "-n kube-system rollout restart daemonset/kube-proxy"),
        hosts=tuple(sick),
    )


@Check.named("svc.externalips", Severity.ERROR, scope="cluster", api=api_probes(OBJECTS))
@of_objects("Service")
def _taken_addresses(view: View, services: tuple[Item, ...]) -> Verdict:
    """Does a Service take over an address of the platform? A Service with `externalIPs` receives all traffic from nodes
    and pods to these addresses and its ports. Reported if an address belongs to a host, the load balancers or the API
    endpoint. exposure.externalips reports clusters that allow such Services."""
    cluster = view.cluster
    owners = {host.node_address: host.name for host in cluster.all_hosts}
    if cluster.lb.vip is not None:
        owners[cluster.lb.vip.address] = "the load balancers"
    owners[cluster.endpoint_address] = "the API endpoint"
    found = []
    for service in services:
        taken = [ip for ip in service.get("spec", {}).get("externalIPs") or () if ip in owners]
        if taken:
            namespace, _, name = name_of(service).partition("/")
            remove = f'-n {namespace} patch service {name} --type merge -p \'{{"spec":{{"externalIPs":null}}}}\''
            found.append(
                Finding(
                    f"the Service {namespace}/{name} takes over {', '.join(f'{ip} ({owners[ip]})' for ip in taken)}",
                    f"Service {namespace}/{name}: spec.externalIPs",
                    "someone created it by mistake or as an attack: all nodes and pods send traffic for this address "
                    "and the Service's ports to its pods",
                    kubectl(view.a_master, remove),
                    is_root_cause=True,
                )
            )
    return tuple(found) or OK
