"""Kernel and driver with the real apt and dpkg. Both are made up, and so is the DKMS that their scripts call."""

from __future__ import annotations

import shlex
from dataclasses import replace
from datetime import UTC, datetime

import pytest
from sandbox import Sandbox, needs_root
from test_apply_packages import INDEX, SITE, installed

from mlops_infra.addons.gpu.driver import DRIVER, HOLD, NOTE_HOLDS, PLUGIN_SETTINGS, RELEASE_HOLDS, TOOLKIT
from mlops_infra.core import Facts, System
from mlops_infra.doctor.checks.host.packages import _dpkg
from mlops_infra.doctor.view import View
from mlops_infra.engine.observation import Observation
from mlops_infra.operations.driver import Driver, DriverUpdate
from mlops_infra.operations.patch import BootState, Updates, boot_probe, boot_state
from mlops_infra.resources import Packages
from reference_platform import reference_cluster

pytestmark = [needs_root, pytest.mark.long]

OLD, NEW = "6.1.0-28-amd64", "6.1.0-30-amd64"
DECLARED = replace(DRIVER, is_declared=True)
PACKAGES = f"""
deb() {{  # name version control postinst files
  d=/tmp/deb/$1_$2; mkdir -p $d/DEBIAN
  printf 'Package: %s\\nVersion: %s\\nArchitecture: all\\n' $1 $2 >$d/DEBIAN/control
  printf "Maintainer: T <t@example.org>\\nDescription: t\\n${{3:+$3\\n}}" >>$d/DEBIAN/control
  printf '#!/bin/sh -e\\n%s\\n' "$4" >$d/DEBIAN/postinst; chmod 755 $d/DEBIAN/postinst
  for file in $5; do mkdir -p $d${{file%/*}}; echo $2 >$d$file; done
  dpkg-deb --build --root-owner-group -Znone $d /srv/repo/$1_$2_all.deb >/dev/null
}}
kernel() {{  # release version
  deb linux-image-$1 $2 '' "build $1" "/boot/vmlinuz-$1 /boot/initrd.img-$1"
  deb linux-headers-$1 $2 '' "build $1" /usr/lib/modules/$1/build/include
  deb linux-image-amd64 $2 "Depends: linux-image-$1"
}}
driver() {{ deb nvidia-kernel-dkms $1 '' 'for k in $(ls /lib/modules); do build $k; done' /usr/src/nvidia/version; }}
index() {{ {INDEX}
  rm -rf /var/lib/apt/lists; apt-get -qq update
}}
"""
HOST = f"""
rm -rf /boot /lib/modules/*; : >/var/lib/dpkg/status; rm -f /var/lib/dpkg/triggers/File /var/lib/apt/extended_states
printf '#!/bin/sh\\n[ "$1" = -r ] && echo {OLD} || exec /usr/bin/uname.real "$@"\\n' >/tmp/uname
mv /usr/bin/uname /usr/bin/uname.real; install /tmp/uname /usr/bin/uname
cat >/usr/bin/build <<'END'
#!/bin/sh
# Builds the module for a kernel that has headers. /etc/fails lists the pairs of driver and kernel for which that fails.
[ -e /usr/src/nvidia/version ] || exit 0
rm -f /lib/modules/$1/modules.dep
[ -e /lib/modules/$1/build/include ] || exit 0
! grep -qsx "$(cat /usr/src/nvidia/version) $1" /etc/fails || exit 1
echo updates/dkms/nvidia-current.ko: >/lib/modules/$1/modules.dep
END
chmod 755 /usr/bin/build
kernel {OLD} 1; driver 550.1-1; deb libc 1; index
apt-get -qq install -y linux-image-amd64 linux-headers-{OLD} nvidia-kernel-dkms libc
kernel {NEW} 2; deb libc 2
"""
STUCK = f"! apt-get -qq install -y linux-image-amd64 linux-headers-{NEW}"
WITH_NEW = f"apt-get -qq install -y linux-image-amd64 linux-headers-{NEW}"
ONLY_IMAGE = "apt-get -qq install -y linux-image-amd64"
STUCK_DRIVER = "! apt-get -qq install -y nvidia-kernel-dkms"


