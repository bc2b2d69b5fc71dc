"""Helm on a master, and its records of releases."""

from __future__ import annotations

import gzip
import json
import zlib
from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any
from urllib.parse import urlsplit

from mlops_infra.core import Shell
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.proxy import proxy_of
from mlops_infra.render import render
from mlops_infra.render.catalogue import HELM_VERSION, helm_builds
from mlops_infra.render.writers import curl_config

__all__ = ["LABEL", "PROGRAM", "SECRETS", "Revision", "install_helm", "revisions"]

PROGRAM = f"/usr/local/lib/mlops-infra/helm-{HELM_VERSION}/helm"
LABEL = "mlops-infra/chart"
"""On the releases that mlops-infra has installed or adopted: the digest of the chart."""
SECRETS = "mlops-infra/secrets"
"""Another label: `false` if the revision has no `secrets` among its values."""


@dataclass(frozen=True, slots=True)
class Revision:
    """The Secret in which Helm keeps one revision of a release."""

    secret: Mapping[str, Any] = field(repr=False)

    @property
    def labels(self) -> Mapping[str, str]:
        return dict(self.secret["metadata"]["labels"])

    @property
    def namespace(self) -> str:
        return str(self.secret["metadata"]["namespace"])

    @property
    def number(self) -> int:
        return int(self.labels["version"])

    @property
    def status(self) -> str:
        return self.labels["status"]

    @property
    def release(self) -> Mapping[str, Any]:
        """Helm's own record: `chart`, `config` (the user's values), `manifest`. Empty if it is damaged."""
        return _decoded((self.secret.get("data") or {}).get("release", ""))

    @property
    def version(self) -> str:
        return str(self.release.get("chart", {}).get("metadata", {}).get("version", "?"))

    def with_manifest(self, manifest: str) -> bytes:
        """A merge patch for the Secret."""
        packed = gzip.compress(json.dumps({**self.release, "manifest": manifest}).encode(), mtime=0)
        return json.dumps({"data": {"release": b64encode(b64encode(packed)).decode()}}).encode()


@lru_cache(maxsize=64)
def _decoded(text: str) -> Mapping[str, Any]:
    try:
        return dict(json.loads(gzip.decompress(b64decode(b64decode(text)))))
    except ValueError, OSError, EOFError, zlib.error:
        return {}


def revisions(secrets: Iterable[Mapping[str, Any]]) -> list[Revision]:
    """Oldest first."""
    return sorted(map(Revision, secrets), key=lambda one: one.number)


def install_helm(cluster: Cluster, context: PhaseContext) -> Shell:
    """Downloads Helm unless the master has it. The mirror's login is on standard input."""
    files = (cluster.mirrors.files or "").rstrip("/")
    sources = [
        (machine, f"{files}/{item.mirror_path}" if files else item.url, item.sha256)
        for machine, system in (("x86_64", "linux-amd64"), ("aarch64", "linux-arm64"))
        for item in helm_builds(system, has_mirror=bool(files))
    ]
    options = {} if files or not (proxy := proxy_of(cluster, "https:")) else {"proxy": proxy}
    if files and (login := context.mirror_logins.get(urlsplit(files).netloc)):
        options["user"] = login.reveal()
    script = render("addons/install-helm.sh.j2", program=PROGRAM, sources=sources)
    return Shell(f"install Helm {HELM_VERSION}", script, 600, curl_config(**options).encode())
