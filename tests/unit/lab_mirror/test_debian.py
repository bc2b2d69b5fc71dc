"""Debian archives in the apt sources of this machine."""

from __future__ import annotations

from pathlib import Path

import pytest

from mlops_infra.mirror import debian
from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.debian import machine_sources, sources_for
from mlops_infra.mirror.progress import MirrorError, say_through

DEB822 = """\
Types: deb
# a comment
URIs: http://archive.example/debian
Suites: bookworm bookworm-updates
Components: main
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg

Types: deb deb-src
URIs: http://archive.example/debian-security/
Suites: bookworm-security
Components: main contrib
Signed-By: /k.gpg
"""


@pytest.fixture
def etc(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.delenv("MLOPS_INFRA_DEBIAN_ARCHIVE", raising=False)
    (tmp_path / "sources.list.d").mkdir()
    return tmp_path


def test_archives_are_found_in_deb822_sources(etc: Path) -> None:
    (etc / "sources.list.d/debian.sources").write_text(DEB822)
    text = sources_for("trixie", machine_sources(etc, "bookworm"))
    assert text.count("URIs: http://archive.example/debian\n") == 2
    for suite in ("trixie", "trixie-updates", "trixie-security"):
        assert f"Suites: {suite}\n" in text
    assert "URIs: http://archive.example/debian-security\nSuites: trixie-security" in text
    assert "Signed-By: /k.gpg" in text


def test_archives_are_found_in_one_line_sources(etc: Path) -> None:
    (etc / "sources.list").write_text(
        "# deb http://old.example/debian bookworm main\n"
        "deb [arch=amd64 signed-by=/own.gpg] http://archive.example/debian bookworm main contrib\n"
        "deb https://third.example/apt stable main\n"
        "deb-src http://archive.example/debian bookworm main\n"
    )
    (found,) = machine_sources(etc, "bookworm")
    assert (found.uri, found.suite, found.signed_by) == ("http://archive.example/debian", "{codename}", "/own.gpg")


def test_a_missing_archive_is_reported_with_a_remedy(etc: Path) -> None:
    (etc / "sources.list").write_text("deb https://third.example/apt stable main\n")
    with pytest.raises(MirrorError) as caught:
        machine_sources(etc, "bookworm")
    assert "MLOPS_INFRA_DEBIAN_ARCHIVE" in caught.value.remedy


def test_an_ubuntu_machine_uses_the_public_archives_of_debian(etc, monkeypatch):
    (etc / "sources.list").write_text("deb http://archive.example/ubuntu noble main\n")
    monkeypatch.setattr("platform.freedesktop_os_release", lambda: {"ID": "ubuntu", "VERSION_CODENAME": "noble"})
    text = sources_for("trixie", machine_sources(etc))
    assert "URIs: http://deb.debian.org/debian\nSuites: trixie\n" in text
    assert "ubuntu" not in text


def test_the_environment_variable_takes_precedence(etc: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (etc / "sources.list.d/debian.sources").write_text(DEB822)
    monkeypatch.setenv("MLOPS_INFRA_DEBIAN_ARCHIVE", "http://mine.example/debian")
    (found,) = machine_sources(etc, "bookworm")
    assert found.stanza("trixie").splitlines()[1:3] == ["URIs: http://mine.example/debian", "Suites: trixie"]


@pytest.mark.parametrize(("codename", "advice"), [("trixie", "debian-archive-keyring"), ("jammy", "--release jammy")])
def test_what_debians_archive_cannot_serve_is_explained(tmp_path, monkeypatch, codename, advice):
    monkeypatch.setenv("MLOPS_INFRA_DEBIAN_ARCHIVE", "http://127.0.0.1:1/debian")
    monkeypatch.setattr(debian, "KEYRING", tmp_path / "not-installed.gpg")
    with pytest.raises(MirrorError) as caught:
        debian.closure(codename, Cache(tmp_path), say_through(None))
    assert advice in caught.value.remedy
