"""What a plan does to the containers and GPU processes that do not belong to the platform."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum

from mlops_infra.common.text import first_lines
from mlops_infra.core import Change, Plan, PlannedStep, Shell
from mlops_infra.core.foreign_work import CONTAINERS, ForeignWork

__all__ = ["Cause", "Loss", "losses_by", "losses_of", "losses_text", "new_losses"]


class Cause(StrEnum):
    """What disturbs foreign work, the worst first. Each value is the heading above the work that it disturbs."""

    REBOOT = "a reboot stops"
    DOCKER = "the update of Docker restarts it, which stops"
    DOCKER_IO = "the update of docker.io restarts Docker, which stops"
    CONTAINERD = "Docker restarts together with containerd, which stops"
    NEEDRESTART = "after the updates needrestart may restart the services of"
    DRIVER = "the update of NVIDIA's driver can take the GPUs from"
    RELOAD = "a reload of systemd, as by packages and kubeadm, can take the GPUs from"


_ONLY_GPUS = (Cause.DRIVER, Cause.RELOAD)
_IN_SCRIPTS = {
    Cause.RELOAD: re.compile(r"systemctl (-q )?(daemon-reload|enable|disable|mask|unmask)\b"),
    Cause.CONTAINERD: re.compile(r"systemctl (-q )?(restart|try-restart|stop|disable --now) containerd\b"),
    Cause.NEEDRESTART: re.compile(r"NEEDRESTART_MODE=a"),
}
_OF_HANDLERS = {"daemon-reload": Cause.RELOAD, "restart_containerd.service": Cause.CONTAINERD}
"""By their names in the list of handlers that an interrupted run has left."""
_OF_PACKAGES = {
    Cause.DOCKER: re.compile(r"docker-ce|moby-engine"),
    Cause.DOCKER_IO: re.compile(r"docker\.io"),
    Cause.CONTAINERD: re.compile(r"containerd(\.io)?|moby-containerd"),
    Cause.DRIVER: re.compile(r"(lib)?nvidia-(driver|compute|ml1|utils|kernel|dkms|open).*|libcuda1|cuda-drivers.*"),
}
_OF_OPERATIONS = {
    Cause.REBOOT: re.compile(r"reboot-"),
    # kubeadm reloads systemd whenever it starts or stops the kubelet.
    Cause.RELOAD: re.compile(r"kubeadm-|upgrade-kubeadm-|reset-"),
}
_SHOWN = 20


@dataclass(frozen=True, slots=True)
class Loss:
    """One container or process, as it is printed, and what disturbs it."""

    host: str
    cause: Cause
    work: str


def losses_of(plan: Plan) -> list[Loss]:
    found: list[Loss] = []
    for work in plan.foreign_work or ():
        causes = {cause for step in plan.steps if step.id.host == work.host for cause in _causes_in(step)}
        found += (loss for cause in causes for loss in losses_by(cause, [work], [work.host]))
    return found


def losses_by(cause: Cause, found: Iterable[ForeignWork] | None, hosts: Collection[str]) -> list[Loss]:
    """What this cause would disturb on these hosts."""
    there = (work for work in found or () if work.host in hosts)
    return [Loss(work.host, cause, str(one)) for work in there for one in _disturbed(work, cause)]


def new_losses(losses: Iterable[Loss], accepted: Iterable[Loss]) -> list[Loss]:
    """Each work once with its worst cause, unless a loss of it was accepted that is at least as bad."""
    worst: dict[tuple[str, str], Loss] = {}
    for loss in sorted(losses, key=lambda loss: (loss.host, list(Cause).index(loss.cause))):
        worst.setdefault((loss.host, loss.work), loss)
    for loss in accepted:
        other = worst.get((loss.host, loss.work))
        if other is not None and _harm(other.cause) <= _harm(loss.cause):
            del worst[loss.host, loss.work]
    return list(worst.values())


def losses_text(losses: Iterable[Loss]) -> str:
    groups: dict[str, list[str]] = {}
    for loss in losses:
        groups.setdefault(f"{loss.host}: {loss.cause}:", []).append(f"  {loss.work}")
    lines = []
    for heading, names in groups.items():
        lines += [heading, *first_lines(names, _SHOWN, "  and {} more (`mlops-infra status --json` lists them)")]
    return "\n".join(lines)


def _harm(cause: Cause) -> int:
    """How bad a cause is: the work loses its GPUs, its service restarts, or the whole host goes down."""
    if cause is Cause.REBOOT:
        return 3
    return 1 if cause in _ONLY_GPUS else 2


def _causes_in(step: PlannedStep) -> Iterator[Cause]:
    for operation in step.operations:
        yield from (cause for cause, start in _OF_OPERATIONS.items() if start.match(operation.id))
    for change in step.changes:
        yield from _causes_of(change)


def _causes_of(change: Change) -> Iterator[Cause]:
    """They are read from its scripts, so that no resource, not even a user's, has to remember to declare them."""
    scripts = [action.script for action in change.actions if isinstance(action, Shell)]
    text = "\n".join([*scripts, *(handler.script for handler in change.notifies)])
    yield from (cause for cause, pattern in _IN_SCRIPTS.items() if pattern.search(text))
    subjects = [line.partition(":")[0] for line in change.diff.splitlines()]
    if change.resource == "pending-handlers":
        yield from (_OF_HANDLERS[name] for name in subjects if name in _OF_HANDLERS)
    if change.resource.startswith(("packages:", "updates")) and "apt-get" in text:
        # The scripts of every package with a unit reload systemd, and apt does not tell which have one.
        yield Cause.RELOAD
        yield from (cause for cause, pattern in _OF_PACKAGES.items() if any(map(pattern.fullmatch, subjects)))


def _disturbed(work: ForeignWork, cause: Cause) -> Sequence[object]:
    """The work that this cause disturbs. What could not be listed may be among it."""
    unlisted = {what: f"{what} that could not be listed" for what in work.unknown}
    on_host = [process for process in work.gpu_processes if not process.container]
    if cause is Cause.REBOOT:
        return [*work.containers, *on_host, *unlisted.values()]
    if cause is Cause.DRIVER:
        return [*(one for one in work.containers if one.gpus), *on_host, *unlisted.values()]
    in_docker = [one for one in work.containers if one.engine == "docker"]
    more = [unlisted[CONTAINERS]] if CONTAINERS in unlisted else []
    if "unread" in work.traits:
        return more
    found: list[object] = []
    if cause is Cause.RELOAD and "cgroupfs" not in work.traits:
        found += [one for one in in_docker if one.gpus == "hook"]
        if "hook" in work.traits:
            found += [*(one for one in in_docker if one.gpus == "unknown"), *more]
    if cause is Cause.NEEDRESTART and "needrestart" in work.traits:
        found += [one for one in work.containers if one.name in work.in_services]
        found += [process for process in on_host if process.service]
    if _stops_docker(work.traits, cause):
        found += [*in_docker, *more]
    return found


def _stops_docker(traits: Collection[str], cause: Cause) -> bool:
    """Whether Docker's containers stop. They outlive containerd, and with `live-restore` also dockerd."""
    if "live-restore" in traits:
        return False
    if cause is Cause.DOCKER_IO:
        return "docker.io-restarts" in traits
    if cause is Cause.CONTAINERD:
        return "needs-containerd" in traits
    if cause is Cause.NEEDRESTART:
        # Its own configuration spares Docker, but not containerd.
        restarts_containerd = "needrestart" in traits and "needrestart-spares-containerd" not in traits
        return restarts_containerd and "needs-containerd" in traits
    return cause is Cause.DOCKER
