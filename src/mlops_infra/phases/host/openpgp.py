"""Reads the OpenPGP data of apt repositories without gpg: fingerprints, expiry dates, versions of signatures.

Nothing here verifies a signature: apt does that on the host, and `rsa_signatures` for a key that has expired.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from mlops_infra.errors import InfraError

__all__ = [
    "CREATED",
    "PUBLIC_KEY",
    "SIGNATURE",
    "USER_ID",
    "Packet",
    "PublicKey",
    "armour",
    "check_key",
    "critical_types",
    "fingerprint_of",
    "packets_of",
    "public_keys",
    "signature_versions",
    "subpackets",
]

SIGNATURE, PUBLIC_KEY, USER_ID, _SUBKEY, _USER_ATTRIBUTE = 2, 6, 13, 14, 17
_CERTIFICATE = (SIGNATURE, PUBLIC_KEY, USER_ID, _SUBKEY, _USER_ATTRIBUTE)
"""Packets that a public key consists of (RFC 9580, section 10.1)."""
_OVER_USER_ID, _OVER_KEY = (0x10, 0x11, 0x12, 0x13), 0x1F
"""Types of signatures by which a key states its own properties."""
CREATED, _KEY_LIFETIME, _ISSUER = 2, 9, 16
"""Types of signature subpackets (RFC 9580, section 5.2.3.7)."""
_CRITICAL = 0x80
"""The bit in a subpacket's type by which the signer demands that it is understood."""


@dataclass(frozen=True, slots=True)
class PublicKey:
    """A primary key: 40 upper-case hex digits, and the moment from which apt refuses it (None: never)."""

    fingerprint: str
    expires: datetime | None

    def is_expired(self, now: datetime) -> bool:
        return self.expires is not None and self.expires <= now


def public_keys(armoured: bytes) -> tuple[PublicKey, ...]:
    """The primary keys in an ASCII-armoured file. Raises ValueError where it holds none, or one of another version."""
    return _read(armoured)[1]


def check_key(armoured: bytes, fingerprint: str | None, source: str) -> bytes:
    """A new armoured file of exactly the packets that were checked. Every primary key in it is the pinned one.

    The given file is not passed on: programs differ in which part of a crafted file they read. Without `fingerprint`
    only the form is checked. Raises InfraError.
    """
    try:
        packets, keys = _read(armoured)
    except ValueError as error:
        raise InfraError(
            f"{source} is not an apt signing key",
            details=str(error),
            cause="The file is a proxy's error page, or a binary key instead of an ASCII-armoured one.",
            remedy="`gpg --show-keys FILE` shows what a file holds; `gpg --enarmor` converts a binary key to text.",
        ) from error
    found = [key.fingerprint for key in keys]
    wanted = fingerprint.replace(" ", "").upper() if fingerprint else None
    if wanted and set(found) != {wanted}:
        raise InfraError(
            f"The signing key from {source} is not the pinned one",
            details=f"pinned {wanted}, found {', '.join(found)}",
            cause="The repository changed its key, or a proxy replaced it on the way.",
            remedy="Compare the fingerprint with the project's documentation before you trust the new key.",
        )
    return armour(b"".join(packet.raw for packet in packets), "PUBLIC KEY BLOCK")


def signature_versions(signed: bytes) -> frozenset[int]:
    """Versions of the signatures in a clear-signed document such as InRelease. Raises ValueError where it has none."""
    versions = frozenset(p.body[0] for p in packets_of(signed, "SIGNATURE") if p.tag == SIGNATURE and p.body)
    if not versions:
        raise ValueError("no OpenPGP signature")
    return versions


@dataclass(frozen=True, slots=True)
class Packet:
    """A packet of OpenPGP data. `tag` is its type."""

    tag: int
    body: bytes
    raw: bytes
    """Header and body, as they were read."""


def _read(armoured: bytes) -> tuple[list[Packet], tuple[PublicKey, ...]]:
    packets = _certificate(armoured)
    try:
        return packets, tuple(_described(packets))
    except IndexError as error:
        raise ValueError("a damaged signature in the key") from error


def _certificate(armoured: bytes) -> list[Packet]:
    packets = [p for p in packets_of(armoured, "PUBLIC KEY BLOCK") if p.tag in _CERTIFICATE]
    keys = [p for p in packets if p.tag == PUBLIC_KEY]
    if not keys:
        raise ValueError("no OpenPGP public key in ASCII armour")
    if other := {p.body[:1] for p in keys} - {b"\x04"}:
        raise ValueError(f"a public key of version {other.pop().hex() or 'none'}; only version 4 is supported")
    return packets


def _described(packets: list[Packet]) -> Iterator[PublicKey]:
    """Each primary key with the expiry that its newest self-signature states."""
    starts = [at for at, p in enumerate(packets) if p.tag == PUBLIC_KEY]
    for start, end in zip(starts, [*starts[1:], len(packets)], strict=True):
        body = packets[start].body
        fingerprint = fingerprint_of(body)
        lifetimes = [_lifetime(p.body, fingerprint[-8:]) for p in packets[start:end] if p.tag == SIGNATURE]
        _, seconds = max((found for found in lifetimes if found), default=(0, 0))
        created = datetime.fromtimestamp(int.from_bytes(body[1:5], "big"), UTC)
        yield PublicKey(fingerprint.hex().upper(), created + timedelta(seconds=seconds) if seconds else None)


