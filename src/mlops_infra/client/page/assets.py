"""The files that the browser gets. They need no build step."""

from __future__ import annotations

from pathlib import Path

STATIC = Path(__file__).with_name("static")


def static_files() -> dict[str, bytes]:
    """Returns their contents by name."""
    paths = sorted(path for suffix in ("html", "css", "js", "svg") for path in STATIC.glob(f"[a-z]*.{suffix}"))
    return {path.name: path.read_bytes() for path in paths}
