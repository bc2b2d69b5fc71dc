"""The progress of filling a mirror, with and without a terminal."""

import io
import time

import pytest

from mlops_infra.mirror.progress import MirrorError, Say
from mlops_infra.ui import mirror_progress
from mlops_infra.ui.lab import progress


class Terminal(io.StringIO):
    def isatty(self):
        return True


def wait_for(text, out):
    ends = time.monotonic() + 20
    while text not in out.getvalue():
        assert time.monotonic() < ends, out.getvalue()
        time.sleep(0.01)


def test_without_a_terminal_only_notes_are_printed():
    out = io.StringIO()
    say = Say(progress(out))
    with say.working():
        for number in say.each("images", range(200)):
            say(f"image {number}")
        say.note("one is left out")
    say("ready")
    assert [line.partition("mirror: ")[2] for line in out.getvalue().splitlines()] == ["one is left out", "ready"]


def test_long_work_is_named_now_and_then(monkeypatch):
    monkeypatch.setattr(mirror_progress, "_REMINDER", 0.01)
    out = io.StringIO()
    say = Say(progress(out))
    with say.working():
        say.count("images", 3, 20)
        say.add_received(5 << 20)
        say("pause:3.10")
        wait_for("mirror: 3/20 images, 5.0 MiB, pause:3.10\n", out)


def test_a_terminal_gets_a_bar_that_is_erased_before_an_error(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    out = Terminal()
    say = Say(progress(out))
    with pytest.raises(MirrorError), say.working():
        say.count("images", 10, 20)
        say("[bold]\x1b[2J")
        wait_for(r"10/20 images, [bold]\x1b[2J", out)
        raise MirrorError("failed")
    assert "━" in out.getvalue()
    assert out.getvalue().endswith("\x1b[2K")