def prepare(box: Sandbox, script: str, *fails: str, then: str = "") -> None:
    """A host that runs OLD with driver 550, and whose repository has NEW."""
    failures = f"printf '%s\\n' {shlex.join(fails)} >/etc/fails"
    box.run(f"{SITE}{PACKAGES}{HOST}{script}\nindex\n{failures}\n{then}")


def state(box: Sandbox, driver: Driver) -> BootState:
    probe = boot_probe((), driver)
    found = boot_state(box.observe({probe}), probe, driver)
    assert found is not None
    return found


def update(box: Sandbox, driver: Driver) -> BootState:
    """What happens between drain and reboot."""
    before = state(box, driver)
    assert before.reasons and not before.risks
    assert box.converge(DriverUpdate(driver, (), boot_probe((), driver), before.driver))
    assert not box.run("dpkg --audit")
    after = state(box, driver)
    assert not after.risks and not after.driver.updates
    return after


def with_module(box: Sandbox) -> list[str]:
    """The kernels that have the driver's module."""
    return [path.split("/")[3] for path in box.run("find /lib/modules/ -name modules.dep | sort").split()]


def versions(box: Sandbox) -> tuple[str, str]:
    return installed(box, "linux-image-amd64"), installed(box, "nvidia-kernel-dkms")


@pytest.mark.parametrize(("driver", "selection"), [(DECLARED, "hold"), (DRIVER, "install")], ids=["declared", "not"])
def test_kernel_and_driver_wait_for_the_drain_and_change_together(sandbox, driver, selection):
    hold = "apt-mark hold nvidia-kernel-dkms" if driver.is_declared else ""
    prepare(sandbox, "driver 550.2-1", f"550.1-1 {NEW}", then=hold)
    assert sandbox.converge(Updates(driver=driver)).diff == "libc: 1 → 2"
    assert versions(sandbox) == ("1 install", f"550.1-1 {selection}")
    assert "only in a run with a reboot" in state(sandbox, driver).driver.left[0]
    after = update(sandbox, driver)
    assert versions(sandbox) == ("2 install", f"550.2-1 {selection}")
    assert (f"Linux {NEW}" in after.reasons, after.driver.left) == (True, ())
    assert f"linux-image-{NEW}" in sandbox.run("apt-mark showauto")


def test_a_host_without_the_driver_gets_its_kernel_at_once(sandbox):
    prepare(sandbox, "dpkg --purge nvidia-kernel-dkms; rm /lib/modules/*/modules.dep")
    sandbox.converge(Updates(driver=DRIVER))
    assert installed(sandbox, "linux-image-amd64") == "2 install"
    assert state(sandbox, DRIVER).risks == ()


def test_a_kernel_for_which_no_driver_builds_is_taken_back_until_one_does(sandbox):
    prepare(sandbox, "", f"550.1-1 {NEW}")
    after = update(sandbox, DECLARED)
    assert (after.reasons, "taken back" in after.driver.left[0]) == ((), True)
    assert versions(sandbox)[0] == "1 install"
    assert sandbox.run("ls /boot/vmlinuz*") == f"/boot/vmlinuz-{OLD}\n"
    sandbox.run(f"{PACKAGES}driver 550.2-1; index")
    assert update(sandbox, DECLARED).driver.left == ()
    assert versions(sandbox) == ("2 install", "550.2-1 hold")


def test_a_driver_that_builds_only_for_the_new_kernel_is_installed_with_it(sandbox):
    prepare(sandbox, "driver 550.2-1", f"550.1-1 {NEW}", f"550.2-1 {OLD}")
    update(sandbox, DRIVER)
    assert versions(sandbox) == ("2 install", "550.2-1 install")
    assert sandbox.run(f"ls /lib/modules/{OLD}/build") == "include\n"


