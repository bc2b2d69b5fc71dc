"""A driver with a kernel module, and the kernel: which updates they have, and how they get them together."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from mlops_infra.common.text import some_of
from mlops_infra.core import Change, Command, Facts, Kind, Probe, Shell
from mlops_infra.operations.apt_updates import Update, updates_in
from mlops_infra.render import render
from mlops_infra.resources.packages import APT_PRELUDE

__all__ = ["APT_WITH_PINS", "KERNEL", "Driver", "DriverState", "DriverUpdate", "release_in", "values_of"]

KERNEL = (
    "^(linux-(image|headers|modules|objects|signatures|kbuild|generic|virtual|lowlatency|oem|hwe|nvidia|aws|azure|gcp|"
    "oracle|kvm)|(proxmox|pve)-(default-)?(kernel|headers))"
)
"""The packages of kernels, and their metapackages."""
APT_WITH_PINS = APT_PRELUDE.replace("apt-get ", 'apt-get -o Dir::Etc::Preferences="$pins" ')
"""The start of a script whose `apt` reads its preferences from the file `$pins`."""
_PREBUILT = "linux-(modules|objects|signatures)-"
"""Ubuntu's modules for one kernel. They fit one version of the driver."""
_RELEASE = "[0-9]+[.][0-9]+[.][0-9]"
_REFUSED = "/var/lib/mlops-infra/refused-updates"
_REMOVED = "/var/lib/mlops-infra/removed-metapackages"
_UNFINISHED = ("unpacked", "half-installed", "half-configured")


