"""A log reads as it would in a terminal."""

import subprocess
import sys

import pytest
from ml_site import install

from mlops_infra.client.base import terminal_text
from mlops_infra.client.base.terminal_text import plain_lines

WITH_TQDM = """
import sys
from tqdm import tqdm, trange
every_update = {"mininterval": 0, "miniters": 1, "file": sys.stdout, "bar_format": "{desc}|{bar:4}| {n}/{total}"}
print("before")
for epoch in trange(3, desc="epochs", **every_update):
    for _ in trange(200, desc="a long title of batches", leave=False, **every_update):
        pass
    tqdm.write(f"epoch {epoch}")
for _ in trange(2, desc="outer", **every_update):
    for _ in trange(5, desc="inner", **every_update):
        pass
print("after")
"""


def keras_bar(losses, *, returns):
    """Keras takes its last update back with backspaces. A carriage return may follow."""
    text = ""
    width = 0
    for step, loss in enumerate(losses, 1):
        line = f"{step}/{len(losses)} ━━━━ loss: {loss}".ljust(width)
        text += "\b" * width + "\r" * returns + f"\x1b[1m{line[:3]}\x1b[0m{line[3:]}"
        width = len(line)
    return f"{text}\n"


CASES = {
    "Keras": (keras_bar([0.123, 0.1], returns=True) + "done\n", ["2/2 ━━━━ loss: 0.1", "done"]),
    "only backspaces": (keras_bar([0.123, 0.2], returns=False), ["2/2 ━━━━ loss: 0.2"]),
    "a spinner": ("wait |\b/\b-\bok\n", ["wait ok"]),
    "a shorter line leaves the rest": ("abcdef\rxy\r\n", ["xycdef"]),
    "erasing": ("abcdef\rxy\x1b[K\nabc\x1b[2K\x1b[1Gz\nabc\b\b\x1b[1K", ["xy", "z", "  c"]),
    "rich": ("a 1\nb 1\r\x1b[2K\x1b[1A\x1b[2Ka 2\nb 2\n\x1b[?25h", ["a 2", "b 2"]),
    "several lines up": ("top\na\nb\n\x1b[2F\x1b[Jc\n", ["top", "c"]),
    "the cursor stays inside": ("\x1b[9A\b\ba\x1b[9Bb\x1b[2Cc\x1b[" + "9" * 50 + "C", ["ab  c"]),
    "clearing keeps the log": ("a\n\x1b[H\x1b[2Jb", ["a", "b"]),
    "links, titles and bells": ("\x1b]8;;http://x\x1b\\a\x1b]8;;\x07\x1b(B\x07\tb\n\nc", ["a\tb", "", "c"]),
    "nothing": ("", []),
}


@pytest.mark.parametrize(("text", "lines"), CASES.values(), ids=CASES)
def test_it_has_the_lines_of_a_terminal(text, lines):
    assert plain_lines(text.encode()) == lines


@pytest.mark.parametrize(("text", "lines"), CASES.values(), ids=CASES)
def test_the_bytes_may_arrive_one_by_one(text, lines):
    terminal = terminal_text.Terminal()
    for byte in text.encode():
        terminal.write(bytes([byte]))
    assert terminal.lines() == lines


def test_the_cursor_keeps_its_place_when_the_beginning_is_forgotten():
    terminal = terminal_text.Terminal()
    terminal.write(b"one\ntwo\n0123456789")
    assert not terminal.keep_end(3, 100) and terminal.keep_end(2, 100) and terminal.keep_end(2, 4)
    terminal.write(b"\bx")
    assert terminal.lines() == ["678x"]


@pytest.mark.tools
def test_nested_bars_of_tqdm_leave_what_a_terminal_shows(tmp_path):
    log = subprocess.check_output([*install(tmp_path, "tqdm"), sys.executable, "-X", "utf8", "-c", WITH_TQDM])
    epochs = ["epoch 0", "epoch 1", "epoch 2", "epochs|████| 3/3"]
    assert plain_lines(log) == ["before", *epochs, *["inner|████| 5/5"] * 2, "outer|████| 2/2", "after"]
