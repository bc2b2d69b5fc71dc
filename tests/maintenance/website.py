"""Builds the manual as a website: `make site`.

The pages link to files outside docs/, and the repository has no public address. So each such file becomes a page too.

Zensical is the successor of Material for MkDocs, whose life ends on 5 May 2027. The wheels have the pages as Markdown,
because with the built site every installation from a checkout would need the generator.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
_IMAGES = (".png", ".svg")
_CODE_OR_LINK = re.compile(r"(?ms)^ *```.*?^ *```|`[^`]+`|\]\((?![a-z]+:)(?P<path>[^)#\s]+)")
_NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n\n"


def path_in_site(source: Path, root: Path) -> Path:
    """Returns the place of a file or folder of the repository among the site's pages."""
    parts = source.relative_to(root).parts
    path = Path(*parts[1:])
    if parts[0] != "docs":
        # The generator skips hidden folders.
        path = Path("repository", *(part.lstrip(".") for part in parts))
    if path.suffix in (".md", *_IMAGES):
        return path
    return path.with_name(f"{path.name}.md")


def link_to(target: Path, source: Path, root: Path) -> str:
    return os.path.relpath(path_in_site(target, root), path_in_site(source, root).parent)


def page_of(source: Path, root: Path) -> tuple[str, list[Path]]:
    """Returns the Markdown that shows a file or folder in the site, and the files that it links to."""
    heading = f"{_NOT_SEARCHED}# {source.relative_to(root)}\n\n"
    if source.is_dir():
        files = sorted(file for file in source.iterdir() if file.is_file())
        return heading + "".join(f"- [{file.name}]({link_to(file, source, root)})\n" for file in files), files
    text = source.read_text("utf-8")
    if source.suffix != ".md":
        return f"{heading}````{source.suffix.lstrip('.')}\n{text.rstrip()}\n````\n", []
    linked = []

    def redirect(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        target = (source.parent / match["path"]).resolve()
        if not target.exists() or not target.is_relative_to(root):
            raise SystemExit(f"{source.relative_to(root)} links to {match['path']}, which is not in the repository")
        linked.append(target)
        return "](" + link_to(target, source, root)

    return _CODE_OR_LINK.sub(redirect, text), linked


def collect_pages(root: Path, folder: Path) -> None:
    """Writes the pages of docs/ into a folder, with everything that they link to."""
    waiting = list(root.glob("docs/**/*.md"))
    while waiting:
        source = waiting.pop()
        target = folder / path_in_site(source, root)
        if target.exists():
            continue
        target.parent.mkdir(parents=True, exist_ok=True)
        if source.suffix in _IMAGES:
            shutil.copy(source, target)
            continue
        text, linked = page_of(source, root)
        target.write_text(text, "utf-8")
        waiting += linked


def build_site(root: Path) -> None:
    """Replaces dist/site. Raises SystemExit if the generator has a warning."""
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)
        collect_pages(root, work / "docs")
        shutil.copy(root / "docs/site.yml", work / "mkdocs.yml")
        built = subprocess.run([sys.executable, "-m", "zensical", "build", "--strict"], cwd=work, check=False)
        if built.returncode:
            raise SystemExit(built.returncode)
        site = root / "dist/site"
        if site.exists():
            shutil.rmtree(site)
        shutil.copytree(work / "site", site)


if __name__ == "__main__":
    build_site(ROOT)
