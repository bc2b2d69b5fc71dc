"""Start, reset and remove the lab. Progress is reported through `emit`; nothing here prints.

`lab up` returns only when the mirror is complete. On two cores, a platform that was installed while its images were
still being compiled was ready after 395 s instead of 327 s.
"""

from __future__ import annotations

import resource
import shutil
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from ruamel.yaml import YAML

from mlops_infra.builds.mirror import ensure_built, usable_source
from mlops_infra.common.waiting import attempts
from mlops_infra.core import Emit, Event, EventKind
from mlops_infra.lab import disk, host, keys, machine, mirroring, network, state
from mlops_infra.lab.cgroup import Hierarchies, discover
from mlops_infra.lab.errors import LabError
from mlops_infra.lab.folders import create_folders
from mlops_infra.lab.gpu import install_driver
from mlops_infra.lab.overlay import make_overlay
from mlops_infra.lab.paths import HOSTS, NAS, STATE
from mlops_infra.lab.requirements import COMPILER, PROGRAMS, install_missing, missing_packages, need_programs, need_root
from mlops_infra.lab.rootfs import ensure_rootfs
from mlops_infra.lab.state import LabState, current, other_lab
from mlops_infra.lab.twin import Twin, TwinHost, make_twin, nas_path
from mlops_infra.mirror import default_directory
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.versions import OPTIONAL_COMPONENTS, MirrorPlan
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.edit import remove_value
from mlops_infra.model.releases.addons import supported_addons
from mlops_infra.model.site import Site
from mlops_infra.phases.addon.registry import addons
from mlops_infra.phases.host.phase import MODULES

__all__ = ["down", "mirror_plan", "power_on", "reset", "up"]

_STAGGER = 0.5  # seconds; containers that start at the same time can fail on the bridge and the cgroups
_BOOT_DEADLINE = 600.0  # a container that stops ends the wait at once
_READY = ("running", "degraded")


def _note(emit: Emit, text: str, name: str = "") -> None:
    emit(Event(time.time(), EventKind.NOTE, host=name, text=text))


def up(
    cluster: Cluster,
    config: Path,
    emit: Emit,
    *,
    debian12: Sequence[str] | None = None,
    install: bool = False,
    mirror: bool = True,
    minimal_mirror: bool = False,
) -> LabState:
    """Boots all hosts of the cluster that are not running, also those that were added to cluster.yaml later.

    `debian12`: the hosts with the older Debian release; None: the last worker. Existing hosts keep their release.
    `minimal_mirror`: see `mirror_plan`.
    Raises LabError if the lab of another cluster.yaml is running, a program is missing, or a host does not start.
    """
    need_root()
    if install:
        builds = mirror and not default_directory().is_dir()
        compiles = builds and missing_packages(needed=COMPILER) and usable_source() == "source"
        if mirror and any(node.gpu for node in cluster.nodes):
            compiles = True
        install_missing(lambda text: _note(emit, text), PROGRAMS | (COMPILER if compiles else {}))
    need_programs()
    config = config.resolve()
    with state.locked():
        found = _ours(config)
        lab = _merge(found, cluster, config, debian12)
        site = Site(config, lab=True)
        keys.ensure_identity(site.directory)
        codenames = sorted({one.codename for one in lab.twin.hosts})
        with ThreadPoolExecutor(len(codenames)) as pool:
            list(pool.map(lambda codename: ensure_rootfs(codename, lambda text: _note(emit, text)), codenames))
        # The mirror comes first, because its source decides which versions the overlay asks for.
        filled = None
        if mirror:
            plan = mirror_plan(cluster, lab.twin, minimal=minimal_mirror)
            filled = ensure_built(default_directory(), emit, plan=plan, keeps_others=not minimal_mirror)
        state.save(lab)
        if changed := machine.Kernel().prepare((*MODULES, *cluster.host.modules)):
            _note(emit, f"set in this machine's kernel until `lab down`: {', '.join(changed)}")
        network.ensure_bridge(lab.twin)
        keys.write_known_hosts(site.known_hosts, lab.twin.hosts)
        _write_overlay(cluster, lab.twin, site.overlay, upgraded_to(site.overlay) if found else {}, _mirror_source())
        hierarchies = discover()
        power_on([one for one in lab.twin.hosts if host.leader(one.name, hierarchies) is None], lab, hierarchies, emit)
        if nas := nas_path(cluster):
            _note(emit, f"{NAS} is a stand-in for a NAS: hosts mount it at {nas} when they are powered on")
        create_folders(cluster, lab.twin, config)
        if filled is not None:
            mirroring.serve(filled, lab.twin, site.directory, hierarchies)
            install_driver([lab.twin.host(one.name) for one in cluster.nodes if one.gpu], config, emit)
    return lab


