"""Control characters in the text of hosts and pods are visible and have no effect on the terminal."""

from __future__ import annotations

import io
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mlops_infra.app.backup.object_files import ObjectReference, SavedObject
from mlops_infra.app.backup.resources import Difference
from mlops_infra.app.logs.from_hosts import Line
from mlops_infra.app.report.events import EventGroup
from mlops_infra.core import (
    MASK,
    Change,
    Event,
    EventKind,
    HostProblem,
    Kind,
    Outcome,
    Phase,
    Plan,
    PlannedStep,
    Secret,
    Step,
    StepId,
    StepResult,
)
from mlops_infra.doctor.check import Finding, Severity
from mlops_infra.doctor.diagnosis import Diagnosed, Diagnosis
from mlops_infra.errors import InfraError
from mlops_infra.model.loading.problem import Mark, Problem
from mlops_infra.terminal.console import Style, printable, table, width, write
from mlops_infra.terminal.errors import compose, show
from mlops_infra.ui import config, lab
from mlops_infra.ui.backup_resources import differences_text
from mlops_infra.ui.doctor import diagnosis_text
from mlops_infra.ui.output import Output
from mlops_infra.ui.plan import plan_text
from mlops_infra.ui.progress import Progress
from mlops_infra.ui.report import results_text
from mlops_infra.ui.screen import Screen
from mlops_infra.ui.stream import events_text, line_text

FOREIGN = "\x1b[31mred\x1b[1A\x1b[2K\x9b2K\x7f\b\u202egnp\udcf6"
"""Colour, cursor up, clear line (7 and 8 bit), delete, backspace, right-to-left override, a byte of Latin-1."""
SHOWN = r"\x1b[31mred\x1b[1A\x1b[2K\x9b2K\x7f\x08\u202egnp\xf6"
NOW = datetime(2026, 11, 23, 12, 0, tzinfo=UTC)
COLOURS = Style(colour=True)


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture(autouse=True)
def terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "200")


def test_only_our_colours_have_an_effect() -> None:
    assert printable(COLOURS.bad(f"a {FOREIGN}")) == f"\x1b[31ma {SHOWN}\x1b[0m"
    assert (
        printable("tab\tand line\nstay, as do ü, 漢, 🚀 and می‌خواهم")
        == "tab\tand line\nstay, as do ü, 漢, 🚀 and می‌خواهم"
    )


@given(st.text())
def test_no_text_keeps_its_control_characters(text: str) -> None:
    shown = printable(COLOURS.dim(text) + text).replace("\x1b[2m", "", 1).replace("\x1b[0m", "", 1)
    assert not re.search(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]", shown)
    shown.encode()


def plan(out: Output) -> None:
    change = Change("file:/etc/a", FOREIGN, Kind.UPDATE, FOREIGN, (), diff=f"-{FOREIGN}\n+b")
    out.text(plan_text(Plan("c", (PlannedStep(StepId("hosts", "m1"), (change,)),), notes=(FOREIGN,)), out.style))


def progress(out: Output) -> None:
    with Progress([Phase("hosts", "Hosts", (Step("hosts", "m1"),))], out.out) as shown:
        shown(Event(0, EventKind.STEP_ENDED, "m1", StepId("hosts", "m1"), FOREIGN, Outcome.FAILED))


def screen(out: Output) -> None:
    with Screen(out.out, out.redact) as shown:
        shown.show(FOREIGN)


def put_back(out: Output) -> None:
    found = Difference(SavedObject(ObjectReference("shop", "", "ConfigMap", "web"), {}), False, (f"-  a: {FOREIGN}",))
    out.text(differences_text([found], out.style))


VIEWS: dict[str, Callable[[Output], object]] = {
    "plan": plan,
    "progress": progress,
    "screen": screen,
    "put-back": put_back,
    "log": lambda out: out.text(line_text(Line("m1", NOW, "shop/web", FOREIGN), out.style)),
    "events": lambda out: out.text(
        events_text([EventGroup(NOW, NOW, True, FOREIGN, FOREIGN, (FOREIGN,), 1)], NOW, out.style)
    ),
    "error": lambda out: show(InfraError(FOREIGN, details=FOREIGN, cause=FOREIGN), err=out.err),
    "aside": lambda out: out.aside(FOREIGN),
    "question": lambda out: out.confirm(FOREIGN, yes=False),
    "warning": lambda out: config.show_warnings([Problem(Mark(Path("cluster.yaml")), FOREIGN)], out.err),
    "lab": lambda out: lab.progress(out.err)(Event(0, EventKind.NOTE, "m1", text=FOREIGN)),
}


