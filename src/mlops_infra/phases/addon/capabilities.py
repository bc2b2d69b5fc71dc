"""What only some add-ons do. Each inherits those that it has, and other code asks all that are `having` one.

The capabilities that need the types of higher layers are in `app.capabilities` and `ui.capabilities`.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from mlops_infra.core import ApiObject, Facts, Phase, Probe, Resource
from mlops_infra.engine.observation import Observation
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.site import Site
from mlops_infra.phases.addon.declaration import Addon
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.context import AptKey, PhaseContext
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.render import parse_documents
from mlops_infra.render.yaml import constant_as_json

if TYPE_CHECKING:
    from mlops_infra.operations.driver import Driver
    from mlops_infra.operations.service import Deployment

__all__ = [
    "AddonData",
    "HasInputs",
    "HasWebPages",
    "HealthCount",
    "HostPort",
    "IsMonitored",
    "KeepsData",
    "OnHost",
    "PackageSource",
    "Reports",
    "RunsOnHosts",
    "StatusLines",
    "UserFiles",
    "UsesPorts",
    "added_to",
    "addon_packages",
    "data_of",
    "host_needs",
]


@dataclass(frozen=True, slots=True)
class OnHost:
    """What an add-on changes in the platform's own settings of one host.

    `containerd`: merged into its configuration.
    `driver`: where the host has it, `hosts patch` updates it and the kernel between drain and reboot.
    `probes`: for `preflight` and `status`.
    `packages`: the distribution's that it installs. `disk`: the sizes of its volumes, by what they hold.
    """

    sysctls: Mapping[str, str] = field(default_factory=dict)
    containerd: Mapping[str, Any] = field(default_factory=dict)
    driver: Driver | None = None
    probes: frozenset[Probe[Any]] = frozenset()
    packages: tuple[str, ...] = ()
    disk: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class PackageSource:
    """A public flat apt repository; `url` may contain `{arch}`. `packages`: their names in `versions`, by package."""

    name: str
    url: str
    key: AptKey
    packages: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class AddonData:
    """What backups and the removal of nodes must know about an add-on's volumes. Claims are patterns `NAMESPACE/NAME`.

    `saved` are in every backup of volumes, `left_out` in none. `copies` can be made again, so they need no flag when
    their node is removed.
    """

    saved: tuple[str, ...] = ()
    left_out: tuple[str, ...] = ()
    copies: tuple[str, ...] = ()

    def is_copy(self, claim: str) -> bool:
        return any(fnmatchcase(claim, pattern) for pattern in self.copies)


class HealthCount(NamedTuple):
    """Something of which a node must have as much after a restart or a reboot as before.

    `name`: plain words that follow the number in messages. `script`: sh that prints the number on the node, or fails if
    it cannot be read. `seconds`: how long it may take to return, once the node works.
    """

    name: str
    script: str
    seconds: int


class HostPort(NamedTuple):
    """A TCP port. Pods read `scraped` ones; nodes ask for `health`, and talk to `peers`, also by UDP.

    A `page` is a node port that the firewall closes to other machines: it has no login, or there is an HTTPS name.
    """

    use: Literal["scraped", "health", "peers", "page"]
    number: int
    title: str = ""
    must_be_free: bool = False


class StatusLines(NamedTuple):
    """An add-on's section of `status`, and the fields that it adds to the JSON output."""

    label: str
    lines: Sequence[str]
    fields: Mapping[str, Any]
    table: Sequence[tuple[str, ...]] = ()


@dataclass(slots=True)
class UserFiles:
    """The findings about the user's files. `refused`, by their text, are errors unless the platform has them."""

    findings: list[ConfigFinding] = field(default_factory=list)
    refused: dict[str, ConfigFinding] = field(default_factory=dict)


