"""Which private keys are offered: an explicit one alone; else those of the SSH agent, then ssh's default files."""

from __future__ import annotations

import contextlib
import re
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from paramiko import Agent, AgentKey, PKey
from paramiko.ssh_exception import PasswordRequiredException, SSHException

from mlops_infra.transport.errors import KeyFileProblem
from mlops_infra.transport.target import Target

__all__ = ["Identities"]


_PUBLIC = re.compile(rb"\s*(ssh|ecdsa|sk)-\S+ AAAA")


class Identities:
    """Private keys by path, each read and checked once for all hosts.

    A key in an SSH agent is looked up again for each host, because every host needs its own connection to the agent:
    two threads on one connection would read each other's answers.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._keys: dict[Path, PKey] = {}

    @contextlib.contextmanager
    def login(self, target: Target, configured: tuple[Path, ...] = ()) -> Iterator[dict[str, Any]]:
        """The keyword arguments for keys of `SSHClient.connect`, valid until the end of the block.

        `configured`: IdentityFile lines of ~/.ssh/config, used where cluster.yaml sets none. Raises KeyFileProblem.
        """
        words = self._words(target, configured)
        try:
            yield words
        finally:
            if isinstance(key := words.get("pkey"), AgentKey) and isinstance(key.agent, Agent):
                key.agent.close()

    def _words(self, target: Target, configured: tuple[Path, ...]) -> dict[str, Any]:
        alone = {"allow_agent": False, "look_for_keys": False}
        if target.identity is not None:
            return {**alone, "pkey": self._key(target, target.identity)}
        usable = [p for p in configured if p.is_file()]
        if usable:
            return {"pkey": self._key(target, usable[0]), "allow_agent": target.agent, "look_for_keys": False}
        return {"allow_agent": target.agent, "look_for_keys": True}

    def _key(self, target: Target, path: Path) -> PKey:
        with self._lock:
            found = self._keys.get(path) or _load(target, path)
            if not isinstance(found, AgentKey):
                self._keys[path] = found
            return found


def _load(target: Target, path: Path) -> PKey:
    try:
        mode = path.stat().st_mode
        if _PUBLIC.match(path.read_bytes()):
            private = f"to {path.with_suffix('')}" if path.suffix == ".pub" else "to the private key"
            raise KeyFileProblem(
                f"{path} is a public key", host=target.name, remedy=f"In cluster.yaml: set ssh.identity {private}"
            )
        if mode & 0o077:
            raise _problem(target, path, "is readable by other users", f"chmod 600 {path}")
        return PKey.from_path(path)
    except FileNotFoundError as error:
        remedy = "Correct ssh.identity in cluster.yaml (paths are relative to that file), or: ssh-keygen -t ed25519"
        raise _problem(target, path, "does not exist", remedy) from error
    except OSError as error:
        raise _problem(target, path, f"cannot be read ({error.strerror})", f"ls -l {path}") from error
    except (SSHException, ValueError, TypeError) as error:
        lacks_password = isinstance(error, TypeError) and "password" in str(error).lower()
        if not lacks_password and not isinstance(error, PasswordRequiredException):
            raise _problem(target, path, "is not a private key", f"Try: ssh-keygen -y -f {path}") from error
        key = _from_agent(path) if target.agent else None
        if key is None:
            raise _problem(target, path, "is encrypted and not loaded in an SSH agent", f"ssh-add {path}") from error
        return key


def _from_agent(path: Path) -> PKey | None:
    """The key in the SSH agent that matches the public key file next to `path`."""
    try:
        _, blob, *_ = Path(f"{path}.pub").read_text("utf-8").split()
    except OSError, ValueError:
        return None
    agent = Agent()
    found: PKey | None = next((key for key in agent.get_keys() if key.get_base64() == blob), None)
    if found is None:
        agent.close()
    return found


def _problem(target: Target, path: Path, what: str, remedy: str) -> KeyFileProblem:
    return KeyFileProblem(f"the private key {path} {what}", host=target.name, remedy=remedy)
