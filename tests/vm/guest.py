"""A guest in QEMU, in a network namespace whose only link leads to the guest."""

from __future__ import annotations

import contextlib
import fcntl
import shlex
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from vm.guest_disk import ADDRESS, GATEWAY, PREFIX, USER, cache, new_root, pack

QEMU = "qemu-system-x86_64"


@dataclass(frozen=True)
class Processor:
    """A way to run the guest. `slowness` is the factor for time limits outside of the guest."""

    name: str
    options: str
    kernel_options: str
    slowness: int


KVM = Processor("KVM", "-accel kvm -cpu host", "", 1)
# The guest's clock counts the cycles of this machine. Told that they come at 10 GHz, it runs three to five times slower
# than real time. That stretches the limits that no setting reaches (probes, the deadlines inside the API server and
# etcd), and leaves less periodic work per second. The other kernel options save instructions.
# qemu64 has no AES-NI, SSE4 or AVX, so programs choose plain code, which QEMU translates inline.
EMULATION = Processor(
    "emulation",
    "-accel tcg,thread=multi,tb-size=2000 -cpu qemu64",
    "tsc_early_khz=10000000 tsc=reliable no_timer_check "
    "mitigations=off init_on_alloc=0 norandmaps nowatchdog cryptomgr.notests",
    10,
)
ON_TIME = replace(EMULATION, kernel_options=EMULATION.kernel_options.partition(" ")[2], slowness=3)
"""Emulation with the real clock, for tests without Kubernetes that wait for time limits to pass."""
_BOOT_SECONDS = 120
_NETWORK = f"""\
ip link set lo up
ip tuntap add tap0 mode tap
ip address add {GATEWAY}/{PREFIX} dev tap0
ip link set tap0 up
echo ready
exec cat
"""


@dataclass
class Guest:
    """`directory` has its disk and keys, `logs` its console and the output of the commands."""

    directory: Path
    logs: Path
    namespace: str
    processor: Processor = KVM

    def beside(self, *words: str | Path) -> list[str]:
        """The command for a program in the guest's network. It ends with pytest, even if that is killed."""
        return ["nsenter", f"--net={self.namespace}", "setpriv", "--pdeathsig=TERM", *map(str, words)]

    def ssh(self, script: str) -> list[str]:
        """The command that runs a script in the guest as root."""
        options = (
            f"IdentityFile={self.directory}/id_ed25519", f"UserKnownHostsFile={self.directory}/known_hosts",
            "IdentitiesOnly=yes", "BatchMode=yes", "ConnectTimeout=60", "ServerAliveInterval=60",
            "KexAlgorithms=curve25519-sha256",  # the default takes seconds in emulation
        )  # fmt: skip
        command = shlex.join(["sudo", "--set-home", "bash", "-euc", f"cd; {script}"])
        return self.beside("ssh", "-Fnone", *(f"-o{option}" for option in options), f"{USER}@{ADDRESS}", command)

    def __call__(self, script: str, *, rc: int | None = 0) -> str:
        """The output of a script in the guest; asserts the exit code unless it is None."""
        return self.logged(self.ssh(script), script, rc=rc)

    def logged(self, command: list[str], title: str, *, rc: int | None = 0) -> str:
        """The output of a command. Its messages go to `commands.log` while it runs."""
        path = self.logs / "commands.log"
        with path.open("a") as log:
            print(f"\n{time.strftime('%X')} $ {title}", file=log, flush=True)
            start = log.tell()
            done = subprocess.run(
                command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, text=True, check=False
            )
            log.write(done.stdout)
        output = path.read_bytes()[start:].decode(errors="replace")
        assert rc in (None, done.returncode), f"{title}: exit code {done.returncode}\n{output}"
        return done.stdout

    def boot_id(self) -> str:
        """Empty while the guest does not respond."""
        return self("cat /proc/sys/kernel/random/boot_id", rc=None)

    def wait_for(self, condition: Callable[[], object], seconds: float) -> bool:
        """Whether the condition holds within a time, which is given for real hardware."""
        deadline = time.monotonic() + seconds * self.processor.slowness
        while not condition():
            if time.monotonic() > deadline:
                return False
            time.sleep(self.processor.slowness / 2)
        return True

    def reboot(self) -> None:
        before = self.boot_id()
        self("systemctl reboot", rc=None)
        assert self.wait_for(lambda: self.boot_id() not in ("", before), 2 * _BOOT_SECONDS), self.console()

    def console(self) -> str:
        return (self.logs / "console.log").read_text(errors="replace")[-4000:]


@contextlib.contextmanager
def ended(process: subprocess.Popen) -> Iterator[subprocess.Popen]:
    """Ends the process at the end of the block."""
    with process:
        try:
            yield process
        finally:
            process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(30)
            process.kill()


@contextlib.contextmanager
def running(
    name: str, logs: Path, fill: Callable[[Path], None] = lambda _: None, emulation: Processor = EMULATION
) -> Iterator[Guest]:
    """A new guest that has booted. `fill` adds files to its root directory first."""
    with _scratch(name) as directory, _network() as namespace:
        fill(new_root(directory))
        pack(directory)
        guest = Guest(directory, logs, namespace)
        # KVM can be missing, and in a nested machine it can be there without working.
        for guest.processor in (KVM, emulation):
            with ended(_start(guest)) as qemu:
                if _boots(guest, qemu):
                    assert guest("systemctl is-system-running --wait || systemctl --failed") == "running\n"
                    yield guest
                    return
        raise AssertionError(f"the guest does not boot:\n{guest.console()}")


@contextlib.contextmanager
def _scratch(name: str) -> Iterator[Path]:
    """An empty directory in the cache, where hard links work. It replaces that of a killed run."""
    directory = cache() / name
    with (cache() / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(mode=0o700)
        try:
            yield directory
        finally:
            shutil.rmtree(directory)


@contextlib.contextmanager
def _network() -> Iterator[str]:
    """The path of a new network namespace. It has no name, so it disappears with its last process."""
    command = ["unshare", "--net", "sh", "-ec", _NETWORK]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        assert holder.stdout.readline() == "ready\n", "no network namespace with a tap device"
        yield f"/proc/{holder.pid}/ns/net"


def _boots(guest: Guest, qemu: subprocess.Popen) -> bool:
    return guest.wait_for(lambda: qemu.poll() is not None or guest.boot_id(), _BOOT_SECONDS) and qemu.poll() is None


def _start(guest: Guest) -> subprocess.Popen:
    options = (
        f"{guest.processor.options} -machine q35 -smp 2 -m 6G -nodefaults -display none -serial stdio "
        "-kernel vmlinuz -initrd initrd.img -drive file=disk,format=raw,if=virtio,cache=unsafe -device virtio-rng-pci "
        "-netdev tap,id=wire,ifname=tap0,script=no,downscript=no -device virtio-net-pci,netdev=wire,romfile="
    )
    kernel_options = f"root=/dev/vda ro console=ttyS0 quiet {guest.processor.kernel_options}"
    command = guest.beside(QEMU, *options.split(), "-append", kernel_options)
    with (guest.logs / "console.log").open("a") as log:
        print(f"booting by {guest.processor.name}", file=log, flush=True)
        return subprocess.Popen(command, cwd=guest.directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
