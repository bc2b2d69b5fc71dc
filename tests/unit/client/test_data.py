"""`--data` with a stand-in for the bucket. tests/lab/test_ml_teams.py uses Garage."""

from threading import Event

import pytest

from mlops_infra.client.base.run_options import data_sets
from mlops_infra.errors import UsageError
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.s3 import Entry
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.node_cache import data
from mlops_infra.pod.node_cache.source import Source


class StandInBucket(dict):
    url, after_listing = "http://s3/sets", dict

    def entries(self, prefix, page):
        yield from [Entry(key, text, len(text)) for key, text in sorted(self.items()) if key.startswith(prefix)]
        self.update(self.after_listing())

    def read(self, entry, into):
        if self[entry.key] != entry.etag:
            raise RequestError(self.url, 412, "changed")
        self.fetched.add(entry.key)
        into.write(self[entry.key].encode())


@pytest.fixture
def provide(tmp_path, monkeypatch):
    monkeypatch.setattr(data.Disk, "room", 2**30)

    def run(bucket, view, url="s3://sets/x", limit=2**30):
        source = Source(url, {}, 0)
        source.bucket, bucket.fetched = bucket, set()
        data.DataSets(limit, print, Event(), tmp_path).provide(source, tmp_path / view)
        return files(tmp_path / view)

    return run


def files(folder):
    return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}


def test_only_changes_are_fetched_and_an_earlier_run_keeps_its_files(provide, tmp_path):
    bucket = StandInBucket({"x/": "", "x/a/same": "1", "x/edited": "2", "x/gone": "3", "x/empty/": "", "xy": "no"})
    first = provide(bucket, "first")
    assert first == {"a/same": "1", "edited": "2", "gone": "3"} and (tmp_path / "first/empty").is_dir()
    bucket |= {"x/edited": "4", "x/gone/new": bucket.pop("x/gone")}
    assert provide(bucket, "second") == {"a/same": "1", "edited": "4", "gone/new": "3"}
    assert bucket.fetched == {"x/edited", "x/gone/new"} and files(tmp_path / "first") == first


def test_a_file_that_a_power_cut_has_emptied_is_fetched_again(provide, tmp_path):
    provide(bucket := StandInBucket({"x/a": "whole"}), "first")
    (tmp_path / "first/a").chmod(0o600)
    (tmp_path / "first/a").write_text("")
    assert provide(bucket, "second") == {"a": "whole"}


def test_an_object_that_changes_meanwhile_is_listed_again(provide):
    bucket = StandInBucket({"x/a": "old"})
    bucket.after_listing = lambda: {"x/a": "new"}
    assert provide(bucket, "view") == {"a": "new"}


def test_a_broken_listing_deletes_nothing(provide):
    def fail():
        raise RequestError("s3", 503, "no quorum")

    provide(bucket := StandInBucket({"x/a": "1"}), "first")
    (broken := StandInBucket()).after_listing = fail
    with pytest.raises(RequestError):
        provide(broken, "second")
    assert provide(bucket, "third") and not bucket.fetched


def test_one_object_and_a_whole_bucket(provide):
    bucket = StandInBucket({"x/a.csv": "1", "x/a.csv.old": "2"})
    assert provide(bucket, "one", "s3://sets/x/a.csv") == {"a.csv": "1"}
    assert provide(bucket, "all", "s3://sets") == bucket


@pytest.mark.parametrize(
    ("keys", "said"),
    [
        *(([key], "cannot be a file") for key in ("x/../a", "x//a", "x/./a", "x/" + "ü" * 130, "x/a/")),
        (["x/a", "x/a/b/c"], "both an object and a folder"),
        (["xy"], "has no objects"),
        (["x/a", "x/b"], "a node caches at most"),
    ],
)
def test_what_cannot_be_a_folder(provide, keys, said):
    with pytest.raises(RunError, match=said):
        provide(StandInBucket(dict.fromkeys(keys, "1")), "view", limit=1)


def test_the_option():
    assert data_sets(["s3://a/12:30/:/data/a/", "s3://b:/data/b"]) == {"/data/a": "s3://a/12:30", "/data/b": "s3://b"}


@pytest.mark.parametrize(
    "text",
    ["s3://a/x", "s3://a/x:data", "./x:/data", "s3://a:/", "s3://a:/opt", "s3://a:/d/../usr", "s3://a:/d s3://b:/d/b"],
)
def test_a_wrong_option(text):
    with pytest.raises(UsageError):
        data_sets(text.split())