@dataclass(frozen=True, slots=True)
class Driver:
    """A driver that any host may have. All patterns are regular expressions for awk and Python.

    `packages`: all of its packages. `module_packages`: those that show that the host has its `module`, whose file is
    `module_file`. `same_version`: packages that work only with the driver of their own version.
    `is_declared`: cluster.yaml says that the host has it, so `up` holds its packages. Elsewhere a hold is the user's.

    A branch is the first number of a version. `family`: apt's patterns for all packages that may have such versions.
    `list_cards`: the command that prints `NAME, CAPABILITY` for each card. `last_branches`: pairs of a capability and
    the last branch for the cards below it. `branch`: the one that was asked for; None keeps the installed one.
    """

    title: str
    packages: str
    module_packages: str
    module: str
    module_file: str
    same_version: str
    family: str
    list_cards: str
    last_branches: tuple[tuple[float, int], ...]
    is_declared: bool = False
    branch: int | None = None

    def script(self, template: str, **values: Any) -> str:
        """A script of templates/operations that asks for this driver."""
        shared = {"driver": self, "kernel_packages": KERNEL, "refused": _REFUSED, "removed": _REMOVED}
        return render(f"operations/{template}.sh.j2", **shared, **values)

    def presence(self) -> Command:
        """Status 0 on a host that has it."""
        return Command("has-driver", self.script("driver-packages") + "has_driver\n")

    def state(self, output: str) -> DriverState:
        """From the output of driver-state.sh.j2."""
        installed = [_Installed(*line.split()) for line in values_of(output, "package")]
        stuck = tuple(one.name for one in installed if one.status in _UNFINISHED)
        own = [one for one in installed if re.search(self.packages, one.name)]
        if refusal := self._refusal_of_branch(output):
            return DriverState(stuck=stuck, obstacles=(refusal,), refusal=refusal)
        driver, obstacles = self._own_updates(own, output)
        steps = values_of(output, "kernel-step")
        if "failed" in steps:
            obstacles.append("apt cannot tell whether the kernel has an update: try `apt-get -s upgrade`")
        kernel = tuple(one for one in updates_in("\n".join(steps)) if self._is_of_kernel(one.package))
        refused = frozenset(values_of(output, "refused"))
        state = DriverState(driver, kernel, stuck, tuple(obstacles), refused)
        if not state.new_kernel:
            state = replace(state, missing=self._missing_parts(values_of(output, "part-step"), driver))
        if stuck or not state.updates or any(one.argument not in refused for one in state.updates):
            return state
        obstacles.append(
            f"{_listed(state.updates)} failed with {self.title} or left the next boot without a module, and were taken "
            f"back (/var/log/apt/term.log). Later versions will be tried; to try these again, delete {_REFUSED}"
        )
        return DriverState(obstacles=tuple(obstacles), refused=refused)

    def _refusal_of_branch(self, output: str) -> str:
        """Why the host cannot get the branch that was asked for; empty if it can, or has it already."""
        branches = values_of(output, "branch")
        if self.branch is None or not branches or int(branches[0]) == self.branch:
            return ""
        wanted = f"branch {self.branch} of {self.title}"
        if int(branches[0]) > self.branch:
            return f"{wanted} is older than the installed {branches[0]}"
        cards = [line.rpartition(", ") for line in values_of(output, "card") if not line.startswith("WARNING")]
        if not cards or not all(re.fullmatch(r"\d+\.\d+", capability) for _, _, capability in cards):
            return f"it is unknown whether {wanted} supports the cards: `{self.list_cards}` does not list them all"
        for below, last in sorted(self.last_branches):
            for name, _, capability in cards:
                if float(capability) < below and self.branch > last:
                    return f"{wanted} does not support the {name}, whose last branch is {last}"
        updates = updates_in("\n".join(values_of(output, "driver-step")))
        of_module = (one for one in updates if re.search(self.module_packages, one.package))
        if not any(_upstream(one.version).startswith(f"{self.branch}.") for one in of_module):
            return f"apt cannot update the installed packages to {wanted}"
        return ""

    def _is_of_kernel(self, name: str) -> bool:
        return bool(re.search(KERNEL, name)) and not re.match(_PREBUILT + self.module, name)

    def _missing_parts(self, steps: Sequence[str], driver: Sequence[Update]) -> tuple[Update, ...]:
        """For `DriverState.missing`. Empty if apt cannot install them, or only with other updates than `driver`."""
        updates = updates_in("\n".join(steps))
        if any(re.search(self.packages, one.package) and one not in driver for one in updates):
            return ()
        return tuple(one for one in updates if not one.before and re.search(KERNEL, one.package))

    def _own_updates(self, own: Sequence[_Installed], output: str) -> tuple[tuple[Update, ...], list[str]]:
        """The updates of the driver, or why it gets none."""
        steps = values_of(output, "driver-step")
        if "failed" in steps:
            obstacle = f"apt cannot update the packages of {self.title}"
            # At the end of a branch, Ubuntu makes its packages depend on those of a later one.
            if later := values_of(output, "later-branch"):
                obstacle += f" within their branch; `--driver-branch` allows a later one, such as {later[0]}"
            return (), [obstacle]
        updates = tuple(u for u in updates_in("\n".join(steps)) if u.before and re.search(self.packages, u.package))
        held = " ".join(one.name for one in own if one.selection == "hold")
        if updates and held and not self.is_declared:
            return (), [f"a hold keeps back {_listed(updates)}: to allow the update, run `apt-mark unhold {held}`"]
        removed = [step.split()[1] for step in steps if step.startswith("Remv ")]
        if others := [name for name in removed if not re.match(_PREBUILT, name)]:
            return (), [f"the update of {self.title} would remove {', '.join(others)}"]
        after = {one.package.partition(":")[0]: _upstream(one.version) for one in updates}
        for partner in (one for one in own if re.search(self.same_version, one.name)):
            now = _upstream(partner.version)
            together = {after.get(one.name.partition(":")[0], now) for one in own if self._leads(one, now)}
            if not any(re.search(self.module_packages, one.name) for one in own):
                together = {now}  # The vendor's installer has brought the module.
            if together - {version := after.get(partner.name.partition(":")[0], now)}:
                brief = f"{self.title} would have version {min(together - {version})}, and {partner.name} {version}"
                return (), [f"{brief}: both must be the same"]
        return updates, []

    def _leads(self, package: _Installed, version: str) -> bool:
        """Whether the module has the version of this package, which is this one."""
        return bool(re.search(self.module_packages, package.name)) and _upstream(package.version) == version


class _Installed(NamedTuple):
    selection: str
    status: str
    name: str
    version: str


