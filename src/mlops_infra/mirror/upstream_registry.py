"""Downloads images from public registries through the distribution API; their digests stay the same."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from mlops_infra.common.registry import ACCEPT, origin_of, token_of, token_url
from mlops_infra.mirror.homes import Homes, HttpAnswer, UnauthorizedError
from mlops_infra.mirror.oci import Reference, RegistryStore, blob_digest, split_reference
from mlops_infra.mirror.progress import MirrorError

__all__ = ["RegistryClient"]


@dataclass(slots=True)
class RegistryClient:
    """Pulls linux/amd64 images. Registries that need a token get an anonymous one for each repository."""

    homes: Homes
    downloads: Path
    _tokens: dict[str, str] = field(default_factory=dict)

    def mirror(self, reference: str, store: RegistryStore, digest: str = "") -> str:
        """Downloads an image to the store, with the tag as last step. Returns the digest of the tag in the public
        registry. With a `digest` that image gets the tag.

        An index is stored unchanged, so that pulls by its digest work, but only with its image for linux/amd64.
        """
        where = split_reference(reference)
        top = self._manifest(where, digest or where.tag)
        document = json.loads(top)
        if "manifests" in document:
            chosen = _amd64(document, reference)
            image = self._manifest(where, chosen)
            if blob_digest(image) != chosen:
                raise MirrorError(f"the manifest of {reference} does not have the digest in its index")
            document = json.loads(image)
            self._layers(where, document, store)
            store.put_revision(where.repository, image)
        else:
            self._layers(where, document, store)
        return store.put_manifest(where, top)

    def _layers(self, where: Reference, manifest: dict[str, Any], store: RegistryStore) -> None:
        for blob in (*manifest["layers"], manifest["config"]):
            digest = str(blob["digest"])
            value = digest.removeprefix("sha256:")
            target = self.downloads / value / "blob"
            url = f"{origin_of(where.registry)}/v2/{where.name}/blobs/{digest}"
            try:
                self.homes.download(url, value, target, self._authorization(where))
            except UnauthorizedError as error:
                # A token lasts a few minutes, and an earlier layer may have taken longer.
                self._tokens[where.repository] = self._token(where, error.challenge)
                self.homes.download(url, value, target, self._authorization(where))
            store.put_blob(where.repository, digest, target)

    def _manifest(self, where: Reference, tag: str) -> bytes:
        answer = self._get(where, f"manifests/{tag}")
        if answer.status != 200:
            raise MirrorError(
                f"{where.registry} has no {where.name}:{where.tag}", details=f"it answered {answer.status}"
            )
        promised = answer.headers.get("docker-content-digest", "")
        if promised and promised != blob_digest(answer.body):
            raise MirrorError(
                f"the manifest of {where.name}:{where.tag} does not have the digest that {where.registry} reports"
            )
        return answer.body

    def _get(self, where: Reference, path: str) -> HttpAnswer:
        url = f"{origin_of(where.registry)}/v2/{where.name}/{path}"
        accept = {"Accept": ACCEPT}
        answer = self.homes.get(url, {**accept, **self._authorization(where)})
        if answer.status == 401:
            self._tokens[where.repository] = self._token(where, answer.headers.get("www-authenticate", ""))
            answer = self.homes.get(url, {**accept, **self._authorization(where)})
        return answer

    def _authorization(self, where: Reference) -> dict[str, str]:
        token = self._tokens.get(where.repository)
        return {"Authorization": f"Bearer {token}"} if token else {}

    def _token(self, where: Reference, challenge: str) -> str:
        if not (service := token_url(challenge, where.name)):
            raise MirrorError(f"{where.registry} requires credentials", details=challenge)
        return token_of(self.homes.document(service))


def _amd64(index: dict[str, Any], reference: str) -> str:
    for entry in index["manifests"]:
        platform = entry.get("platform", {})
        if platform.get("os") == "linux" and platform.get("architecture") == "amd64":
            return str(entry["digest"])
    raise MirrorError(f"{reference} has no image for linux/amd64")
