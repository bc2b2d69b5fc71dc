"""User names and passwords of mirrors, in files that only root can read."""

from __future__ import annotations

import re
from collections.abc import Mapping
from urllib.parse import urlsplit

from mlops_infra.core import Resource, Secret
from mlops_infra.errors import ConfigError
from mlops_infra.model.sections.mirrors import AptMirror
from mlops_infra.resources import File, Missing

__all__ = ["apt_logins"]

_APT_LOGINS = "/etc/apt/auth.conf.d/mlops-infra.conf"


def apt_logins(mirrors: tuple[AptMirror, ...], logins: Mapping[str, Secret]) -> Resource:
    """apt's file of logins (apt_auth.conf(5)); absent where no apt mirror has one. `logins`: `user:password` by host.

    Raises ConfigError for a password with spaces, which this file cannot hold.
    """
    lines = []
    for url in dict.fromkeys("{0.scheme}://{0.netloc}".format(urlsplit(mirror.url)) for mirror in mirrors):
        host = urlsplit(url).netloc
        if host not in logins:
            continue
        user, _, password = logins[host].reveal().partition(":")
        if re.search(r"\s", password):
            raise ConfigError(
                f"the password of {host} contains a space, which apt cannot read",
                remedy="give the mirror a password without spaces (`mirrors.credentials`)",
            )
        lines.append(f"machine {url} login {user} password {password}\n")
    if not lines:
        return Missing(_APT_LOGINS)
    text = "# Written by mlops-infra.\n" + "".join(lines)
    return File(_APT_LOGINS, text, mode=0o600, sensitive=True, mask=(r" password (\S+)",))
