"""200 hosts at once: a run without changes of the phases hosts and runtime, over 200 sshd on this machine.

python bench/fleet.py [HOSTS [ROUNDS]]

The 200 sshd are separate processes with different ports inside one prepared worker of the lab, which has the packages,
units, files and kernel settings of the phases. The controller is a separate process (fleet_clients.py): it creates the
phases of 200 workers, connects, observes the hosts and plans. Both sides share the CPUs of this machine, so the CPU
time of the hosts is shown as well. The lower limit is OpenSSH's client, which only logs in to the same sshd and runs
`true`.

Preflight is off, because all hosts have one machine-id. The first figure and the floor use a tuned sshd, without PAM.
"""

from __future__ import annotations

import json
import statistics
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from common import Run, at_rest, median, run
from fleet_clients import AT_ONCE, FIRST_PORT
from own_lab import Lab, bench_lab
from results import publish

SECONDS, MEBIBYTES = 6.0, 200.0
CLIENTS = str(Path(__file__).with_name("fleet_clients.py"))


@dataclass(frozen=True, slots=True)
class SshSetup:
    """The configuration of sshd, the user, and the key type of both sides."""

    name: str
    user: str
    sshd: str
    keys: str


# The bound applies to the first one. It uses little CPU time, because real hosts have separate CPUs, and these share
# two with the client. Without PAM a login has no session and no journal entry; -r (sshd.c) forks for a connection
# instead of executing sshd again (10 ms); P-256 of OpenSSL is faster than Curve25519 of OpenSSH (8 ms, with the keys of
# both sides). The protocol is complete: keys of both sides, privilege separation, sandbox.
PLAIN = SshSetup(
    "prepared sshd (UsePAM no, log in a file, -r, P-256), root",
    "root",
    "-r -f /run/fleet/sshd_config -E /run/fleet/log",
    "ecdsa",
)
STOCK = SshSetup("Debian's sshd (PAM, journal), a user with sudo", "", "-o MaxStartups=100:30:200", "ed25519")

CONFIG = """\
HostKey /etc/ssh/ssh_host_ecdsa_key
KexAlgorithms ecdh-sha2-nistp256
AuthorizedKeysFile /run/fleet/authorized_keys
PermitRootLogin prohibit-password
PasswordAuthentication no
UsePAM no
MaxStartups 100:30:200
"""

START = """\
ulimit -n 4096 2>/dev/null
mkdir -p /run/sshd /run/fleet
echo '{config}' >/run/fleet/sshd_config
echo '{key}' >/run/fleet/authorized_keys
i=0
while [ $i -lt {count} ]; do
  /usr/sbin/sshd {sshd} -o PidFile=/run/fleet/$i.pid -p $(({port} + i)) || exit 1
  i=$((i + 1))
done
"""
STOP = "for f in /run/fleet/*.pid; do kill $(cat $f) 2>/dev/null; done; rm -rf /run/fleet; exit 0"


def worker_of(lab: Lab) -> str:
    """The worker with Debian 12: its OpenSSH starts one program for each login, Debian 13 starts three."""
    return next(host.name for host in lab.twin.hosts if host.is_debian12)


def _processor(worker: str) -> float:
    """The CPU time of all processes of the worker in seconds."""
    from mlops_infra.lab.cgroup import discover

    for directory in discover().directories(worker):
        if (directory / "cpuacct.usage").exists():
            return int((directory / "cpuacct.usage").read_text()) / 1e9
        if (directory / "cpu.stat").exists() and "usage_usec" in (text := (directory / "cpu.stat").read_text()):
            return int(text.split()[1]) / 1e6
    return 0.0


@dataclass(frozen=True, slots=True)
class Measured:
    """The rounds of one setup. `reports` has the reports of the controllers that found nothing to change."""

    runs: list[Run]
    host_cpu: list[float]
    reports: list[dict[str, object]]

    def row(self, title: str) -> str:
        wall, host_cpu = [r.wall for r in self.runs], statistics.median(self.host_cpu)
        failed = sum(r.rc != 0 for r in self.runs)
        failures = f" **{failed} of {len(self.runs)} rounds failed**" if failed else ""
        return (
            f"| {title}{failures} | {median(self.runs):.2f} ({min(wall):.2f} to {max(wall):.2f}) "
            f"| {median(self.runs, 'cpu'):.2f} | {host_cpu:.2f} | {max(r.rss for r in self.runs):.0f} |"
        )


