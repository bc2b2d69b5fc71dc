"""The Jinja templates of the program and of its add-ons."""

from pathlib import Path

ROOT = Path(__file__).parents[1]
PREFIXES = {ROOT / "templates": ""} | {one: f"{one.parent.name}/" for one in ROOT.glob("src/*/addons/*/templates")}


def templates(pattern):
    """Their texts, by the names that `render` takes."""
    return {
        f"{prefix}{path.relative_to(folder)}": path.read_text("utf-8")
        for folder, prefix in sorted(PREFIXES.items())
        for path in sorted(folder.rglob(pattern))
    }
