"""The control plane's static pods: manifests, flags, controllers and their leaders."""

from __future__ import annotations

import re
from collections import Counter
from datetime import datetime
from shlex import quote
from typing import Any

from mlops_infra.core import Absent, Probe
from mlops_infra.doctor.check import (
    NO_API,
    OK,
    Check,
    Finding,
    Needs,
    Severity,
    Skipped,
    Verdict,
    api_probes,
    kubectl,
    on_host,
)
from mlops_infra.doctor.evidence.masters import MASTER, master_lines, own_server
from mlops_infra.doctor.evidence.needs import container_needs, master_needs, master_system_needs
from mlops_infra.doctor.evidence.workloads import not_running_on
from mlops_infra.doctor.probes import CONTAINERS, LEASES, SYSTEM, control_plane_of_masters, parse_containers
from mlops_infra.doctor.view import View
from mlops_infra.model.cluster import ENCRYPTION_FLAG, Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.host.declared import DECLARED
from mlops_infra.phases.kubeadm.config import master_json
from mlops_infra.phases.kubeadm.damaged import KUBEADM_PHASES
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION, read_configuration
from mlops_infra.phases.kubeadm.manifests import COMPONENTS, MANIFESTS, manifest_of, manifest_probe
from mlops_infra.phases.kubeadm.undeclared import undeclared_findings
from mlops_infra.phases.preflight.finding import PreflightFinding

_LEASE_OLD = 60.0
"""Seconds. Leaders renew their lease every 2 s; another instance takes over 15 s after the last renewal."""


def new_manifest(host: Host, name: str) -> str:
    """The command with which kubeadm writes the manifest again, from the cluster's configuration."""
    script = (
        f"umask 077; f=/run/mlops-infra-kubeadm.yaml; {{ printf '%s\\n---\\n' {quote(master_json(host))}; kubectl "
        "--kubeconfig /etc/kubernetes/admin.conf -n kube-system get configmap kubeadm-config -o "
        "jsonpath={.data.ClusterConfiguration}; "
        f"}} >$f && kubeadm init phase {KUBEADM_PHASES[name]} --config $f; rm -f $f"
    )
    if name == "etcd":
        # Without data, etcd would start a new cluster, and this master's API server would show an empty one.
        script = f"ls -d /var/lib/etcd/member/wal || exit; {script}"
    return on_host(host.name, script)


@Check.named(
    "cp.controllers",
    Severity.ERROR,
    roles=MASTER,
    needs=container_needs,
    depends_on=("cri.up", "kubelet.up", "cp.manifest", "cert.expiry", "cp.flags", "api.server", "api.lb"),
)
def _controllers(view: View, host: str) -> Verdict:
    """Do the controller manager and the scheduler run on every master? One instance of each is active, the others are
    standby. If none runs, no new pods are created or scheduled."""
    answer = view.facts(host).value(CONTAINERS)
    containers = parse_containers(answer.stdout) if answer is not None else None
    if containers is None:
        return Skipped("crictl did not list the containers")
    down = [
        name
        for name in ("kube-controller-manager", "kube-scheduler")
        if not any(c.name == name and c.runs for c in containers)
    ]
    if not down:
        return OK
    states = [f"{c.name}: {c.state}, {c.restarts} restarts" for c in containers if c.name in down]
    return Finding(
        f"{' and '.join(down)} {'is' if len(down) == 1 else 'are'} not running",
        "\n".join(states),
        "it crashed and waits for its restart, or its manifest is wrong",
        on_host(host, "systemctl restart kubelet"),
        severity=Severity.WARNING if len(view.cluster.hosts.masters) > 1 else None,
    )


def _flags_of(view: View, host: str) -> dict[str, dict[str, tuple[str, ...]]]:
    """Component → flag → values, with the node's own address replaced: that one differs on every master."""
    own = view.cluster.host_named(host)
    found: dict[str, dict[str, tuple[str, ...]]] = {}
    for line in (master_lines(view, host) or {}).get("flag", ()):
        file, _, text = line.partition(":")
        name, _, value = text.strip().removeprefix("- --").partition("=")
        value = re.sub(rf"(?<![\w.]){re.escape(own.node_address)}(?![\w.])", "(own address)", value.strip("\"' "))
        flags = found.setdefault(file.removesuffix(".yaml"), {})
        flags[name] = tuple(sorted((*flags.get(name, ()), value)))
    return found


def _undeclared(found: PreflightFinding) -> Finding:
    """A remedy is one command, so the lines to add are the evidence."""
    hosts = (found.host,) if found.host else ()
    return Finding(found.brief, found.remedy, found.cause, "mlops-infra plan", hosts=hosts)


def _differing(view: View) -> Verdict:
    by_host = {m.name: flags for m in view.cluster.hosts.masters if (flags := _flags_of(view, m.name))}
    if len(by_host) < 2:
        return OK if len(view.cluster.hosts.masters) == 1 else Skipped("fewer than two masters reported their flags")
    found = []
    for component in dict.fromkeys(name for flags in by_host.values() for name in flags):
        of = {host: flags[component] for host, flags in by_host.items() if component in flags}
        differ = [n for n in sorted({n for f in of.values() for n in f}) if len({f.get(n) for f in of.values()}) > 1]
        if not differ:
            continue
        shapes = {host: tuple(flags.get(n) for n in differ) for host, flags in of.items()}
        usual = Counter(shapes.values()).most_common(1)[0][0]
        odd = tuple(host for host, shape in shapes.items() if shape != usual)
        down = any(_is_down(view, host, component) for host in odd)
        how = "has other flags than on the other masters" + (", and is not ready" if down else "")
        found.append(
            Finding(
                f"{component} on {', '.join(odd)} {how}: {', '.join(differ)}",
                "\n".join(
                    f"{host}: --{name}={','.join(of[host].get(name) or ('(not set)',))}"[:300]
                    for name in differ[:4]
                    for host in of
                ),
                "its manifest was edited by hand, or the cluster's configuration was not applied to all masters",
                # A new manifest may take the key from the only API server that reads all Secrets.
                "mlops-infra plan"
                if ENCRYPTION_FLAG in differ
                else new_manifest(view.cluster.host_named(odd[0]), component),
                hosts=odd,
                # The component rejects the flag, or does not work with it: then the flag is the cause.
                severity=Severity.ERROR if down else None,
            )
        )
    return tuple(found) if found else OK


