"""Reads secrets from their source: a file, an environment variable, cluster.yaml, or generated."""

from __future__ import annotations

import os
import secrets as randomness
from pathlib import Path

from mlops_infra.core.secret import Secret
from mlops_infra.errors import ConfigError
from mlops_infra.model.checks.text import control_character
from mlops_infra.model.references import referenced_path
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.site import Site

__all__ = ["resolve", "resolve_existing"]

GENERATED_BYTES = 24
"""192 bits, 32 characters of URL-safe base64."""


def resolve(source: SecretSource, name: str, site: Site) -> Secret:
    """The secret from its source. A line break at the end of a file is ignored. A generated secret is created at first
    use and stored in `.mlops-infra/site/secrets/<name>` (0600).

    `name` is a plain file name such as `lb-stats`. Raises ConfigError where the source is missing or empty, or contains
    a line break or another control character: most configuration formats cannot represent them.
    """
    secret = _read(source, name, site)
    if found := control_character(secret.reveal()):
        raise ConfigError(f"the secret `{name}` contains {found}", remedy="write the secret in one line, as plain text")
    return secret


def resolve_existing(source: SecretSource, name: str, site: Site, *, whose: str) -> Secret:
    """Like `resolve`, but raises ConfigError where it would generate the password. `whose`: `Grafana's`."""
    path = site.secrets / name
    if source.generate and not path.exists():
        raise ConfigError(
            f"{whose} password does not exist yet, or was created on another workstation",
            cause=f"{path} does not exist",
            remedy="`mlops-infra up` creates it; each master has a copy in /var/lib/mlops-infra/secrets.json",
        )
    return resolve(source, name, site)


def _read(source: SecretSource, name: str, site: Site) -> Secret:
    if source.file is not None:
        return _from_file(referenced_path(site.config.parent, source.file), name)
    if source.env is not None:
        text = os.environ.get(source.env, "")
        if not text:
            raise ConfigError(
                f"the secret `{name}` is in the environment variable {source.env}, which is not set",
                remedy=f"export {source.env}=…, or set another source in {site.config}",
            )
        return Secret(text)
    if source.value is not None:
        return Secret(source.value)
    return _generated(name, site)


def _from_file(path: Path, name: str) -> Secret:
    try:
        text = path.read_text("utf-8")
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not UTF-8 text"
        raise ConfigError(f"the secret `{name}` cannot be read from {path}: {reason}") from error
    text = text.removesuffix("\n").removesuffix("\r")
    if not text:
        raise ConfigError(f"the secret `{name}`: {path} is empty", remedy="write the secret into it")
    return Secret(text)


def _generated(name: str, site: Site) -> Secret:
    path = site.secrets / name
    if path.exists():
        return _from_file(path, name)
    site.directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    site.secrets.mkdir(exist_ok=True, mode=0o700)
    text = randomness.token_urlsafe(GENERATED_BYTES)
    temporary = site.secrets / f".{name}.{randomness.token_hex(4)}"
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with os.fdopen(descriptor, "w", encoding="utf-8") as out:
            out.write(text + "\n")
            out.flush()
            os.fsync(out.fileno())
        try:
            # Creating a link fails if the name exists: two simultaneous runs use the same secret.
            os.link(temporary, path)
        except FileExistsError:
            return _from_file(path, name)
    finally:
        temporary.unlink(missing_ok=True)
    return Secret(text)
