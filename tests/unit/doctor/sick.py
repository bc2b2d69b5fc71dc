"""A healthy platform in memory, and functions that break it."""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import cache
from ipaddress import ip_address
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding

from mlops_infra.addons.ingress.checks import INGRESS_CONFIG, INGRESS_LB
from mlops_infra.addons.metallb.addon import METALLB_CONTROLLER, METALLB_SPEAKER
from mlops_infra.addons.metallb.checks import METALLB_ENDPOINTS, METALLB_POOL
from mlops_infra.addons.metallb.state import WEBHOOK as METALLB_WEBHOOK
from mlops_infra.addons.policies.addon import POLICIES
from mlops_infra.addons.policies.objects import ENFORCER, WRITER
from mlops_infra.core import (
    ABSENT,
    API,
    UNKNOWN,
    Change,
    CommandFact,
    Facts,
    HostProblem,
    Kind,
    Plan,
    PlannedStep,
    Probe,
    Shell,
    StatFact,
    StepId,
    SystemFact,
    UnitFact,
)
from mlops_infra.doctor import probes as p
from mlops_infra.doctor.catalogue import CHECKS
from mlops_infra.doctor.diagnosis import Diagnosed, Diagnosis, diagnose
from mlops_infra.doctor.outside import Reply, Target
from mlops_infra.doctor.probes import API_ENDPOINTS, DNS_ENDPOINTS
from mlops_infra.doctor.view import KnownBackup, Local, View
from mlops_infra.engine.observation import Observation
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations.evidence import ETCD_DATA
from reference_platform import reference_cluster

NOW = datetime(2026, 11, 23, 12, 0, tzinfo=UTC)
RUNNING = UnitFact("loaded", "active", "running", "enabled", needs_reload=False)
STOPPED = UnitFact("loaded", "inactive", "dead", "enabled", needs_reload=False)
MASKED = UnitFact("masked", "inactive", "dead", "masked", needs_reload=False)
RESTARTING = UnitFact("loaded", "activating", "auto-restart", "enabled", needs_reload=False)
FILE = StatFact("file", 0o600, "root", "root", 9)
DISK = "disk\t/dev/sda 1000000 400000 600000 40% /\n"
HEALTHY = "HTTP/1.0 200 OK"
_FLANNEL = "flannel.alpha.coreos.com/kube-subnet-manager"
APISERVER = "/etc/kubernetes/pki/apiserver.crt"


def cluster_of(**more: Any) -> Cluster:
    return reference_cluster(
        {
            "name": "c",
            "ssh": {"user": "u"},
            "hosts": {
                "lb": [{"name": "lb1", "address": "10.0.0.20"}],
                "masters": [{"name": f"m{i}", "address": f"10.0.0.{i}"} for i in (1, 2, 3)],
                "workers": [{"name": f"w{i}", "address": f"10.0.0.1{i}"} for i in (1, 2)],
            },
            # What is watched has advice of its own, which tests of monitoring ask for.
            "monitoring": {"enabled": False},
            **more,
        }
    )


def member(name: str, number: int, **more: Any) -> dict[str, Any]:
    return {"ID": str(160 + number), "name": name, "peerURLs": [f"https://10.0.0.{number}:2380"], **more}


def status_line(size: int = 1000, **more: Any) -> str:
    """The output of etcd's JSON gateway: large numbers are strings, zeros are left out."""
    return json.dumps(
        {
            "header": {"member_id": "161", "revision": "5000"},
            "version": "3.5.15",
            "dbSize": str(size),
            "leader": "161",
            "raftAppliedIndex": "6000",
            **more,
        }
    )


_KEY = Ed25519PrivateKey.generate()


@cache
def certificate(expires: datetime, names: tuple[str, ...] = ()) -> str:
    """A certificate as the script prints it: base64 of DER. `names`: DNS names and IP addresses."""
    nobody = x509.Name([])
    builder = x509.CertificateBuilder().subject_name(nobody).issuer_name(nobody).public_key(_KEY.public_key())
    builder = builder.serial_number(7).not_valid_before(datetime(1990, 1, 1, tzinfo=UTC)).not_valid_after(expires)
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName([_general_name(n) for n in names]), critical=False)
    return b64encode(builder.sign(_KEY, None).public_bytes(Encoding.DER)).decode()


def _general_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def containers(*names: str, state: str = "CONTAINER_RUNNING", restarts: int = 0) -> str:
    lines = []
    for number, full in enumerate(names):
        space, name = full.split("/")
        lines += [
            f'      "id": "{number}abc",',
            f'        "name": "{name}",',
            f'        "attempt": {restarts}',
            f'      "state": "{state}",',
            f'        "io.kubernetes.pod.name": "{name}-x1",',
            f'        "io.kubernetes.pod.namespace": "{space}"',
        ]
    return "\n".join(lines)


