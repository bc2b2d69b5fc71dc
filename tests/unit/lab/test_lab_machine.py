"""What the lab changes in the kernel of its machine. modprobe is a stand-in; tests/vm runs the real one."""

import os

import pytest

from mlops_infra.lab.machine import Kernel

BEFORE = {"fs/inotify/max_user_instances": 128, "fs/inotify/max_user_watches": 99999999, "vm/overcommit_memory": 2}
MODPROBE = """#!/bin/sh
cd "$(dirname "$0")/module"
case "$*" in
  "-- built_in") ;;
  "-- missing" | "--remove -- busy") exit 1 ;;
  --remove*) rm -r "$3" ;;
  *) mkdir -p "$2" && touch "$2/initstate" ;;
esac
"""


@pytest.fixture
def kernel(tmp_path, monkeypatch):
    for name, value in {**{f"sys/{k}": v for k, v in BEFORE.items()}, "module/overlay/initstate": "live"}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{value}\n")
    (tmp_path / "modprobe").write_text(MODPROBE)
    (tmp_path / "modprobe").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    return Kernel(tmp_path / "sys", tmp_path / "module", tmp_path / "record.json")


def values(kernel):
    return {name: int((kernel.sysctls / name).read_text()) for name in BEFORE}


def test_limits_are_raised_and_restored_also_after_a_second_up(kernel):
    assert kernel.prepare(()) == ("fs.inotify.max_user_instances=8192", "vm.overcommit_memory=1")
    assert values(kernel) == {**BEFORE, "fs/inotify/max_user_instances": 8192, "vm/overcommit_memory": 1}
    assert kernel.prepare(()) == ()
    kernel.restore()
    assert values(kernel) == BEFORE
    assert not kernel.record.exists()


def test_a_value_that_somebody_changed_meanwhile_stays(kernel):
    kernel.prepare(())
    (kernel.sysctls / "fs/inotify/max_user_instances").write_text("10000\n")
    kernel.restore()
    assert values(kernel) == {**BEFORE, "fs/inotify/max_user_instances": 10000}


def test_only_modules_that_the_lab_loaded_are_removed(kernel):
    changed = kernel.prepare(("overlay", "br_netfilter", "built_in", "missing", "busy"))
    assert changed[-2:] == ("module br_netfilter", "module busy")
    assert kernel.restore() == ("busy",)
    assert sorted(path.name for path in kernel.modules.iterdir()) == ["busy", "overlay"]
