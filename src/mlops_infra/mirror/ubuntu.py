"""Ubuntu's archive as a source of the mirror. It needs none of Ubuntu's files on this machine."""

from __future__ import annotations

from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.debian import DebianSource
from mlops_infra.mirror.download import staged
from mlops_infra.mirror.homes import Homes
from mlops_infra.mirror.signatures import pinned_key

__all__ = ["ubuntu_sources"]

ARCHIVE = "http://archive.ubuntu.com/ubuntu"
"""It has the security pocket too, so one `--home` replaces all of it."""
FINGERPRINT = "F6ECB3762474EDA9D21B7022871920D1991BC93C"
"""Ubuntu Archive Automatic Signing Key (2018). Source: chisel.yaml in the branches ubuntu-22.04, ubuntu-24.04 and
ubuntu-26.04 of github.com/canonical/chisel-releases."""
_POCKETS = ("{codename}", "{codename}-updates", "{codename}-security")


def ubuntu_sources(homes: Homes, cache: Cache) -> tuple[DebianSource, ...]:
    """The pockets of the archive, for an apt that trusts only the pinned key. Raises MirrorError."""
    url = f"{ARCHIVE}/project/ubuntu-archive-keyring.gpg"
    key = pinned_key(homes.document(url), FINGERPRINT, homes.url(url))
    key_file = cache.root.absolute() / "ubuntu-archive-key.gpg"
    with staged(key_file) as file:
        file.write(key)
    return tuple(DebianSource(homes.url(ARCHIVE), pocket, str(key_file), "main universe") for pocket in _POCKETS)
