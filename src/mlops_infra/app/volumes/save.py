"""`backup volumes`: every node saves its selected volumes, then old snapshots are removed."""

from __future__ import annotations

import fnmatch
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from shlex import join

from mlops_infra.app.masters import at_api
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.staleness import why_not_prune
from mlops_infra.app.storage import read_state
from mlops_infra.app.volumes.restic import Line, Restic
from mlops_infra.core.left_out import LeftOut, parse_left_out
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.model.sections.storage import LOCAL_PATH
from mlops_infra.phases.addon.capabilities import data_of
from mlops_infra.phases.volumes import DECLARING, is_selected

__all__ = ["Saved", "save_volumes"]

_PATIENCE = 30
"""Seconds that nodes wait for the one that creates a repository."""


@dataclass(frozen=True, slots=True)
class Saved:
    """What the nodes reported."""

    lines: tuple[Line, ...]
    seconds: float

    def of(self, *words: str) -> list[Line]:
        return [line for line in self.lines if line.word in words]

    @property
    def left_out(self) -> dict[str, LeftOut]:
        """The objects that the new snapshots lack, by claim."""
        lines = self.of("incomplete")
        claims = dict.fromkeys(line.claim for line in lines)
        return {claim: parse_left_out(line.text for line in lines if line.claim == claim) for claim in claims}

    @property
    def exit_code(self) -> ExitCode:
        if not self.of("failed", "unreachable"):
            return ExitCode.PARTLY if self.of("incomplete") else ExitCode.DONE
        return ExitCode.PARTLY if self.of("saved") or not self.of("failed") else ExitCode.FAILED


def save_volumes(platform: Platform, report: Callable[[Line], None]) -> Saved:
    """On the nodes of `--limit`, or on all. Raises ConfigError if backups of volumes are off."""
    started, restic, limit = time.monotonic(), Restic(platform), platform.request.limit
    nodes = [host.name for host in platform.cluster.nodes if not limit or host.name in limit]
    try:
        expected = _expected(platform)
        failure = InfraError("the API does not list the commands before the backup")
        query = join(("kubectl", "get", *DECLARING, "-A", "--request-timeout=60s"))
        restic.add_file("declared", at_api(platform.context, platform.transport, query, failure))
    except InfraError as error:
        return Saved(
            (Line("", "failed", "", "", f"{error.brief} {error.details}".strip()),), time.monotonic() - started
        )
    # A master has responded a moment ago. A dead node would leave the others without a repository.
    with_record = [name for name in nodes if name in platform.record().members]
    keeper = next(iter((*with_record, *nodes)), "")
    lines = restic.run_all({n: ("save", "create" if n == keeper else str(_PATIENCE)) for n in nodes}, report)
    lines += list(_unreported(expected, lines, nodes))
    if saved := [line for line in lines if line.word == "saved"]:
        lines += _prune(platform, restic, saved)
    return Saved(tuple(lines), time.monotonic() - started)


def _expected(platform: Platform) -> dict[str, str]:
    """The node of each claim that this backup must have; none for an add-on's claim without a volume."""
    cluster, limit = platform.cluster, platform.request.limit
    claims = read_state(platform.with_context(platform.context, limit=())).claims
    local = (one for one in claims if one.storage_class == LOCAL_PATH and one.node)
    nodes = {one.full_name: one.node for one in local if is_selected(cluster, one.full_name, one.labels)}
    for pattern in (pattern for data in data_of(cluster) for pattern in data.saved):
        nodes |= {} if fnmatch.filter(nodes, pattern) else {pattern: ""}
    return {claim: node for claim, node in nodes.items() if not limit or node in limit}


def _unreported(expected: Mapping[str, str], lines: Sequence[Line], nodes: Sequence[str]) -> Iterator[Line]:
    """A line for each claim of which no node has said anything: no answer is not a backup."""
    reported, failed = {line.claim for line in lines}, {line.node for line in lines if line.word == "failed"}
    for claim, node in expected.items():
        if claim in reported:
            continue
        if not node:
            yield Line("", "failed", claim, "", "it has no local-path volume: mlops-infra doctor")
        elif node not in nodes:
            yield Line(node, "unreachable", claim, "", "its node is not in cluster.yaml")
        elif node not in failed:
            yield Line(node, "unreachable", claim, "", "its node has not reported a backup of it")


def _prune(platform: Platform, restic: Restic, saved: Sequence[Line]) -> list[Line]:
    if why := why_not_prune(platform.context.site, platform.record()):
        return [Line("", "kept", "", "", why)]
    return restic.run(saved[0].node, "prune", "0", *dict.fromkeys(line.place for line in saved))
