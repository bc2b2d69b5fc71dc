"""The dependencies that only the user's own machine can reach, said before the run starts."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator

from mlops_infra.client.project.files import lenient_text_of
from mlops_infra.client.project.tree import Tree
from mlops_infra.pod.common.known_failures import BY_HTTPS
from mlops_infra.pod.contract.recipe import Recipe

_BY_SSH = re.compile(r"""(?m)^[^#\n]*?(?:git\+ssh://|\bgit *= *["']ssh://)(?:[^@/\s]*@)?([\w.:/-]+)""")
_FROM_ABOVE = re.compile(r"""(?m)(?:^(?:-e +)?|^[^#\n]*\b(?:path|editable|directory) *= *["'])(\.\.(?:/[^\s"'\[]*)?)""")


def unreachable(tree: Tree, recipe: Recipe) -> Iterator[str]:
    """Yields a notice for a repository that needs an SSH key, and for a folder outside the project."""
    if not (needs := recipe.needs):
        return
    declared = lenient_text_of(tree, f"{needs.folder}/{needs.source}") if needs.source else ""
    text = "\n".join([declared, *needs.packages])
    # With these variables the user has given git another way.
    if (found := _BY_SSH.search(text)) and not any(name.startswith("GIT_") for name in (*recipe.env, *recipe.secrets)):
        yield f"{found[1]} is fetched by SSH, and a run does not have your keys. {BY_HTTPS}"
    for path in dict.fromkeys(_FROM_ABOVE.findall(text)):
        if posixpath.normpath(f"{needs.folder}/{path}").startswith(".."):
            yield (
                f"the dependency {path} is outside the project, and is not sent. "
                "Move it into the repository, add it as a submodule, or install it from git."
            )
