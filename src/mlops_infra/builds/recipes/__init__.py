"""How the lab builds each add-on from source: the module with its name has a `RECIPE`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from importlib import import_module
from importlib.util import find_spec

from mlops_infra.builds.addon_images import AddonImages
from mlops_infra.builds.golang import GoProgram
from mlops_infra.mirror.deb import Deb
from mlops_infra.mirror.oci import Image
from mlops_infra.mirror.versions import MirrorPlan, Versions

__all__ = ["AddonRecipe", "recipes"]


@dataclass(frozen=True, slots=True)
class AddonRecipe:
    """The functions get one of the add-on's `parts`. What its official images have is in official_images.toml."""

    programs: Callable[[Versions, str], Iterable[GoProgram]]
    images: Callable[[AddonImages, str], Iterable[Image]]
    packages: Callable[[AddonImages], Iterable[Deb]] = lambda _: ()


def recipes(plan: MirrorPlan) -> Iterator[tuple[AddonRecipe, str]]:
    """Each part of an add-on in this plan that has a recipe. `images.py` builds the others with Kubernetes."""
    for addon in plan.addons:
        if find_spec(name := f"{__name__}.{addon.folder.name}"):
            yield from ((import_module(name).RECIPE, one) for one in addon.release["images"] if one in plan.components)
