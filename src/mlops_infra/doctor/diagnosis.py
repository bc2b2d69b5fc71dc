"""From verdicts to a diagnosis: findings with a common cause are grouped, and the groups ordered by urgency."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Set
from dataclasses import dataclass, field, replace

from mlops_infra.core import closure_of
from mlops_infra.doctor.check import Check, Finding, Ok, Severity, Skipped, Verdict, checks_by_id
from mlops_infra.doctor.evidence.machine import has_just_started
from mlops_infra.doctor.view import View
from mlops_infra.errors import ExitCode
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import roles_of

__all__ = ["Diagnosed", "Diagnosis", "SkippedCheck", "closure", "diagnose", "wanted_checks"]


@dataclass(frozen=True, slots=True)
class Diagnosed:
    """A finding with its check. `host`: "" if it is about the platform. `follows`: the findings that it causes."""

    check: str
    severity: Severity
    host: str
    finding: Finding
    follows: tuple[Diagnosed, ...] = ()

    def scrubbed(self, scrub: Callable[[str], str]) -> Diagnosed:
        """A copy without secrets. Each text is scrubbed separately: in JSON, lines are no longer recognisable."""
        found = self.finding
        finding = replace(
            found, brief=scrub(found.brief), evidence=scrub(found.evidence), cause=scrub(found.cause),
            remedy=scrub(found.remedy),
        )  # fmt: skip
        return replace(self, finding=finding, follows=tuple(one.scrubbed(scrub) for one in self.follows))


@dataclass(frozen=True, slots=True)
class SkippedCheck:
    """A check that did not run on a host, and why."""

    check: str
    host: str
    reason: str


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """`findings`: most urgent first. `asked`: number of verdicts (checks × hosts). `hosts`: number of hosts checked."""

    findings: tuple[Diagnosed, ...]
    advice: tuple[Diagnosed, ...] = ()
    skipped: tuple[SkippedCheck, ...] = ()
    asked: int = 0
    hosts: int = 0
    unreachable: tuple[str, ...] = ()
    channels: int = 0
    seconds: float = field(default=0.0, compare=False)
    just_started: tuple[str, ...] = ()
    """The hosts that have booted in the last minutes."""

    def scrubbed(self, scrub: Callable[[str], str]) -> Diagnosis:
        """A copy without secrets, for a support bundle."""
        findings = tuple(one.scrubbed(scrub) for one in self.findings)
        return replace(self, findings=findings, advice=tuple(one.scrubbed(scrub) for one in self.advice))

    @property
    def exit_code(self) -> ExitCode:
        if self.hosts and len(self.unreachable) >= self.hosts:
            return ExitCode.UNREACHABLE
        if self.unreachable:
            return ExitCode.PARTLY
        return ExitCode.CHANGES if self.findings else ExitCode.DONE


def wanted_checks(checks: Iterable[Check], only: Iterable[str]) -> frozenset[str]:
    """The ids that `--only` selects: an area (`etcd`), a check (`etcd.quorum`) or a prefix; all if `only` is empty.

    Raises KeyError with the first word that matches no check.
    """
    ids = [check.id for check in checks]
    found: set[str] = set()
    for word in only:
        meant = {i for i in ids if i == word or i.startswith(f"{word}.")} or {i for i in ids if i.startswith(word)}
        if not meant:
            raise KeyError(word)
        found |= meant
    return frozenset(found or ids)


def closure(checks: Mapping[str, Check], wanted: Iterable[str]) -> frozenset[str]:
    """These checks, and all that they depend on."""
    return frozenset(closure_of(wanted, lambda check: checks[check].depends_on))


def diagnose(checks: Iterable[Check], view: View, wanted: frozenset[str] | None = None) -> Diagnosis:
    """Runs all checks, groups and orders their findings. `wanted`: report only findings of these checks, and causes."""
    table = checks_by_id(checks)
    chosen = closure(table, wanted if wanted is not None else table)
    raw: list[Diagnosed] = []
    skipped: list[SkippedCheck] = []
    asked = 0
    for check in table.values():
        if check.id not in chosen:
            continue
        for host in _subjects(check, view):
            asked += 1
            verdict = _verdict(check, view, host)
            if isinstance(verdict, Skipped):
                skipped.append(SkippedCheck(check.id, host, verdict.reason))
            raw += [Diagnosed(check.id, _severity(check, f), host, f) for f in _findings(verdict)]
    away = view.maintenance.keys()
    advice = [d for d in raw if table[d.check].advice]
    found = [d for d in raw if not table[d.check].advice and _is_meant(d, view)]
    roots = [d for d in _folded(table, found, view.cluster) if not _is_expected(d, away)]
    return Diagnosis(
        tuple(_ordered(table, view, roots, wanted)),
        tuple(advice),
        tuple(skipped),
        asked,
        len(view.hosts),
        tuple(
            p.host for p in view.observation.problems if p.unreachable and p.host in view.hosts and p.host not in away
        ),
        just_started=tuple(host for host in view.hosts if has_just_started(view, host)),
    )


def _subjects(check: Check, view: View) -> tuple[str, ...]:
    if check.scope == "cluster":
        return ("",)
    return tuple(h for h in view.hosts if roles_of(view.cluster, h) & check.roles)


def _verdict(check: Check, view: View, host: str) -> Verdict:
    if host and check.needs_host and not view.responded(host):
        return Skipped("the host did not respond")
    return check.judge(view, host)


def _findings(verdict: Verdict) -> tuple[Finding, ...]:
    if isinstance(verdict, Ok | Skipped):
        return ()
    return verdict if isinstance(verdict, tuple) else (verdict,)


def _severity(check: Check, finding: Finding) -> Severity:
    return check.severity if finding.severity is None else finding.severity


def _is_meant(found: Diagnosed, view: View) -> bool:
    """With --limit, findings that are only about other hosts are left out."""
    about = (found.host,) if found.host else found.finding.hosts
    return not view.limit or not about or any(host in view.limit for host in about)


def _is_expected(root: Diagnosed, away: Set[str]) -> bool:
    """Whether it is only about machines in maintenance, and has no critical consequence for others."""

    def is_theirs(one: Diagnosed) -> bool:
        return bool(_about(one)) and _about(one) <= away

    return is_theirs(root) and all(is_theirs(one) or one.severity > Severity.CRITICAL for one in root.follows)


def _folded(table: Mapping[str, Check], found: list[Diagnosed], cluster: Cluster) -> list[Diagnosed]:
    """Root causes, each with all findings that follow from it."""
    causes = [_cause(table, one, found, cluster) for one in found]
    follows: list[list[Diagnosed]] = [[] for _ in found]
    for number, one in enumerate(found):
        root = number
        while (cause := causes[root]) is not None:
            root = cause
        if root != number:
            follows[root].append(one)
    return [replace(one, follows=tuple(follows[number])) for number, one in enumerate(found) if causes[number] is None]


def _cause(table: Mapping[str, Check], one: Diagnosed, found: list[Diagnosed], cluster: Cluster) -> int | None:
    """Index of the finding that causes this one; None if it is a root cause.

    That is the first finding, in the order of the catalogue, about all hosts of this one; else the first about some of
    them. Causes of causes count too: checks in between cannot run on a host that does not respond. A warning is never
    the cause of an error.
    """
    if one.finding.is_root_cause:
        return None
    mine = _about(one)
    partly: int | None = None
    for number, other in enumerate(found):
        theirs = _about(other)
        if (
            other.check not in _behind(table, one, other, cluster)
            or (mine and theirs and not mine & theirs)
            or (other.severity is Severity.WARNING and one.severity is not Severity.WARNING)
        ):
            continue
        if not theirs or (mine and mine <= theirs):
            return number
        partly = number if partly is None else partly
    return partly


def _behind(table: Mapping[str, Check], one: Diagnosed, other: Diagnosed, cluster: Cluster) -> frozenset[str]:
    """Ids of the checks whose findings can cause this one.

    A finding about the platform can only be caused by hosts with a role that the checks in between name: a worker's
    containerd cannot cause a problem of the API server.
    """
    roles = {role for host in cluster.all_hosts if host.name in _about(other) for role in roles_of(cluster, host.name)}
    start = table[one.check].depends_on
    if _about(one) or not roles:
        return closure(table, start)

    def onwards(check: str) -> tuple[str, ...]:
        return table[check].depends_on if roles & table[check].roles else ()

    return frozenset(closure_of(start, onwards)) if roles & table[one.check].roles else frozenset()


def _about(found: Diagnosed) -> set[str]:
    """The hosts that the finding is about; empty for the whole platform."""
    return {found.host} if found.host else set(found.finding.hosts)


def _ordered(
    table: Mapping[str, Check], view: View, roots: list[Diagnosed], wanted: frozenset[str] | None
) -> list[Diagnosed]:
    """Worst first (a cause counts as much as its worst consequence), then in the order of the catalogue and hosts."""
    place = {check: number for number, check in enumerate(table)}
    hosts = {"": -1} | {h.name: number for number, h in enumerate(view.cluster.all_hosts)}
    if wanted is not None:
        roots = [r for r in roots if r.check in wanted or any(f.check in wanted for f in r.follows)]

    def key(root: Diagnosed) -> tuple[int, int, int]:
        worst = min([root.severity, *(f.severity for f in root.follows)])
        return (worst, place[root.check], hosts.get(root.host, len(hosts)))

    return sorted(roots, key=key)
