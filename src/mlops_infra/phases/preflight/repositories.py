"""Whether apt can install from the repositories of a plan: their signatures, and the versions that they have."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime, timedelta

from mlops_infra.core import Facts, Package, Phase, Plan, PlannedStep, PutFile, Stat, System, SystemFact
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.data import parse_version, releases
from mlops_infra.model.sections.versions import tested_with
from mlops_infra.phases.host.distribution import DistributionRepository, oldest_containerd
from mlops_infra.phases.host.openpgp import PublicKey, public_keys, signature_versions
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.resources import AptRepository

__all__ = ["APT_POLICY", "repository_findings"]

APT_POLICY = Stat("/etc/crypto-policies/back-ends/apt-sequoia.config")
"""Where an administrator changes what apt of Debian 13 accepts (/usr/share/apt/default-sequoia.config)."""

_PACKAGES = {"kubernetes": ("packages:kubernetes",), "docker": ("packages:containerd",)}
"""What is installed from the public repositories. A mirror has both."""
_SOON = timedelta(days=30)
_MIRROR = "install from a mirror, which signs with its own key: mlops-infra mirror build --from upstream"


def repository_findings(
    cluster: Cluster,
    phases: Iterable[Phase],
    plan: Plan,
    facts: Mapping[str, Facts],
    *,
    fetch: Callable[[str], bytes | None],
    now: datetime,
) -> Iterator[PreflightFinding]:
    """Expired signing keys, refused signatures and missing versions, on hosts where this plan needs the repository.

    `fetch` returns the document at a URL, or None where it cannot be fetched from here: then nothing is claimed. A host
    that has its packages already is not refused: it works without the repository.
    """
    planned: dict[str, list[PlannedStep]] = {}
    for changed in plan.steps:
        planned.setdefault(changed.id.host, []).append(changed)
    for step in (s for phase in phases for s in phase.steps if s.host in planned):
        system = facts.get(step.host, Facts()).value(System())
        for resource in step.resources:
            if system is None or not isinstance(resource, DistributionRepository):
                continue
            # With a local index apt reads neither the key nor the signature of the repository.
            if resource.index or not _is_needed(resource, planned[step.host]):
                continue
            repository = resource.on(system)
            keys = public_keys(repository.key)
            if all(key.is_expired(now) for key in keys):
                yield _expired(cluster, step.host, repository, keys[0])
            elif all(key.is_expired(now + _SOON) for key in keys) and not _accepts_expiry(cluster, repository):
                brief = f"the signing key of {repository.uri} expires on {keys[0].expires:%Y-%m-%d}"
                cause = "unless it is renewed, apt installs nothing from there afterwards"
                yield PreflightFinding(step.host, "warn", brief, cause, _for_key(cluster, repository))
            if _refuses_version_3(system) and _is_signed_with_version_3(fetch(_release_url(repository))):
                has_policy = facts[step.host].value(APT_POLICY) is not None
                yield _version_3(cluster, step.host, repository, has_policy=has_policy)
    if not cluster.mirrors.apt:
        for host, steps in planned.items():
            yield from _no_containerd(cluster, host, steps, facts.get(host, Facts()))


def _is_needed(repository: DistributionRepository, steps: Iterable[PlannedStep]) -> bool:
    """Whether packages are installed from it, or its entry is new or changed. A renewed key alone needs no lists."""
    packages = _PACKAGES.get(repository.name, tuple(one for several in _PACKAGES.values() for one in several))
    for change in (change for step in steps for change in step.changes):
        if change.resource in packages:
            return True
        written = [action.path for action in change.actions if isinstance(action, PutFile)]
        if change.resource == repository.id and any(path.endswith(".sources") for path in written):
            return True
    return False


def _accepts_expiry(cluster: Cluster, repository: AptRepository) -> bool:
    return not cluster.mirrors.apt and repository.name in cluster.host.accept_expired_keys


def _refuses_version_3(system: SystemFact) -> bool:
    """Debian 13 is the only supported release where apt checks signatures with sqv; the others use gpgv."""
    return system.os_id == "debian" and system.os_version.split(".")[0] == "13"


def _release_url(repository: AptRepository) -> str:
    """The signed index of a repository. The suite of a flat one ends with a slash and names a directory."""
    suite = repository.suites
    directory = suite.strip("./") if suite.endswith("/") else f"dists/{suite}"
    return "/".join(part for part in (repository.uri.rstrip("/"), directory, "InRelease") if part)


def _is_signed_with_version_3(document: bytes | None) -> bool:
    try:
        return document is not None and signature_versions(document) == {3}
    except ValueError:
        return False


def _for_key(cluster: Cluster, repository: AptRepository) -> str:
    """The remedy for a key that expires. Another minor of Kubernetes is none: all have the same key."""
    if cluster.mirrors.apt:
        return "extend the key at the mirror and replace `key_file`, or build a new mirror: mlops-infra mirror build"
    if repository.name != "kubernetes":
        return _MIRROR
    setting = "set `host.accept_expired_keys: [kubernetes]` in cluster.yaml, which still verifies each package"
    return f"{setting}; or {_MIRROR}"


def _expired(cluster: Cluster, host: str, repository: AptRepository, key: PublicKey) -> PreflightFinding:
    return PreflightFinding(
        host,
        "refuse",
        f"{repository.uri} is refused: its signing key expired on {key.expires:%Y-%m-%d}",
        "no renewed copy of this key was found",
        _for_key(cluster, repository),
    )


def _version_3(cluster: Cluster, host: str, repository: AptRepository, *, has_policy: bool) -> PreflightFinding:
    newer = f"set `versions.kubernetes` to a minor after {releases().last_signed_with_version_3}, or "
    remedy = f"{newer if repository.name == 'kubernetes' else ''}{_MIRROR}"
    if cluster.mirrors.apt:
        remedy = "sign the mirror with GnuPG 2.1 or later, or build it with: mlops-infra mirror build"
    return PreflightFinding(
        host,
        "warn" if has_policy else "refuse",
        f"apt {'may refuse' if has_policy else 'refuses'} {repository.uri}: it is signed with OpenPGP version 3",
        f"apt of Debian 13 rejects such signatures since 2026-02-01, unless {APT_POLICY.path} allows them",
        remedy,
    )


def _no_containerd(
    cluster: Cluster, host: str, steps: Iterable[PlannedStep], facts: Facts
) -> Iterator[PreflightFinding]:
    """Docker's repository has no such containerd for the release of this host, and it is not installed there."""
    system, wanted = facts.value(System()), cluster.versions.containerd
    oldest = oldest_containerd(system) if system is not None else None
    if system is None or oldest is None or (parse_version(wanted) or ()) >= (parse_version(oldest) or ()):
        return
    installed = facts.value(Package("containerd.io"))
    if installed is not None and installed.version.startswith(f"{wanted}-"):
        return  # Since before the host was upgraded to this release.
    if any(change.resource in _PACKAGES["docker"] for step in steps for change in step.changes):
        tested = tested_with(releases().newest_platform)["containerd"]
        yield PreflightFinding(
            host,
            "refuse",
            f"Docker's repository for {system.os_id.capitalize()} {system.os_version} has no containerd {wanted}",
            f"its oldest version is {oldest}",
            f'set `versions.containerd: "{tested}"` in cluster.yaml; if nodes run already, change them first: '
            "mlops-infra upgrade apply containerd",
        )
