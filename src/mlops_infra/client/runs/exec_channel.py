"""The way to a notebook for `mlops exec`: an SSH connection that stays open between calls, and the receiver on it."""

from __future__ import annotations

import hashlib
import json
import os
import shlex
import stat
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from mlops_infra.client.base.login import current, home
from mlops_infra.client.runs import exec_receiver
from mlops_infra.common.files import write_atomically
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.pod.common.environment import CODE, CONTROL

LONGEST_PAUSE = 300
"""The most seconds for which a connection stays open without a command."""
_LONGEST_SOCKET = 80
"""A socket's path has at most 104 bytes on macOS, and ssh first adds 17 to it."""


@dataclass(frozen=True)
class Connection:
    """How ssh reaches a notebook. `socket` is that of OpenSSH's shared connection, if there is one."""

    id: str
    program: str
    host: str
    options: list[str]
    socket: str = ""

    def ssh(self, *options: str) -> list[str]:
        """Returns the command line of ssh, to which a line for the notebook's shell can be added."""
        shared = ["-S", self.socket.replace("%", "%%")] if self.socket else []
        usual = [f"-o{option}" for option in self.options]
        return [self.program, "-F", "none", "-e", "none", *shared, *options, *usual, "--", self.host]

    def share(self, pause: int, say: Callable[[str], None]) -> Connection:
        """Opens a connection that closes `pause` seconds after its last command, where OpenSSH can do that."""
        if not (socket := _new_socket()):
            return self
        shared = replace(self, socket=socket)
        command = shared.ssh("-M", "-N", "-f", f"-oControlPersist={pause}", "-oServerAliveInterval=10")
        # It outlives this process, so it may have neither our streams nor the terminal's Ctrl-C.
        with tempfile.NamedTemporaryFile() as log, Path(log.name).open(encoding="utf-8", errors="replace") as said:
            quiet = subprocess.DEVNULL
            master = subprocess.Popen(command, stdin=quiet, stdout=quiet, stderr=log, cwd="/", start_new_session=True)
            try:
                while master.returncode is None:
                    with suppress(subprocess.TimeoutExpired):
                        master.wait(0.5)
                    for line in said.readlines():
                        say(line.rstrip().removeprefix("mlops: "))
            finally:
                master.terminate()
        if master.returncode:
            raise UnreachableError(f"ssh cannot connect to {self.id}", remedy="`mlops ps` shows whether it still runs.")
        return shared

    def close(self) -> None:
        """Ends the shared connection, with the commands that still use it."""
        subprocess.run(self.ssh("-O", "exit"), stdin=subprocess.DEVNULL, capture_output=True, check=False)

    def remember(self, name: str) -> None:
        if self.socket:
            file = _connection_file(name)
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_atomically(file, json.dumps(asdict(self)).encode(), 0o600)


def remembered_connection(name: str) -> Connection | None:
    """Returns the connection that an earlier call with this id or name has left open."""
    try:
        connection = Connection(**json.loads(_connection_file(name).read_bytes()))
        is_ours = _is_private(Path(connection.socket).parent)
    except (FileNotFoundError, ValueError, TypeError):
        return None
    return connection if is_ours else None


def _connection_file(name: str) -> Path:
    """Returns a path that also depends on the login, so that a connection serves only the grant that has opened it."""
    login = current()
    key = repr((name, login.platform, login.person, login.expires, os.environ.get("MLOPS_NAMESPACE"), login.namespace))
    return home() / "exec" / f"connection-{hashlib.sha256(key.encode(errors='replace')).hexdigest()[:20]}"


def _new_socket() -> str:
    """Returns an unused path that only this user reaches; nothing on Windows, or if there is no such place."""
    if os.name == "nt":
        return ""
    folder = Path(tempfile.gettempdir(), f"mlops-{os.getuid()}")
    folder.mkdir(mode=0o700, exist_ok=True)
    socket = folder / os.urandom(6).hex()
    return str(socket) if _is_private(folder) and len(bytes(socket)) <= _LONGEST_SOCKET else ""


def _is_private(folder: Path) -> bool:
    status = folder.lstat()
    return stat.S_ISDIR(status.st_mode) and status.st_uid == os.getuid() and not status.st_mode & 0o077


class Receiver:
    """The process of exec_receiver.py in a notebook. `shell` is a command that runs a line there."""

    def __init__(self, shell: Sequence[str], id_: str, top: Path = CODE, control: Path = CONTROL) -> None:
        self.id = id_
        self.top = top.as_posix()
        self.process_file = f"{control.as_posix()}/exec-{os.urandom(6).hex()}"
        """Where the command's shell writes the id of its process group."""
        self.pod_started = 0
        """It tells one pod of the notebook from the next."""
        loader: Any = exec_receiver.__loader__
        source = loader.get_data(exec_receiver.__file__)
        start = f"import sys; exec(sys.stdin.buffer.read({len(source)}))"
        words = ["python3", "-I", "-S", "-X", "utf8", "-c", start]
        line = shlex.join([*words, self.top, f"{control.as_posix()}/start", self.process_file])
        pipe = subprocess.PIPE
        # Ctrl-C is for the command, and this process has to pass it on.
        self._process: Any = subprocess.Popen(
            [*shell, line], stdin=pipe, stdout=pipe, stderr=pipe, start_new_session=True
        )
        self._send([source])

    def is_ready(self) -> bool:
        """Waits for the first answer. Returns False if the process ends without one."""
        greeting = exec_receiver.GREETING.encode()
        # The user's .bashrc may print something.
        for line in self._process.stdout:
            if line.startswith(greeting):
                self.pod_started = int(line.removeprefix(greeting))
                return True
        return False

    def ask(self, do: str, contents: Iterable[bytes] = (), **fields: object) -> Any:
        """Returns the answer to a request. Raises InfraError."""
        self._send([json.dumps({"do": do, **fields}).encode(), b"\n"])
        self._send(contents)
        answer = self._process.stdout.readline()
        if not answer.endswith(b"\n"):
            raise self.failure()
        return json.loads(answer)

    def failure(self) -> InfraError:
        """Returns why the process has ended."""
        said = self._process.stderr.read().decode(errors="replace").strip()
        if self._process.wait() == 255:
            remedy = "Try again. `mlops ps` shows whether it still runs."
            return UnreachableError(f"The connection to {self.id} is lost", details=said, remedy=remedy)
        remedy = f"`mlops ssh {self.id}` opens a shell there."
        return InfraError(f"The files of {self.id} cannot be updated", details=said, remedy=remedy)

    def say_goodbye(self) -> None:
        """Lets the process end without ending what the command has left in the background."""
        self._send([b'{"do": "end"}\n'])

    def close(self) -> None:
        for stream in (self._process.stdin, self._process.stdout, self._process.stderr):
            with suppress(OSError):
                stream.close()
        try:
            self._process.wait(1)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()

    def _send(self, chunks: Iterable[bytes]) -> None:
        requests = self._process.stdin
        # The missing answer tells that the process has ended.
        with suppress(BrokenPipeError):
            for chunk in chunks:
                requests.write(chunk)
            requests.flush()


@contextmanager
def reopened(name: str) -> Iterator[tuple[Connection, Receiver] | None]:
    """Yields the connection that an earlier call has left open, if there is one, with a receiver that is starting."""
    if not (connection := remembered_connection(name)):
        yield None
        return
    # If the connection has closed, ssh must not open one.
    with closing(Receiver(connection.ssh("-T", "-oProxyCommand=false"), connection.id)) as receiver:
        yield connection, receiver
