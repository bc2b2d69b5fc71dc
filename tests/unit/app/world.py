"""A running platform in memory, for the real commands, guards, roll-out and engine.

Stand-ins: the effects of scripts, the install program (kubelet, HAProxy's file and the join), doctor, backup, smoke
test, and the clock.
"""

import copy
import json
import re
import sys
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

from kubeadm_manifests import manifest
from mlops_infra.addons.gpu.driver import RELEASE_HOLDS
from mlops_infra.app.change import change
from mlops_infra.app.nodes.maintenance import EndMaintenance, StartMaintenance
from mlops_infra.app.nodes.patch import Patch
from mlops_infra.app.nodes.remove import RemoveNode
from mlops_infra.app.nodes.replace import ReplaceMaster
from mlops_infra.app.nodes.reset import Reset
from mlops_infra.app.outage.leaving import Allowed
from mlops_infra.app.platform import Request, open_platform
from mlops_infra.app.platform.surveying import survey_platform
from mlops_infra.app.site.context import open_site
from mlops_infra.app.site.kubeconfig import CLUSTER_CA
from mlops_infra.app.up import Converge
from mlops_infra.app.upgrade.apply import Upgrade
from mlops_infra.common import waiting as wait
from mlops_infra.core import (
    ABSENT,
    API,
    ApiList,
    ApiObject,
    Change,
    Command,
    CommandFact,
    Kind,
    Operation,
    Package,
    PackageFact,
    Phase,
    Script,
    Shell,
    Stat,
    StatFact,
    Step,
    StepId,
    Unit,
    UnitFact,
)
from mlops_infra.engine.observation import MANIFEST
from mlops_infra.engine.run import Engine
from mlops_infra.errors import InfraError
from mlops_infra.kube.node import DRAINED, MAINTENANCE
from mlops_infra.kube.probes import NODES
from mlops_infra.operations.evidence import evidence, evidence_probes, join_status
from mlops_infra.phases.kubeadm.config import cluster_configuration
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION
from mlops_infra.phases.lb.phase import haproxy_file
from mlops_infra.phases.lifecycle.health import CHECKED, NOTED
from mlops_infra.render import to_yaml
from mlops_infra.resources import File, Packages
from mlops_infra.testing.platform import FakeHost, FakePlatform, FakeWire, ScriptFailed
from reference_platform import runs_as_reference

CONFIG = """\
name: site
ssh: {user: ops}
hosts:
  lb:
    - {name: lb-1, address: 192.0.2.2}
  masters:
    - {name: m1, address: 192.0.2.11}
    - {name: m2, address: 192.0.2.12} # in rack B
    - {name: m3, address: 192.0.2.13}
  workers:
    - {name: w1, address: 192.0.2.21}
    - {name: w2, address: 192.0.2.22}
versions:
  kubernetes: "1.31.4"
"""
TWO_BALANCERS = (
    CONFIG.replace("192.0.2.2}\n", "192.0.2.2}\n    - {name: lb-2, address: 192.0.2.3}\n")
    + "lb: {vip: {address: 192.0.2.9, interface: eth0}}\n"
)
NODE_FILES = ["/etc/kubernetes/kubelet.conf", "/var/lib/kubelet/config.yaml", CLUSTER_CA.path]
MASTER_FILES = [
    "/etc/kubernetes/admin.conf",
    "/etc/kubernetes/manifests/kube-apiserver.yaml",
    "/etc/kubernetes/manifests/etcd.yaml",
    "/var/lib/etcd/member",
]
CORDONED = "mlops-infra/cordoned"


class Killed(BaseException):
    """The end of the workstation's process: nothing is sent afterwards."""


def without(text, *names):
    return "".join(line for line in text.splitlines(keepends=True) if not any(f"name: {n}," in line for n in names))


def pod(name, on, kind="StatefulSet", labels=None, **spec):
    """A ready pod in the namespace `shop`. Its name without the part after the last dash is that of its owner."""
    owner = name.rpartition("-")[0] or name
    owners = [{"kind": kind, "name": owner}] if kind else []
    return {
        "metadata": {"namespace": "shop", "name": name, "labels": labels or {"app": owner}, "ownerReferences": owners},
        "spec": {"nodeName": on, "containers": [{"name": "main", "image": "shop:1"}], **spec},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    }