class RunsOnHosts(Addon):
    """It changes hosts. Except for `preflight` it is also asked while it is off, so that it can clean up."""

    repository: PackageSource | None = None
    on_reset: tuple[Resource, ...] = ()

    def on_host(self, cluster: Cluster, host: Host) -> OnHost:
        return OnHost()

    def host_resources(self, phase: str, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        """What it adds to the platform's phase `lb` or `masters`, or to `hosts` on nodes."""
        return ()

    def host_phases(self) -> Iterable[Callable[[Cluster, PhaseContext], Phase]]:
        """Its own phases. Files that they no longer declare are removed."""
        return ()

    def preflight(self, cluster: Cluster, host: Host, facts: Facts) -> Iterable[PreflightFinding]:
        return ()

    def health_counts(self, host: Host) -> Iterable[HealthCount]:
        """Its part in the health of a node. A rollout stops at the first node that has less than before."""
        return ()

    def moved_before_drains(self, cluster: Cluster) -> Iterable[Deployment]:
        """Its Deployments that get new pods elsewhere before a node is drained."""
        return ()

    def survives_a_dead_node(self, cluster: Cluster) -> bool:
        """Whether it has copies on several nodes. Then the cluster's DNS must not depend on one node either."""
        return False


class UsesPorts(Addon):
    """It listens on hosts or connects to them. Preflight tests that, and the firewall allows it."""

    def ports(self, cluster: Cluster, role: str) -> Iterable[HostPort]:
        """Its ports on hosts of this role. The strict firewall also asks while it is off."""
        return ()

    def scraped_ports(self, cluster: Cluster, role: str) -> Iterable[int]:
        """The ports on hosts of this role from which its pods read metrics."""
        return ()


class HasInputs(Addon):
    """It needs secrets or files of the user."""

    recorded_secrets: tuple[str, ...] = ()
    """The masters record these even if they are not generated."""
    lasting_secrets: tuple[str, ...] = ()
    """These stay while it is off, because what it has stored knows them."""

    def secrets(self, cluster: Cluster) -> Mapping[str, SecretSource]:
        return {}

    def with_inputs(self, cluster: Cluster, context: PhaseContext, base: Path) -> PhaseContext:
        """The context with its files, read from `base`, the directory of cluster.yaml."""
        return context

    def user_files(self, cluster: Cluster, base: Path) -> UserFiles:
        return UserFiles()

    def applied_files(self, api: Facts) -> Collection[str]:
        """The texts of the user's files that the platform has."""
        return ()


class KeepsData(Addon):
    """It replicates and backs up its own data. `app.capabilities.data` adds the work on a running platform."""

    @abstractmethod
    def data(self, cluster: Cluster) -> AddonData: ...

    @abstractmethod
    def store_probes(self) -> frozenset[Probe[Any]]:
        """The probes of the API that `as_running` needs."""

    @abstractmethod
    def as_running(self, cluster: Cluster, api: Facts, *, is_new: bool) -> Cluster:
        """The platform with the stores that it has, which cluster.yaml does not say."""

    @abstractmethod
    def notes(self, cluster: Cluster, site: Site) -> Mapping[Path, str]:
        """The files in which the workstation notes these stores, for `as_noted`."""

    @abstractmethod
    def as_noted(self, cluster: Cluster, site: Site) -> Cluster: ...

    @abstractmethod
    def kept_settings(self, before: Cluster, after: Cluster) -> Mapping[str, Any]:
        """The keys of its section whose defaults must not follow the removal of a node."""


class HasWebPages(Addon):
    """It serves names below `ingress.domain`, which are reserved for the platform."""

    @abstractmethod
    def subdomains(self, cluster: Cluster) -> Iterable[str]: ...

    def links(self, cluster: Cluster) -> Mapping[str, tuple[str, str]]:
        """The pages that `up` and `status` name, by label: the URL, and the command that prints the login."""
        return {}


class IsMonitored(Addon):
    """Its folder has alerts/NAME.yaml for Prometheus, and perhaps dashboards.yaml."""

    def alerts(self, cluster: Cluster) -> Iterable[str]:
        return (self.name,)

    def dashboards(self, cluster: Cluster) -> list[dict[str, Any]]:
        return self.all_dashboards() if self.is_on(cluster) else []

    def all_dashboards(self) -> list[dict[str, Any]]:
        path = self.folder / "dashboards.yaml"
        return parse_documents(constant_as_json(path.read_text("utf-8"))) if path.exists() else []


class Reports(Addon):
    """It has more for `status`, `certs` or `doctor` than its workloads and checks. It may be asked while it is off."""

    def status_probes(self, cluster: Cluster) -> Iterable[Probe[Any]]:
        return ()

    def status(self, cluster: Cluster, seen: Observation) -> StatusLines | None:
        """Its section of `status`."""
        return None

    def certificates(self, cluster: Cluster) -> Mapping[ApiObject, str]:
        """The Secrets with its certificates, the served one first, and their purposes."""
        return {}

    def doctor_queries(self, cluster: Cluster) -> Iterable[str]:
        """Arguments for `doctor.parallel_probe` on masters."""
        return ()

    def disk_probes(self, cluster: Cluster, host: Host) -> Iterable[Probe[Any]]:
        """What `disk_users` reads on this host."""
        return ()

    def disk_users(self, facts: Facts) -> Iterable[str]:
        """What it keeps on a host's disks, if that matters: `doctor` adds these lines where it reports a full one."""
        return ()

    def self_checked(self, cluster: Cluster) -> Iterable[str]:
        """Its disruption budgets and webhook Services, as `NAMESPACE/NAME`, which the general checks leave out."""
        return ()


def data_of(cluster: Cluster) -> list[AddonData]:
    return [addon.data(cluster) for addon in having(KeepsData, cluster)]


def host_needs(cluster: Cluster, host: Host) -> list[OnHost]:
    return [addon.on_host(cluster, host) for addon in having(RunsOnHosts)]


def added_to(phase: str, cluster: Cluster, context: PhaseContext) -> list[Resource]:
    """What all add-ons add to one of the platform's phases on hosts, in the order that saved plans have."""
    return [one for addon in having(RunsOnHosts)[::-1] for one in addon.host_resources(phase, cluster, context)]


def addon_packages() -> dict[str, str]:
    """The Debian packages from the repositories of add-ons, each with its name in `versions`."""
    sources = (addon.repository for addon in having(RunsOnHosts) if addon.repository)
    return {name: key for source in sources for name, key in source.packages.items()}
