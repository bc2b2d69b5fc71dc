"""Turns the output of the smoke test's probes into checks, with the cause and next command of each failure."""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from mlops_infra.app.smoke.result import Result, SmokeCheck
from mlops_infra.common.text import first_lines
from mlops_infra.core import IF_SLOW

__all__ = [
    "NOT_RUN",
    "Deployed",
    "ProbeResult",
    "Result",
    "SmokeCheck",
    "addresses_in",
    "check_balancer",
    "check_certificate",
    "check_dns",
    "check_ingress",
    "check_node_ports",
    "check_pods",
    "check_running",
    "check_service",
    "parse_deployed",
    "parse_probes",
    "printf_words",
    "query",
    "with_missing_probes",
]

NOT_RUN = "not-run"
"""The id of the result that stands for all probes of a host that could not run them."""


@dataclass(frozen=True, slots=True)
class ProbeResult:
    """The result of one probe from one host (`source`). `seconds` until it succeeded or time was up."""

    id: str
    source: str
    ok: bool
    seconds: float
    text: str = ""


@dataclass(frozen=True, slots=True)
class Deployed:
    """The state of the test's objects. `pods`: node to address of each ready pod; `waiting`: nodes without one."""

    pods: Mapping[str, str] = field(default_factory=dict)
    waiting: tuple[str, ...] = ()
    service: str = ""
    node_port: int = 0
    balancer: str | None = None
    """The LoadBalancer address; empty: none was assigned; None: MetalLB has no pool."""
    ingress_class: str | None = None
    events: tuple[str, ...] = ()
    problem: str = ""
    verdict: str = ""
    """Why the wait for the pods and the address has ended without them."""
    names: Mapping[str, str] = field(default_factory=dict)
    """By node, the name of its ready pod."""


_INGRESS = "Ingress Refused"
"""Written by `smoke/deploy.sh`: not an event, but the error of the API server."""


def parse_deployed(text: str) -> Deployed:
    """Reads the output of `smoke/deploy.sh`."""
    pods: dict[str, str] = {}
    names: dict[str, str] = {}
    waiting: list[str] = []
    events: list[str] = []
    one: dict[str, str] = {}
    for line in text.splitlines():
        kind, _, rest = line.removeprefix("= ").partition(" ")
        if line.startswith("! "):
            one["problem"] = line[2:]
        elif kind == "pod":
            words = rest.split(" ")
            name, node, address, ready = (*words, "", "", "", "")[:4]
            if ready == "True" and address:
                pods[node], names[node] = address, name
            else:
                waiting.append(node or name)
        elif kind == "event":
            events.append(rest)
        elif line.startswith("= "):
            one[kind] = rest
    service, _, port = one.get("service", "").partition(" ")
    has_pool = one.get("pool", "none") != "none"
    lb = one.get("lb", "none")
    return Deployed(
        pods,
        tuple(waiting),
        service,
        int(port or 0),
        None if not has_pool else "" if lb == "none" else lb,
        None if one.get("class", "none") == "none" else one["class"],
        tuple(events),
        one.get("problem", ""),
        one.get("verdict", ""),
        names,
    )


def parse_probes(text: str, source: str) -> tuple[ProbeResult, ...]:
    """Lines `= ID ok|failed NANOSECONDS TEXT`."""
    found = []
    for line in text.splitlines():
        words = line.split(" ", 4)
        if len(words) >= 4 and words[0] == "=" and words[3].isdigit():
            output = words[4] if len(words) > 4 else ""
            found.append(ProbeResult(words[1], source, words[2] == "ok", int(words[3]) / 1e9, output.strip()))
    return tuple(found)


# --- DNS --------------------------------------------------------------------------------------------------------------


def query(name: str, number: int = 0x4D4C) -> bytes:
    """A DNS query for the A record of `name` (RFC 1035, 4.1)."""
    labels = b"".join(bytes([len(word)]) + word.encode() for word in name.rstrip(".").split("."))
    return struct.pack(">HHHHHH", number, 0x0100, 1, 0, 0, 0) + labels + b"\0" + struct.pack(">HH", 1, 1)


def printf_words(data: bytes) -> str:
    """Bytes as octal escapes for printf."""
    return "".join(f"\\{byte:03o}" for byte in data)


