"""SSH, login and sudo; and whether the host is part of the platform."""

from __future__ import annotations

from mlops_infra.core import Absent
from mlops_infra.doctor.check import OK, Check, Finding, Severity, Verdict
from mlops_infra.doctor.evidence.needs import built_needs
from mlops_infra.doctor.probes import HAPROXY_CONFIG, KUBELET_CONF
from mlops_infra.doctor.view import View

_KEYS = {"HostKeyUnknown", "HostKeyChanged"}

_LOGIN = {"AuthFailed", "KeyFileProblem"}

_SUDO = {"SudoDenied"}


def _of_kinds(view: View, host: str, kinds: set[str], *, others: bool = False) -> Verdict:
    problem = view.problem(host)
    if problem is None or (problem.kind in kinds) is others:
        return OK
    # The output already shows the host in front of the finding.
    return Finding(problem.brief.removeprefix(f"{host} "), "", problem.cause, problem.remedy)


@Check.named("host.ssh", Severity.ERROR, needs_host=False)
def _ssh(view: View, host: str) -> Verdict:
    """Is the host reachable over SSH? The doctor connects once to every host. Findings that follow from an unreachable
    host, or could not be checked because of it, are listed below this one."""
    return _of_kinds(view, host, _KEYS | _LOGIN | _SUDO, others=True)


@Check.named("host.hostkey", Severity.ERROR, needs_host=False)
def _hostkey(view: View, host: str) -> Verdict:
    """Is the SSH host key the pinned one? If a key was never pinned, or differs from the pinned one, nothing is sent to
    the host. A reinstalled machine has a new key; a man in the middle has another one too."""
    return _of_kinds(view, host, _KEYS)


@Check.named("host.login", Severity.ERROR, needs_host=False)
def _login(view: View, host: str) -> Verdict:
    """Does the host accept the SSH user and key? The user of cluster.yaml must be able to log in with a key of the SSH
    agent or of the key file."""
    return _of_kinds(view, host, _LOGIN)


@Check.named("host.sudo", Severity.ERROR, needs_host=False)
def _sudo(view: View, host: str) -> Verdict:
    """Can the SSH user become root? All commands run as root: by login as root, or by sudo with or without a
    password."""
    return _of_kinds(view, host, _SUDO)


@Check.named("host.built", Severity.ERROR, needs=built_needs)
def _host_built(view: View, host: str) -> Verdict:
    """Is the host part of the platform? A node has the kubelet's credentials since it joined, a load balancer its
    configuration since the first `up`."""
    probe = HAPROXY_CONFIG if view.cluster.role(host) == "lb" else KUBELET_CONF
    if not isinstance(view.answer(host, probe), Absent):
        return OK
    what = "HAProxy is not configured yet" if view.cluster.role(host) == "lb" else "it has not joined the cluster"
    return Finding(
        what,
        f"no {probe.path}",
        "the host is new in cluster.yaml, was reinstalled, or its last `up` failed",
        f"mlops-infra up --limit {host}",
    )
