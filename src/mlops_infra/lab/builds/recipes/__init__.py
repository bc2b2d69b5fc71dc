"""How the lab builds each add-on from source: the module with its name has a `RECIPE`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from importlib import import_module

from mlops_infra.addons.declaration import Addon
from mlops_infra.lab.builds.addon_images import AddonImages
from mlops_infra.lab.builds.golang import GoProgram
from mlops_infra.mirror.deb import Deb
from mlops_infra.mirror.oci import Image
from mlops_infra.mirror.versions import MirrorPlan, Versions

__all__ = ["AddonRecipe", "recipe_of", "recipes"]


@dataclass(frozen=True, slots=True)
class AddonRecipe:
    """The functions get one of the add-on's `parts`. What its official images have is in official_images.toml."""

    programs: Callable[[Versions, str], Iterable[GoProgram]]
    images: Callable[[AddonImages, str], Iterable[Image]]
    packages: Callable[[AddonImages], Iterable[Deb]] = lambda _: ()
    module: str = ""
    """The Go module that has the add-on's `manifests`, at the paths of their repository."""


def recipe_of(addon: Addon) -> AddonRecipe:
    recipe: AddonRecipe = import_module(f"{__name__}.{addon.name}").RECIPE
    return recipe


def recipes(plan: MirrorPlan) -> Iterator[tuple[AddonRecipe, str]]:
    """Each part of an add-on in this plan, with its recipe."""
    for addon in plan.addons:
        yield from ((recipe_of(addon), part) for part in addon.images if part in plan.components)
