"""How the program's container is measured: shell commands, and the meaning of their output.

Only that container has the GPUs and sees its own cgroup.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import PurePath, PurePosixPath

from mlops_infra.pod.contract.load import GpuLoad

CGROUP = PurePosixPath("/sys/fs/cgroup")
END_OF_ANSWER = "end"
_FILES_OF_V2 = "cpu.stat memory.current memory.peak memory.stat memory.events"
_FILES_OF_V1 = (
    "cpuacct/cpuacct.usage memory/memory.usage_in_bytes memory/memory.max_usage_in_bytes memory/memory.stat"
    " memory/memory.oom_control"
)
_GPU_FIELDS = "uuid,utilization.gpu,memory.used,memory.total"


def shell_functions(control: PurePath, cgroup: PurePath) -> str:
    """Returns `query_cgroup` and `query_gpus`, which write the files `cgroup` and `gpus`, and `end_query`.

    An argument of `query_cgroup` names another file.
    With a broken GPU nvidia-smi may never return. So nothing waits for it, and no second one starts beside it.
    """
    folder = control.as_posix()
    return f"""\
query_cgroup() (
  exec >{folder}/${{1:-cgroup}}
  for name in {_FILES_OF_V2} {_FILES_OF_V1}; do
    [ -r {cgroup.as_posix()}/$name ] && while read -r line; do echo "$name $line"; done <{cgroup.as_posix()}/$name
  done
  echo {END_OF_ANSWER}
)
query_gpus() (
  read -r query <{folder}/query && kill -0 "$query" && exit
  {{
    nvidia-smi --query-gpu={_GPU_FIELDS} --format=csv,noheader,nounits &
    echo $! >{folder}/query || kill -KILL $!
    wait $! || echo failed
    true >{folder}/query
    echo {END_OF_ANSWER}
  }} >{folder}/gpus 4<&- &
)
end_query() {{ read -r query <{folder}/query && kill -KILL "$query"; }}"""


@dataclass(frozen=True)
class Counters:
    """The figures of a cgroup. None is one that the kernel does not have."""

    cpu_seconds: float | None = None
    memory: int | None = None
    """The bytes in use, without the page cache that the kernel can reclaim."""
    memory_ceiling: int | None = None
    """The most bytes that it has ever had, with that cache."""
    memory_kills: int | None = None
    """How many of its processes the kernel has killed, for its own limit or for the node's lack of memory."""


def counters_in(answer: str) -> Counters:
    found = {name: int(value) for name, value in re.findall(r"(?m)^(.+) (\d+)$", answer)}
    cpu_seconds = None
    if "cpu.stat usage_usec" in found:
        cpu_seconds = found["cpu.stat usage_usec"] / 1e6
    elif "cpuacct/cpuacct.usage" in found:
        cpu_seconds = found["cpuacct/cpuacct.usage"] / 1e9
    memory = _without_cache(found, "memory.current", "memory.stat ")
    if memory is None:
        memory = _without_cache(found, "memory/memory.usage_in_bytes", "memory/memory.stat total_")
    ceiling = found.get("memory.peak") or found.get("memory/memory.max_usage_in_bytes")
    kills = found.get("memory.events oom_kill", found.get("memory/memory.oom_control oom_kill"))
    return Counters(cpu_seconds, memory, ceiling, kills)


def _without_cache(found: dict[str, int], total: str, prefix: str) -> int | None:
    try:
        return max(found[total] - found[f"{prefix}active_file"] - found[f"{prefix}inactive_file"], 0)
    except KeyError:
        return None


def gpus_in(answer: str, count: int) -> tuple[GpuLoad, ...]:
    """Returns nothing unless nvidia-smi has succeeded, and has listed this number of GPUs."""
    rows = re.findall(r"(?m)^([\w-]+), ([^,\n]+), ([^,\n]+), ([^,\n]+)$", answer)
    if len(rows) != count or "failed" in answer.splitlines():
        return ()
    return tuple(
        GpuLoad(uuid, int(load) / 100 if load.isdecimal() else None, _bytes(used), _bytes(total))
        for uuid, load, used, total in rows
    )


def _bytes(mebibytes: str) -> int | None:
    """Returns None for `[N/A]` and the like."""
    return int(mebibytes) * 2**20 if mebibytes.isdecimal() else None