SYSTEM_PODS = ("kube-system/kube-proxy", "kube-flannel/kube-flannel")
MASTER_PODS = (
    *SYSTEM_PODS,
    "kube-system/etcd",
    "kube-system/kube-apiserver",
    "kube-system/kube-controller-manager",
    "kube-system/kube-scheduler",
)


def node(name: str, ready: str = "True", message: str = "", **spec: Any) -> dict[str, Any]:
    conditions = [{"type": "Ready", "status": ready, "message": message, "reason": "KubeletReady"}]
    return {
        "metadata": {"name": name, "annotations": {_FLANNEL: "true"} if number_of(name) != 99 else {}},
        "spec": {"podCIDR": f"10.244.{number_of(name)}.0/24", **spec},
        "status": {"conditions": conditions},
    }


def number_of(name: str) -> int:
    """The last number of a host's address in `cluster_of`."""
    return {"m1": 1, "m2": 2, "m3": 3, "w1": 11, "w2": 12, "lb1": 20}.get(name, 99)


def item(kind: str, name: str, space: str = "shop", minutes: int = 60, **more: Any) -> dict[str, Any]:
    """An API object of that age."""
    made = (NOW - timedelta(minutes=minutes)).isoformat().replace("+00:00", "Z")
    metadata = {"name": name, "namespace": space, "creationTimestamp": made}
    return {"kind": kind, "metadata": metadata, **more}


def service(name: str = "web", address: str = "", **more: Any) -> dict[str, Any]:
    """A Service of type LoadBalancer."""
    given = {"ingress": [{"ip": address}]} if address else {}
    return item("Service", name, spec={"type": "LoadBalancer"}, status={"loadBalancer": given}, **more)


def ingress_service(http: int = 32624, https: int = 31316) -> dict[str, Any]:
    ports = [{"name": "http", "nodePort": http}, {"name": "https", "nodePort": https}]
    return item("Service", "ingress-nginx-controller", "ingress-nginx", spec={"type": "NodePort", "ports": ports})


def lease(seconds: int = 1) -> dict[str, Any]:
    """A Lease that was renewed that many seconds ago."""
    renewed = f"{NOW - timedelta(seconds=seconds):%Y-%m-%dT%H:%M:%S.000000Z}"
    return {"spec": {"holderIdentity": "m2_1234", "renewTime": renewed}}


def flags(name: str, **more: str) -> list[str]:
    """Flags of a master's manifests, as the script prints them."""
    address = f"10.0.0.{number_of(name)}"
    told = {"advertise-address": address, "etcd-servers": "https://127.0.0.1:2379"}
    told |= {"enable-admission-plugins": "NodeRestriction,DenyServiceExternalIPs", **more}
    return [f"kube-apiserver.yaml:- --{key.replace('_', '-')}={value}" for key, value in told.items()] + [
        "kube-scheduler.yaml:- --leader-elect=true"
    ]


def pod(name: str, minutes: int = 60, **more: Any) -> dict[str, Any]:
    """A pod shop/NAME on w1, of that age. `waiting`, `ended`, `restarts`: of its container; `deleted`: minutes ago."""
    made = (NOW - timedelta(minutes=minutes)).isoformat().replace("+00:00", "Z")
    state = {"waiting": {"reason": more["waiting"], "message": "said so"}} if "waiting" in more else {"running": {}}
    state = {"terminated": {"exitCode": more["ended"]}} if "ended" in more else state
    container = {"name": "c", "restartCount": more.get("restarts", 0), "state": state}
    gone = (NOW - timedelta(minutes=more["deleted"])).isoformat() if "deleted" in more else None
    return {
        "kind": "Pod",
        "metadata": {"name": name, "namespace": "shop", "creationTimestamp": made, "deletionTimestamp": gone},
        "spec": {"nodeName": more.get("node", "w1")},
        "status": {
            "phase": more.get("phase", "Running"),
            "conditions": [{"type": "PodScheduled", "status": "False", "message": "0/5 nodes are available"}],
            "containerStatuses": [container],
        },
    }


def daemon(ready: int = 5, wanted: int = 5) -> dict[str, Any]:
    return {"status": {"desiredNumberScheduled": wanted, "numberReady": ready}}


def deployment(ready: int = 2, wanted: int = 2) -> dict[str, Any]:
    return {"spec": {"replicas": wanted}, "status": {"readyReplicas": ready}}


def change(resource: str, reason: str = "content differs", diff: str = "") -> Change:
    return Change(resource, resource, Kind.UPDATE, reason, (Shell("x", "x"),), diff)


