"""A running platform with inventories and lists of files, on which chosen reads fail.

Real: `up`, its guards, the engine, and the phases of access, metrics, the user's manifests and the record.
Stand-ins, besides those of `World`: what kubectl and rm do, and one file for each mirror in place of containerd's.
"""

import copy
import json
import re
import shutil
from collections import Counter
from dataclasses import replace
from typing import NamedTuple

from world import Person, Wire, World

from mlops_infra.addons.metrics.addon import ADDON as METRICS
from mlops_infra.app import preflight_report
from mlops_infra.app.guards.objects import object_findings
from mlops_infra.app.up import Converge
from mlops_infra.core import (
    ABSENT,
    API,
    ApiList,
    ApiObject,
    Command,
    CommandFact,
    Facts,
    Package,
    Phase,
    Shell,
    Stat,
    Step,
    Unit,
    Unknown,
    Unreadable,
)
from mlops_infra.engine import apply
from mlops_infra.engine.observation import MANIFEST, is_api_probe
from mlops_infra.errors import InfraError
from mlops_infra.phases.access import access_phase
from mlops_infra.phases.passes.stale_files import with_removals
from mlops_infra.phases.record import record_phase
from mlops_infra.phases.user_addons.phase import with_user_addons
from mlops_infra.resources import File
from mlops_infra.resources.api_inventory import Owned
from mlops_infra.resources.pending import PENDING

WHOLE = "all of the answer"
ALWAYS = 0
_MADE = "2026-01-01T00:00:00Z"


class Fault(NamedTuple):
    """The `nth` read of a probe on a host or at the API fails. With ALWAYS, each of them does."""

    where: str
    probe: object
    nth: int