def mirror_plan(cluster: Cluster, twin: Twin, *, minimal: bool = False) -> MirrorPlan:
    """What the lab's mirror must hold. It includes disabled components, which may be enabled in the running lab.

    `minimal`: only what cluster.yaml enables, for the releases of Debian that the hosts have.
    """
    plan = MirrorPlan.of(cluster)
    if not minimal:
        return plan.with_components(*OPTIONAL_COMPONENTS)
    enabled = {part for addon in addons() for part in addon.parts(cluster)}
    disabled = {"ingress", "metallb"} - enabled
    codenames = tuple(name for name in plan.codenames if any(one.codename == name for one in twin.hosts))
    return replace(plan, components=plan.components - disabled, codenames=codenames)


def _mirror_source() -> str:
    """Where the lab's mirror was filled from; "source" while there is no mirror."""
    return str(MirrorLayout(default_directory()).note().get("source", "source"))


def _ours(config: Path) -> LabState | None:
    found = state.load()
    if found is None and network.namespace_exists():
        raise LabError(
            "this machine has parts of a lab whose cluster is unknown",
            cause="its state file is missing, or another program created a network namespace with this name",
            remedy="mlops-infra lab down",
        )
    if found is not None and found.config != config:
        raise other_lab(found)
    return found


def _merge(found: LabState | None, cluster: Cluster, config: Path, debian12: Sequence[str] | None) -> LabState:
    """The new state of the lab. Existing hosts keep their release, and hosts removed from cluster.yaml stay until
    `down`."""
    before = {one.name: one for one in found.twin.hosts} if found else {}
    if found and debian12 is None:
        debian12 = [one.name for one in cluster.all_hosts if one.name in before and before[one.name].is_debian12]
    twin = make_twin(cluster, debian12=debian12)
    for one in twin.hosts:
        if one.name in before and before[one.name].addresses != one.addresses:
            raise LabError(
                "its address in cluster.yaml differs from its address in the lab",
                host=one.name,
                cause=f"{', '.join(before[one.name].addresses)} in the lab, {', '.join(one.addresses)} in cluster.yaml",
                remedy="mlops-infra lab down, then mlops-infra lab up",
            )
    kept = tuple(replace(before.pop(one.name, one), nas=one.nas) for one in twin.hosts)
    bridge = tuple(dict.fromkeys((*(found.twin.bridge if found else ()), *twin.bridge)))
    merged = Twin(twin.name, bridge, kept + tuple(before.values()))
    return LabState(config, merged)


def upgraded_to(overlay: Path) -> dict[str, str]:
    """The versions of Kubernetes and of add-ons that `upgrade apply --lab` wrote there."""
    if not overlay.exists():
        return {}
    named = (YAML(typ="safe", pure=True).load(overlay) or {}).get("versions", {})
    supported = supported_addons().items()
    return {name: version for name, version in named.items() if name == "kubernetes" or (name, version) in supported}


def _write_overlay(cluster: Cluster, twin: Twin, path: Path, upgraded: dict[str, str], source: str) -> None:
    """`upgraded`: the versions to which the lab was upgraded."""
    yaml = YAML(typ="safe", pure=True)
    yaml.default_flow_style = False
    open_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    overlay = make_overlay(
        cluster,
        twin,
        open_files=open_files,
        cgroup_v1=not discover().unified,
        shared_disk=not disk.has_loop_devices(),
        source=source,
    )
    overlay["versions"] |= upgraded
    with path.open("w") as file:
        file.write("# Written by `mlops-infra lab up` and read by every command with --lab. Changes are overwritten.\n")
        yaml.dump(overlay, file)


