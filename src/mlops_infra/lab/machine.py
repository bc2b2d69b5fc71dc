"""The kernel of this machine, which all lab hosts share: what the lab changes in it, and how that is undone."""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.common.files import write_atomically
from mlops_infra.lab.paths import INSIDE
from mlops_infra.lab.shell import succeeds

__all__ = ["SHARED_LIMITS", "Kernel", "answers"]

SHARED_LIMITS = {
    # One platform uses 127 inotify instances; the default limit of the kernel is 128 per user.
    "fs/inotify/max_user_instances": 8192,
    "fs/inotify/max_user_watches": 1048576,
    "vm/max_map_count": 262144,
}
"""Paths below /proc/sys with the minimum value for the lab."""
_KUBELET_SETS = {"vm/overcommit_memory": 1, "kernel/keys/root_maxkeys": 1000000, "kernel/keys/root_maxbytes": 25000000}
"""The kubelet of a lab host would set these for the whole machine. Its settings about panics are kept from the machine
(rootfs.py)."""


@dataclass(frozen=True, slots=True)
class Kernel:
    """The running kernel. `record` holds what it was like before the first lab; a reboot discards it with the
    changes."""

    sysctls: Path = Path("/proc/sys")
    modules: Path = Path("/sys/module")
    record: Path = Path("/run/mlops-infra-lab.json")

    def prepare(self, modules: Iterable[str]) -> tuple[str, ...]:
        """Sets the shared limits and loads the modules: lab hosts have no module files. Returns what it changed."""
        values, loaded = self._recorded()
        changed = []
        for name, value in {**SHARED_LIMITS, **_KUBELET_SETS}.items():
            path = self.sysctls / name
            before = int(path.read_text()) if path.exists() else value
            if before < value or (before > value and name in _KUBELET_SETS):
                values[name] = [before, value]
                self._save(values, loaded)
                path.write_text(f"{value}\n")
                changed.append(f"{name.replace('/', '.')}={value}")
        for name in modules:
            # modprobe also succeeds for a feature that is built in. One that is missing is reported by `up`.
            if not self._is_loaded(name) and succeeds(["modprobe", "--", name]) and self._is_loaded(name):
                loaded.append(name)
                self._save(values, loaded)
                changed.append(f"module {name}")
        return tuple(changed)

    def restore(self) -> tuple[str, ...]:
        """Undoes `prepare`, except for values that somebody has changed since. Returns the modules that are in use."""
        values, loaded = self._recorded()
        for name, (before, ours) in values.items():
            if int((self.sysctls / name).read_text()) == ours:
                (self.sysctls / name).write_text(f"{before}\n")
        in_use = [name for name in reversed(loaded) if not succeeds(["modprobe", "--remove", "--", name])]
        self.record.unlink(missing_ok=True)
        return tuple(in_use)

    def _is_loaded(self, name: str) -> bool:
        return (self.modules / name.replace("-", "_") / "initstate").exists()

    def _recorded(self) -> tuple[dict[str, list[int]], list[str]]:
        data = json.loads(self.record.read_text()) if self.record.exists() else {}
        return data.get("sysctls", {}), data.get("modules", [])

    def _save(self, values: dict[str, list[int]], loaded: list[str]) -> None:
        write_atomically(self.record, json.dumps({"sysctls": values, "modules": loaded}).encode())


def answers(address: str, port: int) -> bool:
    """Whether the port accepts TCP connections from the lab's network."""
    return succeeds([*INSIDE, "timeout", "2", "bash", "-c", f"exec 3<>/dev/tcp/{address}/{port}"], timeout=10)
