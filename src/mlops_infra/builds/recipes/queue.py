"""The recipe for the add-on `queue`."""

from __future__ import annotations

from mlops_infra.builds.golang import GoProgram
from mlops_infra.builds.recipes import AddonRecipe
from mlops_infra.mirror.versions import Versions
from mlops_infra.model.releases.addons import addon_images

__all__ = ["RECIPE"]

_MODULE = "sigs.k8s.io/kueue"


def _programs(versions: Versions, _: str) -> tuple[GoProgram, ...]:
    return (GoProgram("kueue", _MODULE, f"v{versions.kueue}", {"kueue": f"{_MODULE}/cmd/kueue"}, own=("",)),)


RECIPE = AddonRecipe(
    _programs,
    lambda maker, _: (maker.bare(addon_images("queue", maker.versions)["kueue"], "kueue", "kueue", "/manager"),),
)