def power_on(hosts: Sequence[TwinHost], lab: LabState, hierarchies: Hierarchies, emit: Emit) -> None:
    """Starts hosts one after another, then waits until all are running. Raises LabError if one does not start."""
    public = (Site(lab.config, lab=True).directory / "id_ed25519.pub").read_text()
    for number, one in enumerate(hosts):
        if number:
            time.sleep(_STAGGER)
        host.kill(one.name, hierarchies)  # remains of a crash
        host.prepare(one, public)
        host.boot(one, hierarchies)
        _note(emit, "powered on", one.name)
    if not hosts:
        return
    deadline = time.monotonic() + _BOOT_DEADLINE
    with ThreadPoolExecutor(len(hosts)) as pool:
        problems = [p for p in pool.map(lambda one: _await(one, hierarchies, deadline, emit), hosts) if p]
    if problems:
        raise LabError(
            f"{len(problems)} of {len(hosts)} hosts did not start",
            details="\n".join(problems),
            remedy="mlops-infra lab status, then mlops-infra lab reset HOST",
        )


def _await(one: TwinHost, hierarchies: Hierarchies, deadline: float, emit: Emit) -> str:
    """Waits until systemd has started and sshd responds. Returns an error message, empty on success."""
    word = ""
    for seconds in attempts(deadline - time.monotonic(), 0.3):
        pid = host.leader(one.name, hierarchies)
        if pid is None and seconds > 5 and not hierarchies.processes(one.name):
            return f"{one.name}: its container stopped\n{host.console(one.name)}"
        word = host.system_state(pid) if pid else ""
        if word in _READY and machine.answers(one.address, one.ssh_port):
            _note(emit, word, one.name)
            return ""
    return f"{one.name}: {word or 'systemd does not respond'} after {_BOOT_DEADLINE:g} s\n{host.console(one.name)}"


def reset(names: Sequence[str], config: Path | None, emit: Emit) -> None:
    """Deletes the disks of hosts (default: all hosts) and boots them again, as newly installed machines.

    Host keys and addresses stay the same. Raises LabError if a disk cannot be deleted or a host does not start.
    """
    with state.locked():
        lab = current(config)
        hierarchies = discover()
        chosen = [lab.twin.host(name) for name in names] or list(lab.twin.hosts)
        with ThreadPoolExecutor(len(chosen)) as pool:
            left = [text for found in pool.map(lambda one: _remove(one.name, hierarchies), chosen) for text in found]
        if left:
            raise LabError("some parts of the hosts could not be removed", details="\n".join(left))
        overlay = Site(lab.config, lab=True).overlay
        for component in () if names else upgraded_to(overlay):
            remove_value(overlay, ("versions", component))
        for one in chosen:
            network.disconnect(one.namespace)  # also removes its routes, rules and links
        power_on(chosen, lab, hierarchies, emit)


def down(config: Path | None, emit: Emit) -> tuple[str, ...]:
    """Removes the lab: all its processes, mounts, namespaces, cgroups and links. Returns the parts that remain.

    The last lab of a machine also restores the settings of its kernel.

    It searches the machine instead of reading the state file, so it also works after a crash and can be repeated. The
    files in `.mlops-infra/lab/` and the cached root file systems stay. Raises LabError if the lab belongs to another
    cluster.yaml.
    """
    need_root()
    with state.locked():
        found = state.load()
        if found is not None and config is not None and found.config != config.resolve():
            raise other_lab(found)
        hierarchies = discover()
        mirroring.stop()
        directories = {path.name for path in HOSTS.glob("*")} if HOSTS.is_dir() else set()
        names = sorted({*hierarchies.names(), *directories})
        with ThreadPoolExecutor(max(1, len(names))) as pool:
            left = [text for texts in pool.map(lambda name: _remove(name, hierarchies), names) for text in texts]
        left += [f"network namespace {name}" for name in network.namespaces() if not network.disconnect(name)]
        left += [f"cgroup {path}" for path in hierarchies.remove_parents()]
        if not left:
            shutil.rmtree(STATE, ignore_errors=True)
            left += [f"directory {STATE}"] if STATE.exists() else []
        if not left and not state.other_labs() and (in_use := machine.Kernel().restore()):
            _note(emit, f"these modules are in use and stay loaded: {', '.join(in_use)}")
        _note(emit, "the lab is removed" if names else "there was no lab")
    return tuple(left)


def _remove(name: str, hierarchies: Hierarchies) -> list[str]:
    tally = host.kill(name, hierarchies)
    left = [f"process {pid} of {name}" for pid in tally.processes]
    left += [f"cgroup {path}" for path in tally.directories]
    left += [f"mount {path}" for path in disk.unmount(name)]
    if not left and not disk.destroy(name):
        left.append(f"directory of {name} below {HOSTS}")
    return left
