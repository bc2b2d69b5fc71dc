"""The labs of the tests: a small one for tests of the lab itself, and the reference platform for all others."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
import what_ran
from ml_platforms import SHARED, ada, logged_in, one_node, team_node, three_workers  # noqa: F401
from platform_lab import UPGRADES, PlatformLab, verbose_sshd
from small_lab import SmallLab

from mlops_infra.model.edit import set_value
from reference_platform import pinned_text

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
NEEDED = ("systemd-nspawn", "mmdebstrap", "ip")
WITHOUT = {
    "metallb": "enabled: false", "ingress": "controller: none", "storage": "class: none", "metrics": "enabled: false",
    "monitoring": "enabled: false",
}  # fmt: skip
_SWITCHED_ON_BY_TESTS = {
    ("monitoring", "login", "enabled"): False,
    ("monitoring", "grafana", "volume"): None,
    ("backup", "schedule", "enabled"): False,
    ("backup", "volumes", "enabled"): False,
}
"""Defaults of the example that the tests of these parts switch on. test_init.py has them from the start."""


@pytest.fixture(scope="session", autouse=True)
def _timer_slack() -> Iterator[None]:
    """Lets the kernel delay timers by up to 4 ms, to fire them together. The hosts inherit this from pytest.

    The Go programs of a few nodes wake up thousands of times a second, which saturates two slow virtual cores.
    """
    setting = Path("/proc/self/timerslack_ns")
    before = setting.read_text()
    setting.write_text("4000000")
    yield
    setting.write_text(before)


@pytest.fixture(scope="session")
def can_have_a_lab() -> None:
    """For tests that start labs of their own."""
    _skip_where_no_lab_can_be()


@pytest.fixture(scope="module")
def small_lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SmallLab]:
    """A running lab with a master and a worker; always removed at the end."""
    _skip_where_no_lab_can_be()
    config = tmp_path_factory.mktemp("small") / "cluster.yaml"
    config.write_text(
        pinned_text(
            "name: small\n"
            "ssh: {user: ubuntu}\n"
            "hosts:\n"
            "  masters: [{name: small-master, address: 10.119.7.11}]\n"
            "  workers:\n"
            "    - {name: small-worker, address: 10.119.7.12}\n"
        )
    )
    lab = SmallLab(config)
    lab("down", rc=None)
    try:
        lab("up", "--no-mirror", "--install", timeout=600)
        yield lab
    finally:
        lab("down", rc=None)


@pytest.fixture(scope="session")
def seven_hosts(tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest) -> Iterator[PlatformLab]:
    """The seven bare hosts of the reference platform and their mirror; removed after their last test.

    Many test modules share this lab. Each module can also run alone.
    """
    _skip_where_no_lab_can_be()
    config = tmp_path_factory.mktemp("platform") / "cluster.yaml"
    config.write_text((ROOT / "cluster.yaml").read_text())
    for keys, value in _SWITCHED_ON_BY_TESTS.items():
        set_value(config, keys, value)
    # Without a login, the firewall closes the node port of Prometheus to all but these.
    set_value(config, ("security", "allow_from"), ["10.110.190.1/32"])
    lab = PlatformLab(config)
    lab.run("lab", "down")
    try:
        lab("lab", "up", "--install", "--yes", timeout=3000)
        upgrades = [item for item in request.session.items if item.path == HERE / "test_upgrade.py"]
        all_the_way = any("newest" in item.name for item in upgrades)
        # Now, and not in these tests: beside a whole platform the build takes three times as long.
        for version in UPGRADES if all_the_way else UPGRADES[: len(upgrades)]:
            lab("--lab", "mirror", "build", "--kubernetes", version, timeout=3000)
        verbose_sshd(lab)
        yield lab
    finally:
        lab.run("lab", "down")


@pytest.fixture(scope="session")
def lab(seven_hosts: PlatformLab) -> PlatformLab:
    """The lab of a module that has no fixture of this name."""
    return seven_hosts


@pytest.fixture(scope="module")
def platform(lab: PlatformLab) -> PlatformLab:
    """A healthy platform on the hosts of the lab: installed if they are bare, repaired after other test modules.

    It has no monitoring, which causes 20% of the load; `shipped` has it.
    """
    _built(lab, watched=False)
    return lab


@pytest.fixture(scope="module")
def shipped(lab: PlatformLab) -> Iterator[PlatformLab]:
    """Like `platform`, with all components that the example cluster.yaml enables."""
    _built(lab, watched=True)
    yield lab
    lab.watch(False)


@pytest.fixture(scope="module")
def minimal(lab: PlatformLab) -> Iterator[PlatformLab]:
    """Bare hosts, and a cluster.yaml with one worker and Flannel as the only add-on."""
    before = lab.config.read_text()
    text = re.sub(r"(?m)^ +- \{name: worker-[23].*\n", "", before)
    for section, setting in WITHOUT.items():
        text = re.sub(rf"(?m)^{section}:.*\n(  .*\n)*", f"{section}: {{{setting}}}\n", text)
    lab("lab", "reset", "--yes")
    lab.config.write_text(text)
    yield lab
    lab.config.write_text(before)
    verbose_sshd(lab)


_unbuilt: list[str] = []
"""The error of a failed installation. Other test modules report it at once instead of trying again."""


def _built(lab: PlatformLab, *, watched: bool) -> None:
    if _unbuilt:
        pytest.fail(f"the platform could not be installed for an earlier test: {_unbuilt[0]}", pytrace=False)
    lab.run("lab", "heal")
    lab.watch(watched)
    try:
        lab.up()
    except (AssertionError, pytest.fail.Exception) as error:
        _unbuilt.append(str(error)[:300])
        raise


def _skip_where_no_lab_can_be() -> None:
    if os.geteuid() != 0:
        pytest.skip("the lab needs root")
    missing = [program for program in NEEDED if shutil.which(program) is None]
    if missing and not os.environ.get("CI"):
        pytest.skip(f"not installed: {', '.join(missing)} (mlops-infra lab up --install)")


SHARED_LABS = ("seven_hosts", *SHARED)
"""The session's fixtures that run a lab. A file uses at most one of them."""
_ON_SEVEN_HOSTS = ("platform", "shipped", "minimal")
"""In this order each platform is built once: `shipped` adds to `platform`, and `minimal` starts from bare hosts."""
_SHARED_LAB = pytest.StashKey[str]()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Sorts the files by the lab that they share, after the files with labs of their own."""
    fixtures: dict[Path, set[str]] = {}
    for item in items:
        if item.path.parent == HERE:
            fixtures.setdefault(item.path, set()).update(item.fixturenames)

    def last_used(names: tuple[str, ...], path: Path) -> int:
        return max((number for number, name in enumerate(names) if name in fixtures[path]), default=-1)

    def place(item: pytest.Item) -> tuple[int, int]:
        if item.path not in fixtures:
            return -2, 0
        # test_platform.py needs bare hosts.
        if item.path.name == "test_platform.py":
            return 0, -2
        return last_used(SHARED_LABS, item.path), last_used(_ON_SEVEN_HOSTS, item.path)

    for item in items:
        shared = [name for name in SHARED_LABS if name in fixtures.get(item.path, ())]
        if len(shared) > 1:
            raise pytest.UsageError(f"{item.path.name} uses {' and '.join(shared)}: give each lab a file of its own")
        item.stash[_SHARED_LAB] = "".join(shared)
    items.sort(key=place)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    """Takes a shared lab down after its last test, because two labs at once are too much for two cores.

    pytest ends the fixtures of the session after a test that has no next one.
    """
    shared = item.stash.get(_SHARED_LAB, "")
    if shared and nextitem is not None and nextitem.stash.get(_SHARED_LAB, "") != shared:
        return item.config.hook.pytest_runtest_protocol(item=item, nextitem=None)
    return None


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Iterator[None]:
    """Tells the record of passes which versions ran."""
    if os.environ.get("CI"):
        return (yield)
    with what_ran.watching() as versions:
        result = yield
    item.user_properties.append(("versions", sorted(versions)))
    return result
