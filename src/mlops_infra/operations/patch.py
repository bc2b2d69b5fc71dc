"""How a host gets the updates of its distribution, and is rebooted where they ask for it."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from shlex import quote
from typing import Any

from mlops_infra.core import Change, Command, Facts, Kind, Operation, OperationStatus, Probe, Shell
from mlops_infra.operations.apt_updates import Update, updates_in
from mlops_infra.operations.driver import APT_WITH_PINS, Driver, DriverState, values_of
from mlops_infra.operations.scripted import done, operation, pending, unknown
from mlops_infra.render import render

__all__ = [
    "BootState",
    "Updates",
    "boot_probe",
    "boot_state",
    "leader_probe",
    "reboot",
    "start_kubelet",
]

_REBOOTING = "/run/mlops-infra/rebooting"
_BOOT = Command("boot-id", f"cat /proc/sys/kernel/random/boot_id; [ ! -e {_REBOOTING} ] || echo rebooting")
_KUBELET = Command("kubelet-runs", "systemctl is-active --quiet kubelet")
_OF_NODES = "containerd.io moby-containerd moby-runc kubelet kubeadm kubectl cri-tools kubernetes-cni"
_OF_DISTRIBUTION = "containerd containerd-stable runc runc-stable"
# The packages in `$updated`, one on each line, get no pin. A package of another name is found by its program.
_NODE_PINS = f"""\
owners=$(dpkg-query -S '*/bin/containerd' '*/bin/kubelet' 2>/dev/null | sed -n 's/^\\([^ :,]*\\)[:,].*/\\1/p')
names=$(printf '%s\\n' {_OF_NODES} {_OF_DISTRIBUTION} $owners | grep -vxF "$updated")
dpkg-query -W -f '${{db:Status-Status}} ${{Package}} ${{Version}}\\n' $names 2>/dev/null |
  while read -r status name version; do
    case $status in not-installed | config-files) continue ;; esac
    printf 'Package: %s\\nPin: version %s\\nPin-Priority: 1001\\n\\n' "$name" "$version"
  done
