"""What `validate` reports about apt repositories: from data and stored keys, without a connection."""

from __future__ import annotations

import socket
from datetime import UTC, datetime
from pathlib import Path

import pytest

from mlops_infra.app.site import signing_keys
from mlops_infra.app.site.context import open_site
from mlops_infra.phases.host.distribution import kubernetes_key
from openpgp_writer import Signer
from reference_platform import pinned_text

SIGNER = Signer()
PAST = datetime(2024, 11, 2, tzinfo=UTC)
SITE = """\
name: site
ssh: {user: ops}
hosts:
  masters: [{name: m1, address: 10.0.0.11}]
  workers: [{name: w1, address: 10.0.0.21}]
"""


@pytest.fixture(autouse=True)
def _offline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise AssertionError("a connection was opened")

    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(socket, "create_connection", refuse)


def warnings(tmp_path: Path, rest: str) -> list[str]:
    config = tmp_path / "cluster.yaml"
    config.write_text(pinned_text(SITE + rest))
    found = (f"{w.path}: {w.message} ({w.hint})" for w in open_site(config).warnings)
    return [text for text in found if "apt" in text]


def test_a_minor_whose_repository_debian_13_refuses_is_reported_with_a_solution(tmp_path: Path) -> None:
    (found,) = warnings(tmp_path, "versions: {kubernetes: 1.31.4}\n")
    assert "versions.kubernetes" in found
    assert "OpenPGP version 3" in found
    assert "mlops-infra mirror build --from upstream" in found
    assert warnings(tmp_path, "versions: {kubernetes: 1.34.1}\n") == []


def test_the_mirrors_own_key_is_read_and_the_public_repositories_do_not_matter(tmp_path: Path) -> None:
    mirror = "mirrors: {apt: [{url: 'http://10.0.0.5', key_file: key.asc}]}\n"
    assert warnings(tmp_path, mirror) == []
    (tmp_path / "key.asc").write_bytes(SIGNER.public_key())
    assert warnings(tmp_path, mirror) == []
    (tmp_path / "key.asc").write_bytes(SIGNER.public_key(PAST))
    (found,) = warnings(tmp_path, mirror)
    assert "the signing key key.asc expired on 2024-11-02" in found
    assert "replace this file" in found


def test_the_stored_copy_of_a_public_key_is_reported_when_it_has_expired(tmp_path: Path) -> None:
    stored = signing_keys._stored_at(kubernetes_key("1.34"))
    stored.parent.mkdir(parents=True)
    stored.write_bytes(SIGNER.public_key(PAST))
    (found,) = warnings(tmp_path, "versions: {kubernetes: 1.34.1}\n")
    assert "expired on 2024-11-02" in found
    assert "mlops-infra plan fetches it again" in found
    assert "host.accept_expired_keys" in found
    assert warnings(tmp_path, "versions: {kubernetes: 1.34.1}\nhost: {accept_expired_keys: [kubernetes]}\n") == []