class FlakySite(World):
    """`stored`: the objects of the API. `reads`: how often the last `up` has read each probe."""

    def __init__(self, directory, monkeypatch, text):
        self.stored = {}
        self.faults = ()
        self.reads = Counter()
        super().__init__(directory, monkeypatch, text)

    def up(self, *faults, yes=True, **request):
        """Returns the errors of the run. Without `yes` the plan is confirmed after a question."""
        self.faults = faults
        self.reads = Counter()
        try:
            done = self.run(Converge(), Person(yes=yes), **request)
        except InfraError as error:
            return [f"{error.brief} {error.details}"]
        errors = [f"{one.brief} {one.details}" for one in done.run.failed]
        return errors or ([f"exit code {done.exit_code}"] if done.exit_code else [])

    def state(self):
        """The objects and the files, without the id of the last run."""
        files = {(name, path): text for name, host in self.hosts.items() for path, text in host.files.items()}
        for name in self.hosts:
            files[name, MANIFEST.path] = re.sub(rb'"last_run": .*', b"", files[name, MANIFEST.path])
        return {**copy.deepcopy(self.stored), **files}

    def saved(self):
        """Returns a function that brings hosts, API and workstation back to their present state."""
        site = self.config.parent / ".mlops-infra"
        kept = shutil.copytree(site, site.with_name("kept"), ignore=shutil.ignore_patterns("runs"))
        stored = dict(self.stored)
        hosts = {name: (dict(host.files), dict(host.answers)) for name, host in self.hosts.items()}

        def restore():
            shutil.rmtree(site)
            shutil.copytree(kept, site)
            self.stored = dict(stored)
            self.sent.clear()
            for name, (files, answers) in hosts.items():
                self.hosts[name].files = dict(files)
                self.hosts[name].answers = dict(answers)

        return restore

    # ---- reads

    def _answers(self, host, facts, through_api):
        found = {probe: self._answer(probe, answer, through_api) for probe, answer in facts.items()}
        for where in (host.name, API) if through_api else (host.name,):
            probes = [probe for probe in found if is_api_probe(probe) == (where == API)]
            is_lost = bool(probes) and self._fails(where, WHOLE)
            for probe in probes:
                if self._fails(where, probe) or is_lost:
                    found[probe] = _failure(probe)
        return Facts(found)

    def _fails(self, where, probe):
        with self.lock:
            self.reads[where, probe] += 1
            return any(Fault(where, probe, nth) in self.faults for nth in (ALWAYS, self.reads[where, probe]))

    def _answer(self, probe, answer, through_api):
        if probe == PENDING:
            return CommandFact(0, "")
        if not through_api or isinstance(answer, Unknown):
            return answer
        if isinstance(probe, ApiObject) and answer == ABSENT:
            return self.stored.get(probe, ABSENT)
        if isinstance(probe, ApiList) and probe.selector.endswith("=inventory"):
            return tuple(one for one in self.stored.values() if "objects" in one.get("data", ()))
        return answer

    # ---- writes

    def _shell(self, action, host):
        documents = [json.loads(line) for line in action.stdin.splitlines() if line.startswith(b"{")]
        if labels := re.search(r"=mlops-infra\) labels='(.*)'", action.script):
            for name in re.search(r"for name in (.*); do", action.script)[1].split():
                metadata = {"name": name, "labels": json.loads(labels[1])}
                self._store({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
        elif " apply --server-side " in action.script:
            for document in documents:
                self._store(document)
        elif "kubectl delete -f -" in action.script:
            for document in documents:
                self.stored.pop(Owned.of(document).probe, None)
        elif name := re.search(r"delete configmap (\S+)", action.script):
            self.stored.pop(ApiObject("v1", "ConfigMap", name[1], "kube-system"), None)
        for path in re.findall(r"(?m)^gone '?([^' ]+)", action.script):
            host.files.pop(path, None)
            host.answers.pop(Stat(path), None)

    def _store(self, document):
        document["metadata"] |= {"creationTimestamp": _MADE, "managedFields": [{"manager": "mlops-infra"}]}
        if document["kind"] == "Deployment":
            count = document["spec"].get("replicas", 1)
            names = ("replicas", "updatedReplicas", "readyReplicas", "availableReplicas")
            document["status"] = dict.fromkeys(names, count)
        self.stored[Owned.of(document).probe] = document

    def _program(self, cluster, inputs):
        files = tuple(File(f"/etc/containerd/certs.d/{name}/hosts.toml", name) for name in cluster.mirrors.registries)
        own = File("/etc/mlops-infra/name", repr(cluster.team_names))
        hosts = tuple(Step("hosts", host.name, (own, *files)) for host in cluster.nodes)
        masters = tuple(Step("control-plane", host.name) for host in cluster.hosts.masters)
        phases = (
            Phase("hosts", "", hosts),
            Phase("control-plane", "", masters),
            Phase("network", "", (Step("network", API),)),
            access_phase(cluster, inputs),
            METRICS.phase(cluster, inputs),
            record_phase(cluster, inputs),
        )
        phases = with_user_addons(cluster, inputs, phases)
        present = {step.id for phase in phases for step in phase.steps}
        return with_removals(
            replace(phase, steps=tuple(replace(step, after=step.after & present) for step in phase.steps))
            for phase in phases
        )

    def _install_stand_ins(self, monkeypatch):
        super()._install_stand_ins(monkeypatch)
        facts_of = Wire._facts
        act = Wire._act

        def flaky_facts(wire, host, probes, *, through_api):
            return self._answers(host, facts_of(wire, host, probes, through_api=through_api), through_api)

        def act_with_objects(wire, host, action):
            if isinstance(action, Shell):
                self._shell(action, host)
            return act(wire, host, action)

        monkeypatch.setattr(Wire, "_facts", flaky_facts)
        monkeypatch.setattr(Wire, "_act", act_with_objects)
        monkeypatch.setattr(preflight_report, "object_findings", object_findings)
        monkeypatch.setattr(apply, "PAUSES", (0,))


def _failure(probe):
    """What the parser makes of a read that has failed."""
    if isinstance(probe, ApiObject | ApiList):
        return Unknown("etcdserver: leader changed")
    if isinstance(probe, Command | Package | Unit):
        return Unknown("no answer in time")
    return Unreadable("stat failed" if isinstance(probe, Stat) else "cannot be read")