def budget(app, allowed, name=""):
    return {
        "metadata": {"namespace": "shop", "name": name or app},
        "spec": {"selector": {"matchLabels": {"app": app}}},
        "status": {"disruptionsAllowed": allowed, "expectedPods": 2},
    }


def said(world, command, **more):
    planned = world.plan(world.command(command, "w1", **more))
    if command == "upgrade":
        return "\n".join(one.brief for one in planned.warnings)
    return "\n".join(getattr(planned, "notes", None) or getattr(planned, "proposal", planned).plan.notes)


def error_of(world, command, host="w1", **more):
    try:
        return world.do(command, host, **more).failed
    except InfraError as error:
        return error


class Person:
    """Says yes. `at_question` is called before."""

    ask_secret = None

    def __init__(self, at_question=None, yes=False):
        self.asked, self.shown, self.notes, self.at_question, self.agreed_before = [], [], [], at_question, yes
        self.show, self.note = self.shown.append, self.notes.append

    def confirm(self, question, word=""):
        self.asked.append(question)
        if self.at_question:
            self.at_question()

    def progress(self, phases):
        return nullcontext(lambda event: None)


class Machine(FakeHost):
    def __init__(self, name, world):
        super().__init__(name)
        self.world, self.boot, self.has_update, self.reboot = world, f"{name}-{id(self)}-1", False, ""
        self.driver = ""
        self.gpus = 2

    @property
    def is_member(self):
        return self.name in self.world.members and MASTER_FILES[-1] in self.files and not self.down

    def answer(self, probe):
        if probe in self.answers or not isinstance(probe, Command | Package | Unit):
            return super().answer(probe)
        if isinstance(probe, Unit):
            return UnitFact("loaded", "active", "running", "enabled", needs_reload=False)
        if isinstance(probe, Package):
            return ABSENT
        world, update = self.world, "Inst libc6 [1] (2 Debian-Security:12 [amd64])\n" * self.has_update
        healthy = self.name in world.serving
        members = "\n".join(f"1, started, {n}, https://{n}:2380, https://{n}:2379, false" for n in world.members)
        answers = {
            "etcd-members": (not healthy, members),
            "member-health": (not healthy, ""),
            "etcd-leader": (self.name != world.leader, ""),
            "kubeadm-running": (1, ""),
            "kubelet-runs": (0, ""),
            "haproxy-servers": (0, "\n".join(f"{b} {n} {state}" for (b, n), state in world.haproxy.items())),
            "updates": (0, update),
            "latest-updates": (0, update + world.more_updates),
            "boot": (0, self.boot),
            "boot-id": (0, self.boot),
            "next-boot": (0, f"boot {self.boot}\nstart 11s\n{self.driver}\n{'' if self.has_update else self.reboot}"),
            "leftovers": (0, "\n".join(sorted(path for path in self.files if "haproxy" in path or "/var" in path))),
            "run-folders": (0, "\n".join(path for path in self.files if "/cache/" in path)),
            RELEASE_HOLDS.id: (0, ""),
            "dry-run": (0, world.dry_run),
        }
        if probe.id == "updates" and self.has_update:
            return CommandFact(0, update + world.more_updates)
        rc, output = answers.get(probe.id, (None, ""))
        return super().answer(probe) if rc is None else CommandFact(int(rc), output)


class Api(dict):
    def __init__(self, world):
        self.world = world

    def get(self, probe, default=None):
        world = self.world
        if probe == NODES:
            return copy.deepcopy(tuple(world.nodes.values()))
        if isinstance(probe, ApiObject) and probe.kind == "Node":
            return copy.deepcopy(world.nodes.get(probe.name)) or ABSENT
        if isinstance(probe, ApiList):
            return copy.deepcopy(tuple(world.lists(probe.resource)))
        return super().get(probe, default)