def test_a_driver_that_builds_for_no_kernel_is_taken_back(sandbox):
    prepare(sandbox, "driver 550.2-1", f"550.2-1 {NEW}", f"550.2-1 {OLD}")
    assert "taken back" in update(sandbox, DECLARED).driver.left[0]
    assert versions(sandbox) == ("1 install", "550.1-1 hold")


def test_without_a_way_back_dpkg_is_finished_and_the_reboot_is_prevented(sandbox):
    prepare(sandbox, "driver 550.2-1; rm /srv/repo/nvidia*550.1*", f"550.2-1 {NEW}", f"550.2-1 {OLD}")
    change = sandbox.diff(DriverUpdate(DRIVER, (), boot_probe((), DRIVER), state(sandbox, DRIVER).driver))
    result = sandbox.send(sandbox.batch(change))
    assert not result.ok and f"Linux {OLD} has no module nvidia" in str(result.failure)
    assert not sandbox.run("dpkg --audit")


@pytest.mark.parametrize("driver", ["550.1-1", "550.2-1"], ids=["same-driver", "new-driver"])
def test_a_kernel_that_is_installed_already_gets_its_headers(sandbox, driver):
    prepare(sandbox, f"driver {driver}", then=ONLY_IMAGE)
    assert f"linux-headers-{NEW}: (none) → 2" in state(sandbox, DRIVER).driver.lines
    assert update(sandbox, DRIVER).driver.left == ()
    assert (versions(sandbox), with_module(sandbox)) == (("2 install", f"{driver} install"), [OLD, NEW])


def test_an_installed_kernel_for_whose_headers_no_driver_builds_is_removed(sandbox):
    prepare(sandbox, "", f"550.1-1 {NEW}", then=ONLY_IMAGE)
    after = update(sandbox, DRIVER)
    assert (after.reasons, "taken back" in after.driver.left[0]) == ((), True)
    assert sandbox.run("ls /boot/vmlinuz*") == f"/boot/vmlinuz-{OLD}\n"


def test_a_host_is_not_drained_for_headers_that_apt_does_not_have(sandbox):
    prepare(sandbox, f"rm /srv/repo/linux-headers-{NEW}*", then=ONLY_IMAGE)
    found = state(sandbox, DRIVER)
    assert not found.driver.reason and f"Linux {NEW} has no module nvidia" in found.risks[0]


def test_a_stuck_host_gets_the_driver_that_builds(sandbox):
    prepare(sandbox, "driver 550.2-1; apt-mark hold nvidia-kernel-dkms", f"550.1-1 {NEW}", then=STUCK)
    assert sandbox.exchange("dpkg --configure -a").rc != 0
    assert "unfinished installation" in state(sandbox, DECLARED).reasons[0]
    update(sandbox, DECLARED)
    assert versions(sandbox) == ("2 install", "550.2-1 hold")


def test_a_stuck_host_without_such_a_driver_loses_the_kernel_and_gets_it_back_later(sandbox):
    prepare(sandbox, "", f"550.1-1 {NEW}", then=STUCK)
    assert update(sandbox, DRIVER).reasons == ()
    assert sandbox.converge(Packages("tools", {"tcri": None}))
    sandbox.run(f"{PACKAGES}driver 550.2-1; index")
    update(sandbox, DRIVER)
    assert versions(sandbox) == ("2 install", "550.2-1 install")


@pytest.mark.parametrize("before", [":", WITH_NEW], ids=["kernel-to-come", "kernel-installed"])
def test_a_stuck_driver_that_builds_only_for_the_new_kernel_is_finished(sandbox, before):
    prepare(sandbox, "driver 550.2-1", f"550.2-1 {OLD}", then=f"{before}; {STUCK_DRIVER}")
    update(sandbox, DRIVER)
    assert (versions(sandbox), with_module(sandbox)) == (("2 install", "550.2-1 install"), [NEW])


