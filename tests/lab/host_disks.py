"""Fills the disk of a lab host, and never that of the machine on which the lab runs."""

import pytest

FILLER = "/var/lib/kubelet/filler"


def require_own_disk(lab, host):
    if "/dev/loop" not in lab.on(host, "df /var/lib/kubelet"):
        pytest.skip("the hosts have no disks of their own, and this test would fill that of this machine")


def fill_disk(lab, host, *, leave):
    """Writes FILLER, which leaves this part of the host's disk free."""
    require_own_disk(lab, host)
    free, size = map(int, lab.on(host, "df -B1 --output=avail,size /var/lib/kubelet | tail -n 1").split())
    lab.on(host, f"fallocate -l {int(free - size * leave)} {FILLER}")
