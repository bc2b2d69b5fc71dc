"""Durations, files, waiting and text, as all three programs use them."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from mlops_infra.common.durations import age_text, duration_text, parse_duration
from mlops_infra.common.files import open_atomically, replace_file, write_atomically
from mlops_infra.common.text import count_of, first_lines
from mlops_infra.common.waiting import tries


@pytest.mark.parametrize("text", ["5400s", "90m", "90min", "1h30m", "1h 30min", "1.5h", " 90m "])
def test_a_duration_has_several_spellings(text: str) -> None:
    assert parse_duration(text) == 5400


@pytest.mark.parametrize("text", ["", "90", "h", "-1h", "1h30", "1x", "500ms", "1y6m", "soon"])
def test_other_text_is_no_duration(text: str) -> None:
    assert parse_duration(text) is None


def test_durations_are_printed_in_fitting_units() -> None:
    spans = (48.4, 185, 7500, 3 * 86400)
    assert [duration_text(span) for span in spans] == ["48 s", "3 min 05 s", "2 h 5 min", "3 days"]
    assert [age_text(span) for span in spans] == ["48 s", "3 min", "2 h", "3 d"]
    assert [age_text(span, compact=True) for span in (-1, 119, 5400)] == ["0s", "119s", "90m"]


def test_a_failed_write_leaves_the_old_file_and_nothing_else(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"old")
    with pytest.raises(TypeError), open_atomically(path) as file:
        file.writelines([b"new", None])  # type: ignore[list-item]
    assert [one.read_bytes() for one in tmp_path.iterdir()] == [b"old"]


def test_only_replace_file_follows_a_link_and_keeps_the_mode(tmp_path: Path) -> None:
    target = tmp_path / "target"
    target.touch()
    target.chmod(0o640)
    link = tmp_path / "link"
    link.symlink_to(target)
    replace_file(link, b"first")
    write_atomically(link, b"second", 0o600)
    assert (target.read_bytes(), target.stat().st_mode & 0o777) == (b"first", 0o640)
    assert (link.read_bytes(), link.lstat().st_mode & 0o777) == (b"second", 0o600)


def test_there_is_no_pause_after_the_last_try(monkeypatch: pytest.MonkeyPatch) -> None:
    pauses: list[float] = []
    monkeypatch.setattr(time, "sleep", pauses.append)
    assert list(tries((1, 2))) == [False, False, True]
    assert pauses == [1, 2]


def test_lists_are_shortened_and_nouns_counted() -> None:
    assert first_lines("ab", 2) == ["a", "b"]
    assert first_lines("abcd", 2) == ["a", "b", "and 2 more"]
    assert [count_of(number, "host") for number in (0, 1)] == ["0 hosts", "1 host"]
