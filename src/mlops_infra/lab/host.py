"""One lab host: prepare, boot, status, power off. It is a systemd-nspawn container with systemd as PID 1."""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import shutil
import subprocess
import time
import uuid
from dataclasses import dataclass, replace
from enum import StrEnum
from pathlib import Path

from mlops_infra.lab import disk, network
from mlops_infra.lab.cgroup import Hierarchies, Tally
from mlops_infra.lab.errors import LabError
from mlops_infra.lab.keys import ensure_host_keys
from mlops_infra.lab.paths import NAMESPACE_PREFIX, NAS, host_directory
from mlops_infra.lab.rootfs import rootfs_path
from mlops_infra.lab.shell import run, succeeds
from mlops_infra.lab.twin import TwinHost

__all__ = ["HostStatus", "Power", "boot", "console", "cut_power", "kill", "leader", "prepare", "status", "system_state"]

_CONSOLE_TAIL = 4000
# Arguments: the cgroups of the host, --, the command of the container. The shell moves itself to the cgroups (0 means
# the writing process) and becomes the container. Exit code 133 of nspawn means a reboot: the old cgroups are removed.
# With cgroup v2 no process can enter a directory that enables controllers for its children, as nspawn leaves it.
_RUN = """\
boot() (
  while [ "$1" != -- ]; do echo 0 > "$1/cgroup.procs" || exit 71; shift; done
  shift
  exec "$@"
)
while boot "$@"; [ $? -eq 133 ]; do
  for cgroup; do
    [ "$cgroup" != -- ] || break
    find "$cgroup" -mindepth 1 -depth -type d -exec rmdir {} +
    enabled=$cgroup/cgroup.subtree_control
    [ ! -e "$enabled" ] || for controller in $(cat "$enabled"); do echo "-$controller" > "$enabled"; done
  done
done
"""


class Power(StrEnum):
    RUNNING = "running"
    FROZEN = "frozen"
    OFF = "off"
    """Shut down normally, or never started."""
    CUT = "cut"
    """Powered off by `lab fail power`."""


@dataclass(frozen=True, slots=True)
class HostStatus:
    """The status of a host. `system` is the state that systemd reports (running, degraded, starting …), empty if
    unknown.

    `memory` is in bytes, `uptime` in seconds; None if the host is off.
    """

    name: str
    address: str
    codename: str
    power: Power
    system: str = ""
    cable: bool = True
    disk_full: bool = False
    memory: int | None = None
    uptime: float | None = None
    pid: int | None = None


def prepare(host: TwinHost, authorized_key: str) -> Path:
    """Mounts the disk of the host and writes its name, keys and user. Returns its root directory.

    Existing files stay, so that a host boots with its old data after a power failure.
    """
    merged = disk.attach(host.name, rootfs_path(host.codename))
    if not (merged / "etc/machine-id").exists():
        _name(host, merged)
        _configure_network(host, merged)
        _install_host_keys(host, merged)
        _add_user(host, merged, authorized_key)
        _make_lists_stale(merged)
        (merged / "etc/machine-id").write_text(f"{uuid.uuid4().hex}\n")  # last: it marks the host as complete
    return merged


def _name(host: TwinHost, merged: Path) -> None:
    (merged / "etc/hostname").write_text(f"{host.name}\n")
    (merged / "etc/hosts").write_text(
        "127.0.0.1\tlocalhost\n"
        f"127.0.1.1\t{host.name}\n"
        "\n::1\tlocalhost ip6-localhost ip6-loopback\nff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n"
    )


def _configure_network(host: TwinHost, merged: Path) -> None:
    """CoreDNS needs a name server, so the gateway is one. It does not respond, as in an air-gapped network."""
    resolver = merged / "etc/resolv.conf"
    resolver.unlink(missing_ok=True)
    if host.is_debian12:
        resolver.write_text(f"nameserver {host.gateway}\n")
        return
    resolver.symlink_to("../run/systemd/resolve/stub-resolv.conf")
    addresses = "".join(f"Address={address}\n" for address in host.addresses)
    (merged / "etc/systemd/network/10-lab.network").write_text(
        f"[Match]\nName={host.interface}\n\n[Network]\n{addresses}Gateway={host.gateway}\nDNS={host.gateway}\n"
    )
    run(["systemctl", f"--root={merged}", "--quiet", "enable", "systemd-networkd", "systemd-resolved"])


