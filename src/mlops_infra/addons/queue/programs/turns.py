"""Has Kueue take the waiting Jobs of each namespace in the order that is fair between people.

docs/decisions/0033-turns-are-priority-boosts.md says why Kueue does not find that order itself.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from mlops_infra.addons.queue.programs.placement import KUEUE
from mlops_infra.kube.guarantees import Consumer
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.web import ignoring

BOOST = "kueue.x-k8s.io/priority-boost"
"""The annotation of a Workload with a number that Kueue adds to its priority."""
_BOOSTED = 100
"""So many Jobs of a namespace are put in order. The others move up as these start."""
_HIGHEST = 10**9
_LOWEST = 10**6
"""A Job that has no turn yet comes after all that have one."""


def set_turns(api: Api, waiting: Sequence[Consumer]) -> None:
    """Boosts the Jobs so that Kueue tries them in this order."""
    lines = defaultdict[str, list[Consumer]](list)
    for job in waiting:
        lines[job.team].append(job)
    for line in lines.values():
        for job, boost in changed_boosts(line):
            path = f"{KUEUE}/namespaces/{job.team}/workloads/{job.source.name}"
            with ignoring(404):  # A Job that was deleted meanwhile needs no turn.
                api.patch(path, {"metadata": {"annotations": {BOOST: boost}}})


def changed_boosts(line: Sequence[Consumer]) -> Iterator[tuple[Consumer, str | None]]:
    """Yields the new annotations of one namespace's Jobs. A start, and a new Job at the end, change no other Job."""
    above = _HIGHEST
    for job in line[:_BOOSTED]:
        priority = job.source.spec.get("priority", 0)
        effective = priority + int(job.source.annotations.get(BOOST) or 0)
        if not _LOWEST < effective < above:
            effective = above - 1
            yield job, str(effective - priority)
        above = effective
    for job in line[_BOOSTED:]:
        if BOOST in job.source.annotations:
            yield job, None
