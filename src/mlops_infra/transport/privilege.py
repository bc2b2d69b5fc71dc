"""Commands as root: how a command is wrapped, and how sudo's password is sent safely.

The remote side prints READY (a random word) on stdout when our command is about to start. Where sudo may want a
password, nothing is written to stdin before READY or sudo's prompt (another random word, on stderr) was seen: without
a prompt, `sh` would read the password as its first command. The password is written once; a second prompt means that it
is wrong.
"""

from __future__ import annotations

import re
import secrets
from dataclasses import dataclass
from math import ceil
from shlex import quote
from typing import Literal

from mlops_infra.core import SCALE_VARIABLE
from mlops_infra.transport.errors import AuthFailed, MissingTool, SudoDenied, TransportError
from mlops_infra.transport.refusals import quoted, refusal
from mlops_infra.transport.target import Target

__all__ = [
    "KILL_AFTER",
    "RootMethod",
    "Wrapped",
    "denial",
    "no_password",
    "other_shell",
    "root_method_of",
    "wrap",
    "wrong_password",
]

KILL_AFTER = 5
"""Seconds between SIGTERM and SIGKILL on the host."""

_PLAIN = re.compile(r"sh( -[a-z]+)+")
"""Commands that need no additional shell to start them."""

_STOPPABLE = """\
exec 3<&0 </dev/null
{limited} 3<&- & p=$!
{{ read -r x <&3
for x in $(seq 20); do grep -q "^State:.[RD]" /proc/$p/status || break; sleep 0.1; done
kill $p; }} >/dev/null 2>&1 & w=$!
exec 3<&-
wait $p; c=$?
kill $w 2>/dev/null
exit $c"""
"""Runs a command until it exits, or until stdin closes: after Ctrl-C, and when the connection breaks. `timeout` passes
the SIGTERM on to the command's process group, and sends SIGKILL where that does not help.

The loop waits until `timeout` sleeps. Older releases, such as that of coreutils 9.1, exit and leave the command running
if the signal comes just after their fork, and on a busy host that moment can be long."""

_REFUSED = ("not allowed to", "not in the sudoers", "may not run", "i'm afraid i can't do that")
"""What sudo says to a user without rights; the last one is all that sudo-rs says to one whom sudoers does not name."""

_DIRECTLY = "env 'no_proxy=*' 'NO_PROXY=*'"
"""With a proxy in /etc/environment, kubectl and curl would ask it for the API and the nodes. apt, which needs it, does
not know this value."""

RootMethod = Literal["root", "nopasswd", "ask"]
"""How a command becomes root. `ask`: by sudo, which reads a password from stdin if it wants one."""


@dataclass(frozen=True, slots=True)
class Wrapped:
    """A command line for the login shell, and the two words to wait for. `prompt` is empty where sudo cannot ask."""

    line: str
    ready: bytes
    prompt: bytes


def root_method_of(target: Target) -> RootMethod:
    """How the first exchange with a host becomes root. With `auto`, later exchanges use what the first one found."""
    if target.sudo == "root" or (target.sudo == "auto" and target.user == "root"):
        return "root"
    return "nopasswd" if target.sudo == "nopasswd" else "ask"


def wrap(
    command: str, method: RootMethod, deadline: float | None, *, stoppable: bool = False, scale: int = 1
) -> Wrapped:
    """After `deadline` seconds the host itself kills the command and its process group.

    A `stoppable` command has an empty stdin, and is killed when the channel's stdin closes. It is the user's own, and
    gets the proxy variables of the login as they are. Others get `scale` for the time limits inside them.
    """
    ready, prompt = secrets.token_hex(12), secrets.token_hex(12)
    limit = f"timeout -k {KILL_AFTER} {ceil(deadline)} " if deadline is not None else ""
    # Each additional shell costs the host a millisecond. These words mean the same in every login shell.
    limited = f"{limit}{command if _PLAIN.fullmatch(command) else f'sh -c {quote(command)}'}"
    environment = _DIRECTLY if scale == 1 else f"{_DIRECTLY} {SCALE_VARIABLE}={scale}"
    limited = f"sh -c {quote(_STOPPABLE.format(limited=limited))}" if stoppable else f"{environment} {limited}"
    inner = f"echo {ready}; exec {limited}"
    if method == "root":
        return Wrapped(inner, ready.encode(), b"")
    inner = f"sh -c {quote(inner)}"
    match method:
        case "nopasswd":
            return Wrapped(f"exec env LC_ALL=C sudo -n -- {inner}", ready.encode(), b"")
        case _:
            return Wrapped(f"exec env LC_ALL=C sudo -S -p {prompt} -- {inner}", ready.encode(), prompt.encode())


