"""Which releases an upgrade passes."""

import pytest

from mlops_infra.errors import UsageError
from mlops_infra.model.releases.data import releases
from mlops_infra.model.releases.upgrade_path import upgrade_path

LAST = {name: minor.last for name, minor in releases().kubernetes.items()}


@pytest.mark.parametrize(
    ("current", "wanted", "path"),
    [
        ("1.31.4", "", (LAST["1.32"],)),
        ("1.31.4", "1.33", (LAST["1.32"], LAST["1.33"])),
        ("1.31.4", "1.33.2", (LAST["1.32"], "1.33.2")),
        ("1.31.4", "1.31", (LAST["1.31"],)),
        ("1.31.4", "1.31.9", ("1.31.9",)),
        ("1.31.4", "1.31.4", ()),
        (LAST["1.32"], "1.32", ()),
        (f"{releases().upgrade_to}.999", "", ()),
        ("1.98.1", "", ()),
        ("1.33.5", "1.34", (LAST["1.33"], LAST["1.34"])),
        ("1.33.6", "1.34", (LAST["1.34"],)),
        ("1.33.2", "1.33.4", ("1.33.4",)),
    ],
)
def test_no_minor_release_is_skipped(current: str, wanted: str, path: tuple[str, ...]) -> None:
    assert upgrade_path(current, wanted) == path


@pytest.mark.parametrize(
    ("wanted", "words"),
    [("1.30", "older"), ("1.31.2", "older"), ("1.99", "not a release"), ("newest", "not a release")],
)
def test_other_versions_are_refused(wanted: str, words: str) -> None:
    with pytest.raises(UsageError, match=words):
        upgrade_path("1.31.4", wanted)


def test_a_cluster_that_is_newer_than_what_was_tried_stays() -> None:
    with pytest.raises(UsageError, match="up to"):
        upgrade_path("1.98.1", "1.99")
