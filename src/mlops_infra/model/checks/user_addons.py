"""Checks of the names and the order of `addons`."""

from __future__ import annotations

from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster

__all__ = ["check_user_addons"]


def check_user_addons(cluster: Cluster) -> Iterator[ConfigFinding]:
    names = [addon.name for addon in cluster.addons]
    for index, addon in enumerate(cluster.addons):
        if addon.name in names[:index]:
            yield ConfigFinding(("addons", index, "name"), f"two add-ons have the name `{addon.name}`")
        for place, name in enumerate(addon.needs):
            if name not in names:
                hint = f"there are {', '.join(names)}"
                yield ConfigFinding(("addons", index, "needs", place), f"there is no add-on `{name}`", hint)
    try:
        TopologicalSorter({addon.name: addon.needs for addon in cluster.addons}).prepare()
    except CycleError as error:
        circle = error.args[1][::-1]
        yield ConfigFinding(("addons", names.index(circle[0]), "needs"), f"a circle: {' needs '.join(circle)}")
