"""The kubelet: service, configuration, certificates and version."""

from __future__ import annotations

from datetime import timedelta
from shlex import join

from mlops_infra.doctor.check import NODES, OK, Check, Finding, Severity, Skipped, Verdict, api_probes, kubectl, on_host
from mlops_infra.doctor.evidence.masters import master_lines
from mlops_infra.doctor.evidence.needs import certificate_needs, kubelet_needs, master_needs
from mlops_infra.doctor.evidence.nodes import NO_NODE, node_info, node_lines, version_numbers
from mlops_infra.doctor.evidence.objects import age
from mlops_infra.doctor.evidence.units import unit_finding
from mlops_infra.doctor.probes import CERTIFICATES, KUBELET, OBJECTS, kubelet, output_of, parse_certificates
from mlops_infra.doctor.probes import NODES as LISTED
from mlops_infra.doctor.view import View
from mlops_infra.phases.kubeadm.releases import minor_of

_LOCAL_MODE = (31, 32)
"""Minors in which kubeadm connects a master's kubelet to the load balancer, unless a feature gate changes that."""

_CONFIG_WORDS = ("kubelet config file", "kubelet configuration", "failed to decode", "unmarshal", "strict decoding")

_SERVING = "kubernetes.io/kubelet-serving"

_CSR_AGE = timedelta(minutes=15)

_ROTATION_LATE = timedelta(days=7)

_SKEW = 3
"""Minors that a kubelet may be older than the API server: the version skew policy of Kubernetes."""


@Check.named("kubelet.localmode", Severity.WARNING, scope="cluster", needs=master_needs, advice=True)
def _local_mode(view: View, _: str) -> Verdict:
    """Does the kubelet of each master use its own API server? Checked for 1.31 and 1.32, where it matters at the next
    upgrade; from 1.33 on kubeadm does it. Clusters that `up` created have it."""
    if minor_of(view.cluster.versions.kubernetes) not in _LOCAL_MODE:
        return OK
    away = {}
    for master in view.cluster.hosts.masters:
        server = " ".join((master_lines(view, master.name) or {}).get("server", ()))
        if server and master.node_address not in server:
            away[master.name] = server
    if not away:
        return OK
    name = next(iter(away))
    server = view.cluster.host_named(name).own_api_server
    return Finding(
        f"the kubelet of {', '.join(away)} connects to the API through the load balancer",
        "\n".join(f"{host}: /etc/kubernetes/kubelet.conf: {text}" for host, text in away.items()),
        "the cluster was created without ControlPlaneKubeletLocalMode: if this master is upgraded first, its kubelet "
        "is newer than the API servers behind the load balancer, and starts no pods",
        on_host(
            name, f"sed -i 's#server: .*#server: {server}#' /etc/kubernetes/kubelet.conf && systemctl restart kubelet"
        ),
        hosts=tuple(away),
    )


@Check.named("kubelet.config", Severity.ERROR, roles=NODES, needs=kubelet_needs)
def _kubelet_config(view: View, host: str) -> Verdict:
    """Can the kubelet read its configuration? A kubelet that cannot read /var/lib/kubelet/config.yaml exits at once and
    restarts. kubeadm writes the file again from the cluster's copy."""
    fact = view.facts(host).value(KUBELET)
    log = node_lines(view, host, "kubelet-log")
    words = [line for line in log if any(word in line for word in _CONFIG_WORDS)]
    if fact is None or not words or (fact.active == "active" and fact.sub == "running"):
        return OK
    return Finding(
        "the kubelet cannot read its configuration",
        words[-1],
        "/var/lib/kubelet/config.yaml was edited by hand or is damaged; the cluster keeps a copy",
        on_host(host, "kubeadm upgrade node phase kubelet-config && systemctl restart kubelet"),
    )


@Check.named(
    "kubelet.up",
    Severity.ERROR,
    roles=NODES,
    needs=kubelet_needs,
    plan=True,
    depends_on=("host.swap", "cri.up", "cri.config", "kubelet.config", "kubelet.cert"),
    claims=(r"^unit:kubelet\.service$",),
)
def _kubelet_up(view: View, host: str) -> Verdict:
    """Does the kubelet run, and is it healthy? The kubelet starts the pods of its node and reports to the cluster.
    After 40 seconds without a report the node is NotReady; five minutes later its pods start on other nodes."""
    finding = unit_finding("kubelet.service", view.answer(host, KUBELET), host)
    log = node_lines(view, host, "kubelet-log")
    if finding is not None:
        evidence = "\n".join([finding.evidence, *log[-2:]])
        remedy = finding.remedy or on_host(host, "systemctl restart kubelet")
        return Finding(finding.brief, evidence, finding.cause, remedy)
    lines = output_of(view.facts(host), kubelet(view.cluster))
    if lines is None or "healthz" not in lines:
        return Skipped("the kubelet did not respond")
    if " 200" in lines["healthz"][0]:
        return OK
    return Finding(
        "the kubelet runs but is not healthy",
        f"http://127.0.0.1:10248/healthz: {lines['healthz'][0]}",
        "it has just started, or it hangs",
        on_host(host, "systemctl restart kubelet"),
    )


