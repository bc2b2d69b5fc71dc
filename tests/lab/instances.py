"""The labs of this machine by their instance: a free one, and the way to the hosts of a running one."""

from __future__ import annotations

from pathlib import Path

from mlops_infra.lab.clients import ssh_command
from mlops_infra.lab.paths import NETWORK_NAMESPACE
from mlops_infra.lab.state import load

__all__ = ["free_instance", "ssh_to", "state_of"]


def state_of(instance: str) -> Path:
    """The state directory of a lab instance; `mlops_infra.lab.paths` has only that of its own process."""
    return Path(f"/var/lib/mlops-infra-lab{instance}")


def free_instance(letter: str) -> str:
    """The first of `letter`, `letter`2 … `letter`9 without a lab on this machine."""
    names = [letter, *(f"{letter}{number}" for number in range(2, 10))]
    return next(name for name in names if not (state_of(name) / "lab.json").exists())


def ssh_to(instance: str, host: str, script: str) -> list[str]:
    """The command that `lab exec` would run. Starting Python for it would take most of a poll's CPU time."""
    lab = load(state_of(instance) / "lab.json")
    assert lab, f"the lab instance '{instance}' is not running"
    command = ssh_command(lab.twin.host(host), lab.config, [script], as_root=True)
    command[command.index(NETWORK_NAMESPACE)] = f"lab{instance}-net"
    return command
