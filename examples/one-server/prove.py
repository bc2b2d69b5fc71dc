#!/usr/bin/env python3
"""Turns this disposable Ubuntu or Debian machine into a platform for machine learning, tests it, and writes a report.

After a failure, run the same command again: it resumes. The exit code is 0 if everything has passed.
"""

# This file uses only the standard library, and starts on Python 3.10, which Ubuntu 22.04 has.
from __future__ import annotations

import argparse
import json
import os
import platform
import pwd
import re
import shlex
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import Path
from urllib.parse import urlsplit

CHECKOUT = Path(__file__).resolve().parent.parent.parent
OLDEST_PYTHON = (3, 15)
SUBDOMAINS = ("mlflow", "s3", "registry", "mlops-infra-smoke")
MARK = "# added by prove.py of mlops-infra"
SYSTEM_CAS = "/etc/ssl/certs/ca-certificates.crt"
DOCTOR_SECONDS = 180
"""Pods that a smoke test has just deleted, and alerts from the first start, need a moment to disappear."""
MERGE_SETTINGS = """
import json, pathlib, sys
from ruamel.yaml import YAML

def merge(into, key, value):
    if isinstance(value, dict) and isinstance(into.get(key), dict):
        for inner in value:
            merge(into[key], inner, value[inner])
    else:
        into[key] = value

yaml = YAML()
yaml.preserve_quotes = True
yaml.width = 200
file = pathlib.Path("cluster.yaml")
document = yaml.load(file)
for name, text in json.load(sys.stdin):
    first, *others = name.split(".")
    try:
        value = YAML(typ="safe").load(text)
    except Exception:
        sys.exit(f"The value of {name} is not valid YAML.")
    for key in reversed(others):
        value = {key: value}
    merge(document, first, value)
yaml.dump(document, file)
"""
"""This runs with the tool's Python, which has a YAML library that keeps comments."""


class ProofError(Exception):
    """The proof cannot continue. The text says why."""


@dataclass
class Step:
    title: str
    output: str = ""
    seconds: float = 0
    result: str = "not run"


def parse_setting(text: str) -> tuple[str, str]:
    key, has_value, value = text.partition("=")
    if not has_value or not re.fullmatch(r"\w+(\.\w+)*", key):
        raise argparse.ArgumentTypeError("write it as KEY=VALUE, such as network.backend=vxlan")
    return key, value


def parse_proxy(text: str) -> str:
    url = urlsplit(text)
    if url.scheme not in ("http", "https") or not url.hostname:
        raise argparse.ArgumentTypeError("write it as a URL, such as http://proxy.example.com:3128")
    if "@" in url.netloc:
        raise argparse.ArgumentTypeError("a proxy that needs a login is not supported")
    return text


def existing_file(text: str) -> Path:
    if not Path(text).is_file():
        raise argparse.ArgumentTypeError(f"{text} is not a file")
    return Path(text).resolve()


