"""SSH into a run. The pod's sshd talks through the API server's `exec`, so no port is open and no key is needed."""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.client.base.login import NEW_GRANT, home
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.pod_access import may_use, refuse_ended, refuse_without_program
from mlops_infra.client.runs.runs import Run, find_run, own_jobs, run_of, with_reasons
from mlops_infra.common.files import write_atomically
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import ID, RANK, is_leaving, state_of
from mlops_infra.pod.contract.names import TOOLS_CLAIM


@dataclass(frozen=True)
class Target:
    """One copy of a run. Raises InfraError if there can be no shell in it."""

    session: Session
    run: Run
    rank: int

    def __post_init__(self) -> None:
        refuse_without_program(self.run, self.rank)
        if not may_use(self.session, "exec"):
            raise InfraError("Only an operator can open a shell", remedy=NEW_GRANT)

    @property
    def host(self) -> str:
        return f"mlops-{self.run.id}-{self.rank}" if self.rank else f"mlops-{self.run.id}"

    def pod(self, say: Callable[[str], None]) -> str:
        """Waits until the program's container runs, and returns the name of its pod."""
        session, last_reason = self.session, ""
        while True:
            for pod in session.items("pods", f"{ID}={self.run.id},{RANK}={self.rank}"):
                if all(volume["name"] != TOOLS_CLAIM for volume in pod["spec"]["volumes"]):
                    remedy = "Start a new run. If that does not help, ask your administrator to run `mlops-infra up`."
                    raise InfraError(f"{self.run.id} was started without sshd", remedy=remedy)
                if pod["status"]["phase"] == "Succeeded":
                    raise InfraError(f"The program of {self.host} has ended", remedy=f"mlops logs {self.run.id}")
                if "running" in state_of(pod, "program") and not is_leaving(pod):
                    return str(pod["metadata"]["name"])
            job = session.api("GET", f"jobs/{self.run.job}")
            run = with_reasons(session, [job])[0] if job else find_run(session, self.run.id)
            refuse_ended(run)
            if run.reason and run.reason != last_reason:
                say(f"waiting: {run.reason}")
                last_reason = run.reason
            time.sleep(2)

    def open(self, command: Sequence[str], say: Callable[[str], None]) -> int:
        """Runs this machine's ssh. One word is a line for the shell; several are a command with its arguments."""
        program = ssh_program()
        line = [shlex.join(command)] if len(command) > 1 else command
        terminal = ["-t"] if sys.stdin.isatty() and sys.stdout.isatty() else []
        options = (f"-o{option}" for option in self.options())
        code = subprocess.call([program, "-F", "none", *options, *terminal, "--", self.host, *line])
        with suppress(InfraError, RequestError):
            if code == 255 and (state := find_run(self.session, self.run.id).state) != "running":
                say(f"the state of {self.run.id} is now: {state}")
        return code

    def add_to_config(self) -> Path:
        """Writes the entry into a file that ~/.ssh/config includes, and deletes those of runs that have ended."""
        (folder := home() / "ssh").mkdir(exist_ok=True)
        living = {run.id for run in map(run_of, own_jobs(self.session)) if not run.has_ended}
        for file in folder.glob(f"{self.session.namespace}.mlops-*"):
            if file.suffix.split("-")[1] not in living:
                file.unlink(missing_ok=True)
        entry = "\n  ".join((f"Host {self.host}", *self.options()))
        # ssh refuses a file that others can write.
        write_atomically(folder / f"{self.session.namespace}.{self.host}", f"{entry}\n".encode(), 0o600)
        include(config := Path.home() / ".ssh/config", folder)
        return config

    def pass_through(self, pod: str) -> int:
        """Connects standard input and output to a new sshd in the pod."""
        try:
            return self.session.start(self._pass_through(pod)).result()
        except Exception as error:  # Each layer of the connection has its own errors.
            remedy = "`mlops ps` shows whether it still runs."
            raise UnreachableError(
                f"The connection to {self.run.id} is lost", details=str(error), remedy=remedy
            ) from error

    async def _pass_through(self, pod: str) -> int:
        async with self.session.execute(pod, "program", "/opt/mlops/serve") as socket:

            async def upload() -> None:
                while data := await asyncio.to_thread(os.read, 0, 2**15):
                    await socket.send_bytes(b"\0" + data)
                await socket.send_bytes(b"\xff\0")  # This closes its standard input.

            uploading = asyncio.create_task(upload())
            # The first byte is the channel: standard output, standard error, or the final status.
            while (message := await socket.receive_bytes())[0] != 3 or not message[1:]:
                stream = sys.stdout.buffer if message[0] == 1 else sys.stderr.buffer
                stream.write(message[1:])
                stream.flush()
            uploading.cancel()
            if (status := json.loads(message[1:]))["status"] != "Success" and status.get("reason") != "NonZeroExitCode":
                raise ConnectionError(status.get("message"))
            return int(status["status"] != "Success")

    def options(self) -> list[str]:
        """Returns the settings with which ssh reaches `host`."""
        words = [sys.executable, "-P", "-m", "mlops_infra.client", "ssh", f"--stdio={self.session.namespace}:{home()}"]
        proxy = (subprocess.list2cmdline if os.name == "nt" else shlex.join)(
            [*words, f"--rank={self.rank}", self.run.id]
        )
        return [
            "User mlops",
            f"ProxyCommand {proxy.replace('%', '%%')}",
            # The API server's certificate proves who answers. Each pod has a new host key.
            "StrictHostKeyChecking no",
            f"UserKnownHostsFile {os.devnull}",
            # All members of the team could use an agent.
            "ForwardAgent no",
            "ServerAliveInterval 30",
            "LogLevel ERROR",
        ]


def ssh_program() -> str:
    if not (program := shutil.which("ssh")):
        raise InfraError("ssh is not installed", remedy="Install OpenSSH's client, such as openssh-client.")
    return program


def include(config: Path, folder: Path) -> None:
    """Lets a configuration of ssh include the files of a folder. That comes first, because the first value counts."""
    quoted = folder.as_posix().replace('"', '\\"').replace("[", "[[]")
    config.parent.mkdir(mode=0o700, exist_ok=True)
    line, before = f'Include "{quoted}/*"'.encode(), config.read_bytes() if config.exists() else b""
    if line not in before.splitlines():
        write_atomically(config.resolve(), b"%s\n%s" % (line, before.removeprefix(b"\xef\xbb\xbf")), 0o600)