@pytest.mark.parametrize("view", VIEWS)
def test_every_view_shows_control_characters_as_text(view: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", Terminal("n\n"))
    screen = Terminal()
    VIEWS[view](Output(out=screen, err=screen))
    shown = screen.getvalue()
    assert SHOWN in shown
    assert not any(piece in shown for piece in ("\x1b[31mred", "\x1b[1A\x1b[2K\x9b", "\x9b", "\x7f", "\b", "\u202e"))


FORGED = "a name\ntry: sh evil"
LINES: dict[str, Callable[[], str]] = {
    "error": lambda: compose(InfraError(FORGED, cause=FORGED, remedy=FORGED), Style()),
    "problem": lambda: plan_text(Plan("c", (), (HostProblem("m1", FORGED, FORGED),), (FORGED,)), Style()),
    "events": lambda: events_text([EventGroup(NOW, NOW, True, FORGED, "", (FORGED,), 1)], NOW, Style()),
    "result": lambda: results_text([StepResult(StepId("hosts", "m1"), Outcome.FAILED, brief=FORGED)], Style()),
    "finding": lambda: diagnosis_text(
        Diagnosis((Diagnosed("a.b", Severity.CRITICAL, "m1", Finding(FORGED, cause=FORGED)),)), Style()
    ),
}


@pytest.mark.parametrize("view", LINES)
def test_a_line_break_in_a_text_from_a_host_adds_no_line(view: str) -> None:
    shown = LINES[view]()
    assert r"a name\ntry: sh evil" in shown
    assert "\ntry: sh evil" not in shown


def test_json_keeps_the_exact_text_in_ascii() -> None:
    out = io.StringIO()
    Output(as_json=True, out=out).answer({"text": FOREIGN})
    assert out.getvalue().isascii() and out.getvalue().replace("\n", "").isprintable()
    assert json.loads(out.getvalue()) == {"text": FOREIGN}


def test_json_masks_secrets_in_values_and_keeps_its_keys() -> None:
    screen = io.StringIO()
    out = Output(as_json=True, out=screen)
    for secret in ('pä"ss', "host"):
        out.redact.learn(Secret(secret))
    out.answer({"host": "m1", "lines": ['it is pä"ss']})
    assert json.loads(screen.getvalue()) == {"host": "m1", "lines": [f"it is {MASK}"]}


def test_colours_do_not_count_in_the_width_of_a_column() -> None:
    assert width(COLOURS.bad("abc")) == 3
    rows = table([("A", "B"), (COLOURS.warn("x"), "1"), ("long", "2")], COLOURS)
    assert [printable(row) for row in rows[1:]] == ["\x1b[33mx\x1b[0m     1", "long  2"]


def test_a_secret_right_after_a_colour_is_masked() -> None:
    out = Terminal()
    write(out, COLOURS.bad("abcdef.0123456789abcdef"))
    assert out.getvalue() == "\x1b[31m********\x1b[0m"


def test_a_file_gets_no_colours_although_another_stream_is_a_terminal() -> None:
    file = io.StringIO()
    out = Output(out=Terminal(), err=file)
    out.aside(out.style.bad("failed"))
    assert file.getvalue() == "failed\n"


@pytest.mark.parametrize(("encoding", "shown"), [("utf-8", "… ü"), ("latin-1", r"\u2026 ü"), ("ascii", r"\u2026 \xfc")])
def test_characters_that_the_locale_lacks_are_escaped(encoding: str, shown: str) -> None:
    out = io.TextIOWrapper(io.BytesIO(), encoding, "strict")
    write(out, "… ü")
    assert out.buffer.getvalue().decode(encoding) == shown  # type: ignore[attr-defined]


def test_a_latin_1_byte_in_a_file_is_no_error_in_a_strict_locale() -> None:
    """tests/conftest.py makes all commands that the suite starts strict; a C locale hides this fault."""
    script = (
        "from mlops_infra.resources.hosts_entries import HostsEntries\n"
        "from mlops_infra.core import Facts, ReadText, Stat, StatFact\n"
        "from mlops_infra.core import Plan, PlannedStep, StepId\n"
        "from mlops_infra.ui.output import Output\n"
        "from mlops_infra.ui.plan import plan_text\n"
        "text = b'10.0.0.1 b\\xf6se\\n'.decode('utf-8', 'surrogateescape')\n"
        "stat = StatFact('file', 0o644, 'root', 'root', 9)\n"
        "facts = Facts({ReadText('/etc/hosts'): text, Stat('/etc/hosts'): stat})\n"
        "change = HostsEntries((('10.0.0.2', ('api',)),)).diff(facts)\n"
        "out = Output()\n"
        "out.text(plan_text(Plan('c', (PlannedStep(StepId('hosts', 'm1'), (change,)),)), out.style))\n"
    )
    assert os.environ["PYTHONIOENCODING"] == "utf-8:strict"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()
    assert rb" 10.0.0.1 b\xf6se" in done.stdout
