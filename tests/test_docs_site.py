"""The website of the manual. `make site` builds the real one."""

import re
from pathlib import Path

import pytest

from maintenance.website import ROOT, build_site

CONFIG = (ROOT / "docs/site.yml").read_text()


def build_with_link(root: Path, link: str) -> Path:
    """Builds a small repository with our settings, and returns the folder of its site."""
    files = {
        "docs/site.yml": CONFIG.partition("\nnav:")[0],
        "docs/index.md": f"# Home\n\n[a link]({link}) and `code[0](../no-link)`\n",
        "README.md": "# Project\n\n## Limits\n\n[back](docs/index.md), [scripts](.ci/)\n",
        ".ci/run": "echo checked\n",
    }
    for name, text in files.items():
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_text(text)
    build_site(root)
    return root / "dist/site"


def test_linked_files_become_pages_and_nothing_is_loaded_from_other_servers(tmp_path: Path) -> None:
    site = build_with_link(tmp_path, "../README.md#limits")
    home = (site / "index.html").read_text()
    assert 'href="repository/index.html#limits"' in home
    assert "echo checked" in (site / "repository/ci/run.html").read_text()
    assert not re.findall(r'<(?:script|link|img)\b[^>]*="(?:https?:)?//[^>]*', home)


@pytest.mark.parametrize("link", ["missing.md", "../missing.py", "../README.md#missing", "../.."])
def test_a_broken_link_fails_the_build(tmp_path: Path, link: str) -> None:
    with pytest.raises(SystemExit):
        build_with_link(tmp_path, link)


def test_the_navigation_has_every_page_once() -> None:
    """Decisions and checks are reached through their lists."""
    listed = re.findall(r"(?m) (\S+\.md)$", CONFIG)
    pages = [str(page.relative_to(ROOT / "docs")) for page in ROOT.glob("docs/**/*.md")]
    wanted = [page for page in pages if not re.match(r"(decisions|reference/checks)/(?!README)", page)]
    assert sorted(page for page in listed if not page.startswith("repository/")) == sorted(wanted)
