"""The pages of the documentation: their links, the map of the source code, and how their examples are read."""

from __future__ import annotations

import os
import re
import textwrap
from pathlib import Path

import pytest
import yaml

from console_blocks import Example, examples_of, masked, matches, outputs_of
from mlops_infra.cli.main import run

ROOT = Path(__file__).resolve().parent.parent
PAGES = sorted([*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")])
MAP = ROOT / "docs/explanation/architecture.md"


def anchors_of(page: Path) -> set[str]:
    """The anchors that GitHub gives to headings."""
    headings = re.findall(r"^#+ +(.+)$", re.sub(r"```.*?```", "", page.read_text(), flags=re.DOTALL), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_lead_to_pages_and_headings_that_exist(page: Path) -> None:
    for target in re.findall(r"\]\(([^)\s]+)\)|src=\"([^\"]+)\"", page.read_text()):
        link = target[0] or target[1]
        if re.match(r"[a-z]+:", link):
            continue
        path, _, anchor = link.partition("#")
        there = page.parent / path if path else page
        assert there.exists(), link
        assert not anchor or anchor in anchors_of(there), link


def test_every_page_can_be_reached_from_the_index() -> None:
    reached, waiting = set[Path](), [ROOT / "docs/index.md"]
    while waiting:
        page = waiting.pop()
        if page in reached:
            continue
        reached.add(page)
        links = re.findall(r"\]\(([^)#\s]+)", page.read_text())
        found = [(page.parent / link).resolve() for link in links if not re.match(r"[a-z]+:", link)]
        waiting += [p for p in found if p.suffix == ".md"]
        waiting += [p for directory in found if directory.is_dir() for p in directory.glob("*.md")]
    assert {str(p.relative_to(ROOT)) for p in PAGES} <= {str(p.relative_to(ROOT)) for p in reached}


def test_pages_that_messages_and_comments_name_exist() -> None:
    files = [p for folder in ("src", "templates", "bench") for p in (ROOT / folder).rglob("*") if p.is_file()]
    texts = (p.read_text() for p in files if "__pycache__" not in p.parts)
    named = {page for text in texts for page in re.findall(r"docs/[a-z/-]+/[\w.-]+\.md", text)}
    assert "docs/how-to/backup.md" in named
    assert not [page for page in sorted(named) if not (ROOT / page).exists()]


def test_each_finding_is_named_by_what_rests_on_it() -> None:
    texts = "".join(file.read_text() for file in (*PAGES, *ROOT.glob("src/**/*.py")))
    named = set(re.findall(r"findings/([\w-]+\.sh)", texts))
    assert named == {file.name for file in (ROOT / "docs/decisions/findings").iterdir()}


def test_the_map_names_every_package_and_nothing_that_does_not_exist() -> None:
    text = MAP.read_text()
    packages = {p.parent.name for p in (ROOT / "src/mlops_infra").glob("*/__init__.py")}
    assert packages <= set(re.findall(r"^\| `src/mlops_infra/(\w+)/`", text, re.MULTILINE))
    example = {"src/mlops_infra/phases/banner.py"}
    paths = set(re.findall(r"`((?:src|templates|tests|examples|bench|docs)/[\w./-]+)`", text)) - example
    paths |= {f"src/mlops_infra/{path}" for path in re.findall(r"`((?:app|cli|client|phases|pod)/[\w/]+\.py)`", text)}
    assert not [path for path in sorted(paths) if not re.search("[A-Z]{3}", path) and not (ROOT / path).exists()]


def test_examples_are_commands_with_their_output(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text(
        "Text\n```console\n$ one\nout\n\nmore\n$ two \\\n    words\n```\n```sh\n$ no\n```\n```console\n$ x\n```\n"
    )
    assert examples_of(page) == [Example("one", "out\n\nmore"), Example("two \\\n    words", ""), Example("x", "")]


@pytest.mark.parametrize(
    ("expected", "actual", "does"),
    [
        ("a b", "a    b  \n", True),
        ("a b", "a c\n", False),
        ("a b", "a b\nmore\n", False),
        ("", "\n", True),
        ("took … s", "took 3.1 s\n", True),
        ("first\n…\nlast", "first\nlast", True),
        ("first\n…\nlast", "first\n2\n\n4\nlast", True),
        ("…\n2\n…", "1\n3", False),
        ("mlops: b\n1", "mlops: a\nmlops: b\nmlops: c\n1\nmlops: d", True),
        ("mlops: b\n1", "mlops: a\n1", False),
        ("1", "mlops: warning: a\n1", False),
        ("1", "1\nmlops: a.pt cannot be saved", False),
        ("1 (x)", "1 (x)", True),
    ],
)
def test_an_ellipsis_stands_for_any_text(expected: str, actual: str, does: bool) -> None:
    assert matches(expected, actual) is does


def test_examples_run_in_one_shell(tmp_path: Path) -> None:
    examples = [Example(command, "") for command in ("x=1; echo out; echo err >&2", "(exit 3)", "echo $? $x $Y", "f")]
    printed = outputs_of(
        examples, before="f() { printf no-newline; }", environment={**os.environ, "Y": "2"}, cwd=tmp_path, timeout=10
    )
    assert printed == ["out\nerr\n", "", "3 1 2\n", "no-newline"]


def test_the_output_in_the_readme_is_that_of_the_tutorial() -> None:
    """The lab runs the tutorial; what the README prints is a part of it."""
    tutorial = (ROOT / "docs/tutorials/train-and-serve.md").read_text()
    block = re.findall(r"```text\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)[0]
    printed = [line for line in block.splitlines() if not line.startswith(("$", " "))]
    assert printed
    assert [line for line in printed if line not in tutorial] == []


def yaml_of(page: str) -> list[str]:
    return re.findall(r"```yaml\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)


HOSTS = ("--lb=10.0.0.10", "--master=10.0.0.11", *(f"--worker=10.0.0.{number}" for number in (21, 22, 23)))


def new_file(folder: Path) -> Path:
    options = (
        "--name=ml",
        "--user=ubuntu",
        "--ml=ml.example.com",
        "--gpu=worker-2",
        "--gpu=worker-3",
        "--backup-to=nowhere",
    )
    assert run(["--config", str(folder / "cluster.yaml"), "init", *options, *HOSTS]) == 0
    return folder / "cluster.yaml"


def test_the_init_of_the_readme_writes_a_valid_file(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    command = re.findall(r"(?m)^    mlops-infra (init .*)", (ROOT / "README.md").read_text())[0]
    config = ["--config", str(tmp_path / "cluster.yaml")]
    assert run([*config, *command.split()]) == 0
    assert run([*config, "validate"]) == 0
    assert "CloudNativePG" not in capsys.readouterr().err


def complete_files():
    """Returns the blocks of the docs that a reader may take for a whole cluster.yaml."""
    found = []
    for page in PAGES:
        indented = re.findall(r"(?m)(?:^    .*\n)+", (ROOT / page).read_text())
        for block in (*yaml_of(str(page)), *map(textwrap.dedent, indented)):
            keys = set(re.findall(r"^(\w+):", block, re.MULTILINE))
            if {"name", "hosts"} <= keys and "# …" not in block:
                found.append(pytest.param(block, id=page.name))
    return found


@pytest.mark.parametrize(
    "text", [*complete_files(), *(path.read_text() for path in sorted(ROOT.glob("examples/*/cluster.yaml")))]
)
def test_a_cluster_file_that_looks_complete_is_valid(text: str, tmp_path: Path) -> None:
    (config := tmp_path / "cluster.yaml").write_text(text)
    assert run(["--config", str(config), "validate", "--no-secrets"]) == 0


def test_no_page_offers_a_complete_file_with_the_old_default_versions() -> None:
    assert [file.id for file in complete_files() if not re.search(r"(?m)^versions:", file.values[0])] == []


def test_the_checklist_ends_the_warnings_about_alerts_and_backups(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def warnings(text: str) -> set[str]:
        (config := tmp_path / "cluster.yaml").write_text(text)
        assert run(["--config", str(config), "validate", "--no-secrets"]) == 0
        return set(re.findall("no receiver|in no backup", capsys.readouterr().err))

    written = yaml.safe_load(new_file(tmp_path).read_text())
    first = yaml.safe_dump({key: written[key] for key in ("name", "ssh", "hosts", "ingress", "ml")})
    assert warnings(first) == {"no receiver", "in no backup"}
    # Its `ingress` names the site's certificate, which this test does not have.
    added = [block for block in yaml_of("docs/how-to/before-production.md") if not block.startswith("ingress:")]
    assert warnings(first + "".join(added)) == set()


def test_only_values_that_differ_in_each_run_are_masked() -> None:
    shown = masked("c94e006e  running  31s  sleep 600s")
    assert shown == masked("a1b2c3d4  running  2m  sleep 600s")
    assert shown != masked("c94e006e  waiting  31s  sleep 600s")
    assert shown != masked("c94e006e  running  31s  sleep 60s")


@pytest.mark.parametrize(
    ("shown", "printed"),
    [
        ("ada     0.05  0.04  80%", "ada  10.31  0.00   0%"),
        ("ada     0.05  0.04  80%", "ada  0.01  not measured"),
        ("==> serve-shop-6d8f7b9c54-x2kqp (version d82c41f7) <==", "==> serve-shop-5f6d7c8b-b (version a1b2c3d4) <=="),
        ("wine      1/1    c7d2e915", "wine  2/2  a1b2c3d4"),
        ("the accuracy 1.000", "the accuracy 0.978"),
        ("4 of its 4 requests", "9 of its 12 requests"),
    ],
)
def test_a_page_may_show_one_example_of_a_value_that_varies(shown: str, printed: str) -> None:
    assert matches(masked(shown), masked(printed))


def test_the_data_folders_of_the_guide_are_valid(tmp_path: Path) -> None:
    config = new_file(tmp_path)
    cluster = yaml.safe_load(config.read_text())
    cluster["ml"] |= yaml.safe_load(yaml_of("docs/how-to/data-folders.md")[0])["ml"]
    config.write_text(yaml.safe_dump(cluster))
    assert run(["--config", str(config), "validate", "--no-secrets"]) == 0
