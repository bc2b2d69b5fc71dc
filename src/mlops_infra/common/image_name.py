"""The parts of an image's name."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True)
class ImageName:
    """An image as containerd reads its name: `busybox:1` is `docker.io/library/busybox:1`."""

    registry: str
    repository: str
    tag: str
    digest: str = ""

    @classmethod
    def of(cls, text: str) -> ImageName:
        named, _, digest = text.partition("@")
        first, slash, rest = named.partition("/")
        if not slash or not ("." in first or ":" in first or first == "localhost"):
            first, rest = "docker.io", named
        repository, _, tag = rest.partition(":")
        library = "library/" if first == "docker.io" and "/" not in repository else ""
        return cls(first, library + repository, tag or ("" if digest else "latest"), digest)

    @property
    def pulled(self) -> str:
        """The name under which a node stores it: a digest takes the place of the tag."""
        return str(replace(self, tag="") if self.digest else self)

    def __str__(self) -> str:
        return f"{self.registry}/{self.repository}{self.tag and ':' + self.tag}{self.digest and '@' + self.digest}"


def is_pinned(image: str) -> bool:
    """Whether this name always stands for the same content: it has a digest, or is the id of an image on a node."""
    return "@" in image or bool(re.fullmatch(r"sha256:[0-9a-f]{64}", image))


def pull_policy(image: str) -> str:
    """Returns the policy with which no node runs an outdated copy of this image."""
    return "IfNotPresent" if is_pinned(image) else "Always"
