"""Backups: where they are stored, who can decrypt them, and how long they are kept."""

from __future__ import annotations

import base64
import re
from typing import Annotated, Self

from pydantic import AfterValidator, Field, model_validator

from mlops_infra.model.sections.base import FileName, Port, Section
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.sections.units import Delay
from mlops_infra.model.sections.values import (
    Bucket,
    Calendar,
    ClaimPattern,
    DestinationName,
    HostOrAddress,
    LabelValue,
    ObjectPrefix,
    PlainText,
    QualifiedName,
    Region,
    RemotePath,
    Url,
    UserName,
    example,
)

__all__ = [
    "BackupSettings",
    "CopyDestination",
    "FolderDestination",
    "Recipient",
    "S3Destination",
    "Schedule",
    "SshDestination",
    "Volumes",
    "is_age_recipient",
]

_CHARSET = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
_GENERATOR = (0x3B6A57B2, 0x26508E6D, 0x1EA119FA, 0x3D4233DD, 0x2A1462B3)


def is_age_recipient(text: str) -> bool:
    """Whether this is a complete X25519 public key of age (`age1…`). Its Bech32 checksum (BIP 173) detects typing
    errors."""
    if not text.startswith("age1") or len(text) != 62 or any(c not in _CHARSET for c in text[4:]):
        return False
    prefix = [ord(c) >> 5 for c in "age"] + [0] + [ord(c) & 31 for c in "age"]
    check = 1
    for value in [*prefix, *(_CHARSET.index(c) for c in text[4:])]:
        top = check >> 25
        check = (check & 0x1FFFFFF) << 5 ^ value
        for bit, word in enumerate(_GENERATOR):
            check ^= word if top >> bit & 1 else 0
    return check == 1


def _recipient(value: str) -> str:
    if value.upper().startswith("AGE-SECRET-KEY-"):
        raise ValueError(
            "this is a private key, and it is no longer secret: write the public key (age1…), and create a new pair"
        )
    if not is_age_recipient(value):
        raise ValueError(f"`{value}` is not a public key of age (`age1…`, 62 characters), or it has a typing error")
    return value


Recipient = Annotated[
    str,
    AfterValidator(_recipient),
    example("age12rv93cyctmx87czp32hse3dttpl59sjhp2yyp9dfarx2e58k23wqhtk995"),
]


def _public_key(value: str) -> str:
    kind, blob, *_ = [*value.split(), "", ""]
    try:
        content = base64.b64decode(blob, validate=True)
    except ValueError:
        content = b""
    # The decoded key begins with the length and the name of its type (RFC 4253, section 6.6).
    if not re.fullmatch(r"[a-z0-9@.-]+", kind) or not content.startswith(len(kind).to_bytes(4) + kind.encode()):
        raise ValueError("not a public host key (`ssh-ed25519 AAAA…`, as `ssh-keyscan` and ssh_host_*_key.pub have it)")
    return f"{kind} {blob}"


PublicKey = Annotated[
    str,
    AfterValidator(_public_key),
    example("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIFDYWOCYXsx/YEGKrwzFq1h/QsJXCohAlanozKzQ9lRc"),
]


def _without_slash(value: str) -> str:
    return value.rstrip("/") or "/"


class SshDestination(Section):
    """A directory on another host, written by SSH."""

    address: HostOrAddress
    user: UserName
    port: Port = 22
    directory: Annotated[RemotePath, AfterValidator(_without_slash)]
    """An absolute path; it is created if missing."""
    identity: FileName
    """A private key file, relative to cluster.yaml. Bundles contain it, and with a schedule the masters get a copy: use
    a key that can do nothing else."""
    host_key: PublicKey
    """The public host key, `ssh-ed25519 AAAA…`; a host with another key is refused."""


class S3Destination(Section):
    """A bucket in an S3-compatible object store."""

    endpoint: Url | None = None
    """Default: Amazon S3."""
    region: Region = "us-east-1"
    bucket: Bucket
    prefix: ObjectPrefix = ""
    """Added before the names of objects, such as `platform/`."""
    access_key: SecretSource
    secret_key: SecretSource
    ca_file: FileName | None = None
    """The CA certificate of the store, relative to cluster.yaml, if the system does not trust it."""


