"""The kinds of fault. Every `lab` command loads them, so they are apart from the code that causes them."""

from enum import StrEnum


class Fault(StrEnum):
    """The faults that a host can have."""

    POWER = "power"
    """All processes are killed at once; the disk is kept. Its addresses refuse connections: add CABLE for silence."""
    CABLE = "cable"
    """The host keeps running, but its network interface has no carrier."""
    DISK_FULL = "disk-full"
    """Every write to the disk fails with ENOSPC, on the root file system and in /var/lib."""
    FREEZE = "freeze"
    """The host does not respond, but its connections stay open, like with a hung hypervisor or kernel."""
    GPU_XID = "gpu-xid"
    """The first GPU reports Xid 79. As on a real machine, only a reboot of the host ends it."""
