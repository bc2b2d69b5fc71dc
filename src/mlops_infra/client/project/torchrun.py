"""Refuses a distributed run whose launcher is told to stay on one node, so that each pod would train alone."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Sequence

from mlops_infra.client.project.shell_commands import Call
from mlops_infra.errors import UsageError
from mlops_infra.pod.contract.recipe import Recipe

ONE_NODE_TAG = "mlops.one_node"
"""The tag of a recipe that says where its command keeps the launcher on one node. A repetition has no scripts."""
_LAUNCHERS = ("torchrun", "torch.distributed.run", "torch.distributed.launch")
_FOR_ONE_NODE = re.compile(r"--standalone|--nnodes[= ]1(:1)?")
_WITHOUT_VALUE = re.compile(r"--(standalone|module|no[-_]python|run[-_]path|use[-_]env|virtual[-_]local[-_]rank)|-m")


def one_node_tags(calls: Iterable[Call]) -> dict[str, str]:
    """Returns the tag for the first of these calls that keeps torchrun on one node, or no tag."""
    for call in calls:
        for option in _options_of_launcher(call.words):
            if _FOR_ONE_NODE.fullmatch(option):
                return {ONE_NODE_TAG: f"{option} in {call.place}"}
    return {}


def refuse_separate_trainings(recipe: Recipe) -> None:
    """Raises UsageError if the recipe has several nodes, which its launcher would not join."""
    tags = one_node_tags([Call(recipe.command)]) | recipe.tags
    if recipe.nodes > 1 and ONE_NODE_TAG in tags:
        raise UsageError(
            f"--nodes {recipe.nodes} cannot be combined with {tags[ONE_NODE_TAG]}: the nodes would not train together",
            remedy="Remove that option, and start a new run. torchrun gets the nodes from the platform.",
        )


def _options_of_launcher(words: Sequence[str]) -> list[str]:
    """Returns torchrun's own options with their values. They end at the training script."""
    names = [posixpath.basename(word) for word in words]
    start = next((place for place, name in enumerate(names) if name in _LAUNCHERS), len(words))
    rest = iter(words[start + 1 :])
    options = []
    for word in rest:
        if not word.startswith(("-", "$")):
            break
        if "=" in word or word.startswith("$") or _WITHOUT_VALUE.fullmatch(word):
            options.append(word)
        else:
            options.append(f"{word} {next(rest, '')}")
    return options
