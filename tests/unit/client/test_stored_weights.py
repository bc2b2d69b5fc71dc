"""The copies of weights: their room, their deletion, their use from a node's cache, and the hub's limits."""

import re
import threading
import time
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace

import pytest
from stand_in_platform import SETTINGS

from mlops_infra.client.serving import weights_usage
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.s3 import Entry
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.recipe import Weights
from mlops_infra.pod.jobs import stored_weights
from mlops_infra.pod.node_cache import data, source, weights
from mlops_infra.pod.node_cache.weight_copies import is_copy

ROOMY = {"in_quota": None, "in_store": None, "quota": None, "bucket": None}


class StandInBucket(dict):
    url = "http://s3/datasets"
    failure = None

    def entries(self, prefix, page):
        if self.failure:
            raise self.failure
        return iter([Entry(key, body.hex(), len(body)) for key, body in self.items() if key.startswith(prefix)])

    def read(self, entry, into):
        into.write(self[entry.key])

    def write(self, key, parts):
        self[key] = b"".join(parts)

    def touch(self, key):
        self[key] = b""

    def delete(self, key):
        self.pop(key, None)


@pytest.fixture
def bucket(monkeypatch):
    made = StandInBucket()
    for module in (stored_weights, weights, weights_usage, source):
        monkeypatch.setattr(module, "Bucket", lambda *_, **__: made)
    for name in ("MLOPS_OWN_S3", "AWS_ENDPOINT_URL"):
        monkeypatch.setenv(name, "http://s3")
    return made


def model(name):
    url = f"s3://datasets/mlops-models/{name}/{'c' * 40}/weights"
    return Weights(name=name, commit="c" * 40, url=url, sizes={"model": 10}, digests={})


def store_copy(bucket, name):
    bucket.write(f"{model(name).url.removeprefix('s3://datasets/')}/model", [b"0123456789"])


class Site:
    """Endpoints whose objects have only the addresses of their weights."""

    def __init__(self, bucket, kubernetes):
        self.bucket = bucket
        self.kubernetes = kubernetes
        self.said = []
        self.job = SimpleNamespace(api=kubernetes, pod_name="own", every=lambda _: range(1000))

    def add(self, what, urls, namespace="apps"):
        labels = dict.fromkeys(("mlops/id", "mlops/endpoint", "mlops/schedule"), what.partition("/")[2])
        self.kubernetes[what] = {"metadata": {"namespace": namespace, "labels": labels}, "status": {}, "urls": urls}

    def release(self, name, endpoint="chat", *, is_rejected=False, **room):
        self.add("jobs/own", [model(name).url])
        stored = stored_weights.StoredWeights.of_release(model(name), endpoint, self.job, self.said.append)
        stored.prepare_copy(SimpleNamespace(server=SimpleNamespace(call=lambda *_: ROOMY | room)))
        store_copy(self.bucket, name)
        stored.keep_copy()
        if is_rejected:
            stored.drop_unserved(endpoint)
        else:
            earlier = self.kubernetes.get(f"deployments/{endpoint}", {}).get("urls", [])
            self.add(f"deployments/{endpoint}", [model(name).url, *earlier[:1]])
            stored.delete_displaced(endpoint)
        del self.kubernetes["jobs/own"]
        return {entry.key.split("/")[1] for entry in self.bucket.entries("mlops-models/", 1000) if entry.size}


@pytest.fixture
def site(bucket, platform, monkeypatch):
    def api(namespace, **_):
        assert namespace == "", "other namespaces share this bucket"
        return platform.kubernetes

    monkeypatch.setattr(stored_weights, "Api", api)
    monkeypatch.setattr(stored_weights, "site_settings", lambda: SETTINGS)
    monkeypatch.setattr(platform.kubernetes, "_control", lambda _: None)
    return Site(bucket, platform.kubernetes)


def test_a_copy_goes_with_the_last_kept_version(site):
    assert [site.release(name) for name in "abcc"] == [{"a"}, {"a", "b"}, {"b", "c"}, {"c"}]


def test_older_copies_and_those_of_stopped_endpoints_are_only_listed(site, client, monkeypatch):
    store_copy(site.bucket, "old")
    site.release("stopped", "other")
    for name in ("old", "stopped", "a", "b"):
        site.release(name)
    del site.kubernetes["deployments/other"]
    site.release("stopped", is_rejected=True)
    assert site.release("b") == {"old", "stopped", "b"}
    monkeypatch.setitem(client.session.login.variables, "AWS_ENDPOINT_URL", "http://s3")
    listed = {copy.url: copy.used_by for copy in weights_usage.list_copies(client.session)}
    assert listed == {model("old").url: [], model("stopped").url: [], model("b").url: ["endpoint apps/chat"]}


@pytest.mark.parametrize("kind", ["jobs", "cronjobs", "pods"])
def test_a_copy_stays_while_another_namespace_uses_it(site, kind):
    site.add(f"{kind}/theirs", [model("a").url], "other")
    assert [site.release(name) for name in "abc"][-1] == {"a", "b", "c"}
    del site.kubernetes[f"{kind}/theirs"]
    assert site.release("c") == {"c"}