class Wire(FakeWire):
    def observe(self, session, probes, api):
        if self.platform.is_killed:
            raise Killed
        return super().observe(session, probes, api)

    def _run(self, host, batch, on_line):
        if batch.script:
            self.platform.scripts[batch.script.text] = partial(self.platform.effect, batch.title, batch.script.text)
        return super()._run(host, batch, on_line)

    def _act(self, host, action):
        if isinstance(action, Shell):
            self.platform.effect(action.title, action.script, host)
        else:
            self.platform.log += [f"{host.name}: restart"] * action.path.endswith("/flags")
            host.answers[Stat(action.path)] = StatFact(
                "file", action.mode, action.owner, action.group, len(action.content)
            )
        return super()._act(host, action)


class Leftover:
    """Objects of the API that `up` deletes."""

    id = title = "leftover"

    def __init__(self, world):
        self.world = world

    def probes(self):
        return frozenset({NODES})

    def diff(self, facts):
        gone = tuple(self.world.deleted_by_up)
        shell = Shell("delete objects", "")
        return Change(self.id, self.title, Kind.UPDATE, "left", (shell,), deletes=gone) if gone else None


class World(FakePlatform):
    """`log`: what was done, as `host: title`. `fails`: errors by title. `after`: functions to call, by title."""

    def __init__(self, directory, monkeypatch, text=CONFIG):
        self.config = directory / "cluster.yaml"
        self.config.write_text(text)
        runs_as_reference(self.config)
        self.cluster = open_site(self.config).cluster
        super().__init__()
        self.api, self.machines, self.nodes, self.members, self.haproxy = Api(self), {}, {}, [], {}
        self.log, self.fails, self.after, self.backups, self.locks = [], {}, {}, [], {}
        self.pods, self.budgets, self.objects, self.deleted_by_up = [], [], {}, []
        self.leader = self.dry_run = self.more_updates = ""
        self.is_killed, self.starts_pods, self.now, self.each_pause = False, True, 0.0, lambda: None
        self._install_stand_ins(monkeypatch)
        self.configure(self.cluster.versions.kubernetes)
        for host in self.cluster.all_hosts:
            self.new_machine(host.name)
        for host in self.cluster.nodes:
            self.join(host.name, self.cluster.versions.kubernetes)
        self.run(Converge())
        self.log.clear()

    # ---- commands

    def run(self, kind, person=None, **request):
        self.is_killed = False
        with open_platform(Request(self.config, **request)) as platform:
            return change(platform, person or Person(), kind)

    def plan(self, kind):
        with open_platform(Request(self.config)) as platform:
            return kind.plan(platform)

    def command(self, name, host="", allowed=Allowed(), **more):
        """The change of a command. `patch` finds that the host needs a reboot after its update."""
        trust = lambda _: SimpleNamespace(unreachable=0, refused=0)  # noqa: E731
        if name == "patch" and host:
            self.hosts[host].has_update, self.hosts[host].reboot = True, "reboot libc6"
        if name == "restart":
            self.config.write_text(self.config.read_text() + "kubeadm: {api_server_args: {v: '2'}}\n")
        return {
            "up": Converge,
            "restart": Converge,
            "upgrade": lambda: Upgrade(more.get("to", ""), (), None, allowed),
            "patch": lambda: Patch((host,) if host else (), True, allowed),
            "maintenance": lambda: StartMaintenance(host, allowed),
            "maintenance off": lambda: EndMaintenance(host),
            "remove": lambda: RemoveNode(host, "masters" if host[0] == "m" else "workers", allowed),
            "replace": lambda: ReplaceMaster(host, more.get("address", ""), allowed, trust, more.get("reset", True)),
            "reset": lambda: Reset((host,) if host else (), None, loses_volumes=allowed.volumes),
        }[name]()

    def do(self, name, host="", person=None, **more):
        return self.run(self.command(name, host, **more), person)

    def did(self, *words):
        return [line for line in self.log if any(word in line for word in words)]

    # ---- events

    def new_machine(self, name, address=""):
        """A bare one. It takes the place of the one with this name, unless it has another address."""
        address = address or open_site(self.config).cluster.host_named(name).address
        if address in self.machines:
            self.dies(name)
        self.machines[address] = self.hosts[name] = Machine(name, self)
        return self.hosts[name]

    def dies(self, name):
        self.hosts[name].down = True
        if name in self.nodes:
            self.nodes[name]["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]

    def rests(self, name):
        """It is in maintenance."""
        self.nodes[name]["metadata"]["annotations"] |= dict.fromkeys((MAINTENANCE, DRAINED, CORDONED), "2026-12-21")
        self.nodes[name]["spec"]["unschedulable"] = True

    def belongs_to_another_platform(self, name):
        manifest = {"owned": [], "tool": "1", "last_run": "r", "cluster": "prod"}
        self.hosts[name].files[MANIFEST.path] = json.dumps(manifest).encode()

    def has_volume(self, name, claim="data"):
        terms = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "values": [name]}]}]}
        spec = {"volumeName": "v", "resources": {"requests": {"storage": "1Gi"}}}
        self.objects["persistentvolumeclaims"] = [{"metadata": {"namespace": "shop", "name": claim}, "spec": spec}]
        self.objects["persistentvolumes"] = [{"metadata": {"name": "v"}, "spec": {"nodeAffinity": {"required": terms}}}]
        self.hosts[name].files[f"/var/lib/mlops-infra/volumes/pvc-1_shop_{claim}"] = b""

    def has_dead_webhook(self):
        rule = {"apiGroups": [""], "resources": ["pods"], "operations": ["CREATE"]}
        self.objects["validatingwebhookconfigurations"] = [{"webhooks": [{"failurePolicy": "Fail", "rules": [rule]}]}]
        self.dry_run = 'create shop/web failed calling webhook "policy": service "engine" not found\n'

    def kill_after(self, title):
        """The workstation dies when this has been done."""
        self.after[title] = lambda: setattr(self, "is_killed", True)

    def join(self, name, version):
        is_master, machine = name[0] == "m", self.hosts[name]
        machine.files |= dict.fromkeys(NODE_FILES + (MASTER_FILES if is_master else []), b"kind: x\n")
        machine.files |= {path: manifest(Path(path).stem).encode() for path in MASTER_FILES[1:3] if is_master}
        self.members += [name] * is_master
        self.haproxy |= {
            (backend, name): 0 for backend in (("api",) if is_master else ("ingress-http", "ingress-https"))
        }
        labels = {"kubernetes.io/hostname": name} | ({"node-role.kubernetes.io/control-plane": ""} if is_master else {})
        taints = [{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}] * is_master
        address = next(address for address, one in self.machines.items() if one is machine)
        self.nodes[name] = {
            "metadata": {"name": name, "annotations": {}, "labels": labels},
            "spec": {"taints": taints},
            "status": {
                "conditions": [{"type": "Ready", "status": "True"}],
                "addresses": [{"type": "InternalIP", "address": address}],
                "allocatable": {"cpu": "8", "memory": "32Gi"},
                "nodeInfo": {"kubeletVersion": f"v{version}", "bootID": machine.boot},
            },
        }

    def configure(self, version):
        self.version = version
        text = to_yaml({**cluster_configuration(self.cluster), "kubernetesVersion": f"v{version}"})
        self.api[CLUSTER_CONFIGURATION] = {"data": {"ClusterConfiguration": text}}

    # ---- state

    @property
    def serving(self):
        running = {machine.name for machine in self.machines.values() if machine.is_member}
        return running if len(running) > len(self.members) // 2 else set()

    @serving.setter
    def serving(self, _):
        pass

    @property
    def out_of_service(self):
        marked = {
            n for n, node in self.nodes.items() if node["metadata"]["annotations"] or node["spec"].get("unschedulable")
        }
        return marked | {name for (_, name), state in self.haproxy.items() if state and name in self.nodes}

    @property
    def kubelets(self):
        return {node["status"]["nodeInfo"]["kubeletVersion"][1:] for node in self.nodes.values()}

    def lists(self, resource):
        if resource == "statefulsets":
            return [
                {
                    "metadata": {"namespace": "shop", "name": app},
                    "spec": {"replicas": len(pods)},
                    "status": {"readyReplicas": sum(bool(one["spec"]["nodeName"]) for one in pods)},
                }
                for app in {one["metadata"]["labels"].get("app") for one in self.pods}
                if (pods := [one for one in self.pods if one["metadata"]["labels"].get("app") == app])
            ]
        return {"pods": self.pods, "poddisruptionbudgets": self.budgets, **self.objects}.get(resource, ())

    # ---- the transport, and what scripts do

    def connect(self, target):
        with self.lock:
            self.hosts[target.name] = self.machines.setdefault(target.address, Machine(target.name, self))
            return super().connect(target)

    def preconnect(self, targets):
        pass

    def read_keys_again(self):
        pass

    def effect(self, title, text, host):
        if self.is_killed:
            raise Killed
        if " the health of " in title:
            return self._health(title, host)
        self.log.append(f"{host.name}: {title}")
        self.locks[title] = {held.session.name for held in self.helds if held.alive()}
        if title in self.fails:
            raise ScriptFailed(1, self.fails[title])
        self._effect(title, text, host)
        return self.after.pop(title, lambda: None)()

    def _health(self, title, host):
        """A host's health is its number of GPUs. These scripts are not in `log`."""
        if title.startswith("note"):
            host.files.pop(CHECKED.path, None)
            host.files[NOTED.path] = b"%d" % host.gpus
        elif host.gpus < int(host.files.get(NOTED.path, 0)):
            raise ScriptFailed(1, f"it has {host.gpus} GPUs")
        else:
            host.files.pop(NOTED.path, None)
            host.files[CHECKED.path] = b""

    def _effect(self, title, text, host):
        name, wanted = title.split()[-1], re.search(r"^set -- (.*)$", text, re.MULTILINE)
        for package, version in re.findall(r"([a-z-]+)=?([\d.]*)", wanted[1]) if wanted else ():
            host.answers[Package(package)] = PackageFact(f"{version or 1}-1", True)
            if package == "kubelet" and host.name[0] == "w" and host.name in self.nodes:
                self.nodes[host.name]["status"]["nodeInfo"]["kubeletVersion"] = f"v{version}"
        if title.startswith("pull the images"):
            host.files[f"/run/mlops-infra/images-{name}"] = b""
        elif found := re.fullmatch(r"send no new connections to (.*)|use (.*) again", title):
            self.haproxy |= {key: 8 if found[1] else 0 for key in self.haproxy if key[1] in found.groups()}
            used = re.search(r"^used=(\S+)", text, re.MULTILINE)[1]
            host.files.update({used: b""}) if found[1] else host.files.pop(used, None)
        elif title.startswith(("cordon", "drain")):
            mark, version = re.search(r"^mark=(\S+)", text, re.MULTILINE)[1], re.search(r'"\$mark="(\S+)', text)
            self.nodes[name]["spec"]["unschedulable"] = True
            self.nodes[name]["metadata"]["annotations"] |= {CORDONED: "true", mark: version[1] if version else "now"}
            if title.startswith("drain"):
                self.nodes[name]["metadata"]["annotations"][DRAINED] = "true"
                self._move_pods(name)
        elif title.startswith("let pods start"):
            marks, mark = self.nodes[name]["metadata"]["annotations"], re.search(r"^mark=(\S+)", text, re.MULTILINE)[1]
            if MAINTENANCE in marks and mark != MAINTENANCE:
                del marks[mark]
            else:
                marks.clear()
                self.nodes[name]["spec"].pop("unschedulable", None)
                self._move_pods("")
        elif title.endswith("from the cluster"):
            self.nodes.pop(name := title.split()[1], None)
            self.members = [member for member in self.members if member != name]
        elif title.startswith(("kubeadm reset", "uninstall")):
            host.files, host.answers = {}, {p: a for p, a in host.answers.items() if not isinstance(p, Stat)}
        elif title.startswith("kubeadm upgrade"):
            version = re.search(r"version=v(\S+)", text)[1]
            host.files["/var/lib/kubelet/mlops-infra-upgraded"] = f"v{version}\n".encode()
            if host.name[0] == "m":
                self.nodes[name]["status"]["nodeInfo"]["kubeletVersion"] = f"v{version}"
            self.configure(version)
        elif title == "update kernel and driver":
            host.driver = ""
        elif title == "install package updates":
            host.has_update = False
        elif title.startswith("reboot"):
            host.boot, host.reboot = f"{host.boot}+", ""
            for held in self.helds:
                held.open &= held.session.host is not host
        elif title.startswith("join"):
            self.hosts[name] = host
            self.join(name, host.answers[Package("kubelet")].version.partition("-")[0])
        elif title == "delete objects":
            self.deleted_by_up.clear()

    def _move_pods(self, name):
        free = [n for n, node in self.nodes.items() if n[0] == "w" and not node["spec"].get("unschedulable")]
        for one in (one for one in self.pods if one["spec"]["nodeName"] == name):
            one["spec"]["nodeName"] = free[0] if free and self.starts_pods and "nodeSelector" not in one["spec"] else ""
            one["status"]["conditions"] = [{"type": "Ready", "status": str(bool(one["spec"]["nodeName"]))}]

    def _program(self, cluster, inputs):
        flags = File("/etc/kubernetes/flags", repr(cluster.kubeadm.api_server_args), disruptive=True)
        runtime = [
            replace(step, resources=(*step.resources, *[flags] * (step.host[0] == "m")))
            for step in self._runtime(cluster, inputs).steps
        ]
        joins, before = [], frozenset()
        for host in cluster.nodes:
            name, role = host.name, cluster.role(host.name)
            join = Operation(
                "kubeadm-join",
                f"join {name}",
                evidence_probes(name, "kubeadm-join"),
                lambda facts, name=name, role=role: join_status(evidence(facts, name, "kubeadm-join"), name, role),
                lambda _, name=name: Script(f"join {name}"),
            )
            joins.append(Step("join", name, (), (join,), frozenset({StepId("runtime", name)}), before))
        balancers = tuple(Step("lb", lb.name, (haproxy_file(cluster, inputs),)) for lb in cluster.hosts.lb)
        return (
            Phase("runtime", "", tuple(runtime), quorum=True),
            Phase("lb", "", balancers),
            Phase("join", "", tuple(joins)),
            Phase("addons", "", (Step("addons", API, (Leftover(self),)),)),
        )

    def _runtime(self, cluster, _):
        kubelet = Packages("kubelet", {"kubelet": f"{cluster.versions.kubernetes}-*"}, hold=True)
        return Phase("runtime", "", tuple(Step("runtime", host.name, (kubelet,)) for host in cluster.nodes))

    def _sleep(self, seconds):
        self.now += max(seconds, 120)
        self.each_pause()

    def _examine(self, platform, more):
        survey = survey_platform(platform, more or {})
        diagnosis = SimpleNamespace(findings=())
        return SimpleNamespace(observation=survey.observation, platform=survey.platform, diagnosis=diagnosis)

    def _install_stand_ins(self, monkeypatch):
        import mlops_infra.app.downloads.check  # noqa: F401 - it is imported late, and has to be replaced too

        stand_ins = {
            "transport_of": lambda *_: self,
            "Engine": partial(Engine, wire=Wire(self)),
            "install_phases": self._program,
            "examine": self._examine,
            "take_backup": lambda *_: self.backups.append(sorted(self.kubelets)),
            "smoke_after": lambda *_: None,
            "fetch_after": lambda platform, engine, run: engine.observation,
            "check_plan": lambda *_, **__: ((), ""),
            "download_findings": lambda *_: (),
            "repository_findings": lambda *_, **__: (),
            "object_findings": lambda *_: (),
        }
        for module in [module for name, module in sys.modules.items() if name.startswith("mlops_infra.app.")]:
            for name in stand_ins.keys() & vars(module).keys():
                monkeypatch.setattr(module, name, stand_ins[name])
        monkeypatch.setattr("mlops_infra.phases.lifecycle.upgrade.runtime_phase", self._runtime)
        monkeypatch.setattr("mlops_infra.phases.lifecycle.upgrade.hosts_phase", self._runtime)
        monkeypatch.setattr(wait, "time", SimpleNamespace(monotonic=lambda: self.now, sleep=self._sleep))
