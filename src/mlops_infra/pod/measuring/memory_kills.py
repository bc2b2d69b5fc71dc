"""Names the processes that the kernel has killed for memory, of which a program's exit code may show nothing.

A container can only count them, in its cgroup. Their names are in the kernel's log, from which a service on the node
copies the lines about each into a folder of its pod.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from mlops_infra.common.sizes import size_text
from mlops_infra.common.waiting import attempts
from mlops_infra.pod.contract.names import KILLS_FOLDER

FOLDER = Path(KILLS_FOLDER)
_LONGEST_WAIT = 2.0
_KILLED = re.compile(r"Killed process (\d+) \((.*)\) total-vm:\d+kB, anon-rss:(\d+)kB")
_LIMIT_OF_POD = re.compile(r"oom_memcg=[^,]*pod[0-9a-f]{8}")


class MemoryKills:
    """The kills in one pod. `limit` is the run's --memory, if it has one."""

    def __init__(self, limit: str, say: Callable[[str], None]) -> None:
        self._limit = limit
        self._say = say
        self._named: set[str] = set()
        self._unnamed = 0

    def report(self, count: int | None) -> None:
        """Says what is new. `count` is the cgroup's number of all kills so far, if that is known."""
        for _ in attempts(_LONGEST_WAIT, 0.1):
            self._name_new_ones()
            missing = (count or 0) - len(self._named) - self._unnamed
            if missing <= 0:
                break
        if missing > 0:
            self._unnamed += missing
            who = "a process" if missing == 1 else f"{missing} processes"
            self._say(f"the kernel has killed {who} of this run for lack of memory; its node has not noted which")

    def _name_new_ones(self) -> None:
        with suppress(OSError):
            for file in sorted(FOLDER.iterdir(), key=lambda path: path.stat().st_mtime):
                if file.name not in self._named and (line := self._line(file.read_text("utf-8", "replace"))):
                    self._named.add(file.name)
                    self._say(line)

    def _line(self, kernel_log: str) -> str:
        """Returns nothing for a file that is still being written."""
        if not (killed := _KILLED.search(kernel_log)):
            return ""
        process, name, kibibytes = killed.groups()
        cause = "its node has run out of memory"
        if _LIMIT_OF_POD.search(kernel_log):
            cause = f"the run has reached its --memory of {self._limit}"
        size = size_text(int(kibibytes) * 1024)
        return f"the kernel has killed {name} (process {process} of its node, with {size}), because {cause}"
