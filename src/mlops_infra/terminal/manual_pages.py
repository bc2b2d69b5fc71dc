"""Finds the pages of the manual: in the checkout, or in the wheel's copy of it."""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import dataclass
from difflib import get_close_matches
from pathlib import Path

from mlops_infra.errors import UsageError
from mlops_infra.render.packaged import packaged_path

MERGED_PAGES = {
    "decisions/0001-phases-of-declared-resources": "explanation/engine",
    "decisions/0002-commands-load-when-called": "explanation/architecture",
    "decisions/0003-ruamel-nodes-and-pydantic": "decisions/README",
    "decisions/0004-fabric-for-connections-only": "explanation/engine",
    "decisions/0005-toml-and-yaml-are-written-here": "decisions/README",
    "decisions/0007-smoke-tests-run-coredns": "decisions/README",
    "decisions/0010-boto3-for-copies-to-s3": "decisions/README",
    "decisions/0011-drift-of-api-objects-is-judged-here": "explanation/engine",
    "decisions/0012-traefik-as-the-second-ingress-controller": "how-to/ingress",
    "decisions/0013-the-api-is-read-with-curl": "explanation/engine",
    "decisions/0014-nodes-join-by-a-file-with-the-ca": "explanation/phases",
    "decisions/0016-metallb-pauses-while-pools-change": "explanation/addresses-and-ingress",
    "decisions/0020-compiled-code-is-cached": "decisions/README",
    "decisions/0021-ci-compiles-no-kubernetes": "how-to/develop",
    "decisions/0022-the-mirror-is-built-before-up": "decisions/README",
    "decisions/0023-default-versions-need-evidence": "explanation/architecture",
    "decisions/0032-zensical-builds-the-site": "how-to/develop",
    "decisions/0035-programs-reach-pods-as-one-archive": "explanation/architecture",
    "explanation/ml-database": "explanation/failures",
    "explanation/transport": "explanation/engine",
    "how-to/add-a-node": "how-to/nodes",
    "how-to/from-laptop": "how-to/existing-projects",
    "how-to/from-slurm": "how-to/existing-projects",
    "how-to/interrupted": "how-to/nodes",
    "how-to/ml-database-dumps": "how-to/ml-data",
    "how-to/older-projects": "how-to/existing-projects",
    "how-to/replace-a-master": "how-to/nodes",
    "how-to/second-load-balancer": "how-to/nodes",
    "how-to/shared-folder": "how-to/data-folders",
    "how-to/timeouts": "how-to/troubleshooting",
    "reference/queue": "how-to/queue",
}
"""The names of former pages, each with the page that has its topic now."""


@dataclass(frozen=True)
class Page:
    """A Markdown file of the manual. Its name is its path without the suffix, such as `how-to/gpu`."""

    name: str
    file: Path

    @property
    def text(self) -> str:
        return self.file.read_text("utf-8")

    @property
    def title(self) -> str:
        return self.text.partition("\n")[0].removeprefix("# ")


def list_pages() -> list[Page]:
    """Returns all pages, sorted by path. Raises InfraError if the installation has none."""
    folder = packaged_path("docs")
    return [Page(file.relative_to(folder).with_suffix("").as_posix(), file) for file in sorted(folder.rglob("*.md"))]


def list_pages_in_reading_order() -> list[Page]:
    """Returns all pages in the order of the index's links, which begins with those for users. The others follow."""
    linked = re.findall(r"\]\(([\w/-]+)\.md", find_page("index").text)
    unlisted = {page.name: page for page in list_pages()}
    listed = [unlisted.pop(name) for name in linked if name in unlisted]
    return [*listed, *unlisted.values()]


def find_page(wanted: str) -> Page:
    """Returns the page with this name or path, or with this end of one. Raises UsageError unless there is just one."""
    name = wanted.partition("#")[0].lower().lstrip("./").removeprefix("docs/").removesuffix(".md")
    pages = list_pages()
    found = [page for page in pages if _ends_with(page.name, name)]
    if not found:
        topics = MERGED_PAGES | _pages_of_checks(pages)
        successors = {present for topic, present in topics.items() if _ends_with(topic, name)}
        found = [page for page in pages if page.name in successors]
    if len(found) == 1:
        return found[0]
    if found:
        names = ", ".join(page.name for page in found)
        raise UsageError(f"Several pages are named `{wanted}`", remedy=f"Choose one of: {names}.")
    remedy = "Leave out the name to list the pages."
    if mentions := _pages_that_mention(wanted, pages):
        remedy = f"These pages mention it most: {', '.join(mentions)}."
    elif similar := get_close_matches(name.rpartition("/")[2], [page.file.stem for page in pages], n=1):
        remedy = f"Did you mean {similar[0]}? {remedy}"
    raise UsageError(f"The manual has no page `{wanted}`", remedy=remedy)


def _pages_of_checks(pages: list[Page]) -> dict[str, str]:
    """Returns, for names such as `reference/checks/etcd.quorum`, the page that has this check as a heading."""
    return {
        f"reference/checks/{check}": page.name
        for page in pages
        if page.name.startswith("reference/checks/")
        for check in re.findall(r"(?m)^## (\S+)$", page.text)
    }


def _ends_with(path: str, name: str) -> bool:
    return f"/{path.lower()}".endswith(f"/{name}")


def _pages_that_mention(words: str, pages: list[Page]) -> list[str]:
    pattern = re.compile(rf"(?<!\w){re.escape(words)}(?!\w)", re.IGNORECASE)
    counts = Counter({page.name: len(pattern.findall(page.text)) for page in pages})
    return [name for name, count in counts.most_common(5) if count]
