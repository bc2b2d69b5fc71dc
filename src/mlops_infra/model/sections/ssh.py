"""SSH connections to the hosts."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import Field

from mlops_infra.model.sections.base import LOGIN, FileName, Port, Section
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.sections.values import HostKeyFingerprint, HostOrAddress, UserName

__all__ = ["Bastion", "Ssh", "SshOverride", "SudoMode"]

SudoMode = Literal["auto", "root", "nopasswd", "password"]


class Bastion(Section):
    address: HostOrAddress
    user: UserName | None = None
    """Default: the user of `ssh:`."""
    port: Port = 22
    identity: Annotated[FileName | None, LOGIN] = None
    """Default: the key of `ssh:`."""
    host_key: HostKeyFingerprint | None = None
    """The fingerprint of the host key, `SHA256:…`."""


class SshOverride(Section):
    """Settings of one host that differ from the `ssh:` section."""

    user: UserName | None = None
    port: Port | None = None
    identity: Annotated[FileName | None, LOGIN] = None
    sudo: SudoMode | None = None
    host_key: HostKeyFingerprint | None = None
    """The fingerprint of the host key, `SHA256:…`, as `ssh-keygen -lf` prints it. Another key is refused."""


class Ssh(Section):
    user: UserName
    """The SSH user."""
    port: Port = 22
    identity: Annotated[FileName | None, LOGIN] = None
    """The private key file: absolute, below `~`, or relative to cluster.yaml. Default: the agent, then the usual
    files."""
    agent: bool = True
    """True: keys of a running ssh-agent are tried."""
    bastion: Bastion | None = None
    """A jump host for all connections."""
    sudo: SudoMode = "auto"
    """How commands get root permissions: `root`: the SSH user is root; `nopasswd`: sudo without a password; `password`:
    sudo with a password; `auto`: detected."""
    sudo_password: Annotated[SecretSource | None, LOGIN] = None
    """Default: you are asked once when sudo needs it."""
    connect_timeout: float = Field(default=10.0, gt=0)
    """In seconds."""