def test_a_stuck_driver_is_finished_without_an_earlier_kernel(sandbox):
    earlier = "6.1.0-10-amd64"
    then = f"apt-get -qq install -y linux-headers-{earlier}; {STUCK_DRIVER}"
    prepare(sandbox, f"kernel {earlier} 0; driver 550.2-1", f"550.2-1 {earlier}", then=then)
    update(sandbox, DRIVER)
    assert with_module(sandbox) == [OLD, NEW]


def test_a_stuck_driver_that_fails_for_the_next_kernel_is_finished_and_the_reboot_is_prevented(sandbox):
    prepare(sandbox, "driver 550.2-1", f"550.2-1 {NEW}", then=f"{WITH_NEW}; {STUCK_DRIVER}")
    change = sandbox.diff(DriverUpdate(DRIVER, (), boot_probe((), DRIVER), state(sandbox, DRIVER).driver))
    result = sandbox.send(sandbox.batch(change))
    assert not result.ok and f"Linux {NEW} has no module nvidia" in str(result.failure)
    assert (sandbox.run("dpkg --audit"), with_module(sandbox)) == ("", [OLD])


SPLIT = """
split() { deb libnvidia-ml1 $1; deb nvidia-driver $1 "Depends: libnvidia-ml1 (= $1), nvidia-kernel-dkms (= $1)"; }
split 550.1-1; index; apt-get -qq install -y nvidia-driver
split 550.2-1; driver 550.2-1
"""


def test_a_driver_of_which_only_some_packages_were_unpacked_is_finished(sandbox):
    prepare(sandbox, SPLIT, then="dpkg --unpack /srv/repo/libnvidia-ml1_550.2*")
    latest = Updates(driver=DRIVER).latest()
    assert sandbox.observe({latest}).value(latest).rc == 100
    update(sandbox, DRIVER)
    assert versions(sandbox) == ("2 install", "550.2-1 install")


def test_the_running_kernel_stays_although_its_common_headers_are_unfinished(sandbox):
    common = "linux-headers-" + OLD.removesuffix("-amd64")
    prepare(sandbox, f"deb {common} 1 '' 'exit 1'", then=f"! dpkg -i /srv/repo/{common}_*")
    change = sandbox.diff(DriverUpdate(DRIVER, (), boot_probe((), DRIVER), state(sandbox, DRIVER).driver))
    sandbox.send(sandbox.batch(change))
    assert installed(sandbox, f"linux-image-{OLD}") == "1 install"


def follow_doctor(box: Sandbox) -> None:
    """Runs the remedy of `host.dpkg` for a host that is not a node yet."""
    hosts = {"masters": [{"name": "m", "address": "10.0.0.1"}]}
    cluster = reference_cluster({"name": "a", "ssh": {"user": "u"}, "hosts": hosts})
    facts = box.observe(_dpkg.needs(cluster, cluster.nodes[0]))
    facts = Facts({**facts, System(): replace(facts.value(System()), kernel=OLD)})
    finding = _dpkg.judge(View(cluster, Observation({"m": facts}), datetime.now(UTC)), "m")
    box.run(" ".join(shlex.split(finding.remedy.partition(" -- ")[2])))
    assert not box.run("dpkg --audit")
    box.run("apt-get check")


def test_the_remedy_of_doctor_works_before_the_host_is_a_node(sandbox):
    prepare(sandbox, "", f"550.1-1 {NEW}", then=STUCK)
    follow_doctor(sandbox)
    assert sandbox.run("ls /boot/vmlinuz*") == f"/boot/vmlinuz-{OLD}\n"
    assert with_module(sandbox) == [OLD]


