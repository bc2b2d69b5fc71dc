"""Reads secrets from their source: a file, an environment variable, cluster.yaml, or the copy of a generated one."""

from __future__ import annotations

import os
from pathlib import Path

from mlops_infra.common.files import replace_file
from mlops_infra.common.secret import Secret
from mlops_infra.errors import ConfigError
from mlops_infra.model.checks.text import control_character
from mlops_infra.model.limits import SECRET_BYTES
from mlops_infra.model.loading.files import Unreadable, read_text
from mlops_infra.model.references import referenced_path
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.site import Site

__all__ = ["keep", "read_secret", "resolve"]


def resolve(source: SecretSource, name: str, site: Site) -> Secret:
    """The secret from its source. A line break at the end of a file is ignored. Of a generated secret it reads this
    workstation's copy, `.mlops-infra/site/secrets/<name>`, and creates none.

    `name` is a plain file name such as `lb-stats`. Raises ConfigError where the source is missing or empty, or contains
    a line break or another control character: most configuration formats cannot represent them.
    """
    secret = read_secret(source, name, site)
    if found := control_character(secret.reveal()):
        raise ConfigError(f"the secret `{name}` contains {found}", remedy="write the secret in one line, as plain text")
    return secret


def keep(site: Site, path: Path, text: str) -> None:
    """Writes a file of the site's directory that only its owner can read, unless it has this text."""
    if not path.is_file() or path.read_bytes() != text.encode():
        site.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        path.parent.mkdir(mode=0o700, exist_ok=True)
        replace_file(path, text.encode(), 0o600)


def read_secret(source: SecretSource, name: str, site: Site) -> Secret:
    """As `resolve`, for a secret that may have several lines."""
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
    return _from_file(site.secrets / name, name)


def _from_file(path: Path, name: str) -> Secret:
    try:
        text = read_text(path, SECRET_BYTES).removesuffix("\n")
    except Unreadable as error:
        raise ConfigError(f"the secret `{name}`: {path} {error}") from error
    if not text:
        raise ConfigError(f"the secret `{name}`: {path} is empty", remedy="write the secret into it")
    return Secret(text)
