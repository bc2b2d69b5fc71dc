"""Helm on the workstation: it downloads, packs and renders charts. It never gets access to a cluster."""

from __future__ import annotations

import hashlib
import io
import json
import os
import platform
import subprocess
import sys
import tarfile
import tempfile
from base64 import b64encode
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from shlex import quote
from typing import Any

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from mlops_infra.cache import cache_directory
from mlops_infra.common.files import replace_file
from mlops_infra.core import Secret
from mlops_infra.errors import ConfigError, InfraError
from mlops_infra.model.sections.addons import Chart, UserAddon
from mlops_infra.render.catalogue import HELM, HELM_VERSION, ArtifactError, download, fetch, helm_builds

__all__ = ["Helm", "cached", "chart_path"]

_NONCE = 12
_HUB = ("docker.io", "registry-1.docker.io", "index.docker.io")
_HUB_LOGIN = "https://index.docker.io/v1/"
"""The name under which Helm looks for the login of Docker Hub (oras-go, registry/remote/credentials/registry.go)."""
_MACHINES = {"x86_64": "amd64", "amd64": "amd64", "aarch64": "arm64", "arm64": "arm64"}


def cached(key: object, make: Callable[[], bytes]) -> bytes:
    """What `make` returns, kept on this workstation for the JSON of `key`.

    It is encrypted with that JSON, so only those can read it who have the secrets that it was made from.
    """
    secret = hashlib.sha256(json.dumps(key, sort_keys=True).encode()).digest()
    path, cipher = cache_directory() / "charts" / hashlib.sha256(secret).hexdigest(), AESGCM(secret)
    with suppress(OSError, ValueError, InvalidTag):
        kept = path.read_bytes()
        return cipher.decrypt(kept[:_NONCE], kept[_NONCE:], None)
    content, nonce = make(), os.urandom(_NONCE)
    with suppress(OSError):
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(path, nonce + cipher.encrypt(nonce, content, None), 0o600)
    return content


def chart_path(chart: Chart) -> str:
    """Where a mirror has a chart of a repository, below `mirrors.files`."""
    home = (chart.repository or "").partition("://")[2].strip("/").replace(":", "_")
    return f"charts/{home}/{chart.name}-{chart.version}.tgz"


@dataclass(frozen=True, slots=True)
class Helm:
    """`files`, `login`: of the mirror. Its methods raise InfraError."""

    files: str | None
    login: Secret | None = None

    def pull(self, chart: Chart, password: Secret | None, ca_file: Path | None) -> bytes:
        """The archive: from the mirror if that has it, else from the repository."""
        if self.files:
            with suppress(OSError, ValueError):
                return download(f"{self.files.rstrip('/')}/{chart_path(chart)}", self.login)
        repository, trust = (chart.repository or "").rstrip("/"), ["--ca-file", str(ca_file)] if ca_file else []
        secret = password.reveal() if password else ""
        with tempfile.TemporaryDirectory() as folder:
            home, words = Path(folder), ["pull", "--version", str(chart.version), "--destination", folder, *trust]
            # In files, because other users can read a command line.
            if repository.startswith("oci://"):
                auth = {"auth": b64encode(f"{chart.user}:{secret}".encode()).decode()}
                host = repository.split("/")[2]
                logins = dict.fromkeys((host, *[_HUB_LOGIN] * (host in _HUB)), auth) if secret else {}
                (home / "registry.json").write_text(json.dumps({"auths": logins}), "utf-8")
                self._run(home, *words, *["--plain-http"] * chart.plain_http, f"{repository}/{chart.name}")
            else:
                entry = {
                    "name": "source",
                    "url": repository,
                    "username": chart.user,
                    "password": secret,
                    "caFile": str(ca_file or ""),
                }
                (home / "repositories.yaml").write_text(json.dumps({"repositories": [entry]}), "utf-8")
                self._run(home, "repo", "update")
                self._run(home, *words, f"source/{chart.name}")
            return next(home.glob("*.tgz")).read_bytes()

    def package(self, chart: Path) -> bytes:
        with tempfile.TemporaryDirectory() as folder:
            try:
                self._run(Path(folder), "package", "--destination", folder, str(chart))
            except ConfigError as error:
                fetch_them = f"helm dependency build {quote(str(chart))}" if "missing in charts/" in error.brief else ""
                raise ConfigError(f"{chart}: {error.brief}", remedy=fetch_them) from None
            return next(Path(folder).glob("*.tgz")).read_bytes()

    def template(
        self, addon: UserAddon, archive: bytes, values: Mapping[str, Any], kubernetes: str, apis: Sequence[str]
    ) -> str:
        """`apis`: what the cluster will have besides the APIs of Kubernetes."""
        with tempfile.TemporaryDirectory() as folder:
            (chart := Path(folder, "chart.tgz")).write_bytes(archive)
            words = (addon.name, str(chart), "--namespace", addon.namespace, "--kube-version", kubernetes, "--values=-")
            more = ("--include-crds", "--skip-tests", *(f"--api-versions={api}" for api in apis))
            return self._run(Path(folder), "template", *words, *more, stdin=json.dumps(values))

    def _run(self, home: Path, *words: str, stdin: str = "") -> str:
        """`home`: for its settings. The user's own plugins, repositories and cluster have no effect."""
        own = {f"HELM_{kind}_HOME": str(home) for kind in ("CACHE", "CONFIG", "DATA")}
        own |= {"HELM_REGISTRY_CONFIG": str(home / "registry.json"), "KUBECONFIG": os.devnull}
        environment = {name: value for name, value in os.environ.items() if not name.startswith("HELM_")} | own
        try:
            done = subprocess.run(
                [self._program(), *words], input=stdin, capture_output=True, encoding="utf-8", errors="replace",
                env=environment, check=False, timeout=300,
            )  # fmt: skip
        except (OSError, subprocess.TimeoutExpired) as error:
            raise InfraError(f"helm {words[0]}: {error}") from error
        if done.returncode:
            said = (done.stdout if words[0] == "repo" else done.stderr).partition("Use --debug flag")[0]
            raise ConfigError(" ".join(said.replace("Error: ", "").split()))
        return done.stdout

    def _program(self) -> Path:
        system = f"{sys.platform}-{_MACHINES.get(platform.machine().lower())}"
        if system not in HELM:
            raise InfraError(f"there is no pinned Helm for {sys.platform} on {platform.machine()}")
        path = cache_directory() / "tools" / f"helm-{HELM_VERSION}" / "helm"
        if not path.exists():
            path.parent.mkdir(parents=True, exist_ok=True)
            replace_file(path, self._download(system), 0o755)
        return path

    def _download(self, system: str) -> bytes:
        errors = []
        for build in helm_builds(system, has_mirror=bool(self.files)):
            try:
                content = fetch(build, self, cache_directory() / "artifacts", login=self.login)
            except ArtifactError as error:
                errors.append(error)
                continue
            if not build.url.endswith(".tar.gz"):
                return content
            with tarfile.open(fileobj=io.BytesIO(content)) as tar:
                member = tar.extractfile(f"{system}/helm")
                return member.read() if member else b""
        raise errors[0]
