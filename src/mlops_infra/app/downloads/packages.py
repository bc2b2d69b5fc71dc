"""Whether hosts can get packages: apt reads the indexes of their repositories, and changes nothing on the host."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase

from mlops_infra.common.registry import nearest_tags
from mlops_infra.core import Secret
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.capabilities import addon_packages
from mlops_infra.phases.host.distribution import DISTRIBUTION_OF
from mlops_infra.phases.host.mirror_logins import apt_logins
from mlops_infra.phases.host.proxy import apt_proxy
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.needs import PackageNeed
from mlops_infra.phases.running_versions import CONTAINERD
from mlops_infra.render import render
from mlops_infra.resources import File

__all__ = ["Offer", "package_findings", "read_offer"]

_REFUSED = re.compile(r"\b40[14] +[A-Z]")
"""In a message of apt: the server responds, and has no such repository or rejects the login."""


@dataclass(frozen=True, slots=True)
class Offer:
    """What the repositories have for a need. `versions`: by package; a virtual one has the version "".

    `problems`: why one of mlops-infra's repositories could not be read; `own_problems`: one of the host's own.
    `images`: those that kubeadm names, if it was asked.
    """

    need: PackageNeed
    versions: Mapping[str, frozenset[str]]
    problems: tuple[str, ...] = ()
    own_problems: tuple[str, ...] = ()
    images: tuple[str, ...] = ()

    @property
    def lacking(self) -> tuple[str, ...]:
        wanted = self.need.packages.items()
        return tuple(n for n, glob in wanted if not any(fnmatchcase(v, glob or "*") for v in self.versions.get(n, ())))

    def doubt(self, name: str) -> str:
        """Why a lacking package may exist nevertheless; empty if it does not. Pinned versions come from the
        repositories of mlops-infra, all others also from the distribution."""
        doubts = [one for one in self.problems if not _REFUSED.search(one)]
        return next(iter((*doubts, *(() if self.need.packages[name] else self.own_problems))), "")

    def releases_of(self, name: str) -> frozenset[str]:
        """The versions of a package without their Debian revisions."""
        return frozenset(version.partition("-")[0] for version in self.versions.get(name, ()))


def read_offer(
    cluster: Cluster, need: PackageNeed, logins: Mapping[str, Secret], run: Callable[[str], str], kubeadm: str = ""
) -> Offer:
    """Reads the repositories of mlops-infra, and the large ones of the distribution only if something is not there.

    `run` runs a script on one of the hosts. `kubeadm`: the version whose images are asked for.
    """

    def text_of(*files: object) -> str:
        contents = (file.content for file in files if isinstance(file, File))
        return "".join(one.decode() if isinstance(one, bytes) else one for one in contents)

    versions: dict[str, frozenset[str]] = {}

    def read(*, own: bool) -> tuple[tuple[str, ...], tuple[str, ...]]:
        script = render(
            "downloads/apt.sh.j2",
            seconds=10 * cluster.timeouts.scale, own=own, repositories=need.repositories,
            names=[*need.packages], kubeadm="" if own else kubeadm,
            logins=text_of(apt_logins(cluster.mirrors.apt, logins)), proxy=text_of(*apt_proxy(cluster)),
        )  # fmt: skip
        try:
            said = run(script)
        except InfraError as error:
            return (error.brief,), ()
        for name, version in re.findall(r"(?m)^(?:version|provided) (\S+) ?(\S*)$", said):
            versions[name] = versions.get(name, frozenset()) | {version}
        # apt also prints `Err:` for attempts from which it recovers, but these lines have both address and cause.
        failures = re.findall(r"(?m)^problem [EW]: (.*)", said)
        problems = failures and (re.findall(r"(?m)^problem Err:\d+ (.*)", said) or failures)
        problems += [] if said.endswith("end\n") else ["apt could not be run"]
        return tuple(" ".join(one.split()) for one in problems), tuple(re.findall(r"(?m)^image (\S+)$", said))

    problems, images = read(own=False) if need.repositories else ((), ())
    own_problems = read(own=True)[0] if Offer(need, versions).lacking else ()
    return Offer(need, versions, problems if need.repositories else own_problems, own_problems, images)


def package_findings(cluster: Cluster, offer: Offer, *, is_lab: bool = False) -> Iterator[PreflightFinding]:
    """A refusal for each version that does not exist, and a warning where that is not known."""
    need = offer.need
    if lacking := _lacking_release(cluster, offer):
        brief = f"the mirror has no packages for {need.codename}, the release of this host"
        build = _mirror_command(need, "", is_lab=is_lab)
        remedy = f"add the release, with the mirror's directory as the last argument: {build}"
        remedy += "; if the mirror has it, correct the URL in `mirrors.apt`"
        yield from (PreflightFinding(host, "refuse", brief, lacking, remedy) for host in need.hosts)
        return
    doubted: dict[str, list[str]] = {}
    missing: dict[tuple[str, str], list[str]] = {}
    for name in offer.lacking:
        version = (need.packages[name] or "").removesuffix("-*")
        if doubt := offer.doubt(name):
            doubted.setdefault(doubt, []).append(name)
        else:
            there = ", ".join(nearest_tags(version, [*offer.releases_of(name)]))
            missing.setdefault((version, there), []).append(name)
    for doubt, names in doubted.items():
        brief = f"not known whether {', '.join(names)} can be installed: {doubt}"
        yield from (PreflightFinding(host, "warn", brief) for host in need.hosts)
    read = ", ".join(one.uri for one in need.repositories)
    for (version, there), names in missing.items():
        brief = f"no repository has the package{'s' * (len(names) > 1)} {', '.join(names)} {version}".rstrip()
        cause = f"apt read {read}{' and ' * bool(read)}the host's own sources; they have {there or 'no version'}"
        cause = "; ".join((cause, *offer.problems))
        remedy = "correct the name if `host.extra_packages` has it, or give the host an apt source that has it"
        if version:
            key = {CONTAINERD.name: "containerd", **addon_packages()}.get(names[0], "kubernetes")
            remedy = f"set `versions.{key}` in cluster.yaml to a version that exists"
        if cluster.mirrors.apt:
            build = _mirror_command(need, version if "kubeadm" in names else "", is_lab=is_lab)
            remedy = f"add it to the mirror ({build}), or {remedy}"
        if any("401 " in one for one in offer.problems):
            remedy = "correct the login in `mirrors.credentials`"
        yield from (PreflightFinding(host, "refuse", brief, cause, remedy) for host in need.hosts)


def _lacking_release(cluster: Cluster, offer: Offer) -> str:
    """apt's message if a mirror has no repository under the codename of the hosts; else empty."""
    by_release = {mirror.name for mirror in cluster.mirrors.apt if "{codename}" in mirror.url}
    addresses = [one.uri.rstrip("/") for one in offer.need.repositories if one.name in by_release]
    for problem in offer.problems:
        if " 404 " in problem and any(address in problem for address in addresses):
            return problem
    return ""


def _mirror_command(need: PackageNeed, kubernetes: str, *, is_lab: bool) -> str:
    """The command that fills a mirror for these hosts. `kubernetes`: a version to add, or empty."""
    command = "mlops-infra --lab mirror build" if is_lab else "mlops-infra mirror build"
    if DISTRIBUTION_OF.get(need.codename) == "ubuntu":
        command += f" --from upstream --release {need.codename}"
    if kubernetes:
        command += f" --kubernetes {kubernetes}"
    return command
