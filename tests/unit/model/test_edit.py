"""Editing cluster.yaml keeps comments, and replaces the file atomically."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from ruamel.yaml import YAML

from mlops_infra.common.files import replace_file
from mlops_infra.errors import ConfigError
from mlops_infra.model.edit import edited_text, remove_value, set_value
from mlops_infra.model.load import load_cluster
from mlops_infra.model.loading.problem import ConfigProblems

EXAMPLE = Path(__file__).parents[3] / "cluster.yaml"


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    path = tmp_path / "cluster.yaml"
    path.write_bytes(EXAMPLE.read_bytes())
    return path


def changed_lines(path: Path) -> list[tuple[str, str]]:
    before, after = EXAMPLE.read_text().splitlines(), path.read_text().splitlines()
    assert len(before) == len(after)
    return [(b, a) for b, a in zip(before, after, strict=True) if b != a]


def test_setting_a_version_changes_one_line(copy: Path) -> None:
    set_value(copy, ("versions", "kubernetes"), "1.31.5")
    assert changed_lines(copy) == [('  kubernetes: "1.31.4"', '  kubernetes: "1.31.5"')]
    assert load_cluster(copy).cluster.versions.kubernetes == "1.31.5"


def test_setting_the_same_value_does_not_change_the_file(copy: Path) -> None:
    set_value(copy, ("versions", "kubernetes"), "1.31.4")
    assert copy.read_text() == EXAMPLE.read_text()


def test_a_host_can_be_added_and_removed(copy: Path) -> None:
    set_value(copy, ("hosts", "workers", 3), {"name": "worker-4", "address": "10.110.190.28"})
    assert [h.name for h in load_cluster(copy).cluster.hosts.workers][-1] == "worker-4"
    remove_value(copy, ("hosts", "workers", 0))
    assert [h.name for h in load_cluster(copy).cluster.hosts.workers] == ["worker-2", "worker-3", "worker-4"]
    assert "# The name of a host becomes the name of its Kubernetes node" in copy.read_text()


RACKS = """\
hosts:
  masters:
    # rack A
    - name: m1
      address: 10.0.0.1  # first
      labels:
        a: b

    # rack B
    - name: m2
      address: 10.0.0.2
  # pods run here
  workers: [{name: w1, address: 10.0.0.4}, {name: w2, address: 10.0.0.5}]
"""


def test_a_removed_item_takes_only_its_own_lines(tmp_path: Path) -> None:
    path = tmp_path / "c.yaml"
    path.write_text(RACKS)
    assert edited_text(path, lambda copy: remove_value(copy, ("hosts", "masters", 0))) == RACKS.replace(
        "    - name: m1\n      address: 10.0.0.1  # first\n      labels:\n        a: b\n", ""
    )
    assert edited_text(path, lambda copy: remove_value(copy, ("hosts", "masters", 1))) == RACKS.replace(
        "    - name: m2\n      address: 10.0.0.2\n", ""
    )
    assert edited_text(path, lambda copy: remove_value(copy, ("hosts", "workers", 1))) == RACKS.replace(
        ", {name: w2, address: 10.0.0.5}", ""
    )
    assert path.read_text() == RACKS
    path.write_text("workers: # none\n  # rack A\n  - name: w1\n    address: 10.0.0.4\n  # end\nx: {a: 1}\n")
    remove_value(path, ("workers", 0))
    assert path.read_text() == "workers: [] # none\n  # rack A\n  # end\nx: {a: 1}\n"
    assert YAML(typ="safe", pure=True).load(path.read_text()) == {"workers": [], "x": {"a": 1}}


def test_missing_sections_are_created(tmp_path: Path) -> None:
    path = tmp_path / "c.yaml"
    path.write_text("name: a  # mine\n")
    set_value(path, ("lb", "vip", "address"), "10.0.0.1")
    assert path.read_text() == "name: a  # mine\nlb:\n  vip:\n    address: 10.0.0.1\n"


def test_a_parent_with_a_plain_value_is_an_error(copy: Path) -> None:
    for keys in (("name", "x"), ("hosts", "workers", 9), ("hosts", "workers", "first"), ("hosts", 0)):
        with pytest.raises(ConfigError, match="cannot be set"):
            set_value(copy, keys, 1)
    with pytest.raises(ConfigError, match="does not exist"):
        remove_value(copy, ("hosts", "nobody"))
    assert copy.read_text() == EXAMPLE.read_text()


def test_an_invalid_file_is_reported_and_not_changed(tmp_path: Path) -> None:
    path = tmp_path / "c.yaml"
    for text in ("a: [\n", "a: 1\na: 2\n"):
        path.write_text(text)
        with pytest.raises((ConfigProblems, ConfigError)):
            set_value(path, ("b",), 1)
        assert path.read_text() == text


def test_mode_and_symbolic_link_are_kept(copy: Path, tmp_path: Path) -> None:
    copy.chmod(0o640)
    link = tmp_path / "link.yaml"
    link.symlink_to(copy)
    set_value(link, ("name",), "other")
    assert link.is_symlink()
    assert copy.stat().st_mode & 0o7777 == 0o640
    assert load_cluster(copy).cluster.name == "other"
    assert sorted(p.name for p in tmp_path.iterdir()) == ["cluster.yaml", "link.yaml"]


def test_a_failed_write_keeps_the_old_file(copy: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(descriptor: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(OSError, match="No space left"):
        replace_file(copy, b"half")
    assert copy.read_text() == EXAMPLE.read_text()
    assert [p.name for p in copy.parent.iterdir()] == ["cluster.yaml"]


@given(st.text(st.characters(codec="utf-8", exclude_categories=["Cc", "Cs"]), max_size=20))
def test_any_text_can_be_written_and_read(tmp_path_factory: pytest.TempPathFactory, text: str) -> None:
    path = tmp_path_factory.mktemp("edit") / "c.yaml"
    path.write_text("versions:\n  kubernetes: '1.31.4'  # pinned\nb: 1\n")
    set_value(path, ("versions", "kubernetes"), text)
    set_value(path, ("fresh",), text)
    read = YAML(typ="safe", pure=True).load(path.read_text("utf-8"))
    assert (read["versions"]["kubernetes"], read["fresh"]) == (text, text)