@pytest.mark.parametrize(
    "then",
    [
        STUCK_DRIVER,
        f"{STUCK_DRIVER}; apt-mark hold nvidia-kernel-dkms",
        f"{STUCK_DRIVER}; dpkg --unpack /srv/repo/linux-*-{NEW}_*",
    ],
    ids=["alone", "held", "with-a-kernel"],
)
def test_the_remedy_of_doctor_removes_a_driver_that_does_not_build(sandbox, then):
    prepare(sandbox, "driver 550.2-1", f"550.2-1 {OLD}", then=then)
    follow_doctor(sandbox)
    assert sandbox.exchange("test -e /usr/src/nvidia/version").rc == 1
    assert installed(sandbox, f"linux-image-{OLD}") == "1 install"


@pytest.mark.parametrize("package", ["nvidia-kernel-dkms", "libnvidia-ml1"])
def test_the_remedy_of_doctor_keeps_a_driver_whose_installation_was_only_interrupted(sandbox, package):
    prepare(sandbox, SPLIT, then=f"dpkg --unpack /srv/repo/{package}_550.2*")
    follow_doctor(sandbox)
    assert (installed(sandbox, "nvidia-driver"), with_module(sandbox)) == ("550.2-1 install", [OLD])


UBUNTU = f"""
dpkg --purge nvidia-kernel-dkms linux-headers-{OLD}
prebuilt() {{  # release, version of the kernel and of the driver
  deb nvidia-kernel-common-580 $3
  deb linux-modules-nvidia-580-$1 $2 "Depends: linux-image-$1, nvidia-kernel-common-580 (= $3)" \\
    "mkdir -p /lib/modules/$1; echo kernel/nvidia.ko: >/lib/modules/$1/modules.dep"
  deb linux-modules-nvidia-580-generic-hwe-24.04 $2 "Depends: linux-modules-nvidia-580-$1"
}}
prebuilt {OLD} 1 580.1-1; index; apt-get -qq install -y linux-modules-nvidia-580-generic-hwe-24.04
prebuilt {NEW} 2 580.2-1
"""


def test_prebuilt_modules_as_on_ubuntu_follow_the_kernel(sandbox):
    prepare(sandbox, UBUNTU)
    sandbox.converge(HOLD)
    assert sandbox.converge(Updates(driver=DECLARED)).diff == "libc: 1 → 2"
    update(sandbox, DECLARED)
    assert installed(sandbox, "linux-modules-nvidia-580-generic-hwe-24.04") == "2 hold"
    assert installed(sandbox, "linux-image-amd64") == "2 install"


def test_an_installed_kernel_gets_prebuilt_modules_without_their_metapackage(sandbox):
    prepare(sandbox, UBUNTU, then=f"dpkg --purge linux-modules-nvidia-580-generic-hwe-24.04; {ONLY_IMAGE}")
    update(sandbox, DECLARED)
    assert installed(sandbox, f"linux-modules-nvidia-580-{NEW}") == "2 install"
    assert installed(sandbox, "nvidia-kernel-common-580") == "580.2-1 hold"


def test_the_driver_waits_for_fabric_manager_and_for_the_hold_of_the_administrator(sandbox):
    prepare(sandbox, "deb nvidia-fabricmanager 550.1-2; dpkg -i /srv/repo/nvidia-fab*; driver 550.2-1")
    waiting = state(sandbox, DRIVER).driver
    assert waiting.driver == () and "nvidia-fabricmanager 550.1: both must be the same" in waiting.obstacles[0]
    sandbox.run(f"{PACKAGES}deb nvidia-fabricmanager 550.2-2; index; apt-mark hold nvidia-fabricmanager")
    assert state(sandbox, DRIVER).driver.driver == ()
    update(sandbox, DECLARED)
    assert installed(sandbox, "nvidia-fabricmanager") == "550.2-2 hold"