@dataclass(frozen=True, slots=True)
class DriverState:
    """The updates of a host's `driver` and `kernel`. All fields are empty on a host without the driver.

    `stuck`: their packages that dpkg has not finished. `obstacles`: why further updates cannot be installed.
    `refused`: the updates that were tried and taken back, as `NAME=VERSION`.
    `missing`: the headers or prebuilt modules for want of which the installed kernel of the next boot has no module.
    `refusal`: why the host cannot get the branch that was asked for.
    """

    driver: tuple[Update, ...] = ()
    kernel: tuple[Update, ...] = ()
    stuck: tuple[str, ...] = ()
    obstacles: tuple[str, ...] = ()
    refused: frozenset[str] = frozenset()
    missing: tuple[Update, ...] = ()
    refusal: str = ""

    @property
    def updates(self) -> tuple[Update, ...]:
        return (*self.driver, *self.kernel, *self.missing)

    @property
    def new_kernel(self) -> tuple[Update, ...]:
        """The packages of a release that the host does not have yet."""
        return tuple(one for one in self.kernel if not one.before and release_in(one.package))

    @property
    def reason(self) -> str:
        """Why it needs a drain and a reboot; empty if it does not."""
        if self.stuck:
            return f"the unfinished installation of {self.stuck[0]}"
        return f"the update of {self.updates[0].package}" if self.updates else ""

    @property
    def lines(self) -> tuple[str, ...]:
        """For a plan."""
        repair = f"finish {', '.join(self.stuck)}; a kernel that still fails is removed"
        return (*map(str, self.updates), *([repair] if self.stuck else []))

    @property
    def left(self) -> tuple[str, ...]:
        """What stays as it is without a reboot, and why."""
        found = list(self.obstacles)
        if self.updates:
            found.append(f"kernel and driver change only in a run with a reboot: {_listed(self.updates)}")
        if self.stuck:
            found.append(f"no package can be installed until a run with a reboot has finished {self.stuck[0]}")
        return tuple(found)


@dataclass(frozen=True, slots=True)
class DriverUpdate:
    """The updates in `wanted` are installed, or were tried and taken back. For the time between drain and reboot.

    It fails, and so prevents the reboot, if the next kernel then lacks the driver's module or one of `modules`.
    `boot`: the probe whose output has the driver's state.
    """

    driver: Driver
    modules: tuple[str, ...]
    boot: Command
    wanted: DriverState

    id = "updates:driver"
    title = "updates of kernel and driver"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({self.boot})

    def diff(self, facts: Facts) -> Change | None:
        if (answer := facts.value(self.boot)) is not None and answer.rc == 0:
            now = self.driver.state(answer.stdout)
            waiting = {one.argument for one in now.updates} & {one.argument for one in self.wanted.updates}
            has_risks = values_of(answer.stdout, "risk") or values_of(answer.stdout, "driver-risk")
            if not has_risks and waiting <= now.refused:
                return None
        action = Shell("update kernel and driver", APT_WITH_PINS + self._script(), 3600)
        return Change(self.id, self.title, Kind.UPDATE, self.wanted.reason, (action,), "\n".join(self.wanted.lines))

    def _script(self) -> str:
        wanted = self.wanted
        images = (one.package for one in wanted.new_kernel if one.package.startswith("linux-image-"))
        return self.driver.script(
            "driver-update",
            modules=self.modules,
            prebuilt=_PREBUILT,
            release=_RELEASE,
            releases=[release_in(name) for name in images],
            is_driver_stuck=any(re.search(self.driver.packages, name) for name in wanted.stuck),
            new_driver=[one.argument for one in wanted.driver],
            old_driver=[f"{one.package}={one.before}" for one in wanted.driver],
            new_kernel=[one.argument for one in wanted.new_kernel],
            other_kernel=[one.argument for one in wanted.kernel if one not in wanted.new_kernel],
            missing=[one.argument for one in wanted.missing],
        )


def release_in(package: str) -> str:
    """The kernel's release at the end of a package's name; empty for a metapackage."""
    found = re.search(f"{_RELEASE}.*", package)
    return found[0] if found else ""


def values_of(output: str, word: str) -> tuple[str, ...]:
    """The values of the lines that start with this word."""
    rows = (line.partition(" ") for line in output.splitlines())
    return tuple(value.strip() for first, _, value in rows if first == word)


def _upstream(version: str) -> str:
    """A package's version without epoch and revision."""
    return version.rpartition(":")[2].partition("-")[0]


def _listed(updates: Iterable[Update]) -> str:
    return some_of((f"{one.package} {one.version}" for one in updates), 3)
