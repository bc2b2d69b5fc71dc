"""The kinds of checks that an add-on can declare. `doctor/checks/addons.py` runs them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from mlops_infra.core import Command, Facts, Probe
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host

__all__ = ["AddonCheck", "AlertCheck", "ApiCheck", "Fault", "HostCheck", "RunsCheck"]


@dataclass(frozen=True, slots=True)
class Fault:
    """What a check has found. `script` fixes or shows it, as root on that host; `reboots`: a reboot follows."""

    brief: str
    evidence: str
    cause: str
    script: str = ""
    reboots: bool = False


@dataclass(frozen=True, slots=True)
class RunsCheck:
    """The Deployment in `Addon.workloads` is available. `workload`: its name there, if there are several. `group`:
    the commands that install it, if that is not the area of its id."""

    id: str
    title: str
    explanation: str
    workload: str = ""
    group: str = ""


@dataclass(frozen=True, slots=True)
class ApiCheck:
    """Judges objects of the API, if `probes` returns some. The `script` of its fault is a command to type here.

    `on_masters`: a probe that each master is asked too. The facts have the longest of their answers.
    """

    id: str
    title: str
    explanation: str
    probes: Callable[[Cluster], frozenset[Probe[Any]]]
    judge: Callable[[Cluster, Facts], Fault | None]
    causes: tuple[str, ...] = ()
    on_masters: Command | None = None


@dataclass(frozen=True, slots=True)
class AlertCheck:
    """Prometheus has none of these alerts, pending or firing.

    `alerts`: brief and cause by name, the worst first. `causes`: ids of checks. Without a `remedy` the log of the
    alert's pod is shown.
    """

    id: str
    title: str
    explanation: str
    alerts: Mapping[str, tuple[str, str]]
    causes: tuple[str, ...] = ()
    remedy: str = ""


@dataclass(frozen=True, slots=True)
class HostCheck:
    """Judges each host for which `probes` returns some. The facts include the nodes of the API."""

    id: str
    title: str
    explanation: str
    probes: Callable[[Cluster, Host], frozenset[Probe[Any]]]
    judge: Callable[[Host, Facts], Fault | None]
    causes: tuple[str, ...] = ()


AddonCheck = RunsCheck | ApiCheck | AlertCheck | HostCheck
