"""The files and folders that fill a host's short disks."""

from __future__ import annotations

import posixpath
import re

from mlops_infra.common.sizes import size_text
from mlops_infra.core import Command, Facts
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.eviction import reserve_in_shell
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.preflight.data_paths import data_paths
from mlops_infra.render import render

__all__ = ["largest_lines", "largest_probe"]

_SECONDS = 10
_NAMED = 5


def largest_probe(cluster: Cluster, host: Host) -> Command:
    """It reads no folder of a disk that has room."""
    paths = ("/", "/var", *(one.path for one in data_paths(cluster, host)))
    script = render("hosts/largest.sh.j2", paths=paths, seconds=_SECONDS)
    reserve = f"reserve_of() {{ total=$1; echo $(({reserve_in_shell(cluster, 'total')})); }}\n"
    return Command("doctor-largest", reserve + script, timeout=_SECONDS + 5)


def largest_lines(facts: Facts, probe: Command) -> list[str]:
    """Names the largest, each without what is named below it."""
    answer = facts.value(probe)
    said = answer.stdout if answer else ""
    sizes = {path: int(kib) * 1024 for kib, path in re.findall(r"(?m)^(\d+)\t(/.*)$", said)}
    own = dict(sizes)
    for path, size in sizes.items():
        if (parent := posixpath.dirname(path)) != path and parent in own:
            own[parent] -= size
    lines = []
    for path in sorted(own, key=own.__getitem__, reverse=True)[:_NAMED]:
        if own[path] > max(own.values()) / 20:
            rest = "the rest of " if own[path] < sizes[path] else ""
            lines.append(f"{size_text(own[path])} in {rest}{path}")
    for mount in re.findall(r"(?m)^unfinished (/.*)$", said):
        lines.append(f"{mount} has too many files to measure in {_SECONDS} s, so a large folder may be missing here")
    # Anybody can choose the name of a file.
    return ["".join(filter(str.isprintable, line)) for line in lines]
