"""The policies of the kubelet's CPU, memory and topology managers, which cannot change under running pods.

The first two keep a checkpoint, and the kubelet ends at its start if that was written for another policy, or for other
reserved CPUs or memory (`restoreState` and `validateState` in pkg/kubelet/cm/cpumanager and memorymanager).
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from mlops_infra.core import Change, Command, Facts, Handler, Kind, Probe, PutFile, ReadText, Resource, Shell
from mlops_infra.kube.objects import quantity
from mlops_infra.phases.host.kubelet_flags import FLAGS_FILE
from mlops_infra.phases.host.running_node import JOINED, restart_kubelet
from mlops_infra.phases.kubeadm.comparison import document_in
from mlops_infra.phases.kubeadm.node_settings import KUBELET_CONFIG

__all__ = ["MANAGERS", "REFUSAL", "REMOVE_CHECKPOINTS", "ManagerPolicies", "kubelet_is_down", "refuses_checkpoint"]

MANAGERS = "kubelet-managers"
"""The id of `ManagerPolicies`."""
_CHECKPOINTS = ("/var/lib/kubelet/cpu_manager_state", "/var/lib/kubelet/memory_manager_state")
_REMOVED = "/run/mlops-infra/checkpoints-removed"
REFUSAL = Command(
    "kubelet-refusal",
    f"""\
unit=$(systemctl show -p NRestarts -p SubState kubelet) || unit=
[ "$(echo "$unit" | grep -cxE 'NRestarts=0|SubState=running')" != 2 ] || exit 0
case $unit in *SubState=auto-restart* | *SubState=dead* | *SubState=failed*) echo down ;; esac
since=$(($(date +%s) - 30))
removed=$(cat {_REMOVED}) || removed=0
[ "$removed" -lt "$since" ] || since=$((removed + 1))
journalctl -q -t kubelet -o cat --since "@$since" | grep -oE -m 1 'start (cpu|memory) manager error' || :
""",
    files=_CHECKPOINTS,
)
"""Prints `down` while no kubelet runs, and its error while it ends because of a checkpoint, as it does every 10 s."""
REMOVE_CHECKPOINTS = Handler(
    "remove-checkpoints",
    f"""\
# A running kubelet would write them again.
systemctl stop kubelet.service
# They return with the old settings, if the node does not work with the new ones.
kept=/var/lib/mlops-infra/node-settings
for file in {" ".join(_CHECKPOINTS)}; do
  if [ -e $file ] && [ -d $kept/var/lib/kubelet ] && [ ! -e $kept$file ]; then cp -p $file $kept$file; fi
  rm -f $file
done
mkdir -p /run/mlops-infra
date +%s >{_REMOVED}
""",
    order=45,
    title="remove the checkpoints of the kubelet's managers",
)


@dataclass(frozen=True, slots=True)
class ManagerPolicies:
    """The managers' checkpoints fit the kubelet's `settings` and `flags`. `up` drains the node before this change."""

    settings: Resource
    flags: Resource

    id = MANAGERS
    title = "policies of the kubelet's managers"

    def probes(self) -> frozenset[Probe[Any]]:
        return self.settings.probes() | self.flags.probes() | {REFUSAL, JOINED}

    def diff(self, facts: Facts) -> Change | None:
        if facts.value(JOINED) is None or facts.value(KUBELET_CONFIG) is None:
            return None
        if refuses_checkpoint(facts):
            return self._change("the kubelet refuses its checkpoints, which are removed")
        config = facts.value(KUBELET_CONFIG) or ""
        if "kind" not in document_in(config):
            return None  # It is damaged. The checkpoints are from the settings that return.
        old = _policies(config, facts.value(FLAGS_FILE) or "")
        new = _policies(_next_text(self.settings, KUBELET_CONFIG, facts), _next_text(self.flags, FLAGS_FILE, facts))
        if changed := [name for name in new if old.get(name) != new[name]]:
            return self._change(f"new {', '.join(changed)}; the checkpoints are removed, after a drain of a Ready node")
        return None

    def _change(self, reason: str) -> Change:
        # The handler does the work: after the new settings are written, and directly before the restart.
        return Change(
            self.id,
            self.title,
            Kind.RUN,
            reason,
            (Shell(self.title, ":"),),
            notifies=(REMOVE_CHECKPOINTS, restart_kubelet()),
        )


def refuses_checkpoint(facts: Facts) -> bool:
    """Whether this host's kubelet is down because of a checkpoint."""
    answer = facts.value(REFUSAL)
    return answer is not None and "manager error" in answer.stdout


def kubelet_is_down(facts: Facts) -> bool:
    """Whether this host's kubelet is known not to run, for whatever reason."""
    answer = facts.value(REFUSAL)
    return answer is not None and bool(answer.stdout.strip())


def _next_text(resource: Resource, file: ReadText, facts: Facts) -> str:
    """The text of the file after the change of this resource."""
    change = resource.diff(facts)
    if change is not None:
        for action in change.actions:
            if isinstance(action, PutFile) and action.path == file.path:
                return action.content.decode()
    return facts.value(file) or ""


def _policies(config_text: str, flags_text: str) -> dict[str, Any]:
    """What the managers work by, with defaults. A flag overrides the configuration."""
    config = document_in(config_text)
    flags = dict(re.findall(r'--([\w-]+)=([^\s"]*)', flags_text))

    def setting(name: str, flag: str, default: Any = None) -> Any:
        return flags.get(flag) or config.get(name) or default

    cpu = setting("cpuManagerPolicy", "cpu-manager-policy", "none")
    memory = setting("memoryManagerPolicy", "memory-manager-policy", "None")
    topology = setting("topologyManagerPolicy", "topology-manager-policy", "none")
    found = {"cpuManagerPolicy": cpu, "memoryManagerPolicy": memory, "topologyManagerPolicy": topology}
    if cpu != "none":
        cores = _cpu_in(setting("kubeReserved", "kube-reserved")) + _cpu_in(
            setting("systemReserved", "system-reserved")
        )
        found["reserved CPUs"] = setting("reservedSystemCPUs", "reserved-cpus", math.ceil(cores))
        found["cpuManagerPolicyOptions"] = setting("cpuManagerPolicyOptions", "cpu-manager-policy-options")
    if memory != "None":
        found["reservedMemory"] = setting("reservedMemory", "reserved-memory")
    if topology != "none":
        found["topologyManagerScope"] = setting("topologyManagerScope", "topology-manager-scope", "container")
    return found


def _cpu_in(reserved: object) -> Decimal:
    """The CPUs of a reservation, which is a mapping in the configuration and `cpu=1,memory=1Gi` in a flag."""
    if isinstance(reserved, Mapping):
        return quantity(reserved.get("cpu", 0))
    found = re.search(r"\bcpu=([^,]+)", str(reserved))
    return quantity(found[1] if found else 0)