def fingerprint_of(key: bytes) -> bytes:
    """Returns the fingerprint for the body of a key's packet."""
    # SHA-1 only names a version 4 key (RFC 9580, section 5.5.4.2); it does not protect it.
    return hashlib.sha1(b"\x99" + len(key).to_bytes(2, "big") + key, usedforsecurity=False).digest()


def _lifetime(signature: bytes, key_id: bytes) -> tuple[int, int] | None:
    """When a self-signature was made, and how many seconds after its creation the key expires (0: never)."""
    if len(signature) < 6 or signature[0] != 4 or signature[1] not in (*_OVER_USER_ID, _OVER_KEY):
        return None
    end = 6 + int.from_bytes(signature[4:6], "big")
    hashed = dict(subpackets(signature[6:end]))
    unhashed = dict(subpackets(signature[end + 2 : end + 2 + int.from_bytes(signature[end : end + 2], "big")]))
    if {**unhashed, **hashed}.get(_ISSUER, key_id) != key_id:
        return None  # Another person certified the key.
    if signature[1] == _OVER_KEY and _KEY_LIFETIME not in hashed:
        return None  # It states something else, such as who may revoke the key.
    return int.from_bytes(hashed.get(CREATED, b""), "big"), int.from_bytes(hashed.get(_KEY_LIFETIME, b""), "big")


def subpackets(data: bytes) -> Iterator[tuple[int, bytes]]:
    """The type and content of each subpacket of a signature. Raises IndexError."""
    for kind, content in _raw_subpackets(data):
        yield kind & ~_CRITICAL, content


def critical_types(data: bytes) -> set[int]:
    """The types of the subpackets that are marked as critical. Raises IndexError."""
    return {kind & ~_CRITICAL for kind, _ in _raw_subpackets(data) if kind & _CRITICAL}


def _raw_subpackets(data: bytes) -> Iterator[tuple[int, bytes]]:
    at = 0
    while at < len(data):
        length, at = _length(data, at, last_of_two=254)
        if not 1 <= length <= len(data) - at:
            raise IndexError("a subpacket that is cut off")
        yield data[at], data[at + 1 : at + length]
        at += length


def packets_of(text: bytes, kind: str) -> Iterator[Packet]:
    """The packets of all armoured blocks of this kind."""
    block = rf"-----BEGIN PGP {kind}-----\r?\n(?:[^\r\n]+: [^\r\n]*\r?\n)*\r?\n(.*?)-----END PGP {kind}-----"
    for found in re.finditer(block, text.decode("ascii", "replace"), re.DOTALL):
        lines = [line for line in found[1].split() if not line.startswith("=")]
        try:
            yield from _packets(base64.b64decode("".join(lines), validate=True))
        except (binascii.Error, IndexError) as error:
            raise ValueError("the ASCII armour is damaged") from error


def _packets(data: bytes) -> Iterator[Packet]:
    start = 0
    while start < len(data):
        head = data[start]
        if not head & 0x80:
            raise IndexError("not a packet")
        if head & 0x40:
            tag, (length, at) = head & 0x3F, _length(data, start + 1, last_of_two=223)
        else:
            tag, size = (head >> 2) & 0x0F, (1, 2, 4, 0)[head & 3]
            if not size:
                raise IndexError("a packet of indefinite length")
            length, at = int.from_bytes(data[start + 1 : start + 1 + size], "big"), start + 1 + size
        if at + length > len(data):
            raise IndexError("a packet that is cut off")
        yield Packet(tag, data[at : at + length], data[start : at + length])
        start = at + length


def _length(data: bytes, at: int, *, last_of_two: int) -> tuple[int, int]:
    """A length of one, two or five octets, and where the content begins (RFC 9580, sections 4.2.1 and 5.2.3.7)."""
    first = data[at]
    if first < 192:
        return first, at + 1
    if first <= last_of_two:
        return ((first - 192) << 8) + data[at + 1] + 192, at + 2
    if first == 255:
        return int.from_bytes(data[at + 1 : at + 5], "big"), at + 5
    raise IndexError("a packet of partial length")


def armour(data: bytes, kind: str) -> bytes:
    """Returns packets as a block of ASCII armour, of a kind such as `SIGNATURE`."""
    text = base64.b64encode(data).decode()
    lines = [text[at : at + 64] for at in range(0, len(text), 64)]
    lines.append("=" + base64.b64encode(_crc24(data).to_bytes(3, "big")).decode())
    return "\n".join((f"-----BEGIN PGP {kind}-----", "", *lines, f"-----END PGP {kind}-----", "")).encode()


def _crc24(data: bytes) -> int:
    """The checksum of ASCII armour (RFC 9580, section 6.1.1)."""
    crc = 0xB704CE
    for octet in data:
        crc ^= octet << 16
        for _ in range(8):
            crc <<= 1
            if crc & 0x1000000:
                crc ^= 0x1864CFB
    return crc
