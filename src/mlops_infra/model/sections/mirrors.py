"""Mirrors of the public package repositories, registries and download sites."""

from __future__ import annotations

import re
from difflib import get_close_matches
from typing import Annotated

from pydantic import Field

from mlops_infra.model.sections.base import FileName, Section
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.sections.values import (
    ANY_URL,
    AnyText,
    AptName,
    Fingerprint,
    MirrorUrl,
    Registry,
    Server,
    check_mirror_url,
    checked,
    example,
    matches,
)

__all__ = ["AptMirror", "Mirrors"]


PLACEHOLDERS = ("os", "codename", "arch")
_RELEASED_URL = r"(?=([^{}]|\{(os|codename|arch)\})*$)" + ANY_URL


def _apt_url(url: str) -> str:
    rest = url
    for name in PLACEHOLDERS:
        rest = rest.replace(f"{{{name}}}", name)
    if "{" not in rest and "}" not in rest:
        check_mirror_url(rest)
        return url
    unknown = re.search(r"\{[^{}]*\}", rest)
    if unknown is None:
        raise ValueError(f"`{url}` has an unbalanced brace")
    near = get_close_matches(unknown[0].strip("{}"), PLACEHOLDERS, n=1)
    known = ", ".join(f"`{{{name}}}`" for name in PLACEHOLDERS)
    raise ValueError(
        f"unknown placeholder `{unknown[0]}`: {f'did you mean `{{{near[0]}}}`?' if near else f'there are {known}'}"
    )


_ANY_USER = AnyText("some registries have accounts such as `robot$name`; the files are not read by a shell")


class AptMirror(Section):
    """A flat apt repository (`deb URL ./`). `{os}`, `{codename}` and `{arch}` in the URL are replaced for each host.

    With at least one such mirror, the public repositories of Kubernetes and Docker are not configured.
    """

    name: AptName = "mlops-infra"
    """The name of its files below /etc/apt."""
    url: Annotated[str, checked(_apt_url, _RELEASED_URL), example("http://10.110.190.1:8080/apt/{codename}")]
    key_file: FileName
    """The file with the ASCII-armoured public key, relative to cluster.yaml."""
    fingerprint: Fingerprint | None = None
    """The fingerprint of the key; another key is refused."""


class MirrorCredentials(Section):
    """The login for a mirror. On hosts it is stored in files that only root can read."""

    user: Annotated[str, matches(r"[^\s:]+", "a user name without spaces and colons"), _ANY_USER]
    password: SecretSource


class Mirrors(Section):
    apt: tuple[AptMirror, ...] = ()
    registries: dict[Registry, MirrorUrl] = Field(default_factory=dict)
    """The mirror URL for each registry, e.g. `registry.k8s.io: http://10.0.0.5:5000/v2/registry.k8s.io`. containerd
    gets `override_path` for a URL with a path."""
    files: MirrorUrl | None = None
    """The base URL of release files, which have the path `<component>/<version>/<file>`."""
    image_digests: FileName | None = None
    """`image-digests.json` of a mirror made with `mirror build --from upstream`, relative to cluster.yaml: `up` then
    refers to images by their upstream digests."""
    credentials: dict[Server, MirrorCredentials] | None = None
    """Logins by the host in the URLs above, with the port if the URL has one, e.g. `mirror.example.com:8443`."""