def parse_options(words: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--yes", action="store_true", help="do not ask; needed without a terminal")
    add("--wheel", type=existing_file, metavar="FILE", help="install this wheel instead of the checkout")
    add("--folder", type=Path, default=Path.home() / "mlops-proof", help="for the tool, cluster.yaml and the report")
    add("--address", type=IPv4Address, help="this machine's address (default: that of its default route)")
    add("--domain", default="ml.example.test", help="the domain of the services (default: %(default)s)")
    add(
        "--proxy",
        type=parse_proxy,
        metavar="URL",
        default=os.environ.get("https_proxy") or os.environ.get("HTTPS_PROXY") or None,
        help="the proxy to the internet (default: $https_proxy)",
    )
    add("--ca", type=existing_file, metavar="FILE", help="the CA of a proxy that inspects TLS, in PEM format")
    add("--no-vllm", action="store_true", help="do not try vLLM, whose image takes 30 GiB of the disk")
    add(
        "--set",
        type=parse_setting,
        action="append",
        default=[],
        dest="settings",
        metavar="KEY=VALUE",
        help="a further setting of cluster.yaml, with a value in YAML (repeatable)",
    )
    return parser.parse_args(words)


def output_of(*command: str | Path) -> str | None:
    """Returns what a program prints, or None if it is missing or fails."""
    try:
        return subprocess.check_output(command, text=True, stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    except (OSError, subprocess.CalledProcessError):
        return None


def check_machine(options: argparse.Namespace) -> None:
    """Raises ProofError for what this script cannot work with. The tool's preflight checks the rest."""
    if sys.version_info < OLDEST_PYTHON:
        raise ProofError(
            f"mlops-infra needs Python 3.15 or newer, and this is {platform.python_version()}. Install uv "
            f"(https://docs.astral.sh/uv/), then run: uv run --no-project --python 3.15 {shlex.quote(sys.argv[0])}"
        )
    if sys.platform != "linux" or platform.freedesktop_os_release()["ID"] not in ("debian", "ubuntu"):
        raise ProofError("This machine runs neither Ubuntu nor Debian.")
    if not Path("/run/systemd/system").is_dir():
        raise ProofError("This machine does not run systemd. Use a virtual machine or a server, not a container.")
    if os.geteuid() != 0 and output_of("sudo", "--non-interactive", "--reset-timestamp", "true") is None:
        raise ProofError("This user cannot use sudo without a password. Run the script as root.")
    if not options.wheel and not (CHECKOUT / "src/mlops_infra").is_dir():
        raise ProofError("This script is not in a checkout of mlops-infra. Name a wheel with --wheel.")
    if options.ca and b"-----BEGIN CERTIFICATE-----" not in options.ca.read_bytes():
        raise ProofError(f"{options.ca} has no certificate in PEM format. For DER: openssl x509 -inform DER -in FILE")


def default_address() -> str:
    """Returns the first IPv4 address of the default route's interface."""
    for route in json.loads(output_of("ip", "-json", "-4", "route", "show", "default") or "[]"):
        links = json.loads(output_of("ip", "-json", "-4", "address", "show", "dev", route.get("dev", "")) or "[]")
        for link in links:
            for address in link["addr_info"]:
                return str(address["local"])
    raise ProofError("`ip route` shows no default route with an IPv4 address. Name this machine's with --address.")


def confirm(address: str) -> None:
    print(
        f"This turns {socket.gethostname()} ({address}) into a Kubernetes node. It installs packages, turns swap off,\n"
        "changes firewall rules and /etc/hosts, and authorises a new SSH key for this machine itself. The platform\n"
        "then listens on ports 80, 443 and 6443, among others. Use only a machine that you can throw away."
    )
    if not sys.stdin.isatty():
        raise ProofError("There is no terminal to ask. To go ahead, add --yes.")
    if input("Go ahead? [y/N] ").strip().lower() not in ("y", "yes"):
        raise ProofError("Nothing was changed.")


def with_names(hosts: str, address: str, domain: str) -> str:
    """Returns a hosts file with one line for the platform's names, in place of that of an earlier run."""
    kept = [line for line in hosts.splitlines() if not line.endswith(MARK)]
    names = " ".join(f"{name}.{domain}" for name in SUBDOMAINS)
    return "\n".join([*kept, f"{address} {names} {MARK}", ""])


def without_secrets(text: str, secrets: Iterable[str]) -> str:
    """Masks these texts and the logins in URLs. The tool prints no secrets, so this is a second line of defence."""
    for secret in sorted(secrets, key=len, reverse=True):
        # Shorter texts would mask ordinary words.
        if len(secret) >= 8:
            text = text.replace(secret, "***")
    return re.sub(r"://[^\s/]+@", "://***@", text)


class Proof:
    """The steps. Each can be repeated, and raises ProofError if it fails."""

    def __init__(self, options: argparse.Namespace, address: str) -> None:
        self.options = options
        self.address = address
        self.folder: Path = options.folder.resolve()
        self.user = pwd.getpwuid(os.geteuid())
        self.gpus = (output_of("nvidia-smi", "--query-gpu=name,driver_version", "--format=csv,noheader") or "").strip()
        self.python = self.folder / "venv/bin/python"
        self.steps: list[Step] = []
        self.current = Step("")

    def prove(self) -> bool:
        """Runs the steps, and returns whether all have passed. One failed check does not stop the others."""
        setup = {
            "prepare the machine": self.prepare,
            "install the tool": self.install,
            "allow SSH to this machine": self.allow_ssh,
            "write cluster.yaml": self.configure,
            "trust the host key": self.trust,
            "up": lambda: self.tool("up", "--yes"),
            "map the names": self.map_names,
        }
        checks = {
            "smoke --full": lambda: self.tool("smoke", "--full"),
            "smoke --ml": self.smoke_ml,
            "doctor": self.doctor,
            "an empty plan": lambda: self.tool("plan"),
        }
        actions = setup | checks
        self.steps = [Step(title) for title in actions]
        for step in self.steps:
            self.attempt(step, actions[step.title])
            if step.result != "passed" and step.title in setup:
                break
        return all(step.result == "passed" for step in self.steps)

    def attempt(self, step: Step, action: Callable[[], object]) -> None:
        print(f"\n=== {step.title}", flush=True)
        self.current = step
        step.result = "interrupted"
        began = time.monotonic()
        try:
            action()
            step.result = "passed"
        except (ProofError, OSError) as error:
            self.say(f"{error}\n")
            step.result = "FAILED"
        finally:
            step.seconds = time.monotonic() - began

    def prepare(self) -> None:
        # `smoke --ml` uses git as `mlops` does.
        wanted = ["ca-certificates", "openssh-client", "openssh-server", "git"]
        if output_of(sys.executable, "-c", "import ensurepip") is None:
            wanted.append(f"python3.{sys.version_info.minor}-venv")
        missing = [name for name in wanted if output_of("dpkg-query", "-Wf${db:Status-Status}", name) != "installed"]
        if missing:
            apt = ["env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-qq", "-oDPkg::Lock::Timeout=300"]
            apt.append("-oDpkg::Use-Pty=0")
            if self.options.proxy:
                apt += [f"-oAcquire::{scheme}::Proxy={self.options.proxy}" for scheme in ("http", "https")]
            self.as_root(*apt, "update")
            self.as_root(*apt, "install", "--no-install-recommends", "--no-remove", *missing)
        if self.options.ca:
            self.as_root("install", "-m644", self.options.ca, "/usr/local/share/ca-certificates/mlops-proof.crt")
            self.as_root("update-ca-certificates")

    def install(self) -> None:
        source = self.options.wheel or CHECKOUT
        self.run(sys.executable, "-m", "venv", self.folder / "venv")
        pip = [self.python, "-m", "pip", "--quiet", "--disable-pip-version-check"]
        # pip would keep an earlier build that has the same version.
        if (self.folder / "venv/bin/mlops-infra").exists():
            self.run(*pip, "uninstall", "--yes", "mlops-infra")
        self.run(*pip, "install", "--no-compile", f"{source}[s3]")
        self.tool("--version")

    def allow_ssh(self) -> None:
        key = self.folder / "id_ed25519"
        if not key.exists():
            self.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "mlops-proof", "-f", key)
        line = f'from="{self.address}" {key.with_suffix(".pub").read_text().strip()}'
        authorized = Path(self.user.pw_dir, ".ssh/authorized_keys")
        authorized.parent.mkdir(0o700, exist_ok=True)
        authorized.touch(0o600)
        if line not in authorized.read_text().splitlines():
            with authorized.open("a") as file:
                file.write(f"\n{line}\n")
        self.as_root("systemctl", "start", "ssh")

    def configure(self) -> None:
        if not (self.folder / "cluster.yaml").exists():
            name = socket.gethostname().partition(".")[0].lower()
            words = ["--name", "proof", "--user", self.user.pw_name, "--identity", self.folder / "id_ed25519"]
            words += ["--master", f"{name}={self.address}", "--ml", self.options.domain, "--backup-to", "nowhere"]
            if self.gpus:
                words += ["--gpu", name]
            self.tool("init", *words)
        settings = []
        if self.options.proxy:
            settings.append(("host.http_proxy", json.dumps(self.options.proxy)))
            settings.append(("host.proxy_for", "all"))
        if self.options.ca:
            (self.folder / "ca.crt").write_bytes(self.options.ca.read_bytes())
            settings.append(("workbench.ca_file", "ca.crt"))
        if any(key == "backup.copies" for key, _ in self.options.settings):
            settings.append(("backup.nowhere", "false"))
        settings += self.options.settings
        if settings:
            # The values may be secrets, so they are neither printed nor on a command line.
            shown = f"# set {', '.join(key for key, _ in settings)}"
            self.run(self.python, "-c", MERGE_SETTINGS, stdin=json.dumps(settings), shown=shown)
        self.tool("validate")

    def trust(self) -> None:
        options = []
        for key in sorted(Path("/etc/ssh").glob("ssh_host_*_key.pub")):
            options += ["--fingerprint", self.run("ssh-keygen", "-lf", key).split()[1]]
        self.tool("hosts", "trust", "--yes", *options)

    def map_names(self) -> None:
        staged = self.folder / "hosts"
        staged.write_text(with_names(Path("/etc/hosts").read_text(), self.address, self.options.domain))
        self.as_root("cp", staged, "/etc/hosts")

    def smoke_ml(self) -> None:
        if self.options.no_vllm:
            self.tool("smoke", "--ml")
        else:
            self.tool("smoke", "--ml", "--vllm")

    def doctor(self) -> None:
        deadline = time.monotonic() + DOCTOR_SECONDS
        while True:
            try:
                self.tool("doctor")
                return
            except ProofError:
                if time.monotonic() > deadline:
                    raise
            time.sleep(30)

    def tool(self, *words: str | Path) -> None:
        self.run(self.folder / "venv/bin/mlops-infra", *words, shown=shlex.join(["mlops-infra", *map(str, words)]))

    def as_root(self, *command: str | Path) -> None:
        if os.geteuid() != 0:
            command = ("sudo", "--non-interactive", *command)
        self.run(*command)

    def run(self, *command: str | Path, stdin: str = "", shown: str = "") -> str:
        """Runs a program, shows its output as it comes, and returns it."""
        self.say(f"$ {shown or shlex.join(map(str, command))}\n")
        streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        lines = []
        with subprocess.Popen(
            command, cwd=self.folder, env=self.environment(), encoding="utf-8", errors="replace", **streams
        ) as process:
            process.stdin.write(stdin)
            process.stdin.close()
            for line in process.stdout:
                self.say(line)
                lines.append(line)
        if process.returncode:
            raise ProofError(f"{Path(command[0]).name} has ended with exit code {process.returncode}.")
        return "".join(lines)

    def environment(self) -> dict[str, str]:
        # Another cluster.yaml of this user must not become the target.
        variables = {name: value for name, value in os.environ.items() if not name.startswith("MLOPS_")}
        variables |= {"NO_COLOR": "1", "PYTHONUNBUFFERED": "1", "PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"}
        if self.options.ca:
            variables |= {"SSL_CERT_FILE": SYSTEM_CAS, "PIP_CERT": SYSTEM_CAS}
        if self.options.proxy:
            direct = ["localhost", "127.0.0.1", self.address, f".{self.options.domain}"]
            if own := variables.get("no_proxy") or variables.get("NO_PROXY"):
                direct.append(own)
            proxy = {"http_proxy": self.options.proxy, "https_proxy": self.options.proxy, "no_proxy": ",".join(direct)}
            variables |= proxy | {name.upper(): value for name, value in proxy.items()}
        return variables

    def say(self, text: str) -> None:
        self.current.output += text
        print(text, end="", flush=True)

    def summary(self) -> str:
        rows = [f"| {step.title} | {step.result} | {step.seconds:.0f} |" for step in self.steps]
        return "\n".join(["| step | result | seconds |", "|---|---|---|", *rows])

    def report(self) -> str:
        system = platform.freedesktop_os_release()["PRETTY_NAME"]
        memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
        facts = [
            f"- date: {time.strftime('%Y-%m-%d %H:%M UTC', time.gmtime())}",
            f"- system: {system}, kernel {platform.release()}, {platform.machine()}",
            f"- Python: {platform.python_version()}",
            f"- size: {os.cpu_count()} CPUs, {memory:.0f} GiB of memory",
            f"- free in /var/lib: {shutil.disk_usage('/var/lib').free / 2**30:.0f} GiB",
            f"- GPUs and driver: {'; '.join(self.gpus.splitlines()) or 'nvidia-smi shows none'}",
        ]
        parts = ["# mlops-infra on one server", "\n".join(facts), self.summary()]
        parts += [f"## {step.title}\n\n````\n{step.output}````" for step in self.steps if step.output]
        return without_secrets("\n\n".join(parts) + "\n", self.secrets())

    def secrets(self) -> list[str]:
        """Returns the passwords that the tool has generated, and the variables that cluster.yaml refers to."""
        found = []
        for file in self.folder.glob(".mlops-infra/site/secrets/**/*"):
            if file.is_file():
                found += file.read_text(errors="replace").split()
        for file in self.folder.glob("cluster.yaml"):
            found += [os.environ.get(name, "") for name in re.findall(r"\benv: *[\"']?(\w+)", file.read_text())]
        return found


def main(words: Sequence[str]) -> int:
    options = parse_options(words)
    try:
        check_machine(options)
        address = str(options.address or default_address())
        if not options.yes:
            confirm(address)
        options.folder.mkdir(0o700, parents=True, exist_ok=True)
    except (ProofError, OSError) as error:
        print(error, file=sys.stderr)
        return 1
    proof = Proof(options, address)
    try:
        return 0 if proof.prove() else 1
    finally:
        report = proof.folder / "report.md"
        report.write_text(proof.report(), "utf-8")
        print(f"\n{proof.summary()}\n\nThe report is {report}. The other files in that folder contain secrets.")


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except (KeyboardInterrupt, EOFError):
        sys.exit(130)
