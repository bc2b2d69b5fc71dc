"""The keeper's tags for the images that unfinished runs and kept versions name by digest."""

import io
import json
from types import SimpleNamespace

import pytest

from mlops_infra.addons.ml.programs.keeper import kept_images
from mlops_infra.pod.common.web import RequestError

SETTINGS = {"registry": {"host": "registry.ml.test:8443", "url": "http://registry.test"}}
ENDED = {"conditions": [{"type": "Complete", "status": "True"}]}


def image(digit, repository="team/train"):
    return f"registry.ml.test:8443/{repository}:1@sha256:{digit * 64}"


class Site:
    """The objects of the API by kind, and the registry's tags as pairs of repository and digit."""

    def __init__(self):
        self.objects = {"jobs": [], "cronjobs": [], "deployments": []}
        self.tags = set()

    def call(self, _, path):
        if "secrets" in path:
            return {"data": {"login": "YTpi"}}
        return {"items": self.items(path), "metadata": {"resourceVersion": "1"}}

    def items(self, path):
        if (found := self.objects[path.rpartition("/")[2]]) is None:
            raise RequestError(path, 503, "unavailable")
        return found

    def stream(self, *_):
        return io.BytesIO()

    def keep(self, repository, digits):
        self.tags.add((repository, digits[0]))

    def release(self, repository, digits):
        self.tags.discard((repository, digits[0]))

    def kept_images(self):
        return [(repository, digit * 64) for repository, digit in self.tags]


@pytest.fixture
def site(monkeypatch):
    site = Site()
    monkeypatch.setattr(kept_images, "Registry", lambda *_: site)
    return site


def test_tags_follow_what_is_needed_also_after_a_restart(site):
    previous = {"annotations": {"mlops/previous": json.dumps({"image": image("4", "shop")})}}
    site.objects["jobs"] = [{"spec": image("1")}, {"spec": image("2"), "status": ENDED}]
    site.objects["cronjobs"] = [{"spec": [image("5"), f"ghcr.io/a@sha256:{'6' * 64}", "registry.ml.test:8443/a:1"]}]
    site.objects["deployments"] = [{"metadata": previous, "spec": image("3", "shop")}]
    memory = {}
    kept_images.watch(site, SETTINGS, memory)
    assert site.tags == {("team/train", "1"), ("shop", "3"), ("shop", "4"), ("team/train", "5")}
    site.objects["jobs"][0]["status"] = ENDED
    kept_images.watch(site, SETTINGS, memory)
    assert ("team/train", "1") not in site.tags
    site.objects["deployments"] = []
    kept_images.watch(site, SETTINGS, {})
    assert site.tags == {("team/train", "5")}


@pytest.mark.parametrize("kind", ["jobs", "cronjobs", "deployments"])
def test_a_failed_read_releases_nothing(site, kind):
    site.tags.add(("shop", "1"))
    site.objects[kind] = None
    with pytest.raises(RequestError):
        kept_images.watch(site, SETTINGS, {})
    assert site.tags


def test_the_search_reads_all_pages_and_only_our_tags(monkeypatch):
    ours = f"mlops-kept-{'a' * 64}"
    pages = {
        "_catalog?n=2": {"repositories": ["a", "empty"]},
        "_catalog?n=2&last=empty": {"repositories": ["z"]},
        "a/tags/list?n=2": {"tags": ["1", "mlops-kept-mine"]},
        "a/tags/list?n=2&last=mlops-kept-mine": {"tags": []},
        "empty/tags/list?n=2": {"tags": None},
        "z/tags/list?n=2": {"tags": [ours]},
    }
    monkeypatch.setattr(kept_images, "_PAGE", 2)
    server = SimpleNamespace(request=lambda _, path, *__, **___: json.dumps(pages[path]).encode())
    monkeypatch.setattr(kept_images, "Server", lambda *_: server)
    assert list(kept_images.Registry("", "a:b").kept_images()) == [("z", "a" * 64)]
