"""Publishes a mirror's images as the public registries have them: each tag names an index of several platforms."""

import gzip
import hashlib
import io
import json
import tarfile
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.mirror.oci import CONFIG_TYPE, MANIFEST_TYPE, split_reference
from public_sites.archives import link

INDEX_TYPE = "application/vnd.oci.image.index.v1+json"
_BUNDLE = "etc/ssl/certs/ca-certificates.crt"
_DOWNLOADING = ("ghcr.io/astral-sh/uv", "docker.io/library/python")
"""The images whose programs connect to the public sites."""


def write_images(folder, store, substitutes, ca_file):
    """Writes `blobs/DIGEST` and `tags/REGISTRY/NAME/TAG`. Returns the digest of each image by its reference.

    `substitutes` names the stored image for each reference that the store lacks.
    """
    publisher = _Publisher(folder / "blobs", store.root / "docker/registry/v2")
    digests = {}
    for reference, stored in (substitutes | {one: one for one in store.references()}).items():
        where = split_reference(reference)
        manifest = publisher.copy_manifest(split_reference(stored))
        if where.repository in _DOWNLOADING:
            manifest = publisher.with_ca(manifest, ca_file.read_bytes())
        digests[reference] = publisher.put_index(manifest)
        tag = folder / "tags" / where.repository / where.tag
        tag.parent.mkdir(parents=True, exist_ok=True)
        tag.write_text(digests[reference])
    return digests


def _digest(content):
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


@dataclass(frozen=True)
class _Publisher:
    blobs: Path
    store: Path

    def copy_manifest(self, where):
        """Links the blobs of a stored image, and returns its manifest for amd64."""
        tag = self.store / "repositories" / where.repository / "_manifests/tags" / where.tag / "current/link"
        manifest = json.loads(self._stored(tag.read_text()).read_bytes())
        if "manifests" in manifest:
            # A mirror that was downloaded keeps the index, but only this one image of it.
            digest = next(one["digest"] for one in manifest["manifests"] if self._stored(one["digest"]).exists())
            manifest = json.loads(self._stored(digest).read_bytes())
        for blob in (manifest["config"], *manifest["layers"]):
            link(self.blobs / blob["digest"], self._stored(blob["digest"]))
        return manifest

    def with_ca(self, manifest, certificate):
        """Returns an image for which the stand-in's CA is a public one. uv and pip bring their own lists."""
        layer = io.BytesIO()
        with tarfile.open(fileobj=layer, mode="w") as tar:
            entry = tarfile.TarInfo(_BUNDLE)
            entry.size = len(certificate)
            tar.addfile(entry, io.BytesIO(certificate))
        config = json.loads((self.blobs / manifest["config"]["digest"]).read_bytes())
        config["config"]["Env"] += [f"SSL_CERT_FILE=/{_BUNDLE}", f"REQUESTS_CA_BUNDLE=/{_BUNDLE}"]
        config["rootfs"]["diff_ids"].append(_digest(layer.getvalue()))
        config["history"].append({"comment": "the CA of the stand-in for the public sites"})
        added = self._put(gzip.compress(layer.getvalue(), mtime=0), "application/vnd.oci.image.layer.v1.tar+gzip")
        return manifest | {"config": self._put_json(config, CONFIG_TYPE), "layers": [*manifest["layers"], added]}

    def put_index(self, manifest):
        """Returns the digest of an index. A client that takes its first or its last entry gets an empty image."""
        own = self._put_json(manifest, manifest.get("mediaType", MANIFEST_TYPE))
        own["platform"] = {"os": "linux", "architecture": "amd64"}
        entries = [self._put_empty("linux", "arm64"), own, self._put_empty("unknown", "unknown")]
        return self._put_json({"schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": entries}, INDEX_TYPE)["digest"]

    def _put_empty(self, system, architecture):
        platform = {"os": system, "architecture": architecture}
        config = self._put_json(platform | {"rootfs": {"type": "layers", "diff_ids": []}}, CONFIG_TYPE)
        manifest = {"schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": config, "layers": []}
        return self._put_json(manifest, MANIFEST_TYPE) | {"platform": platform}

    def _put_json(self, document, media_type):
        return self._put(json.dumps(document).encode(), media_type)

    def _put(self, content, media_type):
        path = self.blobs / _digest(content)
        if not path.exists():
            path.write_bytes(content)
        return {"mediaType": media_type, "digest": path.name, "size": len(content)}

    def _stored(self, digest):
        value = digest.removeprefix("sha256:")
        return self.store / "blobs/sha256" / value[:2] / value / "data"