@dataclass
class Platform:
    """Change it before reading `view`. `facts` by host, `api`, `changes` by host, `problems`."""

    cluster: Cluster = field(default_factory=cluster_of)
    facts: dict[str, dict[Probe[Any], Any]] = field(default_factory=dict)
    api: dict[Probe[Any], Any] = field(default_factory=dict)
    api_host: str | None = "m1"
    changes: dict[str, list[Change]] = field(default_factory=dict)
    problems: list[HostProblem] = field(default_factory=list)
    half_done: list[HostProblem] = field(default_factory=list)
    outside: tuple[Reply, ...] = (Reply(Target("api", "lb1", "10.0.0.20", 6443), 200),)
    local: Local = field(default_factory=lambda: Local(backups=(KnownBackup("b", NOW - timedelta(days=1)),)))
    limit: tuple[str, ...] = ()
    with_plan: bool = True

    def __post_init__(self) -> None:
        for number, host in enumerate(self.cluster.all_hosts):
            self.facts[host.name] = self._healthy(host.name, number)
        names = [h.name for h in self.cluster.nodes]
        self.api = {
            p.NODES: tuple(node(name) for name in names),
            p.POD_NETWORK: daemon(),
            p.KUBE_PROXY: daemon(),
            ENFORCER: daemon(),
            WRITER: deployment(1, 1),
            POLICIES: tuple(item("NetworkPolicy", "mlops-infra-users", name) for name in self.cluster.user_namespaces),
            p.COREDNS: deployment(),
            DNS_ENDPOINTS: {"subsets": [{"addresses": [{"ip": "10.244.0.2"}]}]},
            API_ENDPOINTS: {"subsets": [{"addresses": [{"ip": f"10.0.0.{i}"} for i in (1, 2, 3)]}]},
            p.OBJECTS: (pod("web"), ingress_service()),
            **dict.fromkeys((*p.WEBHOOKS, p.API_SERVICES, p.ENDPOINT_SLICES), ()),
            p.NAMESPACES: tuple(
                {"metadata": {"name": name, "labels": {"kubernetes.io/metadata.name": name}}}
                for name in ("default", "kube-system", "shop")
            ),
            INGRESS_CONFIG: {"data": {}},
            p.INGRESSES: (),
            **dict.fromkeys(p.LEASES, lease()),
            METALLB_CONTROLLER: deployment(1, 1),
            METALLB_SPEAKER: daemon(),
            METALLB_ENDPOINTS: {"subsets": [{"addresses": [{"ip": "10.1.1.1"}]}]},
            METALLB_WEBHOOK: {},
            METALLB_POOL: {},
            p.NO_EXTERNAL_IPS: ABSENT,
            p.COREFILE: {"data": {"Corefile": ".:53 {\n    forward . /etc/resolv.conf {\n    }\n    loop\n}\n"}},
            p.ingress(self.cluster): deployment(),
            INGRESS_LB: {"status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.100"}]}}},
        }

    def _healthy(self, name: str, number: int) -> dict[Probe[Any], Any]:
        role = self.cluster.role(name)
        facts: dict[Probe[Any], Any] = {
            p.SYSTEM: SystemFact(
                "debian", "12", "bookworm", "x86_64", "6.1", name, f"id{number}", 2, 4 << 30, NOW.timestamp(), 2,
                (f"10.0.0.{number_of(name)}", f"10.244.{number_of(name)}.0", f"10.244.{number_of(name)}.1"), "kvm",
            ),
            p.MACHINE: CommandFact(0, DISK + "inodes\t/dev/sda 1000 10 990 1% /\nsynchronised\tyes\n"),
            p.firewall(self.cluster.host_named(name)): CommandFact(0, "card eth0\n"),
        }  # fmt: skip
        if role == "lb":
            rows = [f"api,{m.name},UP,L7OK,9000,,{m.address}:6443" for m in self.cluster.hosts.masters]
            rows += [f"ingress-http,{w.name},UP,L4OK,9000,,{w.address}:32624" for w in self.cluster.hosts.workers]
            return facts | {
                p.HAPROXY: RUNNING,
                p.KEEPALIVED: RUNNING,
                p.HAPROXY_CONFIG: FILE,
                p.BALANCER: CommandFact(0, "checked\t0\n"),
                p.BACKENDS: CommandFact(
                    0, "# pxname,svname,status,check_status,lastchg,check_desc,addr\n" + "\n".join(rows)
                ),
            }
        later = certificate(NOW + timedelta(days=300))
        named = certificate(NOW + timedelta(days=300), ("api.c.internal", "10.0.0.20", f"10.0.0.{number_of(name)}"))
        paths = ["/var/lib/kubelet/pki/kubelet-client-current.pem"]
        if role == "master":
            facts[ETCD_DATA] = CommandFact(0, "")
            paths += [APISERVER, "/etc/kubernetes/admin.conf"]
            members = json.dumps({"members": [member(f"m{i}", i) for i in (1, 2, 3)]})
            facts[p.control_plane(self.cluster.host_named(name))] = CommandFact(
                0,
                f"own\t{HEALTHY}\nown\tok\nmembers\t{members}\nstatus\t{status_line()}\n"
                + f"server\thttps://10.0.0.{number_of(name)}:6443\n"
                + "".join(f"flag\t{line}\n" for line in flags(name)),
            )
        peers = " ".join(f"10.244.{number_of(n.name)}.0" for n in self.cluster.nodes if n.name != name)
        info = json.dumps({"status": {"conditions": [{"type": "RuntimeReady", "status": True}]}, "config": {}})
        return facts | {
            p.KUBELET_CONF: FILE,
            p.CONTAINERD: RUNNING,
            p.KUBELET: RUNNING,
            p.SWAPS: (),
            p.CERTIFICATES: CommandFact(
                0, "".join(f"certificate\t{path}\t{named if path == APISERVER else later}\n" for path in paths)
            ),
            p.CONTAINERS: CommandFact(0, containers(*(MASTER_PODS if role == "master" else SYSTEM_PODS))),
            p.kubelet(self.cluster): CommandFact(
                0,
                f"healthz\tHTTP/1.0 200 OK\nproxyz\tHTTP/1.0 200 OK\ncri\t{info}\nendpoint\t{HEALTHY}\n"
                f"ways\t12\ndns\tok\ncni\t10.244.{number_of(name)}.0/24\nmtu\t1450 eth0 1500\n"
                f"peers\t{peers}\n",
            ),
        }

    # ---- making it sick ----------------------------------------------------------------------------------------

    def say(self, host: str, probe: Probe[Any], key: str, *values: str) -> None:
        """Replaces the lines of one key in a script's output."""
        old = self.facts[host][probe].stdout.splitlines()
        kept = [line for line in old if not line.startswith(f"{key}\t")]
        self.facts[host][probe] = CommandFact(0, "\n".join([*kept, *(f"{key}\t{v}" for v in values)]) + "\n")

    def of_kubelet(self, host: str, key: str, *values: str) -> None:
        self.say(host, p.kubelet(self.cluster), key, *values)

    def of_master(self, host: str, key: str, *values: str) -> None:
        self.say(host, p.control_plane(self.cluster.host_named(host)), key, *values)

    def etcd_stops(self, host: str) -> None:
        self.of_master(host, "status")
        self.of_master(host, "members")
        self.of_master(host, "etcd", "not running")

    def etcd_data_is_lost(self, host: str) -> None:
        self.etcd_stops(host)
        self.facts[host][ETCD_DATA] = CommandFact(0, "/var/lib/etcd/member/snap/db is missing\n")

    def lose(self, host: str, kind: str = "TimedOut") -> None:
        self.facts.pop(host)
        self.problems.append(HostProblem(host, f"{host} does not answer", unreachable=True, kind=kind, remedy="look"))

    def api_down(self) -> None:
        self.api, self.api_host = dict.fromkeys(self.api, UNKNOWN), None

    def drift(self, host: str, *resources: str, **more: str) -> None:
        self.changes.setdefault(host, []).extend(change(r, **more) for r in resources)

    # ------------------------------------------------------------------------------------------------------------

    @property
    def view(self) -> View:
        steps = tuple(PlannedStep(StepId("x", host), tuple(found)) for host, found in self.changes.items())
        seen = Observation(
            {h: Facts(f) for h, f in self.facts.items()}, Facts(self.api), self.api_host, tuple(self.problems)
        )
        plan = Plan("c", steps, (*self.problems, *self.half_done)) if self.with_plan else None
        return View(
            self.cluster, seen, NOW, plan, "" if self.with_plan else "no key", self.outside, self.local, self.limit
        )

    def diagnosis(self) -> Diagnosis:
        return diagnose(CHECKS, self.view)

    @property
    def findings(self) -> tuple[Diagnosed, ...]:
        return self.diagnosis().findings

    @property
    def reported(self) -> list[tuple[str, str]]:
        """Check and host of each finding, in order."""
        return [(f.check, f.host) for f in self.findings]

    @property
    def only(self) -> Diagnosed:
        """The only finding."""

        (found,) = self.findings
        return found


__all__ = ["ABSENT", "API", "Mapping", "Platform", "replace"]
