"""The experiment in MLflow that a project's code chooses."""

from __future__ import annotations

import re
from collections.abc import Sequence

from mlops_infra.client.project.files import path_of
from mlops_infra.client.project.tree import Tree


def own_experiment(tree: Tree, command: Sequence[str]) -> str | None:
    """Returns the experiment that the code chooses: empty if it chooses none, None if only running it would tell.

    MLflow refuses to continue a run in another experiment than the chosen one.
    """
    scripts = [path_of(tree, word) for word in command]
    for names in (scripts, [name for name in tree.files if name.endswith(".py")]):
        code = b"\n".join(tree.files.get(name, b"") for name in names).decode(errors="replace")
        calls = re.findall(r"""\bset_experiment\(\s*(?:(?:experiment_name\s*=\s*)?["']([^"'\\]+)["']\s*\))?""", code)
        if calls:
            return calls[0] if calls[0] and len(set(calls)) == 1 else None
    return ""
