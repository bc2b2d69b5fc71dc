"""The administrator's kubeconfig."""

from __future__ import annotations

import base64
import hashlib
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding

from mlops_infra.app.kubeconfig import fetch_after
from mlops_infra.app.site.kubeconfig import ADMIN_CONF, CLUSTER_CA, is_current, point_at, server_url, store
from mlops_infra.core import ABSENT, Facts
from mlops_infra.engine.observation import Observation
from mlops_infra.errors import InfraError
from mlops_infra.render import parse_documents
from reference_platform import reference_cluster

CA = b"-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n"
SERVER = "https://10.0.0.20:6443"
TEXT = f"""apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: {base64.b64encode(CA).decode()}
    server: https://api.mlops.internal:6443
  name: kubernetes
"""


def ca(content: bytes) -> Facts:
    return Facts({CLUSTER_CA: hashlib.sha256(content).hexdigest()})


def test_the_server_becomes_the_load_balancers_address_and_nothing_else_changes() -> None:
    assert point_at(TEXT, SERVER) == TEXT.replace("https://api.mlops.internal:6443", SERVER)
    (document,) = parse_documents(point_at(TEXT, SERVER, "api.mlops.internal"))
    named = document["clusters"][0]["cluster"]
    assert (named["server"], named["tls-server-name"]) == (SERVER, "api.mlops.internal")


def test_a_file_without_a_server_is_refused() -> None:
    with pytest.raises(InfraError, match="has no server URL"):
        point_at("apiVersion: v1\n", SERVER)


def test_the_file_is_private_and_written_atomically(tmp_path: Path) -> None:
    path = tmp_path / "site" / "kubeconfig"
    store("old", path)
    store("new", path)
    assert path.read_text() == "new"
    assert path.stat().st_mode & 0o777 == 0o600
    assert path.parent.stat().st_mode & 0o777 == 0o700
    assert list(path.parent.iterdir()) == [path]


def test_a_file_for_this_cluster_and_server_is_kept(tmp_path: Path) -> None:
    path = tmp_path / "kubeconfig"
    assert not is_current(path, SERVER, ca(CA)), "there is none yet"
    store(point_at(TEXT, SERVER), path)
    assert is_current(path, SERVER, ca(CA))
    assert is_current(path, SERVER, Facts()), "nobody could be asked"


def test_a_file_of_an_earlier_cluster_or_for_another_address_is_fetched_again(tmp_path: Path) -> None:
    path = tmp_path / "kubeconfig"
    store(point_at(TEXT, SERVER), path)
    assert not is_current(path, SERVER, ca(b"another authority"))
    assert not is_current(path, "https://10.0.0.2:6443", ca(CA))
    path.write_text(path.read_text().replace("certificate-authority-data: ", "certificate-authority-data: %"))
    assert not is_current(path, SERVER, ca(CA)), "damaged"


@pytest.mark.parametrize(("days", "is_kept"), [(300, True), (50, False), (-1, False)])
def test_a_file_whose_certificate_ends_soon_is_fetched_again(tmp_path: Path, days: int, is_kept: bool) -> None:
    path, key = tmp_path / "kubeconfig", Ed25519PrivateKey.generate()
    builder = x509.CertificateBuilder(x509.Name([]), x509.Name([]), key.public_key(), 7, datetime(1990, 1, 1))
    made = builder.not_valid_after(datetime.now(UTC) + timedelta(days=days)).sign(key, None)
    text = base64.b64encode(made.public_bytes(Encoding.PEM)).decode()
    store(f"{point_at(TEXT, SERVER)}users:\n- user:\n    client-certificate-data: {text}\n", path)
    assert is_current(path, SERVER, ca(CA)) is is_kept


def test_a_rebuilt_cluster_replaces_the_file_of_the_one_before(tmp_path: Path) -> None:
    """At first no master has a CA, so the old file could still be right."""
    new = TEXT.replace(base64.b64encode(CA).decode(), base64.b64encode(b"new").decode())
    answers = {CLUSTER_CA: hashlib.sha256(b"new").hexdigest(), ADMIN_CONF: new}
    site = SimpleNamespace(kubeconfig=tmp_path / "kubeconfig")
    cluster = reference_cluster(
        {
            "name": "site",
            "ssh": {"user": "o"},
            "hosts": {"masters": [{"name": "m1", "address": "10.0.0.1"}]},
        }
    )

    class Running:
        observation = Observation({"m1": Facts({CLUSTER_CA: ABSENT})})

        def observe(self, probes: Any) -> Observation:
            return Observation({"m1": Facts({p: a for p, a in answers.items() if p in probes["m1"]})})

    store(point_at(TEXT, server_url(cluster)), site.kubeconfig)
    run = SimpleNamespace(interrupted=False, changed=True, plan=SimpleNamespace(is_empty=False))
    platform = SimpleNamespace(cluster=cluster, context=SimpleNamespace(site=site))
    fetch_after(platform, Running(), run)  # type: ignore[arg-type]
    assert site.kubeconfig.read_text() == point_at(new, server_url(cluster))
