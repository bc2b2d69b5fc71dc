"""The setting for signals in containers and the doctor's question about it, with a stand-in for Ubuntu's kernel."""

from dataclasses import replace

import pytest
from sandbox import Sandbox, needs_root

from mlops_infra.doctor.probes import MACHINE, output_of
from mlops_infra.phases.host.container_signals import RESTRICTION, NodeSysctls
from mlops_infra.resources import Sysctls

pytestmark = needs_root

FORWARDING = {"net.ipv4.ip_forward": "1"}
DEFAULT = NodeSysctls(FORWARDING, containerd="2.3.6", allow_signals=None)
JOIN = "mkdir -p /etc/kubernetes && echo joined >/etc/kubernetes/kubelet.conf"


@pytest.fixture
def debian(sandbox: Sandbox) -> Sandbox:
    """A host whose kernel settings are files of its own, so that no test changes the machine's."""
    sandbox.run("rm -rf /etc/kubernetes; mount -t tmpfs kernel /proc/sys/kernel")
    return sandbox


@pytest.fixture
def ubuntu(debian: Sandbox) -> Sandbox:
    debian.run(f"echo 1 >{RESTRICTION.path}")
    return debian


def now_and_at_boot(host: Sandbox) -> tuple[str, bool]:
    """The value in force, and whether the file for the next boot names the setting."""
    return host.run(f"cat {RESTRICTION.path}").strip(), RESTRICTION.key in host.run(f"cat {DEFAULT.path}")


def test_a_new_node_gets_it_and_keeps_it_until_it_is_declined(ubuntu: Sandbox) -> None:
    ubuntu.converge(DEFAULT)
    assert now_and_at_boot(ubuntu) == ("0", True)
    ubuntu.run(JOIN)
    assert ubuntu.diff(DEFAULT) is None
    ubuntu.converge(replace(DEFAULT, allow_signals=False))
    assert now_and_at_boot(ubuntu) == ("1", False)
    assert ubuntu.diff(DEFAULT) is None


def test_a_node_of_an_earlier_release_is_changed_only_on_request(ubuntu: Sandbox) -> None:
    ubuntu.converge(Sysctls(FORWARDING))
    ubuntu.run(JOIN)
    assert ubuntu.diff(DEFAULT) is None
    ubuntu.converge(replace(DEFAULT, allow_signals=True))
    assert now_and_at_boot(ubuntu) == ("0", True)


def test_with_a_corrected_containerd_the_value_stays_until_the_next_boot(ubuntu: Sandbox) -> None:
    ubuntu.converge(DEFAULT)
    corrected = replace(DEFAULT, containerd="2.3.8")
    ubuntu.converge(corrected)
    assert now_and_at_boot(ubuntu) == ("0", False)
    assert ubuntu.diff(corrected) is None


def test_a_kernel_without_it_gets_nothing(debian: Sandbox) -> None:
    debian.converge(replace(DEFAULT, allow_signals=True))
    assert debian.diff(Sysctls(FORWARDING)) is None
    lines = output_of(debian.observe({MACHINE}), MACHINE)
    assert lines is not None and "restriction" not in lines


def test_the_doctor_reads_the_value_and_counts_the_stacked_labels(ubuntu: Sandbox) -> None:
    for label, count in (("cri-containerd.apparmor.d", "0"), ("cri-containerd.apparmor.d//&unconfined", "1")):
        ubuntu.run("mount -t tmpfs labels /proc/1/attr && mkdir /proc/1/attr/apparmor")
        ubuntu.run(f"echo '{label} (enforce)' >/proc/1/attr/apparmor/current")
        lines = output_of(ubuntu.observe({MACHINE}), MACHINE)
        assert lines is not None
        assert (lines["restriction"], lines["stacked"]) == (("1",), (count,))