def test_nothing_is_deleted_after_a_failed_read_and_the_next_release_makes_up_for_it(site):
    def refuse(method, what):
        if what == "deployments":
            raise RequestError("", 403, "forbidden")

    site.kubernetes.before = refuse
    assert [site.release(name) for name in "abc"][-1] == {"a", "b", "c"} and "not deleted" in site.said[-1]
    site.kubernetes.before = lambda *_: None
    assert site.release("c") == {"c"}


def test_the_copy_of_a_rejected_version_stays_for_a_second_attempt(site):
    site.release("a", is_rejected=True)
    assert site.release("a", is_rejected=True, in_store=0) == {"a"}
    assert site.release("b") == {"b"}


def test_a_release_waits_for_a_deletion_but_not_for_ever(site):
    site.bucket.touch("mlops-models/.notes/deleting/dead")
    site.release("a")
    site.release("a")
    assert site.said == ["waiting while another release deletes unused weights"]


def test_all_limits_are_named_before_anything_is_stored(site):
    with pytest.raises(RunError, match="needs 10 B, but the team has 3 B left and the object store has 9 B left"):
        site.release("a", quota=8, bucket=5, in_store=9)
    assert not list(site.bucket.entries("", 1000))


@pytest.mark.parametrize("end", ["", "/weights", "/consolidated", "/q4-a.gguf", "/a.gguf-mmproj"])
def test_the_address_of_a_copy(end):
    assert is_copy(f"s3://b/mlops-models/org/name/{'c' * 40}{end}") and not is_copy("s3://b/mlops-models/org/name")


@pytest.fixture
def provide(tmp_path, roomy_node):
    def run(url, *, is_for_replica=True):
        data.DataSets(2**30, print, threading.Event(), tmp_path, is_for_replica).provide_all([url], tmp_path / "view")
        return {path.name: path.read_text() for path in (tmp_path / "view/0").iterdir()}

    return run


def test_complete_weights_need_no_listing(bucket, provide, tmp_path):
    store_copy(bucket, "a")
    provide(model("a").url)
    bucket.failure = LookupError("it was listed")
    assert provide(model("a").url) == {"model": "0123456789"}
    (tmp_path / "view/0/model").chmod(0o600)
    (tmp_path / "view/0/model").write_text("")
    with pytest.raises(LookupError):
        provide(model("a").url)


def test_only_a_replica_takes_cached_data_and_only_while_the_store_is_away(bucket, provide):
    digests = set()
    for text in ("1", "2", "2"):
        bucket["x/a"] = text.encode()
        assert provide("s3://datasets/x") == {"a": text}
        digests.add(source.digest_of_data("s3://datasets/x", {}))
    assert len(digests) == 2
    bucket.failure = RequestError("", 503, "no quorum")
    assert provide("s3://datasets/x") == {"a": "2"}
    with pytest.raises(RequestError):
        provide("s3://datasets/x", is_for_replica=False)
    bucket.failure = RequestError("", 403, "forbidden")
    with pytest.raises(RunError):
        provide("s3://datasets/x")


def test_a_download_obeys_the_rate_limit_and_asks_for_bounded_ranges(bucket, monkeypatch):
    ranges = []

    class Hub(BaseHTTPRequestHandler):
        def do_GET(self):
            first, last = map(int, re.findall(r"\d+", self.headers["Range"]))
            ranges.append((first, last))
            self.send_response(429 if len(ranges) == 2 else 206)
            self.send_header("RateLimit", '"resolvers";r=0;t=250')
            self.end_headers()
            self.wfile.write(b"0123456789"[first : last + 1])

    monkeypatch.setattr(weights, "_PART", 3)
    monkeypatch.setattr(weights, "_PARTS_IN_A_RANGE", 2)
    waits = []
    with HTTPServer(("127.0.0.1", 0), Hub) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        monkeypatch.setenv("HF_ENDPOINT", f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        weights.copy_weights(model("a"), print, SimpleNamespace(is_set=bool, wait=waits.append))
        server.shutdown()
    assert (ranges, waits, [*bucket.values()]) == ([(0, 5), (6, 9), (6, 9)], [251], [b"0123456789"])


def test_a_served_copy_stays_if_the_end_of_its_release_fails(site, monkeypatch):
    monkeypatch.setattr(stored_weights.StoredWeights, "delete_displaced", lambda *_: None)
    site.release("a")
    del site.kubernetes["deployments/chat"]
    assert site.release("b") == {"a", "b"}


@pytest.mark.parametrize(("age", "used", "stays"), [(-60, "other", False), (-60, "old", True), (1, "other", True)])
def test_a_copy_goes_only_if_a_later_report_shows_that_no_team_uses_it(bucket, platform, monkeypatch, age, used, stays):
    monkeypatch.setattr(stored_weights, "site_settings", lambda: replace(SETTINGS, bucket="datasets", namespaces=["a"]))
    monkeypatch.setattr(stored_weights, "Api", lambda *_, **__: platform.kubernetes)
    store_copy(bucket, "old")
    for kind in ("made", "dropped"):
        bucket.touch(f"mlops-models/.notes/{kind}/{model('old').url.partition('mlops-models/')[2]}")
    report = {"time": str(time.time() - age), "addresses": model(used).url}
    platform.kubernetes["configmaps/weights-of-teams"] = {"metadata": {}, "data": report}
    job = Site(bucket, platform.kubernetes).job
    assert bool(stored_weights.StoredWeights(None, "", job, print)._delete_dropped()) is not stays
