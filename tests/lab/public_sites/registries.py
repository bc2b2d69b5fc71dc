"""The public registries: their token services, their redirects, and the hosts of their blobs."""

import json
import re
import secrets
import threading
import time
from dataclasses import dataclass
from urllib.parse import urlsplit

from public_sites.answer import Answer, as_json, file_below, redirect


@dataclass(frozen=True)
class Registry:
    """`name` is the one in references. `blobs` is the URL of a blob, and `realm` that of the token service."""

    name: str
    blobs: str
    realm: str = ""
    service: str = ""


_DOCKER_BLOBS = "https://production.cloudflare.docker.com/registry-v2/docker/registry/v2/blobs/sha256"
_KUBERNETES_BACKEND = "us-west2-docker.pkg.dev"
_KUBERNETES_IMAGES = "/v2/k8s-artifacts-prod/images/"
_REGISTRIES = {
    "registry.k8s.io": Registry("registry.k8s.io", "https://cdn.registry.k8s.io/containers/images/sha256:{hex}"),
    "registry-1.docker.io": Registry(
        "docker.io", _DOCKER_BLOBS + "/{hex:.2}/{hex}/data", "https://auth.docker.io/token", "registry.docker.io"
    ),
    "ghcr.io": Registry(
        "ghcr.io",
        "https://pkg-containers.githubusercontent.com/ghcr1/blobs/sha256:{hex}",
        "https://ghcr.io/token",
        "ghcr.io",
    ),
    "quay.io": Registry(
        "quay.io",
        "https://cdn01.quay.io/quayio-production-s3/sha256/{hex:.2}/{hex}",
        "https://quay.io/v2/auth",
        "quay.io",
    ),
    "nvcr.io": Registry(
        "nvcr.io",
        "https://layers.nvcr.io/registry/docker/registry/v2/blobs/sha256/{hex:.2}/{hex}/data",
        "https://nvcr.io/proxy_auth",
    ),
}
_BY_REALM = {registry.realm: registry for registry in _REGISTRIES.values() if registry.realm}
_BLOB_HOSTS = tuple(urlsplit(registry.blobs).hostname for registry in _REGISTRIES.values())
HOSTS = (*_REGISTRIES, *_BLOB_HOSTS, _KUBERNETES_BACKEND, "auth.docker.io")


@dataclass
class _Token:
    registry: Registry
    scopes: list[str]
    expires: float
    uses: int = 0


class Registries:
    """Serves what `write_images` has written. A token ends after some seconds, or else after `token_uses` requests."""

    def __init__(self, folder, token_seconds, token_uses):
        self._folder = folder
        self._token_seconds = token_seconds
        self._token_uses = token_uses
        self._tokens = {}
        self._has_throttled = False
        self._lock = threading.Lock()

    def answer(self, method, host, path, query, headers):
        if registry := _BY_REALM.get(f"https://{host}{path}"):
            return self._new_token(registry, query)
        if host in _BLOB_HOSTS:
            return self._blob(host, path, headers)
        if host == _KUBERNETES_BACKEND:
            return self._content(_REGISTRIES["registry.k8s.io"], path.replace(_KUBERNETES_IMAGES, "/v2/"), headers)
        registry = _REGISTRIES.get(host)
        if registry is None or not path.startswith("/v2/"):
            return Answer(404)
        with self._lock:
            refusal = self._refusal(registry, path, headers) or self._throttle(registry, method, path)
        if refusal:
            return refusal
        if path == "/v2/":
            return as_json(200, {})
        if host == "registry.k8s.io" and "/blobs/" not in path:
            return redirect(307, f"https://{_KUBERNETES_BACKEND}{path.replace('/v2/', _KUBERNETES_IMAGES, 1)}")
        return self._content(registry, path, headers)

    def _new_token(self, registry, query):
        if registry.service and query.get("service") != [registry.service]:
            return _error(400, "UNSUPPORTED")
        token = secrets.token_urlsafe()
        scopes = " ".join(query.get("scope", ())).split()
        self._tokens[token] = _Token(registry, scopes, time.monotonic() + self._token_seconds)
        # Like ghcr.io and quay.io, most do not say when the token ends.
        if registry.name == "docker.io":
            return as_json(200, {"token": token, "access_token": token, "expires_in": self._token_seconds})
        return as_json(200, {"token": token})

    def _refusal(self, registry, path, headers):
        """Returns the challenge, unless the request has a valid token for this repository."""
        if not registry.realm:
            return None
        fields = {"realm": registry.realm, "service": registry.service}
        if name := _split(path)[0]:
            fields["scope"] = f"repository:{name}:pull"
        token = self._tokens.get(headers.get("Authorization", "").removeprefix("Bearer "))
        if token and token.registry == registry:
            token.uses += 1
            is_used_up = self._token_uses is not None and token.uses > self._token_uses
            if is_used_up or time.monotonic() > token.expires:
                fields["error"] = "invalid_token"
            elif name and fields["scope"] not in token.scopes:
                fields["error"] = "insufficient_scope"
            else:
                return None
        challenge = ",".join(f'{key}="{value}"' for key, value in fields.items() if value)
        return _error(401, "UNAUTHORIZED", {"WWW-Authenticate": f"Bearer {challenge}"})

    def _throttle(self, registry, method, path):
        """Refuses the first pull from Docker Hub, which counts only the GET of a manifest."""
        if self._has_throttled or registry.name != "docker.io" or method != "GET" or "/manifests/" not in path:
            return None
        self._has_throttled = True
        return _error(429, "TOOMANYREQUESTS", {"Retry-After": "1"})

    def _content(self, registry, path, headers):
        name, kind, item = _split(path)
        tags = self._folder / "tags" / registry.name / name
        if not name or ".." in tags.parts or not tags.is_dir():
            return _error(404, "NAME_UNKNOWN")
        if kind == "tags":
            return as_json(200, {"name": name, "tags": sorted(tag.name for tag in tags.iterdir() if tag.is_file())})
        digest = (tags / item).read_text() if (tags / item).is_file() else item
        blob = self._folder / "blobs" / digest
        if not blob.is_file():
            return _error(404, "BLOB_UNKNOWN" if kind == "blobs" else "MANIFEST_UNKNOWN")
        if kind == "blobs":
            return redirect(307, registry.blobs.format(hex=digest.removeprefix("sha256:")) + "?signature=stand-in")
        media_type = json.loads(blob.read_bytes())["mediaType"]
        if media_type not in ",".join(headers.get_all("Accept", ())):
            return _error(404, "MANIFEST_UNKNOWN")
        return Answer(200, blob, {"Content-Type": media_type, "Docker-Content-Digest": digest})

    def _blob(self, host, path, headers):
        # Go's clients pass a token on to a subdomain of the registry, so such a host has to accept it.
        if "Authorization" in headers and host.partition(".")[2] not in _REGISTRIES:
            # Amazon S3 answers so to a signed URL with a second kind of authentication.
            return Answer(400, b"Only one auth mechanism allowed")
        return file_below(self._folder / "blobs", f"sha256:{''.join(re.findall('[0-9a-f]{64}', path))}")


def _split(path):
    """Returns the repository, the kind and the item of a path in a registry's API, or three empty texts."""
    found = re.fullmatch(r"/v2/(.+)/(manifests|blobs|tags)/([^/]+)", path)
    return found.groups() if found else ("", "", "")


def _error(status, code, headers=None):
    return as_json(status, {"errors": [{"code": code, "message": code.lower().replace("_", " ")}]}, headers)
