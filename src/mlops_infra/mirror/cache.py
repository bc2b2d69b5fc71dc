"""A cache of build results by recipe: building the same recipe again only checks that the result exists."""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

__all__ = ["Cache", "Recipe", "digest_of", "place", "sha256_file"]

Recipe = dict[str, Any]
"""All inputs of a build, as JSON values."""


def sha256_file(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def digest_of(recipe: Recipe) -> str:
    return hashlib.sha256(json.dumps(recipe, sort_keys=True).encode()).hexdigest()


@dataclass(frozen=True, slots=True)
class Cache:
    """A directory of build results, `<name>-<first 16 digits of the recipe's sha256>/`, each with its recipe."""

    root: Path

    def product(self, name: str, recipe: Recipe, make: Callable[[Path], object]) -> Path:
        """The directory with the result for this recipe. If it is not in the cache, `make` builds it.

        `make` gets an empty directory. The result is stored only if `make` succeeds, so that an interrupted build is
        never used.
        """
        final = self.path(name, recipe)
        if (final / "recipe.json").exists():
            return final
        self.root.mkdir(parents=True, exist_ok=True)
        work = Path(tempfile.mkdtemp(prefix=f".{name}-", dir=self.root))
        try:
            make(work)
            (work / "recipe.json").write_text(json.dumps(recipe, indent=1, sort_keys=True) + "\n")
            work.chmod(0o755)
            if final.exists():
                shutil.rmtree(final)
            work.rename(final)
        finally:
            if work.exists():
                shutil.rmtree(work, ignore_errors=True)
        return final

    def path(self, name: str, recipe: Recipe) -> Path:
        return self.root / f"{name}-{digest_of(recipe)[:16]}"

    def has(self, name: str, recipe: Recipe) -> bool:
        return (self.path(name, recipe) / "recipe.json").exists()

    def newest(self, name: str) -> Path | None:
        """The newest result with this name and any recipe."""
        found = [path.parent for path in self.root.glob(f"{name}-*/recipe.json")]
        return max(found, key=lambda path: path.stat().st_mtime, default=None)


def place(source: Path, target: Path) -> None:
    """Creates `target` as a hard link to `source`, or as a copy if links are not possible. The target is replaced
    atomically."""
    target.parent.mkdir(parents=True, exist_ok=True)
    staged = target.with_name(f".{target.name}.new")
    staged.unlink(missing_ok=True)
    try:
        os.link(source, staged)
    except OSError:
        shutil.copyfile(source, staged)
    # rename(2) has no effect if both names are links to the same file.
    if target.exists() and target.samefile(staged):
        staged.unlink()
    else:
        staged.replace(target)
