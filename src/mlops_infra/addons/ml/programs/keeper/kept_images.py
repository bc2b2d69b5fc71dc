"""Gives a tag to each image of the platform's registry that a Job, a CronJob or a Deployment names by its digest.

`garbage-collect --delete-untagged` would delete such an image once its own tag has been pushed again. The Deployment
of an endpoint also names the version to which it can be rolled back.
"""

import hashlib
import json
import re
import time
from collections.abc import Iterator
from urllib.parse import urlencode

from mlops_infra.addons.ml.programs.keeper.logins import basic, text_of
from mlops_infra.addons.ml.programs.keeper.objects import path_of
from mlops_infra.common.json_types import Json
from mlops_infra.common.registry import ACCEPT
from mlops_infra.pod.common import api as kubernetes
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.web import Server, ignoring
from mlops_infra.pod.contract.jobs import has_job_ended

KEPT = "mlops-kept-"
"""Such a tag goes on with the digits of the digest."""
_PAUSE = 60
_SEARCH_EVERY = 3600
_PAGE = 100
Image = tuple[str, str]
"""A repository, and the digits of a digest."""


class Registry:
    """The platform's registry. All methods raise RequestError."""

    def __init__(self, url: str, login: str) -> None:
        self._server = Server(f"{url}/v2/", basic(login)["Authorization"])

    def keep(self, repository: str, digits: str) -> None:
        """Does nothing for an image that the registry does not have."""
        tagged = f"{repository}/manifests/{KEPT}{digits}"
        if self._get(tagged) is None and (content := self._get(f"{repository}/manifests/sha256:{digits}")):
            manifest = json.loads(content)
            # OCI's documents need not name their type.
            usual = "index" if "manifests" in manifest else "manifest"
            kind = manifest.get("mediaType") or f"application/vnd.oci.image.{usual}.v1+json"
            self._server.send("PUT", tagged, content, kind)

    def release(self, repository: str, digits: str) -> None:
        """Deletes only the tag."""
        tagged = f"{repository}/manifests/{KEPT}{digits}"
        if self._get(tagged) is not None:
            self._server.send("DELETE", tagged)

    def delete(self, repository: str) -> None:
        """Deletes all images of a repository that have a tag."""
        for tag in list(self._names(f"{repository}/tags/list", "tags")):
            # The other tags of an image go with it.
            if content := self._get(f"{repository}/manifests/{tag}"):
                self._server.send("DELETE", f"{repository}/manifests/sha256:{hashlib.sha256(content).hexdigest()}")

    def repositories(self) -> Iterator[str]:
        return self._names("_catalog", "repositories")

    def kept_images(self) -> Iterator[Image]:
        for repository in self.repositories():
            for tag in self._names(f"{repository}/tags/list", "tags"):
                if found := re.fullmatch(f"{KEPT}([0-9a-f]{{64}})", tag):
                    yield repository, found[1]

    def _names(self, path: str, key: str) -> Iterator[str]:
        query: Json = {"n": _PAGE}
        while names := json.loads(self._get(f"{path}?{urlencode(query)}") or "{}").get(key):
            yield from names
            if len(names) < _PAGE:
                return
            query["last"] = names[-1]

    def _get(self, path: str) -> bytes | None:
        with ignoring(404):
            return self._server.request("GET", path, None, {"Accept": ACCEPT}, timeout=60)
        return None


def _registry(api: Api, settings: Json) -> Registry:
    login = text_of(api.call("GET", path_of("secrets/registry-keeper")), "login")
    return Registry(settings["registry"]["url"], login)


def delete_of_team(api: Api, settings: Json, team: str) -> None:
    """Deletes the images of a former team, except those that other teams may run."""
    rules = settings["registry"]
    if team in settings["teams"] or team not in rules["owners"]:
        return  # The images of a team that is not among the owners are common ones.
    registry = _registry(api, settings)
    for repository in list(registry.repositories()):
        is_shared = any(re.fullmatch(pattern, repository) for pattern in rules["shared"])
        if repository.partition("/")[0] == team and not is_shared:
            registry.delete(repository)


def watch(api: Api, settings: Json, memory: Json) -> None:
    """Brings the tags up to date, and then waits for a new Job: its tag may be pushed again at any moment."""
    jobs = api.call("GET", kubernetes.path_of("", "jobs"))
    # In this order, because the Job of a release or of a schedule hands its image on to one of the others.
    users = [job for job in jobs["items"] if not has_job_ended(job)]
    for kind in ("cronjobs", "deployments"):
        users += api.items(kubernetes.path_of("", kind))
    host = settings["registry"]["host"]
    update_tags(_registry(api, settings), images_in(json.dumps(users), host), memory)
    query = urlencode({"watch": 1, "resourceVersion": jobs["metadata"]["resourceVersion"], "timeoutSeconds": _PAUSE})
    with api.stream(f"{kubernetes.path_of('', 'jobs')}?{query}", _PAUSE + 5) as events:
        for event in events:
            if images_in(event.decode(), host) - memory["kept"]:
                return


def images_in(text: str, host: str) -> set[Image]:
    """Returns the images that a text names by digest. Annotations have some of them, within JSON."""
    part = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
    return set(re.findall(rf"{re.escape(host)}/({part}(?:/{part})*)(?::[\w.-]+)?@sha256:([0-9a-f]{{64}})", text))


def update_tags(registry: Registry, needed: set[Image], memory: Json) -> None:
    """`memory` has the images that may have a tag, so that the registry is seldom searched for them."""
    kept = memory.setdefault("kept", set())
    kept |= needed
    for image in sorted(needed):
        with ignoring(400):  # One odd name or damaged image must not cost the others their tags.
            registry.keep(*image)
    if time.monotonic() >= memory.get("next search", 0):
        kept.update(registry.kept_images())
        memory["next search"] = time.monotonic() + _SEARCH_EVERY
    for image in sorted(kept - needed):
        registry.release(*image)
        kept.remove(image)