@Check.named("kubelet.cert", Severity.ERROR, roles=NODES, needs=certificate_needs)
def _kubelet_certificate(view: View, host: str) -> Verdict:
    """Does the kubelet renew its certificate? The kubelet requests a new client certificate when a fifth of its
    lifetime is left. One that expires within a week was not renewed."""
    ends = parse_certificates(output_of(view.facts(host), CERTIFICATES))
    path = "/var/lib/kubelet/pki/kubelet-client-current.pem"
    if path not in ends:
        return Skipped("the certificate is not known")
    end = ends[path]
    if end is not None and end > view.now + _ROTATION_LATE:
        return OK
    over = end is None or end <= view.now
    when = "cannot be read" if end is None else f"{'ended' if over else 'ends'} at {end:%Y-%m-%d %H:%M} UTC"
    return Finding(
        f"the kubelet's client certificate {when}",
        path,
        "the kubelet could not renew it: it did not reach the API, or the controller manager does not sign",
        "mlops-infra certs renew" if over else on_host(host, "systemctl restart kubelet"),
        severity=None if over else Severity.WARNING,
    )


@Check.named("kubelet.csr", Severity.WARNING, scope="cluster", api=api_probes(OBJECTS))
def _csrs(view: View, _: str) -> Verdict:
    """Are the kubelets' serving certificates approved? Requests of kubelets for serving certificates, pending for 15
    minutes: `kubectl logs` and metrics of those nodes do not work. Check who made a request before you approve it by
    hand."""
    listed = view.objects(OBJECTS, "CertificateSigningRequest")
    if listed is None:
        return Skipped("the API was not asked")
    pending = []
    for request in listed:
        spec, meta = request.get("spec", {}), request.get("metadata", {})
        if spec.get("signerName") != _SERVING or request.get("status", {}).get("conditions"):
            continue
        made = meta.get("creationTimestamp", "")
        if made and age(view, made) > _CSR_AGE:
            pending.append((meta.get("name", ""), spec.get("username", "").removeprefix("system:node:")))
    if not pending:
        return OK
    hosts = tuple(dict.fromkeys(node for _, node in pending if node))
    # A request that the approver refused may be an attack: its log has the reason.
    remedy = "mlops-infra logs approver"
    if not view.cluster.security.approve_kubelet_certificates:
        remedy = kubectl(view.a_master, f"certificate approve {join(name for name, _ in pending)}")
    return Finding(
        f"serving certificates of kubelets are not approved: {', '.join(hosts)}",
        "\n".join(f"{name} of {node}" for name, node in pending[:5]),
        "the approver refused them (cluster.yaml has another name or address for the node), or its timer does not run",
        remedy,
        hosts=hosts,
    )


@Check.named(
    "kubelet.skew",
    Severity.WARNING,
    roles=NODES,
    api=api_probes(LISTED),
    depends_on=("host.packages",),
    needs_host=False,
)
def _skew(view: View, host: str) -> Verdict:
    """Is the kubelet's version compatible with the control plane? A kubelet may be up to three minors older than the
    API servers, and never newer."""
    info = node_info(view, host)
    if info is None:
        return NO_NODE
    version = str(info.get("kubeletVersion", ""))
    mine, wanted = version_numbers(version)[:2], version_numbers(view.cluster.versions.kubernetes)[:2]
    if len(mine) < 2 or (mine <= wanted and wanted[1] - mine[1] <= _SKEW):
        return OK
    newer = mine > wanted
    how = "newer than" if newer else f"more than {_SKEW} minors older than"
    return Finding(
        f"its kubelet {version} is {how} the control plane",
        f"cluster.yaml: {view.cluster.versions.kubernetes}",
        "it was upgraded by hand before the masters" if newer else "it was left out of the last upgrades",
        f"mlops-infra up --limit {host}",
    )