def _install_host_keys(host: TwinHost, merged: Path) -> None:
    for key in ensure_host_keys(host.name):
        target = merged / "etc/ssh" / key.name
        shutil.copyfile(key, target)
        target.chmod(0o600)
        shutil.copyfile(key.with_suffix(".pub"), target.with_suffix(".pub"))
    if host.ssh_port != 22:
        (merged / "etc/ssh/sshd_config.d/port.conf").write_text(f"Port {host.ssh_port}\n")


def _add_user(host: TwinHost, merged: Path, authorized_key: str) -> None:
    """Creates the SSH user with passwordless sudo. root gets the key of the lab, too."""
    homes = [(merged / "root", 0, 0)]
    if host.ssh_user != "root":
        run(["chroot", merged, "useradd", "--create-home", "--shell", "/bin/bash", host.ssh_user])
        rule = merged / "etc/sudoers.d/90-installer"
        rule.write_text(f"{host.ssh_user} ALL=(ALL) NOPASSWD:ALL\n")
        rule.chmod(0o440)
        home = merged / "home" / host.ssh_user
        owner = home.stat()
        homes.append((home, owner.st_uid, owner.st_gid))
    for home, uid, gid in homes:
        directory, file = home / ".ssh", home / ".ssh/authorized_keys"
        directory.mkdir(exist_ok=True)
        file.write_text(authorized_key)
        for path, mode in ((directory, 0o700), (file, 0o600)):
            path.chmod(mode)
            os.chown(path, uid, gid)


def _make_lists_stale(merged: Path) -> None:
    """Gives apt an outdated list, as in the template of a virtual machine: it names files that its archive has dropped.

    The archive is an empty directory on the host. Until `apt-get update`, these packages cannot be installed.
    """
    archive = merged / "usr/share/lab-archive"
    archive.mkdir(exist_ok=True)
    (archive / "Packages").touch()
    (merged / "etc/apt/sources.list").write_text("deb [trusted=yes] copy:/usr/share/lab-archive ./\n")
    entries = (
        f"Package: {name}\nVersion: 9:0-dropped\nArchitecture: amd64\n"
        f"Filename: {name}.deb\nSize: 1\nSHA256: {'0' * 64}\n"
        for name in ("conntrack", "haproxy")
    )
    (merged / "var/lib/apt/lists/_usr_share_lab-archive_._Packages").write_text("\n".join(entries))


def boot(host: TwinHost, hierarchies: Hierarchies) -> None:
    """Connects the host to the bridge and starts it; does not wait. The console is written to `console.log`.

    The bridge must exist. The container keeps running after this process: it has a separate session and cgroups.
    """
    network.connect(host)
    if host.nas:
        NAS.mkdir(exist_ok=True)
        NAS.chmod(0o755)
    _cut_mark(host.name).unlink(missing_ok=True)
    directories = hierarchies.create(host.name)
    log = host_directory(host.name) / "console.log"
    command = ["sh", "-c", _RUN, "lab-host", *map(str, directories), "--", *_nspawn(host)]
    environment = {**os.environ, "SYSTEMD_NSPAWN_API_VFS_WRITABLE": "1", "SYSTEMD_NSPAWN_USE_CGNS": "1"}
    with log.open("ab") as out:
        subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=out,
            env=environment,
            start_new_session=True,
            cwd="/",
        )


