"""The experiment in MLflow that a project's code chooses."""

from __future__ import annotations

import re
from collections.abc import Sequence

from mlops_infra.client.project.files import lenient_text_of, path_of
from mlops_infra.client.project.tree import Tree


def own_experiment(tree: Tree, command: Sequence[str]) -> str | None:
    """Returns the experiment that the code chooses: empty if it chooses none, None if only running it would tell.

    MLflow refuses to continue a run in another experiment than the chosen one.
    """
    scripts = "\n".join(lenient_text_of(tree, path_of(tree, word)) for word in command)
    project = "\n".join(lenient_text_of(tree, name) for name in _modules_with_mlflow(tree))
    for code in (scripts, project):
        calls = re.findall(r"""\bset_experiment\(\s*(?:(?:experiment_name\s*=\s*)?["']([^"'\\]+)["']\s*\))?""", code)
        if calls:
            return calls[0] if calls[0] and len(set(calls)) == 1 else None
    # Optuna's callback starts a run for each trial, in the study's experiment. Code of the project may log around it.
    has_callback = re.search(r"optuna[._]integration[\w.]*(\.| import [\w, ]*| import \([^)]*)MLflowCallback", scripts)
    if has_callback and not re.search(r"\b(import|from) ([\w.]+, *)*mlflow\b|MLFLOW_RUN_ID", project):
        return None
    return ""


def _modules_with_mlflow(tree: Tree) -> list[str]:
    """Returns those that may matter here. The others of a large project are then read only when they change."""

    def has_words(name: str) -> bool:
        return bool(re.search("set_experiment|mlflow|MLFLOW_RUN_ID", lenient_text_of(tree, name)))

    return [name for name in tree.files if name.endswith(".py") and tree.files.fact_about(name, "mlflow", has_words)]