printf 'Package: %s\\nPin: version *\\nPin-Priority: -1\\n\\n' $names
"""


@dataclass(frozen=True, slots=True)
class Updates:
    """No package has an update. Held packages stay, except those in `ours`: HAProxy and keepalived of a load balancer.
    A host without `ours` is a node: its container runtime and Kubernetes packages stay, held or not.

    `vip`: keepalived stops meanwhile, so that another load balancer has this shared address.
    `with_runtime`: the distribution's containerd and runc are updated on a node that has them. No `upgrade` does that.
    `driver`: on a host that has it, its packages and the kernel stay too. `DriverUpdate` is for them.
    """

    ours: tuple[str, ...] = ()
    vip: str = ""
    with_runtime: bool = False
    driver: Driver | None = None

    id = "updates"
    title = "package updates"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({Command("updates", f"{self._prelude}{self._upgrade('-s ')}", timeout=60)})

    def latest(self) -> Command:
        """The same after apt has read the lists of its repositories again. Status 1 if it could not read them."""
        script = f"{self._prelude}refresh >/dev/null || exit 1\n{self._upgrade('-s ')}"
        return Command("latest-updates", script, timeout=200)

    def found(self, facts: Facts) -> tuple[Update, ...] | None:
        """None if apt could not tell."""
        (probe,) = self.probes()
        answer = facts.value(probe)
        if answer is None or answer.rc != 0:
            return None
        return updates_in(answer.stdout)

    def diff(self, facts: Facts) -> Change | None:
        found = self.found(facts)
        if found == ():
            return None
        security = sum(one.is_security for one in found or ())
        reason = f"{len(found)} updates, {security} for security" if found else "apt reports an error"
        shell = Shell("install package updates", self._script(), deadline=3600)
        return Change(self.id, self.title, Kind.UPDATE, reason, (shell,), "\n".join(map(str, found or ())))

    @property
    def _prelude(self) -> str:
        """With pins that only this script's apt reads, so that no hold has to be set and taken back.

        For each version the first pin that matches counts (apt_preferences(5)).
        """
        pins = self.driver.script("driver-pins") if self.driver else ""
        if not self.ours:
            updated = "\n".join(_OF_DISTRIBUTION.split()) if self.with_runtime else ""
            pins += f"updated={quote(updated)}\n{_NODE_PINS}"
        return (
            """pins=$(mktemp); trap 'rm -f "$pins"' EXIT\n"""
            f'{{\n{pins}[ ! -f /etc/apt/preferences ] || cat /etc/apt/preferences\n}} >"$pins" || exit 1\n'
        ) + APT_WITH_PINS

    def _upgrade(self, options: str = "") -> str:
        """Never removes a package. New kernels are new packages."""
        ours = " ".join(map(quote, self.ours))
        more = f" && apt {options}install --only-upgrade --allow-change-held-packages {ours}" if ours else ""
        return f"apt {options}upgrade --with-new-pkgs --fix-broken --no-remove{more}"

    def _script(self) -> str:
        # needrestart, where it is installed, restarts what uses old libraries, but nothing that carries the platform
        # (`hosts` phase).
        lines = [
            self._prelude + "unset NEEDRESTART_SUSPEND; export NEEDRESTART_MODE=a",
            *([render("operations/move-address.sh.j2", vip=self.vip)] if self.vip else []),
            f"rc=0; finish && {self._upgrade()} || rc=$?",
        ]
        if self.ours:
            lines += [f"apt-mark hold {' '.join(map(quote, self.ours))} >/dev/null || rc=$?", _RESTART_HAPROXY]
        lines += ["systemctl start keepalived"] if self.vip else []
        return "\n".join([*lines, '[ "$rc" -eq 0 ]\n'])


_RESTART_HAPROXY = """\
pid=$(systemctl show -p MainPID --value haproxy)
if grep -qs '[.]so.* (deleted)$' "/proc/$pid/maps"; then systemctl restart haproxy || rc=$?; fi"""


@dataclass(frozen=True, slots=True)
class BootState:
    """`boot`: the ID of the running boot. `reasons`: what asks for a reboot. `risks`: why the next boot may fail.

    `start`: how long its last start took, as systemd says it (`17.2s`); empty if unknown.
    `driver`: the updates that are due between drain and reboot.
    """

    boot: str
    reasons: tuple[str, ...] = ()
    risks: tuple[str, ...] = ()
    start: str = ""
    driver: DriverState = field(default_factory=DriverState)


def boot_probe(modules: Iterable[str], driver: Driver | None = None) -> Command:
    """`modules`: those that the host needs of its kernel. `driver`: one that it may have."""
    if driver:
        script = driver.script("boot-state", modules=tuple(modules))
    else:
        script = render("operations/boot-state.sh.j2", modules=tuple(modules), driver=None)
    timeout = 60
    if driver and driver.branch:
        timeout += 60  # The script waits that long for the list of cards.
    # Probes run in the order of their names, and this one needs the lists that `latest-updates` reads.
    return Command("next-boot", script, timeout=timeout)


def boot_state(facts: Facts, probe: Command, driver: Driver | None = None) -> BootState | None:
    """None if the host did not respond, or its packages could not be read."""
    answer = facts.value(probe)
    if answer is None or answer.rc != 0:
        return None
    said = answer.stdout
    state = driver.state(said) if driver else DriverState()
    asked = values_of(said, "reboot")
    reasons = [reason for reason in (state.reason, *asked) if reason]
    if asked and not reasons:  # /run/reboot-required need not name a package.
        reasons = ["an installed update"]
    # `DriverUpdate` may remove these risks, and asks for them again.
    risks = () if state.stuck or state.new_kernel else values_of(said, "risk")
    if not state.reason:
        risks += values_of(said, "driver-risk")
    return BootState("".join(values_of(said, "boot")), tuple(reasons), risks, "".join(values_of(said, "start")), state)


def leader_probe() -> Command:
    """Status 0 on the master whose member is etcd's leader."""
    return Command("etcd-leader", render("operations/leads.sh.j2"), timeout=15)


def reboot(name: str, boot: str, *, successors: tuple[str, ...] = (), vip: str = "") -> Operation:
    """Runs on the host, and ends before the machine goes down. `boot`: the ID of the boot that ends.

    Before that an etcd leader hands over to the first of `successors` that can, and a load balancer gives `vip` away.
    """

    def status(facts: Facts) -> OperationStatus:
        answer = facts.value(_BOOT)
        if answer is None:
            return unknown("the host was not queried")
        return pending("an update asks for it") if answer.stdout.split() == [boot] else done()

    return operation(
        f"reboot-{name}", f"reboot {name}", frozenset({_BOOT}), status, "operations/reboot", deadline=60,
        disruptive=True, mark=_REBOOTING, successors=successors, vip=vip,
    )  # fmt: skip


def start_kubelet(name: str) -> Operation:
    """Runs on a node that has just booted: its kubelet starts as soon as containerd is ready."""

    def status(facts: Facts) -> OperationStatus:
        answer = facts.value(_KUBELET)
        if answer is None:
            return unknown("the host was not queried")
        return pending("it does not run") if answer.rc else done()

    title = f"start the kubelet of {name}"
    return operation(f"kubelet-{name}", title, frozenset({_KUBELET}), status, "operations/start-kubelet", deadline=180)
