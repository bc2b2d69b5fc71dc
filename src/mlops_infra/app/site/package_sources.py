"""What is known about apt repositories without connecting to anything: for `validate` and the notes of `plan`."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from mlops_infra.app.site.signing_keys import stored_key
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.tree import Keys
from mlops_infra.model.releases.data import minor_of, parse_version, releases
from mlops_infra.phases.context import AptKey
from mlops_infra.phases.host.distribution import DOCKER_KEY, kubernetes_key
from mlops_infra.phases.host.openpgp import public_keys

__all__ = ["check_package_sources"]


def check_package_sources(cluster: Cluster, base: Path) -> Iterator[ConfigFinding]:
    """Warnings about expired signing keys and refused signatures; `base` is the directory of cluster.yaml.

    They are no errors: the distribution of the hosts is not known here, and a platform that is installed works on.
    `plan` fetches key and signature, and refuses where a host needs them.
    """
    keys: dict[Keys, AptKey] = {
        ("mirrors", "apt", at, "key_file"): AptKey(mirror.key_file, mirror.fingerprint)
        for at, mirror in enumerate(cluster.mirrors.apt)
    }
    if not keys:
        minor = minor_of(cluster.versions.kubernetes)
        yield from _signature(minor)
        keys = {("versions", "kubernetes"): kubernetes_key(minor), ("versions", "containerd"): DOCKER_KEY}
        if "kubernetes" in cluster.host.accept_expired_keys:
            del keys["versions", "kubernetes"]
    for place, key in keys.items():
        yield from _expiry(place, key, base)


def _signature(minor: str) -> Iterator[ConfigFinding]:
    last = releases().last_signed_with_version_3
    if (parse_version(f"{minor}.0") or (0,)) <= (parse_version(f"{last}.0") or (0,)):
        yield ConfigFinding(
            ("versions", "kubernetes"),
            f"apt of Debian 13 is reported to refuse the public repository of Kubernetes {minor}, which is signed "
            "with OpenPGP version 3",
            f"use a minor after {last}, or a mirror: mlops-infra mirror build --from upstream signs with its own key",
            warning=True,
        )


def _expiry(place: Keys, key: AptKey, base: Path) -> Iterator[ConfigFinding]:
    stored = stored_key(key, base)
    try:
        found = public_keys(stored) if stored else ()
    except ValueError:
        return  # `plan` reports what is wrong with the file.
    now = datetime.now(UTC)
    if not found or not all(k.is_expired(now) for k in found):
        return
    if key.source.startswith("https://"):
        what, hint = f"the stored copy of {key.source}", "mlops-infra plan fetches it again"
        if place == ("versions", "kubernetes"):
            hint += "; while it is not renewed, set `host.accept_expired_keys: [kubernetes]`"
    else:
        what = f"the signing key {key.source}"
        hint = "extend the key at the mirror and replace this file, or build the mirror again: mlops-infra mirror build"
    message = f"{what} expired on {found[0].expires:%Y-%m-%d}: apt refuses packages signed with it"
    yield ConfigFinding(place, message, hint, warning=True)
