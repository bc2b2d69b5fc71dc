"""The collected lab and VM tests, each with the tests that must run before it and its fingerprint."""

from dataclasses import dataclass

import pytest

from record.fingerprints import fingerprint
from record.passes import recorded_files

_ML_PLATFORM = ("tests/lab/ml_platforms.py", "tests/lab/ml_cluster.yaml")
_FILES_OF_PLATFORMS = {
    "seven_hosts": ("cluster.yaml",),
    "one_node": _ML_PLATFORM,
    "team_node": _ML_PLATFORM,
    "three_workers": _ML_PLATFORM,
}
"""By fixture, the files that define a shared platform."""


@dataclass(frozen=True)
class RecordedTest:
    item: pytest.Item
    earlier: tuple[pytest.Item, ...]
    """The tests whose platform this one continues with. It has none if it is marked `independent`."""

    @property
    def file(self):
        return self.item.nodeid.partition("::")[0]

    @property
    def name(self):
        return self.item.nodeid.partition("::")[2]

    @property
    def is_independent(self):
        return self.item.get_closest_marker("independent") is not None

    @property
    def covers(self):
        names = [name for mark in self.item.iter_markers("covers") for name in mark.args]
        for fixture in self.item.fixturenames:
            names += _FILES_OF_PLATFORMS.get(fixture, ())
        return names

    def fingerprint(self, root=None):
        """Returns the fingerprint that the test has now, or in the checkout at `root`."""
        root = root or self.item.config.rootpath
        functions = [item.originalname for item in (*self.earlier, self.item)]
        return fingerprint(root, root / self.file, self.covers, functions)

    def differs_from(self, root):
        """Whether the test, or what it covers, is different in the checkout at `root`."""
        try:
            earlier = self.fingerprint(root)
        except FileNotFoundError:
            return True
        return earlier != self.fingerprint()


def recorded_tests(config, items):
    """Returns the tests of `items` that have a place in the record, by node id. None of them may be deselected yet."""
    files = set(recorded_files(config.rootpath))
    tests = {}
    seen = {}
    for item in items:
        if item.nodeid.partition("::")[0] in files:
            earlier = seen.setdefault(item.path, [])
            is_independent = item.get_closest_marker("independent")
            tests[item.nodeid] = RecordedTest(item, () if is_independent else tuple(earlier))
            earlier.append(item)
    return tests
