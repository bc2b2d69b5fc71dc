"""All that a command assumes of the user's own machine."""

from __future__ import annotations

from collections.abc import Iterator

from mlops_infra.client.project.env_files import EnvFiles
from mlops_infra.client.project.laptop_paths import notices_about_paths
from mlops_infra.client.project.laptop_tools import notices_about_tools
from mlops_infra.client.project.tree import Tree
from mlops_infra.client.project.unsent_settings import notices_about_readers
from mlops_infra.pod.contract.recipe import Recipe


def notices_about_laptop(tree: Tree, recipe: Recipe, env_files: EnvFiles) -> Iterator[str]:
    yield from notices_about_paths(tree, recipe)
    yield from notices_about_tools(tree, recipe)
    if env_files.paths:
        yield from notices_about_readers(tree, recipe.command)
