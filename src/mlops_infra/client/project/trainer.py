"""Says before a run that its Trainer of Hugging Face would not resume after a restart, which deletes checkpoints."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from mlops_infra.client.project.files import lenient_text_of, scripts_among
from mlops_infra.client.project.shell_commands import Call
from mlops_infra.client.project.tree import Tree
from mlops_infra.pod.common.known_failures import NO_RESUMING_NEEDED, RESUMING_TRAINER

_USES_LIBRARY = re.compile(r"(?m)^[ \t]*(from|import) (transformers|trl|sentence_transformers)\b")
_CREATES_TRAINER = re.compile(r"Trainer\(")


def notices_about_trainer(tree: Tree, calls: Sequence[Call]) -> Iterator[str]:
    """Yields a notice for each script of the command that starts its Trainer at step 0 every time."""
    words = [word for call in calls for word in call.words]
    for script in scripts_among(tree, words, ".py"):
        code = re.sub(r"(?m)^[ \t]*#.*", "", lenient_text_of(tree, script))
        has_trainer = _USES_LIBRARY.search(code) and _CREATES_TRAINER.search(code) and ".train()" in code
        if has_trainer and not NO_RESUMING_NEEDED.search(code):
            yield (
                f"after a restart or --resume, the Trainer in {script} begins at step 0, "
                f"and may delete its checkpoints. {RESUMING_TRAINER}"
            )
