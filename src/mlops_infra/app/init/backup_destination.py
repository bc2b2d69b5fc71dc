"""The destination of backups for a new cluster.yaml, from one line of text."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Mapping
from contextlib import closing
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from pydantic import BaseModel, ValidationError

from mlops_infra.app.backup.copies import fingerprint
from mlops_infra.app.init.answers import NOWHERE, BackupChoice
from mlops_infra.common.files import replace_file
from mlops_infra.errors import InfraError
from mlops_infra.model.sections.backup import FolderDestination, S3Destination, SshDestination
from mlops_infra.transport import Target
from mlops_infra.transport.ssh import SshTransport

__all__ = ["FORMS", "parse_destination", "prepare_destination"]

FORMS = {
    "/FOLDER": "another disk of the server, or a NAS that all nodes have mounted",
    "USER@HOST:/FOLDER": "another host, by SSH; with a port: ssh://USER@HOST:PORT/FOLDER",
    "https://HOST/BUCKET": "an S3 store",
    "s3://BUCKET REGION": "Amazon S3",
    NOWHERE: "no destination, for a trial",
}
_S3_KEYS = {"access_key": {"env": "S3_KEY"}, "secret_key": {"env": "S3_SECRET"}}
_IDENTITY = ".mlops-infra/backup-ssh-key"
"""Git ignores this folder. Bundles and nodes get the key, so it must not be the one with which a person logs in."""
_BUCKET = re.compile(
    r"(s3:/|(?P<endpoint>https?://[^/@\s]+))/(?P<bucket>[^/@\s]{3,})(/(?P<prefix>[^?\s]*?))?/?( +(?P<region>\S+))?"
)
_LOGIN = r"(?P<user>[^@:/\s]+)@(?P<address>[^@:/\s]+|\[[0-9A-Fa-f:]+\])"
_FOLDER_AND_KEY = r"(?P<directory>/\S*)( +(?P<host_key>\S+ +\S+))?"
_SSH = (
    re.compile(rf"(ssh|sftp)://{_LOGIN}(:(?P<port>[0-9]+))?{_FOLDER_AND_KEY}"),
    re.compile(rf"{_LOGIN}:{_FOLDER_AND_KEY}"),
)
_SYSTEM_FOLDERS = ("", "boot", "dev", "etc", "proc", "run", "sys", "tmp", "usr")


def parse_destination(said: str) -> BackupChoice:
    """Returns an entry of `backup.copies`, or NOWHERE. Raises ValueError, which repeats no login of a URL.

    A host is asked for its key unless the text has it.
    """
    said = said.strip()
    if said.lower() == NOWHERE:
        return NOWHERE
    if said.startswith("/"):
        return {"name": "vault", "folder": _folder(said)}
    if said.startswith(("s3:", "http:", "https:")):
        return {"name": "vault", "s3": _bucket(said)}
    for form in _SSH:
        if found := form.fullmatch(said):
            return {"name": "vault", "ssh": _ssh(found)}
    if re.match(r"nfs://|smb://|[^@:/\s]+:/(?!/)", said):
        raise ValueError("mount that NAS on the nodes and write the folder there, or write USER@HOST:/FOLDER for SSH")
    raise ValueError(f"write one of {', '.join(FORMS)}. A folder begins with `/`")


def prepare_destination(entry: Mapping[str, Any], config: Path) -> list[str]:
    """Creates the key that an SSH destination needs, and returns what the user has to do before `up`."""
    if folder := entry.get("folder"):
        return [f"Before the first backup, mount the disk or NAS of {folder['path']} on every master and worker."]
    if ssh := entry.get("ssh"):
        return [
            f"The host key of {ssh['address']} is {fingerprint(ssh['host_key'])}. Compare it with what that host "
            "shows: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub",
            f"Before the first backup, add this line to ~/.ssh/authorized_keys of {ssh['user']} there:",
            f"restrict {_public_key(config.parent / _IDENTITY)} mlops-infra-backups",
        ]
    steps = [f"Set {' and '.join(key['env'] for key in _S3_KEYS.values())} in the environment before `up`."]
    if not find_spec("boto3"):
        steps.append("Copies to S3 need boto3. In the checkout, run: uv tool install --reinstall --python 3.15 '.[s3]'")
    return steps


def _folder(said: str) -> dict[str, Any]:
    path = posixpath.normpath(said)
    if path.startswith("//"):
        raise ValueError("mount that share on the nodes, and write the folder there")
    if path.split("/")[1] in _SYSTEM_FOLDERS:
        raise ValueError("this is a folder of the system; write one on another disk or a NAS, such as /mnt/nas/backups")
    _check(FolderDestination, {"path": path})
    return {"path": path}


def _bucket(said: str) -> dict[str, Any]:
    if not (found := _BUCKET.fullmatch(said)):
        raise ValueError(
            "write a bucket's URL as https://HOST/BUCKET or s3://BUCKET, without a login. "
            "The name of a bucket has at least 3 characters"
        )
    parts = found.groupdict() | {"prefix": found["prefix"] and f"{found['prefix']}/"}
    s3 = {key: value for key, value in parts.items() if value} | _S3_KEYS
    _check(S3Destination, s3)
    return s3


def _ssh(found: re.Match[str]) -> dict[str, Any]:
    ssh: dict[str, Any] = {"address": found["address"].strip("[]"), "user": found["user"]}
    if port := found.groupdict().get("port"):
        ssh["port"] = int(port)
    ssh |= {"directory": found["directory"], "identity": _IDENTITY}
    if found["host_key"]:
        ssh["host_key"] = found["host_key"]
    else:
        _check(SshDestination, ssh)
        ssh["host_key"] = _host_key(Target(ssh["address"], ssh["address"], ssh.get("port", 22), ssh["user"]))
    _check(SshDestination, ssh)
    return ssh


def _check(section: type[BaseModel], settings: Mapping[str, Any]) -> None:
    """Raises ValueError for the first wrong value. Missing keys pass."""
    try:
        section.model_validate(settings)
    except ValidationError as error:
        for wrong in error.errors():
            if wrong["type"] != "missing":
                what = str(wrong["loc"][0]).replace("_", " ")
                raise ValueError(f"the {what} is not valid: {wrong['msg'].removeprefix('Value error, ')}") from None


def _host_key(target: Target) -> str:
    try:
        # The nodes connect without the user's SSH configuration, so its aliases must not count here.
        with closing(SshTransport(Path(os.devnull), ssh_config=None)) as transport:
            key = transport.scan(target)
    except InfraError as error:
        raise ValueError(
            f"the host key cannot be read: {error.brief}. If this machine does not reach that host, add its key after "
            "a space: ssh-ed25519 AAAA…"
        ) from None
    return f"{key.kind} {key.blob}"


def _public_key(path: Path) -> str:
    """Returns the public half of this private key, which is created unless it exists. Raises InfraError."""
    from cryptography.hazmat.primitives import serialization  # a shared library that only a few commands need
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    try:
        if not path.exists():
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            private = Ed25519PrivateKey.generate().private_bytes(
                serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH, serialization.NoEncryption()
            )
            replace_file(path, private, 0o600)
        public = serialization.load_ssh_private_key(path.read_bytes(), None).public_key()
    except (OSError, ValueError, TypeError) as error:
        remedy = "Make its folder writable, or move a damaged key away. Then run `mlops-infra init` again."
        raise InfraError(f"The key {path} cannot be used", details=str(error), remedy=remedy) from error
    return public.public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH).decode()
