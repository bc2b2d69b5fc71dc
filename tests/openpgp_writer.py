"""Writes OpenPGP keys and clear-signed documents for tests, with any expiry date and version of signature.

gpg signs with version 4 only; build.opensuse.org, which signs pkgs.k8s.io, used version 3 until November 2025.
"""

from __future__ import annotations

import base64
import hashlib
from dataclasses import dataclass, field
from datetime import UTC, datetime

from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import Prehashed
from cryptography.hazmat.primitives.hashes import SHA256

from mlops_infra.phases.host.openpgp import _crc24

CREATED = datetime(2022, 8, 25, tzinfo=UTC)


def packet(tag: int, body: bytes) -> bytes:
    """With a header in the old format and a length of two octets."""
    return bytes([0x80 | tag << 2 | 1]) + len(body).to_bytes(2, "big") + body


def armour(kind: str, data: bytes) -> str:
    text = base64.b64encode(data).decode()
    lines = "\n".join(text[at : at + 64] for at in range(0, len(text), 64))
    # gpg 2.2 needs the checksum: without it and without padding it reads on after the data.
    checksum = base64.b64encode(_crc24(data).to_bytes(3, "big")).decode()
    return f"-----BEGIN PGP {kind}-----\n\n{lines}\n={checksum}\n-----END PGP {kind}-----\n"


def _number(value: int) -> bytes:
    return value.bit_length().to_bytes(2, "big") + value.to_bytes((value.bit_length() + 7) // 8, "big")


def _seconds(moment: datetime) -> bytes:
    return int(moment.timestamp()).to_bytes(4, "big")


@dataclass(frozen=True)
class Signer:
    """An RSA key of an imaginary repository."""

    user_id: bytes = b"packages <packages@example.org>"
    _rsa: rsa.RSAPrivateKey = field(default_factory=lambda: rsa.generate_private_key(65537, 2048))

    @property
    def _body(self) -> bytes:
        numbers = self._rsa.public_key().public_numbers()
        return b"\x04" + _seconds(CREATED) + b"\x01" + _number(numbers.n) + _number(numbers.e)

    @property
    def fingerprint(self) -> str:
        body = self._body
        named = hashlib.sha1(b"\x99" + len(body).to_bytes(2, "big") + body, usedforsecurity=False)
        return named.hexdigest().upper()

    @property
    def _key_id(self) -> bytes:
        return bytes.fromhex(self.fingerprint)[-8:]

    def public_packets(self, expires: datetime | None = None, signed_at: datetime = CREATED) -> bytes:
        """Key, user ID and self-signature."""
        lifetime = b""
        if expires is not None:
            lifetime = b"\x05\x09" + int((expires - CREATED).total_seconds()).to_bytes(4, "big")
        hashed = b"\x05\x02" + _seconds(signed_at) + b"\x02\x1b\x03" + lifetime
        about = b"\x99" + len(self._body).to_bytes(2, "big") + self._body
        about += b"\xb4" + len(self.user_id).to_bytes(4, "big") + self.user_id
        return packet(6, self._body) + packet(13, self.user_id) + packet(2, self._version_4(0x13, about, hashed))

    def signature_over_key(self, signed_at: datetime) -> bytes:
        about = b"\x99" + len(self._body).to_bytes(2, "big") + self._body
        return packet(2, self._version_4(0x1F, about, b"\x05\x02" + _seconds(signed_at)))

    def revoked_key(self, expires: datetime | None = None) -> bytes:
        about = b"\x99" + len(self._body).to_bytes(2, "big") + self._body
        revocation = packet(2, self._version_4(0x20, about, b"\x05\x02" + _seconds(CREATED)))
        key = packet(6, self._body)
        return armour("PUBLIC KEY BLOCK", self.public_packets(expires).replace(key, key + revocation)).encode()

    def public_key(self, expires: datetime | None = None, signed_at: datetime = CREATED) -> bytes:
        return armour("PUBLIC KEY BLOCK", self.public_packets(expires, signed_at)).encode()

    def clearsign(self, text: str, version: int = 4, at: datetime = CREATED) -> bytes:
        """A document such as InRelease."""
        content = "\r\n".join(line.rstrip() for line in text.rstrip("\n").split("\n")).encode()
        if version == 3:
            signature = self._version_3(content, at)
        else:
            signature = self._version_4(0x01, content, b"\x05\x02" + _seconds(at))
        signed = armour("SIGNATURE", packet(2, signature))
        return f"-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\n{text.rstrip()}\n{signed}".encode()

    def _version_4(self, kind: int, about: bytes, hashed: bytes) -> bytes:
        head = bytes([4, kind, 1, 8]) + len(hashed).to_bytes(2, "big") + hashed
        digest = hashlib.sha256(about + head + b"\x04\xff" + len(head).to_bytes(4, "big")).digest()
        issuer = b"\x09\x10" + self._key_id
        return head + len(issuer).to_bytes(2, "big") + issuer + digest[:2] + self._signed(digest)

    def _version_3(self, about: bytes, at: datetime) -> bytes:
        said = b"\x01" + _seconds(at)
        digest = hashlib.sha256(about + said).digest()
        return b"\x03\x05" + said + self._key_id + b"\x01\x08" + digest[:2] + self._signed(digest)

    def _signed(self, digest: bytes) -> bytes:
        return _number(int.from_bytes(self._rsa.sign(digest, padding.PKCS1v15(), Prehashed(SHA256())), "big"))
