"""The API servers: each one's own, the endpoint in front of them, and who calls them."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping

from mlops_infra.core import Absent
from mlops_infra.doctor.check import (
    NO_API,
    OK,
    Check,
    Finding,
    Severity,
    Skipped,
    Verdict,
    api_probes,
    kubectl,
    on_host,
    restart_container,
)
from mlops_infra.doctor.evidence.masters import MASTER, is_ready, own_server
from mlops_infra.doctor.evidence.needs import endpoint_needs, master_needs
from mlops_infra.doctor.evidence.objects import ready_addresses
from mlops_infra.doctor.probes import API_ENDPOINTS, CERTIFICATES, control_plane_of_masters, kubelet, output_of
from mlops_infra.doctor.view import View
from mlops_infra.phases.x509 import names_of

_APISERVER = "/etc/kubernetes/pki/apiserver.crt"


@Check.named(
    "api.server",
    Severity.ERROR,
    roles=MASTER,
    needs=control_plane_of_masters,
    depends_on=(
        "host.disk",
        "host.inodes",
        "cri.up",
        "cri.config",
        "kubelet.up",
        "cp.manifest",
        "cert.expiry",
        "cp.flags",
        "etcd.member",
        "etcd.quorum",
    ),
)
def _server(view: View, host: str) -> Verdict:
    """Is each master's own API server ready? GET /readyz of every API server at its own address, not through the load
    balancer. The certificate is verified."""
    ready, words = own_server(view, host)
    if ready is None:
        return Skipped("the master's script did not respond")
    if ready:
        return OK
    if " 401 " in words:
        return Finding(
            "its API server rejects health checks with HTTP 401",
            words,
            "anonymous requests are off (--anonymous-auth=false), so the load balancer takes the server for down",
            "mlops-infra config show   # remove anonymous-auth from kubeadm.api_server_args",
        )
    return Finding(
        "its API server is not ready",
        words or "no response on its port",
        "its container crashes repeatedly, or its etcd member does not respond",
        on_host(host, restart_container("kube-apiserver") + "; systemctl restart kubelet"),
    )


@Check.named(
    "api.none",
    Severity.CRITICAL,
    scope="cluster",
    roles=MASTER,
    needs=control_plane_of_masters,
    depends_on=("api.server", "etcd.quorum"),
)
def _none_ready(view: View, _: str) -> Verdict:
    """Is any API server ready? Without an API server the cluster cannot be changed; running pods continue."""
    asked = {m.name: own_server(view, m.name)[0] for m in view.cluster.hosts.masters if view.responded(m.name)}
    known = [ready for ready in asked.values() if ready is not None]
    if not known:
        return Skipped("no master responded")
    if any(known):
        return OK
    return Finding(
        "no API server is ready",
        ", ".join(asked),
        "each master has a separate problem, or etcd has lost its majority",
        f"mlops-infra up --limit {next(iter(asked))}",
    )


@Check.named(
    "api.lb",
    Severity.CRITICAL,
    scope="cluster",
    roles=frozenset({"lb", "master"}),
    needs=endpoint_needs,
    outside=True,
    depends_on=(
        "cert.expiry",
        "api.server",
        "api.none",
        "lb.haproxy",
        "lb.config",
        "host.sysctl",
        "host.firewall",
        "svc.externalips",
    ),
)
def _endpoint(view: View, _: str) -> Verdict:
    """Is the API reachable at its endpoint? GET /readyz at the endpoint, from every node (by the endpoint's name) and
    from the workstation."""
    # Whether the API responds at its endpoint, as seen by the nodes and by the workstation.
    inside: dict[str, tuple[bool, str]] = {}
    for node in view.cluster.nodes:
        lines = output_of(view.facts(node.name), kubelet(view.cluster))
        if lines is not None:
            answer = lines.get("endpoint", ())
            inside[node.name] = (is_ready(answer), " ".join(answer) or "no response")
    outside = [a for a in view.outside if a.target.what == "api"]
    if not inside and not outside:
        return Skipped("neither a node nor the workstation could try")
    failed = {name: words for name, (ready, words) in inside.items() if not ready}
    bad_outside = [a for a in outside if a.status != 200]
    endpoint = f"{view.cluster.endpoint_name} at {view.cluster.endpoint_address}"
    evidence = "\n".join(
        [f"from {name}: {words[:200]}" for name, words in list(failed.items())[:3]]
        + [f"from the workstation: {a.problem or f'HTTP {a.status}'}" for a in bad_outside]
    )
    balancer = view.cluster.hosts.lb[0].name if view.cluster.hosts.lb else ""
    remedy = f"mlops-infra up --limit {balancer}" if balancer else "mlops-infra up"
    if (failed or not inside) and len(failed) == len(inside) and (bad_outside or not outside):
        return Finding(
            f"the API is not reachable at {endpoint}",
            evidence,
            "the load balancer is down, has no working API server behind it, or another machine has its address",
            remedy,
        )
    if failed:
        return _not_ready_for(view, endpoint, evidence, failed)
    if bad_outside:
        entrance = bad_outside[0].target.host or "the load balancer"
        return Finding(
            f"the API is not reachable at {endpoint} from the workstation; the nodes reach it",
            evidence,
            f"a firewall on {entrance}, or between the workstation and it",
            f"allow tcp {bad_outside[0].target.port} from the workstation to {view.cluster.endpoint_address}",
            severity=Severity.WARNING,
        )
    return OK


def _not_ready_for(view: View, endpoint: str, evidence: str, failed: Mapping[str, str]) -> Finding:
    """Why some nodes, or all of them, get no ready API server at the endpoint. `failed`: node → response."""
    if all("HTTP/" in words for words in failed.values()):
        return Finding(
            f"the API at {endpoint} responds, but reports that it is not ready",
            evidence,
            "an API server behind the load balancer is not ready, and not taken out of service yet",
            on_host(view.a_master, "kubectl --kubeconfig /etc/kubernetes/admin.conf get --raw /readyz?verbose"),
            severity=Severity.ERROR,
        )
    if any("verify error" in words or "verify failed" in words for words in failed.values()):
        return Finding(
            f"the certificate of the API at {endpoint} is not valid",
            evidence,
            "an API server behind the load balancer has an expired certificate, or one of another CA",
            "mlops-infra certs status",
        )
    return Finding(
        f"the API is not reachable at {endpoint} from {', '.join(failed)}",
        evidence,
        "the endpoint's name resolves to another address on these hosts, or the network is interrupted",
        f"mlops-infra up --limit {next(iter(failed))}",
        hosts=tuple(failed),
        severity=Severity.ERROR,
    )


def _names(view: View, host: str) -> frozenset[str] | None:
    """Names in the API server's certificate; None if it cannot be read, which cert.expiry reports."""
    for line in (output_of(view.facts(host), CERTIFICATES) or {}).get("certificate", ()):
        path, _, text = line.partition("\t")
        if path == _APISERVER:
            try:
                return names_of(text) or None
            except ValueError:
                return None
    return None


def _normalised(name: str) -> str:
    try:
        return str(ipaddress.ip_address(name))
    except ValueError:
        return name.lower()


@Check.named(
    "api.san",
    Severity.ERROR,
    roles=MASTER,
    needs=master_needs,
    depends_on=("cert.expiry",),
    claims=("^command:api-certificate$",),
)
def _sans(view: View, host: str) -> Verdict:
    """Does each API server's certificate contain its names? The endpoint's name and the master's own address must be in
    the certificate. A missing endpoint address or name of `kubeadm.cert_sans` is a warning."""
    names = _names(view, host)
    if names is None:
        return Skipped("the API server's certificate could not be read")
    cluster, address = view.cluster, view.cluster.host_named(host).node_address
    needed = tuple(map(_normalised, (cluster.endpoint_name, address)))
    # `up` leaves the certificates of an adopted cluster alone: our kubeconfigs name the endpoint there.
    further = () if cluster.is_adopted else (cluster.endpoint_address, *cluster.kubeadm.cert_sans)
    more = tuple(map(_normalised, further))
    missing = [name for name in dict.fromkeys((*needed, *more)) if name not in names]
    if not missing:
        return OK
    return Finding(
        f"its API server's certificate does not contain {', '.join(missing)}",
        f"{_APISERVER}: {', '.join(sorted(names))}",
        "the endpoint, an address or `kubeadm.cert_sans` was changed after the certificate was created; clients that "
        "use this name reject the certificate",
        f"mlops-infra up --limit {host}",
        severity=None if set(missing) & set(needed) else Severity.WARNING,
    )


@Check.named(
    "api.endpoints",
    Severity.WARNING,
    scope="cluster",
    roles=frozenset({"master"}),
    api=api_probes(API_ENDPOINTS),
    depends_on=("etcd.members",),
)
def _api_endpoints(view: View, _: str) -> Verdict:
    """Are pods sent only to the masters' API servers? The endpoints of default/kubernetes are the API servers that
    report themselves as running. api.server reports missing ones."""
    there = view.api(API_ENDPOINTS)
    if there is None or isinstance(there, Absent):
        return NO_API
    ours = {m.node_address: m.name for m in view.cluster.hosts.masters}
    strangers = sorted(set(ready_addresses(there)) - set(ours))
    if not strangers:
        return OK
    return Finding(
        f"pods are sent to API servers that are not on a master: {', '.join(strangers)}",
        "Endpoints default/kubernetes",
        "a removed master is still running, or a master uses another address than cluster.yaml has",
        kubectl(view.a_master, "get nodes -o wide"),
    )