def addresses_in(answer: bytes) -> tuple[str, ...]:
    """The A records of a DNS reply; empty for an error or anything else."""
    try:
        _, flags, questions, answers, _, _ = struct.unpack_from(">HHHHHH", answer)
        if not flags & 0x8000 or flags & 0xF:
            return ()
        at = 12
        for _ in range(questions):
            at = _past_name(answer, at) + 4
        found = []
        for _ in range(answers):
            at = _past_name(answer, at)
            kind, _, _, length = struct.unpack_from(">HHIH", answer, at)
            at += 10
            if kind == 1 and length == 4 and len(answer) >= at + 4:
                found.append(".".join(str(b) for b in answer[at : at + 4]))
            at += length
        return tuple(found)
    except struct.error, IndexError:
        return ()


def _past_name(message: bytes, at: int) -> int:
    while message[at]:
        if message[at] >= 0xC0:
            return at + 2
        at += message[at] + 1
    return at + 1


# --- checks -----------------------------------------------------------------------------------------------------------


def check_running(deployed: Deployed, wanted: Sequence[str], seconds: float) -> SmokeCheck:
    """A pod runs on each worker."""
    missing = [node for node in wanted if node not in deployed.pods]
    title = f"a pod starts on {'each of ' if len(wanted) > 1 else ''}{len(wanted)} node{'s' if len(wanted) > 1 else ''}"
    if not missing:
        return SmokeCheck("pods-start", title, Result.OK, "the API", seconds=seconds)
    told = (deployed.verdict, *(e for e in deployed.events if not e.startswith(("smoke-lb", _INGRESS))))
    events = "\n".join(filter(None, dict.fromkeys(told)))
    text = " ".join(deployed.events)
    cause = "The kubelet or containerd fails there, or the node is not Ready."
    if "Evicted" in text:
        cause = "The node is short of disk space or memory, or was in the last five minutes, so it refuses new pods."
    elif "pull" in text.lower():
        cause = "The image of CoreDNS cannot be pulled there: registry, mirror or name resolution of that node."
    elif "network" in text.lower() or "sandbox" in text.lower():
        cause = "Flannel does not run there, so pods have no network."
    elif "FailedScheduling" in text:
        cause = "The node has too few free resources, or is not in the cluster."
    elif deployed.verdict.startswith("timed out"):
        cause = f"{cause} {IF_SLOW}"
    return SmokeCheck(
        "pods-start", title, Result.FAILED, "the API", f"not on {', '.join(missing)}\n{events}".strip(), cause,
        f"mlops-infra hosts exec --limit {missing[0]} -- journalctl -u kubelet -n 30", seconds,
    )  # fmt: skip


def check_dns(probes: Sequence[ProbeResult], name: str, expected: str) -> SmokeCheck:
    """The DNS server of every pod resolves the name of the Service."""
    title, results = f"DNS resolves {name}", [p for p in probes if p.id == "dns"]
    wrong = {}
    for probe in results:
        try:
            found = addresses_in(bytes.fromhex(probe.text)) if probe.ok else ()
        except ValueError:
            found = ()
        if expected not in found:
            answer = f"it returns {', '.join(found)}" if found else "it returns: no such name"
            wrong[probe.source] = answer if probe.ok else "no reply"
    servers = {p.text for p in probes if p.id == "nameserver"}
    return _check_of(
        "dns", title, results, wrong,
        "CoreDNS is down or unreachable from there: its pods, or kube-proxy's rules for "
        f"{', '.join(sorted(servers)) or 'its Service'}.",
        "kubectl -n kube-system get pods -l k8s-app=kube-dns -o wide; kubectl -n kube-system logs -l k8s-app=kube-dns",
    )  # fmt: skip