def _is_down(view: View, host: str, component: str) -> bool:
    if component == "kube-apiserver":
        return own_server(view, host)[0] is False
    return host in not_running_on(view, component, "kube-system")


@Check.named(
    "cp.leader",
    Severity.ERROR,
    scope="cluster",
    roles=MASTER,
    needs=master_system_needs,
    api=api_probes(*LEASES),
    depends_on=("host.time", "cp.manifest", "cert.expiry", "etcd.quorum", "api.server", "api.lb", "cp.controllers"),
)
def _leaders(view: View, _: str) -> Verdict:
    """Do the controller manager and the scheduler have a leader? The active instance of each renews its lease every two
    seconds. If a lease was not renewed for a minute, no instance is active."""
    system = view.facts(view.a_master).value(SYSTEM)
    now = view.now.timestamp() if system is None else system.clock
    old = {}
    asked = False
    for lease in LEASES:
        there = view.api(lease)
        if there is None or isinstance(there, Absent):
            continue
        asked = True
        spec = there.get("spec") or {}
        try:
            since = now - datetime.fromisoformat(str(spec.get("renewTime")).replace("Z", "+00:00")).timestamp()
        except ValueError:
            continue
        if since > _LEASE_OLD:
            old[lease.name] = (
                f"{since:.0f} s ago by {str(spec.get('holderIdentity', '')).partition('_')[0] or 'no instance'}"
            )
    if not old:
        return OK if asked else NO_API
    return Finding(
        f"{' and '.join(old)} {'has' if len(old) == 1 else 'have'} no active leader",
        "\n".join(f"Lease kube-system/{name}: last renewed {words}" for name, words in old.items()),
        "all instances are down, or none reaches the API: no new pods are created or scheduled",
        kubectl(view.a_master, f"-n kube-system logs -l component={next(iter(old))} --tail=20"),
    )


def _with_manifests(needs: Needs) -> Needs:
    def both(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
        return needs(cluster, host) | (MANIFESTS | {DECLARED} if host in cluster.hosts.masters else frozenset())

    return both


@Check.named(
    "cp.manifest",
    Severity.ERROR,
    roles=MASTER,
    needs=_with_manifests(control_plane_of_masters),
    depends_on=("etcd.removed",),
)
def _manifests(view: View, host: str) -> Verdict:
    """Do all static pods have their manifests? The kubelet runs etcd, API server, controller manager and scheduler from
    manifests in /etc/kubernetes/manifests. If one was moved away, the doctor searches for it, so that the remedy can
    move it back. `up` writes an empty or damaged one again."""
    lines = master_lines(view, host)
    if lines is None:
        return Skipped("the master's script did not respond")
    elsewhere = dict(line.split("\t", 1) for line in lines.get("elsewhere", ()) if "\t" in line)
    found = []
    for name in lines.get("missing", ()):
        target = f"/etc/kubernetes/manifests/{name}.yaml"
        place = elsewhere.get(name)
        remedy = (
            on_host(host, f"mv {quote(place)} {target}") if place else new_manifest(view.cluster.host_named(host), name)
        )
        found.append(
            Finding(
                f"the static pod {name} has no manifest",
                f"no {target}" + (f"; there is one at {place}" if place else ""),
                "it was moved to stop the pod, and not moved back"
                if place
                else "it was deleted; kubeadm can write it again from the cluster's configuration",
                remedy,
                hosts=(host,),
                severity=Severity.ERROR,
            )
        )
    for name in COMPONENTS:
        if (manifest := manifest_of(view.facts(host), name)) and manifest.is_damaged:
            path, size = manifest_probe(name).path, len(view.facts(host).value(manifest_probe(name)) or "")
            found.append(
                Finding(
                    f"the manifest of the static pod {name} is {'damaged' if size else 'empty'}",
                    f"{path} has {size} characters, and is not a complete Pod",
                    "the disk was full or the power failed while it was written, or an edit went wrong",
                    "mlops-infra up",
                    hosts=(host,),
                    severity=Severity.ERROR,
                )
            )
    return tuple(found) if found else OK


@Check.named(
    "cp.flags",
    Severity.WARNING,
    scope="cluster",
    needs=_with_manifests(master_needs),
    api=api_probes(CLUSTER_CONFIGURATION),
    depends_on=("cp.manifest",),
)
def _flags(view: View, _: str) -> Verdict:
    """Do all masters use the same flags, and does kubeadm know them? Compares the flags of API server, controller
    manager and scheduler in the manifests of all masters, except each master's own address. If they differ, the API's
    behaviour depends on which server the load balancer chooses. Flags and mounts that kubeadm's configuration lacks
    would be lost in an upgrade, and on a new master."""
    # Masters that differ come first: which of their flags are to stay is not known yet.
    verdict = _differing(view)
    if verdict is not OK and not isinstance(verdict, Skipped):
        return verdict
    api = view.observation.api
    found = undeclared_findings(view.cluster, view.observation.facts, api) if read_configuration(api) else ()
    return tuple(map(_undeclared, found)) or verdict
