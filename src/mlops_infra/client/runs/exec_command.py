"""`mlops exec`: sends the project's changes to a notebook, and runs a command there.

With an open connection it asks the platform only whether the grant still holds, and for the notebook's secrets
if files have changed. It imports little.
"""

from __future__ import annotations

import shlex
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from mlops_infra.client.base.login import NEW_GRANT, home
from mlops_infra.client.base.session import ForbiddenError, Session
from mlops_infra.client.project.tree import read_tree
from mlops_infra.client.project.typed_command import understood
from mlops_infra.client.runs.exec_channel import Connection, Receiver
from mlops_infra.client.runs.exec_secrets import refuse_leaks_in_changes
from mlops_infra.client.runs.exec_sync import Record, send_changes
from mlops_infra.client.runs.pod_access import may_use
from mlops_infra.errors import ExitCode

_SIGINT = 2
_SIGKILL = 9
_INTERRUPTS_BEFORE_KILL = 2


def execute(
    name: str,
    typed: Sequence[str],
    folder: Path,
    session: Session,
    say: Callable[[str], None],
    *,
    earlier: tuple[Connection, Receiver] | None,
    overwrite: bool,
) -> int:
    """Returns the command's exit code. Raises InfraError if it was not run, or if the connection is lost.

    `earlier` is what `reopened` yields.
    """
    with ExitStack() as stack:
        connection, receiver = earlier or (None, None)
        if connection:
            _refuse_revoked_grant(session, connection)
        # Not the memory of `mlops run`: each use keeps only what it has needed.
        tree = read_tree(folder, memory=home() / "exec")
        if not (connection and receiver and receiver.is_ready()):
            tree.files.save_memory()
            connection = _connect(session, name, say)
            receiver = stack.enter_context(closing(Receiver(connection.ssh("-T"), connection.id)))
            if not receiver.is_ready():
                raise receiver.failure()
            # Waiting for the notebook may have taken long.
            tree = read_tree(folder, memory=home() / "exec")
        if not (record := Record.load(connection.id, tree.root)):
            from mlops_infra.client.runs.exec_setup import first_record

            record = first_record(session, connection.id, tree, say, overwrite=overwrite)
        command = understood(typed, tree, has_own_image=record.has_own_image)
        check = partial(refuse_leaks_in_changes, session, connection.id, tree)
        send_changes(tree, record, receiver, say, check=check, overwrite=overwrite)
        has_terminal = sys.stdin.isatty() and sys.stdout.isatty()
        shell = connection.ssh("-t" if has_terminal else "-T", "-oLogLevel=QUIET")
        line = shell_line(command.arguments, command.variables, tree.folder, receiver)
        return run_line(shell, line, receiver, has_terminal=has_terminal)


def _refuse_revoked_grant(session: Session, connection: Connection) -> None:
    """Kubernetes checks the rights only when a connection is opened."""
    if not may_use(session, "exec"):
        connection.close()
        raise ForbiddenError(f"Your grant no longer allows commands in {connection.id}", remedy=NEW_GRANT)


def _connect(session: Session, name: str, say: Callable[[str], None]) -> Connection:
    from mlops_infra.client.runs.exec_setup import connect

    connection = connect(session, name, say)
    connection.remember(name)
    return connection


def shell_line(arguments: Sequence[str], variables: Mapping[str, str], folder: str, receiver: Receiver) -> str:
    """Returns the line for the notebook's shell. That outlives the command, because ssh gives 255 for any signal."""
    place = shlex.quote(f"{receiver.top}/{folder}")
    exports = "".join(f"export {name}={shlex.quote(value)}; " for name, value in variables.items())
    start = f"trap : INT QUIT; echo $$ >{shlex.quote(receiver.process_file)}"
    return f"{start}; mkdir -p {place} && cd {place} && ({exports}exec {shlex.join(arguments)}); exit $?"


def run_line(shell: Sequence[str], line: str, receiver: Receiver, *, has_terminal: bool) -> int:
    """Runs a line in the notebook. A terminal there gets Ctrl-C as a key; without one the receiver sends the signal."""
    process = subprocess.Popen([*shell, line], start_new_session=not has_terminal)
    interrupts = 0
    while process.returncode is None:
        try:
            process.wait()
        except KeyboardInterrupt:
            interrupts += 1
            is_killed = interrupts > _INTERRUPTS_BEFORE_KILL
            has_got_it = receiver.ask("signal", number=_SIGKILL if is_killed else _SIGINT)
            if is_killed or not has_got_it:
                process.terminate()
                process.wait()
                return ExitCode.INTERRUPTED
    if process.returncode < 0:
        return 128 - process.returncode
    if process.returncode == 255:
        # This raises an error if the code is that of ssh, and not the command's.
        receiver.ask("compare", names=[])
    receiver.say_goodbye()
    return process.returncode
