"""What keeps a server in an office working: after automatic updates, when it is idle, and after a reboot."""

import subprocess

import pytest

from mlops_infra.core import Facts, Unit, UnitFact
from mlops_infra.phases.host.phase import hosts_phase
from mlops_infra.phases.kubeadm.renewal import renewal_resources
from mlops_infra.resources import File, Removals, SwapOff
from mlops_infra.resources.removals import MANIFEST

# The loop with which needrestart 3.6 reads its overrides.
SPARED = 'for my $rc (@ARGV) { for my $re (keys %{$nrconf{override_rc}}) { print "$rc\\n" if $rc =~ /$re/ } }'


def files_in(directory, cluster, context):
    (step,) = (step for step in hosts_phase(cluster, context).steps if step.host == "worker-1")
    return [one for one in step.resources if isinstance(one, File) and one.path.startswith(directory)]


def is_removed_by_reset(file):
    facts = Facts({MANIFEST: f'{{"files": {{"{file.path}": ""}}}}'})
    return Removals(frozenset()).paths(facts) == (file.path,)


@pytest.mark.parametrize("choice", ["exclude", "leave"])
def test_needrestart_spares_the_services_of_nvidia(make, context, choice):
    files = files_in("/etc/needrestart/conf.d/", make(host={"unattended_upgrades": choice}), context)
    of_nvidia = [f"nvidia-{name}.service" for name in ("fabricmanager", "persistenced", "imex", "dcgm")]
    of_nvidia += ["dcgm.service", "nvsm-core.service"]
    program = "".join(file.content for file in files) + SPARED
    spared = subprocess.check_output(["perl", "-e", program, *of_nvidia, "ssh.service", "nvmf.service"], text=True)
    assert spared.split() == of_nvidia
    assert all(map(is_removed_by_reset, files))


def test_a_host_never_sleeps_until_it_is_reset(cluster, context):
    (file,) = files_in("/etc/systemd/sleep.conf.d/", cluster, context)
    assert {"[Sleep]", "AllowSuspend=no", "AllowHibernation=no"} <= set(file.content.splitlines())
    assert is_removed_by_reset(file)


def test_swap_of_any_origin_is_turned_off_before_the_kubelet_starts(make, context):
    directory = "/etc/systemd/system/kubelet.service.d/"
    (file,) = files_in(directory, make(), context)
    assert "ExecStartPre=-/sbin/swapoff -a\n" in file.content
    assert [handler.id for handler in file.notifies] == ["daemon-reload"], "a running kubelet is not restarted"
    assert is_removed_by_reset(file)
    assert not files_in(directory, make(host={"swap": "keep"}), context)


@pytest.mark.parametrize("name", ["zramswap", "zram-config", "dphys-swapfile", "swapspace"])
def test_a_service_that_makes_swap_is_masked(name):
    running = UnitFact("loaded", "active", "running", "enabled", needs_reload=False)
    change = SwapOff().diff(Facts({Unit(f"{name}.service"): running}))
    assert change.reason == f"{name}.service not masked"


def test_a_master_makes_up_for_a_renewal_that_it_has_missed(cluster):
    _, service, timer, _ = renewal_resources(cluster, cluster.hosts.masters[0])
    assert "Persistent=true\n" in timer.content
    assert "RandomizedDelaySec=" in timer.content, "masters that are switched on together"
    assert "After=containerd.service kubelet.service\n" in service.content
