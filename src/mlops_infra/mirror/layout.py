"""The directory structure of a mirror, and its description in mirror.json."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from mlops_infra.cache import cache_directory
from mlops_infra.common.files import write_atomically
from mlops_infra.mirror.apt_repository import FlatRepository, SigningKey
from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.oci import RegistryStore

__all__ = ["MirrorLayout", "default_directory"]


def default_directory() -> Path:
    """The mirror for all labs on this machine: `~/.cache/mlops-infra/lab/mirror`, or below XDG_CACHE_HOME."""
    return cache_directory() / "lab" / "mirror"


@dataclass(frozen=True, slots=True)
class MirrorLayout:
    """The paths in a mirror. `apt/<codename>/`, `apt/key.asc` and `files/<component>/<version>/<file>` are served over
    HTTP.

    `registry/` is the storage of the registry, `private/` has the signing key, `mirror.json` describes the contents and
    their source.
    """

    root: Path

    @property
    def registry(self) -> RegistryStore:
        return RegistryStore(self.root / "registry")

    @property
    def files(self) -> Path:
        return self.root / "files"

    @property
    def python(self) -> Path:
        return self.root / "python"

    @property
    def conda(self) -> Path:
        return self.root / "conda"

    @property
    def huggingface(self) -> Path:
        return self.root / "huggingface"

    def python_files(self) -> tuple[str, ...]:
        return tuple(sorted(path.name for path in self.python.glob("*/[!.]*")))

    def conda_files(self) -> tuple[str, ...]:
        return tuple(sorted(path.name for suffix in ("conda", "tar.bz2") for path in self.conda.rglob(f"*.{suffix}")))

    def models(self) -> tuple[str, ...]:
        """Old models such as `gpt2` also have a name without an organisation."""
        notes = (*self.huggingface.glob("*/model.json"), *self.huggingface.glob("*/*/model.json"))
        return tuple(sorted(str(note.parent.relative_to(self.huggingface)) for note in notes))

    @property
    def digests_file(self) -> Path:
        """A file with the digests of images from public registries: `{"registry/name:tag": "sha256:…"}`."""
        return self.files / "image-digests.json"

    def image_digests(self) -> dict[str, str]:
        """The contents of `digests_file`; empty if it does not exist."""
        try:
            return dict(json.loads(self.digests_file.read_text()))
        except FileNotFoundError:
            return {}

    def write_image_digests(self, digests: dict[str, str]) -> None:
        write_atomically(self.digests_file, (json.dumps(digests, indent=1, sort_keys=True) + "\n").encode())

    @property
    def key_file(self) -> Path:
        """The ASCII-armoured public key."""
        return self.root / "apt" / "key.asc"

    @property
    def signing_key(self) -> SigningKey:
        return SigningKey(self.root / "private" / "gnupg")

    @property
    def products(self) -> Cache:
        """The cache of build results. It is next to the mirror and shared by all mirrors in the same parent
        directory."""
        return Cache(self.root.parent / "products")

    def repository(self, codename: str) -> FlatRepository:
        return FlatRepository(self.root / "apt" / codename, codename)

    def publish(self, repository: FlatRepository) -> None:
        """Signs the repository with the key of the mirror (generated if missing), and stores the public key next to
        it."""
        key = self.signing_key
        key.ensure()
        repository.sign(key)
        self.key_file.write_bytes(key.armoured())

    def note(self) -> dict[str, Any]:
        """The contents of mirror.json; empty if there is no complete mirror."""
        try:
            noted = json.loads((self.root / "mirror.json").read_text())
        except OSError, ValueError:
            return {}
        return noted if isinstance(noted, dict) else {}

    def write_note(self, note: dict[str, Any]) -> None:
        write_atomically(self.root / "mirror.json", (json.dumps(note, indent=1, sort_keys=True) + "\n").encode())
