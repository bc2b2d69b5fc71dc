"""`mlops-infra docs`."""

import json
import re
from pathlib import Path

import pytest

from mlops_infra.cli.main import run
from mlops_infra.render.manual import find_page

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize(
    "name",
    ["serve", "Serve", "../how-to/serve.md", "how-to/serve", "docs/how-to/serve.md", "docs/how-to/serve.md#keys"],
)
def test_a_page_is_printed_unchanged(name, capsys):
    assert run(["docs", name]) == 0
    assert capsys.readouterr().out == (ROOT / "docs/how-to/serve.md").read_text()


def test_every_listed_page_opens(capsys):
    assert run(["docs", "--json"]) == 0
    listed = json.loads(capsys.readouterr().out)["pages"]
    assert len(listed) > 50
    for entry in listed:
        assert run(["docs", entry["page"], "--json"]) == 0
        assert json.loads(capsys.readouterr().out)["text"].startswith(f"# {entry['title']}\n")


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("queue", "how-to/queue, reference/queue"),
        ("ddp", "most: how-to/distributed"),
        ("137", "how-to/failed-run"),
        ("bakup", "Did you mean backup?"),
        ("../CHANGELOG.md", "has no page"),
    ],
)
def test_an_ambiguous_or_unknown_name_is_refused(name, message, capsys):
    assert run(["docs", name]) == 64
    assert message in capsys.readouterr().err


def test_every_page_that_a_message_recommends_opens():
    sources = "".join(file.read_text() for file in ROOT.glob("src/**/*.py"))
    names = re.findall(r"mlops-infra docs ([\w/-]+)", sources)
    assert "access" in names
    for name in names:
        find_page(name)