def check_pods(probes: Sequence[ProbeResult], nodes: Sequence[str]) -> SmokeCheck:
    """Every pod reaches every other one on another node, by its address."""
    title = "pods reach each other across nodes"
    results = [p for p in probes if p.id.startswith("pods:")]
    if len(nodes) < 2:
        return SmokeCheck("pods", title, Result.SKIPPED, details="only one node has a pod of the test")
    wrong = {f"{p.source} → {p.id[5:]}": p.text or "no reply" for p in results if not p.ok}
    return _check_of(
        "pods", title, results, wrong,
        "The pod network between these nodes fails: UDP 8472 (VXLAN) is blocked, or flanneld uses the wrong interface. "
        "A network that drops packets with the addresses of pods needs `network.backend: vxlan`.",
        "kubectl -n kube-flannel get pods -o wide; kubectl -n kube-flannel logs ds/kube-flannel-ds",
    )  # fmt: skip


def check_service(probes: Sequence[ProbeResult]) -> SmokeCheck:
    title, results = "a Service responds at its cluster address", [p for p in probes if p.id == "service"]
    return _check_of(
        "service", title, results, {p.source: p.text or "no reply" for p in results if not p.ok},
        "kube-proxy's rules are missing on that node.",
        "kubectl -n kube-system get pods -l k8s-app=kube-proxy -o wide; kubectl -n kube-system logs ds/kube-proxy",
    )  # fmt: skip


def check_node_ports(probes: Sequence[ProbeResult], port: int) -> SmokeCheck:
    title, results = f"NodePort {port} responds on every node", [p for p in probes if p.id.startswith("nodeport:")]
    return _check_of(
        "nodeport", title, results, {p.id[9:]: p.text or "no reply" for p in results if not p.ok},
        "kube-proxy does not run on these nodes, or a firewall blocks ports 30000 to 32767.",
        "kubectl -n kube-system get pods -l k8s-app=kube-proxy -o wide",
    )  # fmt: skip


def check_balancer(deployed: Deployed, probes: Sequence[ProbeResult]) -> tuple[SmokeCheck, ...]:
    """MetalLB assigns an address, which responds to ARP and HTTP."""
    arp_title, http_title = "a LoadBalancer address responds to ARP", "a LoadBalancer address responds to HTTP"
    if deployed.balancer is None:
        why = "no address pool: MetalLB is not installed, or `metallb.pool` is empty"
        return (
            SmokeCheck("lb-arp", arp_title, Result.SKIPPED, details=why),
            SmokeCheck("lb-http", http_title, Result.SKIPPED, details=why),
        )
    if not deployed.balancer:
        text = "\n".join(e for e in deployed.events if e.startswith("smoke-lb"))
        return (
            SmokeCheck(
                "lb-arp", arp_title, Result.FAILED, "the API", text or "the Service got no address",
                "The pool is exhausted, or MetalLB's controller fails.",
                "mlops-infra metallb status; kubectl -n metallb-system get pods",
            ),
            SmokeCheck("lb-http", http_title, Result.SKIPPED, details="the Service got no address"),
        )  # fmt: skip
    arp = [p for p in probes if p.id == "arp"]
    http = [p for p in probes if p.id == "lb"]
    where = deployed.balancer
    silent = "not probed: no host responded that announces no addresses itself, and a host does not hear its own reply"
    announced = SmokeCheck("lb-arp", arp_title, Result.SKIPPED, details=silent)
    if arp and arp[0].ok and "not on this network" in arp[0].text:
        details = f"{where} is not on the network of {arp[0].source}: a router needs a route to it"
        announced = SmokeCheck("lb-arp", arp_title, Result.SKIPPED, arp[0].source, details)
    elif arp:
        mac = arp[0].text.split()
        found = (
            f"{where} is at {mac[0]}{f', the MAC address of {mac[1]}' if len(mac) > 1 else ''}"
            if arp[0].ok and mac
            else ""
        )
        announced = _check_of(
            "lb-arp", arp_title, arp, {p.source: p.text for p in arp if not p.ok},
            "No speaker announces it: MetalLB's speakers are down, or no L2Advertisement names the pool.",
            "mlops-infra metallb status; kubectl -n metallb-system logs -l component=speaker --tail=30",
            details=found,
        )  # fmt: skip
    wrong = {f"{where} from {p.source}": p.text or "no reply" for p in http if not p.ok}
    served = _check_of(
        "lb-http", http_title, http, wrong,
        "The node that announces it does not serve it (kube-proxy), or a firewall blocks the replies.",
        "mlops-infra metallb status; kubectl -n kube-system logs ds/kube-proxy",
    )  # fmt: skip
    return announced, served