def _rounds(lab: Lab, argv: list[str], env: dict[str, str], rounds: int) -> Measured:
    """Runs the rounds after one that is ignored."""
    log = lab.directory / "fleet.log"
    found = Measured([], [], [])
    for number in range(rounds + 1):
        log.unlink(missing_ok=True)
        before = _processor(env["FLEET_WORKER"])
        one = run(lab.inside(*argv), cwd=lab.directory, log=log, env=env)
        host_cpu, output = _processor(env["FLEET_WORKER"]) - before, log.read_text()
        print(f"{one.wall:.2f} s, CPU {one.cpu:.2f} + {host_cpu:.2f} s, exit {one.rc}: {output[-1500:]}", flush=True)
        if number:
            found.runs.append(one)
            found.host_cpu.append(host_cpu)
            if one.rc == 0 and output.startswith("{"):
                found.reports.append(json.loads(output.splitlines()[-1]))
    return found


def measure(lab: Lab, setup: SshSetup, count: int, rounds: int, *, floor: bool) -> tuple[Measured, Measured | None]:
    """Measures one setup, with `floor` also OpenSSH's client."""
    worker = worker_of(lab)
    public = lab.root(worker, f"cat /etc/ssh/ssh_host_{setup.keys}_key.pub").split()[:2]
    digest = lab.root(worker, f"ssh-keygen -lf /etc/ssh/ssh_host_{setup.keys}_key.pub").split()[1]
    key = _key(lab, setup)
    own = key.with_suffix(".pub").read_text().strip()
    address = str(lab.twin.host(worker).address)
    known = lab.directory / "fleet.known_hosts"
    known.write_text("".join(f"[{address}]:{FIRST_PORT + n} {' '.join(public)}\n" for n in range(count)))
    lab.root(worker, START.format(count=count, port=FIRST_PORT, config=CONFIG, key=own, sshd=setup.sshd))
    try:
        argv = [sys.executable, CLIENTS, "--controller", str(lab.config), str(count)]
        who = {"FLEET_HOST_KEY": digest, "FLEET_USER": setup.user, "FLEET_KEY": str(key)}
        ours = _rounds(lab, argv, {"FLEET_WORKER": worker, **who}, rounds)
        argv = [sys.executable, CLIENTS, "--openssh", address, str(key), str(known), str(count)]
        return ours, _rounds(lab, argv, {"FLEET_WORKER": worker}, rounds) if floor else None
    finally:
        lab.root(worker, STOP, check=False)


def _key(lab: Lab, setup: SshSetup) -> Path:
    """The private key of the client: the key of the lab, or a generated one."""
    if not setup.user:
        return lab.key
    key = lab.directory / f"fleet_{setup.keys}"
    if not key.exists():
        subprocess.run(["ssh-keygen", "-q", "-t", setup.keys, "-N", "", "-f", str(key)], check=True)
    return key


def main() -> int:
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 200
    rounds = int(sys.argv[2]) if len(sys.argv) > 2 else 3
    with bench_lab(small=True) as lab:
        # Only prepared hosts: a running cluster would use CPU time.
        lab.product("lab", "reset", "--yes")
        lab.product("--lab", "hosts", "apply", "--yes")
        at_rest()
        plain, floor = measure(lab, PLAIN, count, rounds, floor=True)
        stock, _ = measure(lab, STOCK, count, 1, floor=False)
    assert floor is not None
    publish(
        "fleet",
        f"{count} hosts, nothing to do in the host phases",
        [
            f"Bound: at most {SECONDS:g} s, under {MEBIBYTES:g} MiB. CPU in seconds; the hosts' side (sshd,",
            "sudo, sh and its children, systemd) shares the CPUs of this machine with the client.",
            "",
            "| | wall s | client's CPU | hosts' CPU | client's peak MiB |",
            "|---|---|---|---|---|",
            plain.row(f"no-op; {PLAIN.name}"),
            floor.row(f"OpenSSH client, `true`, {AT_ONCE} at a time; the same sshd"),
            stock.row(f"no-op; {STOCK.name}"),
            "",
            f"Channels: {plain.reports[-1]['channels'] if plain.reports else '?'}.",
        ],
    )
    good = len(plain.reports) == len(plain.runs)
    return int(not good or median(plain.runs) > SECONDS or max(r.rss for r in plain.runs) >= MEBIBYTES)


if __name__ == "__main__":
    sys.exit(main())
