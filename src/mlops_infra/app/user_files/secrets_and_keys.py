"""Checks of the secrets, keys and other small files that cluster.yaml names. Nothing of their content is shown."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path

from mlops_infra.errors import InfraError
from mlops_infra.model.checks.addons import misdirected
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.checks.text import control_character
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.limits import SECRET_BYTES
from mlops_infra.model.loading.files import Unreadable, parse_json, read_bytes, read_text
from mlops_infra.model.loading.tree import spell
from mlops_infra.model.references import Reference, referenced_path, references_in
from mlops_infra.model.sections.base import FileName
from mlops_infra.phases.addon.registry import addons
from mlops_infra.phases.host.openpgp import check_key

__all__ = ["check_secrets_and_keys", "image_digests", "secret_doubts"]

_PRIVATE = ("file", "env", "identity", "key")
"""The keys that name what a pipeline for merge requests must not have."""


def check_secrets_and_keys(cluster: Cluster, base: Path, *, private: bool = True) -> Iterator[ConfigFinding]:
    """Without `private` secrets and private keys are not opened.

    A variable, or a file outside the directory of cluster.yaml, belongs to one workstation: it is only a warning if a
    secret there is missing.
    """
    for one in _references(cluster, base):
        if not private and one.keys[-1] in _PRIVATE:
            continue
        try:
            if one.keys[-1] == "ca_file" or one.keys[-2] == "tls":
                yield from _check_certificates(cluster, one, base, private=private)
            else:
                _check(cluster, one, _content(one, base), base)
        except Unreadable as error:
            is_absent = not one.paths(base) if one.is_file else one.name not in os.environ
            is_personal = is_absent and one.keys[-1] in _PRIVATE and not one.is_below_config
            hint = (
                "`validate --no-secrets` skips it" if is_absent and one.keys[-1] in _PRIVATE and not is_personal else ""
            )
            yield ConfigFinding(one.keys, f"{_named(one)} {error}", hint, warning=is_personal)
    yield from secret_doubts(cluster, base) if private else ()


def secret_doubts(cluster: Cluster, base: Path) -> Iterator[ConfigFinding]:
    """Warnings about secrets that can be read."""
    for one in (one for one in _references(cluster, base) if one.keys[-1] in ("file", "env") and not one.is_login):
        try:
            secret = _content(one, base).removesuffix("\n")
        except Unreadable:
            continue
        if secret != secret.strip():
            message = f"{_named(one)} has a space at its start or end, which is a part of `{spell(one.keys[:-1])}`"
            yield ConfigFinding(one.keys, message, "remove it unless it is meant", warning=True)
        if one.keys[-3:-1] == ("webhook", "url"):
            yield from misdirected(one.keys, secret)


def image_digests(text: str) -> dict[str, str]:
    """The content of `mirrors.image_digests`. Raises Unreadable."""
    found = parse_json(text)
    if not isinstance(found, dict) or not all(re.fullmatch(r"sha256:[0-9a-f]{64}", str(v)) for v in found.values()):
        raise Unreadable("does not contain digests of images")
    return found


def _references(cluster: Cluster, base: Path) -> Iterator[Reference]:
    """Without those of parts that are off, those that `monitoring_files` reads, and pipes, which can be read once."""
    off = {addon.name for addon in addons() if not addon.is_on(cluster)}
    found = (one for one in references_in(cluster) if one.keys[0] not in off and not one.several)
    return (
        one
        for one in found
        if one.keys[-1] != "config"
        and one.keys[::2] != ("addons", "values")
        and not any(map(Path.is_fifo, one.paths(base)))
    )


def _named(one: Reference) -> str:
    return one.name if one.is_file else f"the environment variable {one.name}"


def _content(one: Reference, base: Path) -> str:
    if not one.is_file:
        if one.name not in os.environ:
            raise Unreadable("is not set")
        return os.environ[one.name]
    return read_text(referenced_path(base, FileName(one.name)), SECRET_BYTES)


def _check_certificates(cluster: Cluster, one: Reference, base: Path, *, private: bool) -> Iterator[ConfigFinding]:
    """These files may be binary. Raises Unreadable."""
    from mlops_infra.app.user_files.tls import check_ca_file, check_tls  # slow to import

    content = read_bytes(referenced_path(base, FileName(one.name)), SECRET_BYTES)
    if one.keys[-1] == "ca_file":
        yield from check_ca_file(one.keys, one.name, content)
    elif private and one.keys[-1] == "certificate":
        yield from check_tls(cluster, base)


def _check(cluster: Cluster, one: Reference, text: str, base: Path) -> None:
    """Raises Unreadable."""
    match one.keys:
        case (*_, "identity"):
            _check_private_key(text)
        case ("mirrors", "apt", int(index), "key_file"):
            try:
                content = referenced_path(base, FileName(one.name)).read_bytes()
                check_key(content, cluster.mirrors.apt[index].fingerprint, one.name)
            except InfraError as error:
                raise Unreadable(f"is not accepted: {error.brief}") from error
        case ("mirrors", "image_digests"):
            image_digests(text)
        case ("addons", _, "secrets", *_) if text:
            pass
        case (*_, name, "file" | "env"):
            _check_secret(text.removesuffix("\n") if one.is_file else text, is_url=name == "url")


def _check_private_key(text: str) -> None:
    if text.startswith("PuTTY"):
        raise Unreadable("is a key of PuTTY: export it in the format of OpenSSH")
    if re.match(r"\s*(ssh|ecdsa|sk)-\S+ AAAA", text):
        raise Unreadable("is a public key, not the private one")
    if not re.search(r"-----BEGIN [A-Z ]*PRIVATE KEY-----.*-----END [A-Z ]*PRIVATE KEY-----", text[:50_000], re.DOTALL):
        raise Unreadable("is not a whole private key")


def _check_secret(secret: str, *, is_url: bool) -> None:
    if not secret:
        raise Unreadable("is empty")
    if found := control_character(secret):
        raise Unreadable(f"contains {found}: a secret is one line of text")
    if is_url and not re.match(r"https?://[^/]", secret):
        raise Unreadable("is not a URL that begins with http:// or https://")