def _nspawn(host: TwinHost) -> list[str]:
    namespace = f"/run/netns/{host.namespace}"
    return [
        # nspawn mounts /sys before it enters the network namespace of its option: /sys/class/net would be that of the
        # machine.
        "nsenter",
        f"--net={namespace}",
        "systemd-nspawn",
        "--quiet",
        f"--directory={disk.root(host.name)}",
        f"--machine={_machine_name(host.name)}",
        f"--hostname={host.name}",
        "--boot",
        "--register=no",
        "--keep-unit",
        "--console=pipe",
        "--link-journal=no",
        "--resolv-conf=off",
        "--timezone=off",
        f"--network-namespace-path={namespace}",
        "--capability=all",
        "--system-call-filter=@known @privileged @keyring bpf",  # runc needs keyring and bpf
        *(f"--bind={disk.bound(host.name, part)}:/var/lib/{part}" for part in disk.BOUND),
        "--bind=/dev/kmsg",
        *([f"--bind={NAS}:{host.nas}"] if host.nas else ()),
        # kubeadm reads the configuration of the kernel, which Debian and Ubuntu keep only in /boot.
        *(f"--bind-ro={path}" for path in Path("/boot").glob(f"config-{os.uname().release}")),
        "SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1",  # an argument of init: Debian 13 refuses cgroup v1 without it
    ]


def _machine_name(name: str) -> str:
    """The name of a host for nspawn: unique on this machine, beside other labs and the user's own containers."""
    return NAMESPACE_PREFIX + hashlib.sha256(name.encode()).hexdigest()[:12]


def kill(name: str, hierarchies: Hierarchies) -> Tally:
    """Kills all processes of the host, and removes its cgroups and what a killed nspawn leaves behind."""
    tally = hierarchies.kill(name)
    for kind in ("unix-export", "propagate"):
        path = Path("/run/systemd/nspawn", kind, _machine_name(name))
        if path.is_mount():  # systemd 257 refuses to start a container while this mount exists
            succeeds(["umount", path])
        with contextlib.suppress(OSError):
            path.rmdir()
    return tally


def leader(name: str, hierarchies: Hierarchies) -> int | None:
    """The process ID of the host's PID 1 on this machine, found by its cgroup; no state file is needed."""
    for pid in hierarchies.processes(name):
        try:
            text = Path(f"/proc/{pid}/status").read_text()
        except OSError:
            continue
        found = re.search(r"^NSpid:\t(?:\d+\t)+1$", text, re.MULTILINE)
        if found and len(found.group().split()) == _depth() + 2:
            return pid
    return None


def _depth() -> int:
    """The number of nested PID namespaces of this process, as seen in its /proc."""
    found = re.search(r"^NSpid:(.*)$", Path("/proc/self/status").read_text(), re.MULTILINE)
    return len(found.group(1).split()) if found else 1


def system_state(pid: int) -> str:
    """The output of `systemctl is-system-running` in the host; empty if it does not respond within five seconds."""
    command = ["nsenter", "-t", str(pid), "-m", "-u", "-i", "-n", "-p", "systemctl", "is-system-running"]
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=5, check=False)
    except subprocess.TimeoutExpired:
        return ""
    return done.stdout.strip()


def status(host: TwinHost, hierarchies: Hierarchies) -> HostStatus:
    pid = leader(host.name, hierarchies)
    power = Power.CUT if _cut_mark(host.name).exists() else Power.OFF
    cable = network.cable_is_up(host)
    off = HostStatus(host.name, host.address, host.codename, power, cable=cable, disk_full=disk.is_full(host.name))
    if pid is None:
        return off
    frozen = hierarchies.is_frozen(host.name)
    return replace(
        off,
        power=Power.FROZEN if frozen else Power.RUNNING,
        system="" if frozen else system_state(pid),
        memory=hierarchies.memory(host.name),
        uptime=_age(pid),
        pid=pid,
    )


def _age(pid: int) -> float | None:
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return None
    started = int(fields[19]) / os.sysconf("SC_CLK_TCK")  # field 22 in proc(5): start time since boot
    return time.clock_gettime(time.CLOCK_BOOTTIME) - started


def cut_power(name: str, hierarchies: Hierarchies) -> Tally:
    """Kills all processes of the host and removes its cgroups. Its disk and its cable stay."""
    tally = kill(name, hierarchies)
    _cut_mark(name).touch()
    return tally


def _cut_mark(name: str) -> Path:
    return host_directory(name) / "power-cut"


def console(name: str) -> str:
    """The last lines of the console, for a host that does not boot."""
    log = host_directory(name) / "console.log"
    try:
        return log.read_bytes()[-_CONSOLE_TAIL:].decode(errors="replace")
    except OSError as error:
        raise LabError("the host has no console log", host=name) from error