def test_a_hold_of_the_administrator_is_named_if_it_keeps_an_update_back(sandbox):
    prepare(sandbox, "rm /srv/repo/linux*_2_*; apt-mark hold nvidia-kernel-dkms")
    assert state(sandbox, DRIVER).driver.left == ()
    sandbox.run(f"{PACKAGES}driver 550.2-1; index")
    found = state(sandbox, DRIVER)
    (obstacle,) = found.driver.left
    assert not found.reasons and "nvidia-kernel-dkms 550.2-1" in obstacle
    sandbox.run(obstacle.split("`")[1])
    assert state(sandbox, DRIVER).driver.lines == ("nvidia-kernel-dkms: 550.1-1 → 550.2-1",)


def test_reset_releases_only_the_holds_of_up(sandbox):
    more = f"deb nvidia-smi 1; deb {TOOLKIT} 1; dpkg -i /srv/repo/nvidia-[sc]*; apt-mark hold nvidia-smi libc"
    prepare(sandbox, more)
    assert sandbox.diff(RELEASE_HOLDS) is None
    for resource in (NOTE_HOLDS, Packages("toolkit", {TOOLKIT: None}, hold=True), HOLD, RELEASE_HOLDS):
        assert sandbox.converge(resource)
    assert sandbox.run("apt-mark showhold").split() == ["libc", "nvidia-smi"]
    # As an earlier release has left it.
    sandbox.run(f"rm /var/lib/mlops-infra/holds-before-gpu; install -D /dev/null {PLUGIN_SETTINGS}")
    assert sandbox.diff(NOTE_HOLDS) is None
    sandbox.converge(RELEASE_HOLDS)
    assert sandbox.run("apt-mark showhold").split() == ["libc"]


BRANCHES = """
rm /srv/repo/linux*_2_*
branch() { driver $1; deb nvidia-driver $1 "Depends: nvidia-kernel-dkms (= $1)$2"; }
branch 580.1-1; deb nvidia-settings 595.1-1; index; apt-get -qq install -y nvidia-driver nvidia-settings
for v in 580.2-1 590.1-1 595.1-1; do deb libnvoptix1 $v; branch $v ", libnvoptix1 (= $v)"; done
"""


def with_cards(box: Sandbox, cards: str) -> None:
    box.run(f"printf '#!/bin/sh\\necho \"{cards}\"\\n' >/usr/bin/nvidia-smi; chmod 755 /usr/bin/nvidia-smi")


def test_the_driver_keeps_its_branch_until_another_is_asked_for(sandbox):
    prepare(sandbox, BRANCHES)
    assert update(sandbox, DECLARED).driver.left == ()
    assert versions(sandbox)[1] == "580.2-1 hold"
    with_cards(sandbox, "Tesla T4, 7.5")
    assert update(sandbox, replace(DECLARED, branch=590)).driver.left == ()
    assert versions(sandbox)[1] == "590.1-1 hold"


def test_a_branch_that_the_host_cannot_have_is_refused(sandbox):
    prepare(sandbox, BRANCHES)
    for cards, branch, refusal in (
        ("Tesla T4, 7.5\nTesla V100, 7.0", 595, "does not support the Tesla V100, whose last branch is 580"),
        ("Failed to initialize NVML", 595, "it is unknown whether"),
        ("Tesla T4, 7.5", 600, "apt cannot update the installed packages to branch 600"),
        ("Tesla T4, 7.5", 550, "older than the installed 580"),
    ):
        with_cards(sandbox, cards)
        found = state(sandbox, replace(DRIVER, branch=branch)).driver
        assert refusal in found.refusal and not found.updates


def test_a_package_that_leads_over_to_a_later_branch_waits_for_the_request(sandbox):
    prepare(sandbox, "deb nvidia-dkms-580 580.1-1; deb nvidia-kernel-dkms 550.1-2 'Depends: nvidia-dkms-580'")
    found = state(sandbox, DRIVER).driver
    assert not found.driver and "`--driver-branch` allows a later one, such as 580" in found.obstacles[0]