class FolderDestination(Section):
    """A folder on another disk of a single server, or on a NAS that the site has mounted on all nodes."""

    path: Annotated[RemotePath, AfterValidator(_without_slash)]
    """An absolute path; it is created if missing. It is not used while it is on the disk of the system or the data."""


class CopyDestination(Section):
    """A destination for backups: one of `ssh`, `s3` and `folder`."""

    name: DestinationName
    """Its name in commands and messages."""
    ssh: SshDestination | None = None
    s3: S3Destination | None = None
    folder: FolderDestination | None = None

    @model_validator(mode="after")
    def _has_one_kind(self) -> Self:
        if [self.ssh, self.s3, self.folder].count(None) != 2:
            raise ValueError("a copy destination needs either `ssh` or `s3`, or else `folder`")
        return self


class Schedule(Section):
    """Backups by a systemd timer on the masters, without the workstation. One healthy master makes each backup."""

    enabled: bool = True
    calendar: Calendar = "*-*-* 02:00:00"
    """The time in the format of OnCalendar (systemd.time(7)). A missed backup is made later."""
    delay: Delay = "15min"
    """The maximum random delay: several sites that share a store then do not write at the same time."""


class Volumes(Section):
    """Backups of local-path volumes, with restic, to the destinations of `copies`."""

    enabled: bool = True
    """Without effect while `copies` is empty."""
    claims: tuple[ClaimPattern, ...] = ()
    """The claims to back up, as `NAMESPACE/NAME`; `*` stands for any characters. Without this and `labels`: all but
    those of metrics and logs."""
    labels: dict[QualifiedName, LabelValue] = Field(default_factory=dict)
    """Claims with all of these labels are backed up too."""
    password: SecretSource = SecretSource(generate=True)
    """The password of restic's repositories. It cannot be changed once they exist."""


class BackupSettings(Section):
    directory: PlainText | None = None
    """The directory for bundles, relative to cluster.yaml. Default: `.mlops-infra/site/backups`."""
    recipients: tuple[Recipient, ...] = ()
    """Public keys of age (`age1…`) that can decrypt bundles, in addition to the key generated at first use."""
    keep: int = Field(default=14, ge=1)
    """How many bundles, snapshots of each volume and nightly dumps of the ML database stay; older ones are removed."""
    keep_days: int = Field(default=90, ge=1)
    """Where the newest earlier bundle is older than this many days, the clock may be wrong: nothing is removed."""
    remove_by_age: bool = False
    """True: bundles older than `keep_days` are removed even if they are among the newest `keep`; the newest one stays.
    It needs `keep_days` in the file. Where that is set and this is not, `backup prune` asks once."""
    copies: tuple[CopyDestination, ...] = ()
    """Copy destinations for each new bundle."""
    nowhere: bool = False
    """True declares that the ML data needs no backup, as in a trial. A new platform with ML stores needs this or a
    destination in `copies`. It switches no backup off."""
    ml_database: bool = True
    """Each master dumps MLflow's database every night, and one does before a new MLflow migrates it. Set `false` only
    if others back up the site's own PostgreSQL."""
    schedule: Schedule = Schedule()
    volumes: Volumes = Volumes()

    @model_validator(mode="after")
    def _have_unique_names(self) -> Self:
        names = [place.name for place in self.copies]
        if len(set(names)) < len(names):
            raise ValueError("two copy destinations have the same name")
        if self.remove_by_age and "keep_days" not in self.model_fields_set:
            raise ValueError("`remove_by_age` needs `keep_days`")
        return self

    @property
    def saves_volumes(self) -> bool:
        return self.volumes.enabled and bool(self.copies)

    @property
    def hosts_reach_copies(self) -> bool:
        """Whether hosts get the keys of the copy destinations."""
        return self.schedule.enabled or self.saves_volumes

    @property
    def is_age_undecided(self) -> bool:
        """Whether the file sets `keep_days`, and does not say whether that removes older bundles."""
        return self.model_fields_set & {"keep_days", "remove_by_age"} == {"keep_days"}