def check_ingress(deployed: Deployed, probes: Sequence[ProbeResult], entrance: str) -> tuple[SmokeCheck, ...]:
    """HTTP and HTTPS reach an Ingress through the load balancer."""
    checks = []
    for id, word in (("ingress-http", "HTTP"), ("ingress-https", "HTTPS")):
        title = f"{word} reaches an Ingress through {entrance or 'the load balancer'}"
        results = [p for p in probes if p.id == id]
        if deployed.ingress_class is None:
            checks.append(
                SmokeCheck(id, title, Result.SKIPPED, details="there is no ingress controller (no IngressClass)")
            )
        elif not entrance:
            checks.append(
                SmokeCheck(id, title, Result.SKIPPED, details="there is no load balancer in front of the nodes")
            )
        else:
            wrong = {p.id: p.text or "no reply" for p in results if not p.ok}
            text = " ".join(wrong.values())
            where = {entrance: next(iter(wrong.values()))} if wrong else {}
            refused = [e for e in deployed.events if e.startswith(_INGRESS)]
            cause = "HAProxy does not listen there, or none of its nodes is up."
            if "503" in text:
                cause = "HAProxy or the ingress controller has no server that is up."
            elif "404" in text:
                cause = "The ingress controller ignores the Ingress: it has another class, or the webhook refused it."
            if where and refused:
                where["the API"] = refused[0]
                cause = "The API server refused the Ingress: the controller's admission webhook does not respond."
            checks.append(
                _check_of(
                    id, title, results, where, cause,
                    "mlops-infra lb status; kubectl -n ingress-nginx get pods,svc -o wide",
                )
            )  # fmt: skip
    return tuple(checks)


def check_certificate(probes: Sequence[ProbeResult]) -> tuple[SmokeCheck, ...]:
    """The ingress serves the certificate of `ingress.domain`. No check without a domain."""
    if not (results := [p for p in probes if p.id == "certificate"]):
        return ()
    wrong = dict(p.text.split(": ", 1) for p in results if not p.ok)
    title, remedy = "the certificate of the ingress is valid", "mlops-infra validate; mlops-infra ingress apply"
    return (_check_of("certificate", title, results, wrong, "", remedy),)


def with_missing_probes(
    checks: Sequence[SmokeCheck], probes: Sequence[ProbeResult], deployed: Deployed
) -> tuple[SmokeCheck, ...]:
    """Adds a failure for hosts that could not run their probes. What their pods should have tested has not passed."""
    missing = {p.source: p.text for p in probes if p.id == NOT_RUN}
    if not missing:
        return tuple(checks)
    nodes = ", ".join(name for name in missing if name in deployed.pods)
    partial = ("dns", "pods", "service") if nodes else ()
    details = "\n".join(f"{name}: {text}" for name, text in missing.items())
    return (
        *(
            replace(one, result=Result.SKIPPED, details=f"not probed from {nodes}")
            if one.id in partial and one.result is Result.OK
            else one
            for one in checks
        ),
        SmokeCheck("probes", "every host runs its probes", Result.FAILED, "", details, "", "mlops-infra hosts ping"),
    )


def _check_of(  # noqa: PLR0917
    id: str,
    title: str,
    results: Sequence[ProbeResult],
    wrong: Mapping[str, str],
    cause: str,
    remedy: str,
    *,
    details: str = "",
) -> SmokeCheck:
    if not results:
        return SmokeCheck(id, title, Result.SKIPPED, details="no probe was sent: an object that it needs did not start")
    seconds, source = max(p.seconds for p in results), _sources(p.source for p in results)
    if not wrong:
        return SmokeCheck(id, title, Result.OK, source, details, seconds=seconds)
    text = "\n".join(first_lines((f"{where}: {text}" for where, text in wrong.items()), 8))
    return SmokeCheck(id, title, Result.FAILED, source, text, cause, remedy, seconds)


def _sources(names: Iterable[str]) -> str:
    found = list(dict.fromkeys(names))
    return ", ".join(found) if len(found) <= 3 else f"{', '.join(found[:2])} and {len(found) - 2} more"
