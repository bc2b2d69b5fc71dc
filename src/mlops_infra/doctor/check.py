"""What a check is: a title, the probes it needs, and a function that judges their answers. No I/O happens here."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from shlex import quote
from typing import TYPE_CHECKING, Any, Literal

from mlops_infra.common import text
from mlops_infra.core import Probe
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host

if TYPE_CHECKING:
    from mlops_infra.doctor.view import View

__all__ = [
    "ALL_ROLES",
    "NODES",
    "NO_API",
    "OK",
    "Check",
    "Finding",
    "Needs",
    "Ok",
    "Severity",
    "Skipped",
    "Verdict",
    "api_probes",
    "checks_by_id",
    "first_lines",
    "host_probes",
    "kubectl",
    "list_containers",
    "on_host",
    "restart_container",
]

ALL_ROLES = frozenset({"lb", "master", "worker"})
NODES = frozenset({"master", "worker"})


class Severity(IntEnum):
    """Worst first."""

    CRITICAL = 0
    """The platform is down, or one failure away from losing data."""
    ERROR = 1
    """A part does not work, or will not survive the next failure."""
    WARNING = 2
    """Everything still works."""

    @property
    def word(self) -> str:
        return self.name.lower()


@dataclass(frozen=True, slots=True)
class Ok:
    """The check found nothing wrong."""


OK = Ok()


@dataclass(frozen=True, slots=True)
class Skipped:
    """The check does not apply, or its data is missing; `reason` says why."""

    reason: str


NO_API = Skipped("the API is not reachable")


@dataclass(frozen=True, slots=True)
class Finding:
    """What is wrong (`brief`), how it shows (`evidence`), the usual cause, and the exact command that fixes it.

    `hosts`: for a check of the whole platform, the hosts where the cause may be. `severity`: if it differs from the
    check's. `is_root_cause`: a person did this, so no other finding can be its cause, and it is never listed below one.
    """

    brief: str
    evidence: str = ""
    cause: str = ""
    remedy: str = ""
    hosts: tuple[str, ...] = ()
    severity: Severity | None = None
    is_root_cause: bool = False


Verdict = Ok | Skipped | Finding | tuple[Finding, ...]
Needs = Callable[[Cluster, Host], frozenset[Probe[Any]]]


def host_probes(*probes: Probe[Any]) -> Needs:
    """`Check.needs` for probes that are the same on every host."""
    return lambda cluster, host: frozenset(probes)


def api_probes(*probes: Probe[Any]) -> Callable[[Cluster], frozenset[Probe[Any]]]:
    """`Check.api` for probes that do not depend on cluster.yaml."""
    return lambda cluster: frozenset(probes)


_nothing_for_host = host_probes()
_nothing_for_api = api_probes()


@dataclass(frozen=True, slots=True)
class Check:
    """One check of the doctor.

    `id` is `area.what`. A `host` check runs once for each host of `roles`; `judge` receives the host's name. A
    `cluster` check runs once, with ""; its `roles` are the hosts that can cause its findings.
    `needs`: the probes of a host; `api`: those of the API. `plan`: it reads what `up` would change. `outside`: it reads
    what the workstation can reach.
    `depends_on`: checks whose findings (about the same host) are the cause of this one's, which is then listed below.
    `claims`: regular expressions of resource ids; this check reports their changes, plan.drift does not.
    """

    id: str
    title: str
    severity: Severity
    judge: Callable[[View, str], Verdict]
    explanation: str
    scope: Literal["host", "cluster"] = "host"
    roles: frozenset[str] = ALL_ROLES
    needs: Needs = _nothing_for_host
    api: Callable[[Cluster], frozenset[Probe[Any]]] = _nothing_for_api
    plan: bool = False
    outside: bool = False
    depends_on: tuple[str, ...] = ()
    claims: tuple[str, ...] = ()
    advice: bool = False
    alerts: tuple[str, ...] = ()
    """The alerts that it reads."""
    needs_host: bool = True
    """Skip the check if the host does not respond; False for the checks of the connection itself."""

    @classmethod
    def named(cls, id_: str, severity: Severity, **fields: Any) -> Callable[[Callable[[View, str], Verdict]], Check]:
        """Decorator: makes a check of its judge, whose docstring is the title, a question, and then the explanation."""

        def decorate(judge: Callable[[View, str], Verdict]) -> Check:
            title, _, explanation = " ".join((judge.__doc__ or id_).split()).partition("? ")
            return cls(id_, f"{title}?", severity, judge, explanation, **fields)

        return decorate

    @property
    def area(self) -> str:
        return self.id.split(".", maxsplit=1)[0]

    def claims_resource(self, resource: str) -> bool:
        return any(re.search(pattern, resource) for pattern in self.claims)


def first_lines(lines: Sequence[str], number: int) -> str:
    """The first lines, and how many more there are."""
    return "\n".join(text.first_lines(lines, number))


def on_host(host: str, script: str) -> str:
    """The command that runs `script` as root on a host."""
    # Plain words are passed as a command with arguments; anything else is quoted as one sh script.
    words = script if re.fullmatch(r"[\w@%+=:,./^ -]+", script) else quote(script)
    return f"mlops-infra hosts exec --limit {host} -- {words}"


def list_containers(name: str, namespace: str = "kube-system") -> str:
    """The command that prints the IDs of running containers without the API. An empty `namespace` stands for all.

    Not by the name of their process: a workload on the same node can have an etcd of its own.
    """
    inside = f"--label io.kubernetes.pod.namespace={namespace} " if namespace else ""
    return f"crictl ps -q {inside}--label io.kubernetes.container.name={name}"


def restart_container(name: str, namespace: str = "kube-system") -> str:
    """The script that stops the containers of `list_containers`; the kubelet starts them again."""
    return f"{list_containers(name, namespace)} | xargs -r crictl stop --timeout 30"


def kubectl(host: str, words: str) -> str:
    """The command that runs kubectl on a master."""
    return on_host(host, f"kubectl --kubeconfig /etc/kubernetes/admin.conf {words}")


def checks_by_id(checks: Iterable[Check]) -> Mapping[str, Check]:
    """Raises ValueError if two checks have the same id, or one depends on a check that is not listed before it."""
    found: dict[str, Check] = {}
    for check in checks:
        if check.id in found:
            raise ValueError(f"two checks have the id {check.id}")
        found[check.id] = check
    order = list(found)
    for check in found.values():
        for other in check.depends_on:
            if other not in found or order.index(other) >= order.index(check.id):
                raise ValueError(f"{check.id} depends on {other}, which is not listed before it")
    return found