def wrong_password(target: Target) -> SudoDenied:
    return SudoDenied(
        f"sudo on {target.name} does not accept the password of {target.user}",
        host=target.name,
        cause="A typing error, or the password differs from host to host.",
        remedy="Run again, or set it in cluster.yaml (ssh.sudo_password: {file: …} or {env: …}).",
    )


def no_password(target: Target, why: str = "") -> SudoDenied:
    return SudoDenied(
        f"sudo on {target.name} wants a password and none was given",
        host=target.name,
        cause=why or "There is no terminal to ask on, and cluster.yaml has no ssh.sudo_password.",
        remedy="Set it in cluster.yaml (ssh.sudo_password: {file: …} or {env: …}), or allow "
        f"{target.user} NOPASSWD in /etc/sudoers.d.",
    )


def other_shell(target: Target) -> AuthFailed:
    return AuthFailed(
        f"the login shell of {target.user} on {target.name} starts another shell instead of our command",
        host=target.name,
        cause="A start file such as ~/.bashrc has a line such as `exec zsh` that also runs without a terminal.",
        remedy="In this file, write before that line: [ -t 0 ] || return",
    )


def denial(target: Target, said: str, rc: int, method: RootMethod, *, answered: bool = False) -> TransportError:
    """Why the command never started. `said`: the output of the login shell and of sudo. `answered`: with a password."""
    text = said.strip()
    lower = text.lower()
    if problem := refusal(target, text):
        return problem
    if method != "root" and rc == 127 and "sudo" in lower:
        return MissingTool(
            f"sudo is missing on {target.name}",
            cause=f"{target.user} is not root, and the host has no sudo.",
            remedy="As root there: apt-get install sudo; or log in as root (ssh.user: root).",
            host=target.name,
            details=text[-400:],
        )
    if "no tty present" in lower or "must have a tty" in lower:
        cause, remedy = (
            "`Defaults requiretty` is set in sudoers.",
            f"As root there: `Defaults:{target.user} !requiretty`",
        )
    elif any(words in lower for words in _REFUSED):
        cause = f"{target.user} may not run commands as root."
        remedy = f"As root there: `{target.user} ALL=(ALL) ALL` in /etc/sudoers.d (visudo -f)."
    elif answered or "incorrect password" in lower or "sorry, try again" in lower:
        return wrong_password(target)
    elif "password is required" in lower or "authentication is required" in lower:
        cause = f"sudo wants a password from {target.user}, and cluster.yaml has ssh.sudo: nopasswd."
        remedy = f"ssh.sudo: password in cluster.yaml, or `{target.user} ALL=(ALL) NOPASSWD: ALL` in /etc/sudoers.d."
    elif "sudo: " in lower:
        cause = quoted(text)
        remedy = f"Try: ssh -t -p {target.port} {target.user}@{target.address} sudo true"
    else:
        return AuthFailed(
            f"the login shell of {target.user} on {target.name} ended before it ran our command (status {rc})",
            host=target.name,
            cause=quoted(text) or "The account has no shell (/bin/false), or a start file such as ~/.bashrc exits.",
            remedy=f"As root there: getent passwd {target.user}   names the shell; then look at its start files.",
        )
    return SudoDenied(
        f"{target.user} may not use sudo on {target.name}",
        host=target.name,
        details=text[-400:],
        cause=cause,
        remedy=remedy,
    )
