"""A figure has one home: the README repeats only those of the performance page, and that page only measured ones."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent.parent
PERFORMANCE = ROOT / "docs/explanation/performance.md"

NUMBER = r"(?<![\w.])\d+(?:,\d{3})*(?:\.\d+)?"
IN_WORDS = r"\b(?:an?|one|two|three|four|five|six|seven|eight|nine|ten|twelve|fifteen|twenty|thirty)"
UNITS = {"second": "s", "sec": "s", "minute": "min", "hour": "h", "time": "×", "x": "×", "percent": "%"}
UNIT = r"(?:(?:second|sec|minute|hour|time)s?|percent|ms|s|min|h|x|[KMGT]i?B)\b|×|%"
FIGURE = re.compile(
    rf"({NUMBER})(?:\s+to\s+({NUMBER}))?\s*({UNIT})"
    rf"|({IN_WORDS})\s+((?:second|minute|hour|third|quarter|tenth)s?|times)\b(?!\s+load balancer)"
    r"|\b(twice|half) as\b"
)


def figures_of(text: str) -> set[str]:
    """Durations, sizes and ratios, each with the short name of its unit. What a program prints or reads is left out."""
    found = set()
    for match in FIGURE.finditer(re.sub(r"```(?:text|console|yaml)\n.*?```", "", text, flags=re.DOTALL)):
        *amounts, unit = filter(None, match.groups())
        unit = UNITS.get(unit.removesuffix("s"), unit)
        found |= {f"{amount} {unit}" for amount in amounts} or {unit}
    return found


def test_every_figure_of_the_readme_is_on_the_performance_page() -> None:
    shown = figures_of((ROOT / "README.md").read_text())
    assert len(shown) >= 3, "the search itself finds too little"
    assert not shown - figures_of(PERFORMANCE.read_text())


@pytest.mark.parametrize(
    ("text", "figures"),
    [
        ("195 s, 2.5 seconds and 12\nminutes", {"195 s", "2.5 s", "12 min"}),
        ("42 to 44 s, 2,586 MiB, 55× or 5%", {"42 s", "44 s", "2,586 MiB", "55 ×", "5 %"}),
        ("under three minutes, a third of it, twice as fast", {"three min", "a third", "twice"}),
        ("    make test   # about an hour", {"an h"}),
        ("Debian 13 systems, Kubernetes 1.31.4, 7 hosts, a second load balancer", set()),
        ("```text\ntook 3 s\n```", set()),
    ],
)
def test_figures_are_found_in_texts(text: str, figures: set[str]) -> None:
    assert figures_of(text) == figures


def test_the_table_has_the_figures_of_the_results_that_it_links() -> None:
    rows = re.findall(r"\| \[(.+?)\]\((\S+/bench/results/\S+)\) \|(.*?)\|", PERFORMANCE.read_text())
    assert len(rows) >= 5, "the search itself finds too little"
    for figure, link, peer in rows:
        # The first lines name the machine and the date.
        result = (PERFORMANCE.parent / link).read_text().split("\n", 3)[3]
        measured = [float(number.replace(",", "")) for number in re.findall(NUMBER, result)]
        for number in re.findall(NUMBER, f"{figure} {peer}"):
            rounding = 0.51 / 10 ** len(number.partition(".")[2])
            wanted = float(number.replace(",", ""))
            assert any(abs(wanted - one) <= rounding for one in measured), f"{number} is not in {link}"
