"""Every `mlops-infra …` that is written in sources, templates and pages is a command with those options."""

from __future__ import annotations

import ast
import io
import re
import tokenize
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import typer

from mlops_infra.cli.main import COMMANDS, command_tree, load
from mlops_infra.client.cli.commands import app
from mlops_infra.mirror.versions import ASKED_COMPONENTS, OPTIONAL_COMPONENTS

ROOT = Path(__file__).resolve().parent.parent
PAGES = ("README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "cluster.yaml", "Makefile")
FOLDERS = ("src", "templates", "docs", "examples")

PROGRAM = re.compile(r"(?:(?<![\w/.@-])(?<!manager )(?<!manager=)|(?<=\s\./)|(?<=bin/))mlops-infra (?=[\w{<$-])")
END = re.compile(r"\n|`| {2,}|\s\|\s|&&|[;,#…|()\"']|: |\.(?:\s|$)| → ")
"""What ends a command line in a text: the end of its quotation, another command, a comment, punctuation."""
CALL = re.compile(r"(?:`|\$ |\$\(|\b[Rr]un |\bthen |^ {4,})(?:\./|/\S+/)?\Z", re.MULTILINE)
"""What is before a command line, and not before the program's name in a sentence about it."""
SHORT = re.compile(r"`([a-z]+ [^`]{1,99})`")
"""A command without the program's name, as pages and help texts name it: `hosts ping`."""
CLIENT = re.compile(r'(?m)(?:[`"(]|^ *|[$:] +)mlops ([a-z]+)([^`"|,\n]*)')
VALUE = "VALUE"
"""Stands for what a program or a template fills in."""


def texts_of(path: Path) -> Iterator[str]:
    """The texts of a file. Of Python its strings, with their parts joined, and its comments."""
    text = path.read_text()
    if path.suffix != ".py":
        yield re.sub(r"\{\{.*?\}\}", VALUE, text)
        return
    tree = ast.parse(text)
    parts = {id(v) for node in ast.walk(tree) if isinstance(node, ast.JoinedStr) for v in node.values}
    for node in ast.walk(tree):
        if isinstance(node, ast.JoinedStr):
            yield "".join(str(v.value) if isinstance(v, ast.Constant) else VALUE for v in node.values)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in parts:
            yield node.value
    for token in tokenize.generate_tokens(io.StringIO(text).readline):
        if token.type == tokenize.COMMENT:
            yield token.string


def command_lines(text: str) -> Iterator[str]:
    """The words of each command line, without the program's name."""
    yield from (m[1] for m in SHORT.finditer(text) if m[1].split()[0] in COMMANDS)
    for match in PROGRAM.finditer(text):
        rest = text[match.end() :]
        # A command that is quoted in a paragraph may go on in its next line.
        quoted = text.rfind("`", 0, match.start()) == match.start() - 1
        if quoted and "`" in rest:
            rest = " ".join(rest[: rest.index("`")].split())
        end = END.search(rest)
        words = rest[: end.start()] if end else rest
        first = words.partition(" ")[0]
        # A line of a code block is a command, whatever its first word is.
        before = text[: match.start()]
        is_call = CALL.search(before, max(0, len(before) - 40)) is not None or (
            before.endswith("\n") and before.count("```") % 2 == 1
        )
        if is_call or first in COMMANDS or first.startswith("-"):
            yield words


@cache
def root() -> Any:
    return command_tree()


@cache
def command(name: str) -> Any:
    return load(COMMANDS[name])


def mistake(line: str) -> str:
    """What is wrong with a command line; empty where nothing is."""
    here, words = root(), line.split()
    while words:
        word = words.pop(0)
        if word == "--":
            return ""
        if word.startswith("-") and len(word) > 1:
            name, _, value = word.partition("=")
            option = next((p for p in here.params if name in (*p.opts, *p.secondary_opts)), None)
            if option is None and name not in ("-h", "--help"):
                return f"no option {name}"
            if option is not None and not option.is_flag and not option.count and not value:
                words = words[1:]
        elif here is root() and word in COMMANDS:
            here = command(word)
        elif here is not root() and (names := re.split(r"\\?\|", word)) and names[0] in getattr(here, "commands", {}):
            # Several at once: `hosts ping|list`.
            if missing := [name for name in names if name not in here.commands]:
                return f"no command {missing[0]}"
            here = here.commands[names[0]]
        elif here is root() and word == VALUE:
            return ""
        elif not hasattr(here, "commands") or word.isupper() or word[0] in "<…":
            continue
        elif here is root() or not here.invoke_without_command:
            return f"no command {word}"
    return ""


def written() -> list[Path]:
    # A demo leaves its state among the examples.
    generated = {"__pycache__", ".mlops-infra"}
    files = (p for folder in FOLDERS for p in (ROOT / folder).rglob("*") if p.is_file() and p.suffix != ".png")
    return sorted([*(p for p in files if generated.isdisjoint(p.parts)), *(ROOT / page for page in PAGES)])


def test_every_command_line_that_is_recommended_exists() -> None:
    found = [(path, line) for path in written() for text in texts_of(path) for line in command_lines(text)]
    assert len(found) > 300, "the search itself finds too little"
    wrong = {f"{path.relative_to(ROOT)}: mlops-infra {line}: {why}" for path, line in found if (why := mistake(line))}
    assert not wrong, "\n".join(sorted(wrong))


def test_every_command_line_of_the_client_exists() -> None:
    client = typer.main.get_command(app)
    found = [line for path in written() for line in CLIENT.findall(path.read_text())]
    assert len(found) > 50, "the search itself finds too little"
    for name, rest in found:
        known = {"--help", *(one for p in client.commands[name].params for one in (*p.opts, *p.secondary_opts))}
        assert set(re.findall(r"--[\w-]+", rest.partition(" -- ")[0])) <= known, f"mlops {name}{rest}"


def test_the_help_of_a_mirror_lists_the_components_that_can_be_added() -> None:
    """The list is typed there, because importing the add-ons would slow `--help` down."""
    option = next(p for p in command("mirror").commands["build"].params if "--with" in p.opts)
    listed = option.help.partition(": ")[2].removesuffix(".").split(", ")
    assert listed == sorted({*OPTIONAL_COMPONENTS, *ASKED_COMPONENTS})


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ("`mlops-infra up --limit\nworker-1` repairs it", ["up --limit worker-1"]),
        ("mlops-infra backup etcd   takes a new one", ["backup etcd"]),
        ("export KUBECONFIG=$(mlops-infra kubeconfig)", ["kubeconfig"]),
        ("mlops-infra up, then mlops-infra doctor", ["up", "doctor"]),
        ("mlops-infra knows no such release; rm -r /var/lib/mlops-infra x", []),
        ("take it out, then mlops-infra upgrade", ["upgrade"]),
        ("Installed:\n\n    mlops-infra rebuild", ["rebuild"]),
        ("```sh\nmlops-infra doctor\nmlops-infra upgrade\n```\nmlops-infra upgrades nothing", ["doctor", "upgrade"]),
    ],
)
def test_command_lines_are_found_in_texts(text: str, lines: list[str]) -> None:
    assert list(command_lines(text)) == lines


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("masters rebuild master-2", "no command rebuild"),
        ("downgrade", "no command downgrade"),
        ("up --force", "no option --force"),
        ("-c FILE --lab up --yes --limit HOST", ""),
        ("hosts exec --limit VALUE -- df --no-such-option", ""),
    ],
)
def test_mistakes_are_found_in_command_lines(line: str, why: str) -> None:
    assert mistake(line) == why


def test_options_that_guides_name_without_a_command_exist() -> None:
    known = {name for option in typer.main.get_command(app).commands["run"].params for name in option.opts}
    for page in ("data-folders.md", "existing-projects.md"):
        ours = (ROOT / "docs/how-to" / page).read_text().partition("## Coming from Slurm")[0]
        named = set(re.findall(r"`(--[\w-]+)", ours))
        assert named and named <= known, page
