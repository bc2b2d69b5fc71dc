"""`mlops-infra docs` and `mlops docs`."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from mlops_infra.cli.main import run
from mlops_infra.terminal.manual_pages import MERGED_PAGES, find_page

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize(
    "name",
    ["serve", "Serve", "../how-to/serve.md", "how-to/serve", "docs/how-to/serve.md", "docs/how-to/serve.md#keys"],
)
def test_a_page_is_printed_unchanged(name, capsys):
    assert run(["docs", name]) == 0
    assert capsys.readouterr().out == (ROOT / "docs/how-to/serve.md").read_text()


@pytest.mark.parametrize(("former", "present"), MERGED_PAGES.items())
def test_the_name_of_a_merged_page_leads_to_its_topic(former, present):
    assert find_page(f"docs/{former}.md").name == present


def test_the_end_of_a_former_name_is_enough():
    assert "sbatch" in find_page("from-slurm").text


@pytest.mark.parametrize("name", ["etcd.quorum", "checks/etcd.quorum", "docs/reference/checks/etcd.quorum.md"])
def test_the_name_of_a_check_leads_to_the_page_of_its_area(name):
    assert find_page(name).name == "reference/checks/etcd-checks"


def test_the_list_begins_with_the_pages_for_users(capsys):
    assert run(["docs", "--json"]) == 0
    listed = [entry["page"] for entry in json.loads(capsys.readouterr().out)["pages"]]
    assert {"how-to/run", "reference/glossary"} <= set(listed[:3])
    later = [listed.index(page) for page in ("reference/results", "how-to/backup", "explanation/architecture", "index")]
    assert later == sorted(later)
    assert len(listed) == len(set(listed))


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
        ("readme", "decisions/README, reference/checks/README"),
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
    names = re.findall(r"mlops(?:-infra)? docs ([\w/-]+)", sources)
    assert {"access", "failed-run"} <= set(names)
    for name in names:
        find_page(name)


@pytest.mark.parametrize(
    ("program", "lines", "is_paged"),
    [("mlops_infra", 24, True), ("mlops_infra.client", 24, True), ("mlops_infra.client", 900, False)],
)
def test_a_page_that_is_longer_than_the_terminal_opens_in_the_pager(program, lines, is_paged, tmp_path):
    variables = {"TERM": "xterm", "LINES": str(lines), "MANPAGER": "", "PAGER": "cat >paged"}
    ours, terminal = os.openpty()
    with os.fdopen(ours, "rb"), os.fdopen(terminal, "r+b", buffering=0) as screen:
        command = [sys.executable, "-m", program, "docs", "pod-network"]
        subprocess.run(command, stdin=screen, stdout=screen, cwd=tmp_path, env=os.environ | variables, check=True)
    paged = [file.read_text() for file in tmp_path.glob("paged")]
    assert paged == ([find_page("pod-network").text] if is_paged else [])
