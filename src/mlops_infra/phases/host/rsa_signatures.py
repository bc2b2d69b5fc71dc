"""Verifies and makes clear-signed OpenPGP documents with RSA keys, so that a workstation needs no GnuPG.

It covers what pkgs.k8s.io uses: a primary key that signs by itself. The sections in comments are those of RFC 9580.

The key is pinned by its fingerprint, which does not cover its expiry. The self-signature that states the expiry is not
verified: a forged one admits only what the pinned key has signed, and a thief of the key could make a real one.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from mlops_infra.errors import InfraError
from mlops_infra.phases.host import openpgp

__all__ = ["sign_with_new_key", "verify_clearsigned"]

_RSA = 1
_SHA256 = 8
_DIGESTS: dict[int, hashes.HashAlgorithm] = {_SHA256: hashes.SHA256(), 9: hashes.SHA384(), 10: hashes.SHA512()}
"""The digests that are accepted, by their numbers (section 9.5). apt refuses SHA-1 too."""
_OVER_TEXT = 0x01
_OVER_USER_ID = 0x13
_REVOCATION = 0x20
_LIFETIME = 3
_ISSUER_ID = 16
_ISSUER_FINGERPRINT = 33
_UNDERSTOOD = {openpgp.CREATED, _LIFETIME, _ISSUER_ID, _ISSUER_FINGERPRINT}
"""The types of subpackets that may be critical (section 5.2.3.7)."""
_MAY_CERTIFY_AND_SIGN = b"\x02\x1b\x03"
"""The subpacket with the flags of a key (section 5.2.3.29)."""
_USER_ID = b"mlops-infra local index <root@localhost>"
_CLEARSIGNED = re.compile(
    rb"-----BEGIN PGP SIGNED MESSAGE-----\n(?:Hash: [^\n]*\n)*\n(.*?)\n(-----BEGIN PGP SIGNATURE-----\n.*)", re.DOTALL
)


@dataclass(frozen=True, slots=True)
class _Signature:
    """What a verified signature states. `unknown`: the types of its critical subpackets that are not understood."""

    made_at: datetime
    expires: datetime | None
    unknown: set[int]


def verify_clearsigned(document: bytes, key: bytes, fingerprint: str, repository: str) -> tuple[str, datetime]:
    """Returns the signed text of an InRelease, and the time of its signature.

    Raises InfraError unless the pinned key has signed it before its expiry and is not revoked, and the signature
    itself is still valid.
    """
    key = openpgp.check_key(key, fingerprint, repository)
    packets = list(openpgp.packets_of(key, "PUBLIC KEY BLOCK"))
    # A revocation counts without being verified: whoever could forge one could also block the download.
    if any(_type_of(packet.body) == _REVOCATION for packet in packets if packet.tag == openpgp.SIGNATURE):
        raise InfraError(
            f"the signing key of {repository} is revoked",
            remedy="do not install from this repository; look for the project's announcement of a new key",
        )
    primary = next(packet.body for packet in packets if packet.tag == openpgp.PUBLIC_KEY)
    try:
        text, signature = _signed_text(document, _rsa_key(primary))
    except (ValueError, IndexError) as error:
        raise InfraError(
            f"{repository} is not signed by the pinned key",
            details=f"pinned {fingerprint}\nfound  {error}",
            cause="the project has a new key, or a proxy has changed its InRelease",
            remedy="compare the fingerprint with the documentation of the project before you continue",
        ) from error
    _check_conditions(signature, repository)
    signed_at = signature.made_at
    for described in openpgp.public_keys(key):
        if described.is_expired(signed_at):
            raise InfraError(
                f"{repository} was signed after its key had expired",
                details=f"expired {described.expires:%Y-%m-%d %H:%M} UTC\nsigned  {signed_at:%Y-%m-%d %H:%M} UTC",
                remedy="run the command again when the project has published its renewed key",
            )
    return text, signed_at


def sign_with_new_key(text: str, at: datetime) -> tuple[bytes, bytes]:
    """Returns the clear-signed text and the armoured public key. The private key is not kept.

    `at` is the date of both. No line of `text` may start with a dash.
    """
    private = rsa.generate_private_key(65537, 3072)
    numbers = private.public_key().public_numbers()
    seconds = int(at.timestamp()).to_bytes(4)
    key = b"\x04" + seconds + bytes([_RSA]) + _number(numbers.n) + _number(numbers.e)
    # The subpackets with the time and with the issuer's ID (sections 5.2.3.11 and 5.2.3.12).
    origin = b"\x05\x02" + seconds + b"\x09\x10" + openpgp.fingerprint_of(key)[-8:]
    identity = b"\x99" + len(key).to_bytes(2) + key + b"\xb4" + len(_USER_ID).to_bytes(4) + _USER_ID
    certificate = _packet(openpgp.PUBLIC_KEY, key) + _packet(openpgp.USER_ID, _USER_ID)
    certificate += _signature(private, _OVER_USER_ID, identity, origin + _MAY_CERTIFY_AND_SIGN)
    lines = _lines(text.encode().removesuffix(b"\n"))
    signature = _signature(private, _OVER_TEXT, b"\r\n".join(lines), origin)
    head = [b"-----BEGIN PGP SIGNED MESSAGE-----", b"Hash: SHA256", b""]
    document = b"\n".join([*head, *lines, openpgp.armour(signature, "SIGNATURE")])
    return document, openpgp.armour(certificate, "PUBLIC KEY BLOCK")


def _check_conditions(signature: _Signature, repository: str) -> None:
    """Raises InfraError if the signer has limited the signature. apt cannot: it gets the index with a new one."""
    if signature.expires is not None and signature.expires <= datetime.now(UTC):
        raise InfraError(
            f"the signature of {repository} has expired",
            details=f"expired {signature.expires:%Y-%m-%d %H:%M} UTC",
            remedy="run the command again when the project has published its renewed key",
        )
    if signature.unknown:
        raise InfraError(
            f"the signature of {repository} has a condition that mlops-infra cannot check",
            details=f"critical subpacket of type {min(signature.unknown)}",
            remedy="run the command again when the project has published its renewed key",
        )


def _signed_text(document: bytes, key: rsa.RSAPublicKey) -> tuple[str, _Signature]:
    """Returns only the lines that the signature covers, and the signature. Raises ValueError or IndexError."""
    parts = _CLEARSIGNED.match(document.replace(b"\r\n", b"\n"))
    if parts is None:
        raise ValueError("no signed message")
    lines = _lines(parts[1])
    for packet in openpgp.packets_of(parts[2], "SIGNATURE"):
        if packet.tag == openpgp.SIGNATURE and _type_of(packet.body) == _OVER_TEXT:
            with suppress(InvalidSignature):
                signature = _verify(packet.body, b"\r\n".join(lines), key)
                return b"\n".join(lines).decode() + "\n", signature
    raise ValueError("no valid signature with RSA and SHA-256 or better")


def _verify(signature: bytes, text: bytes, key: rsa.RSAPublicKey) -> _Signature:
    """Verifies a signature of version 3 or 4 (sections 5.2.2 and 5.2.3). Raises InvalidSignature."""
    if signature[0] == 3:
        signed_subpackets = b""
        created = signature[3:7]
        algorithm, digest = signature[15:17]
        trailer = signature[2:7]
        value_at = 19
    elif signature[0] == 4:
        end = 6 + int.from_bytes(signature[4:6])
        signed_subpackets = signature[6:end]
        created = dict(openpgp.subpackets(signed_subpackets)).get(openpgp.CREATED, b"")
        algorithm, digest = signature[2:4]
        trailer = _trailer(signature[:end])
        value_at = end + 2 + int.from_bytes(signature[end : end + 2]) + 2
    else:
        raise InvalidSignature
    value, _ = _read_number(signature, value_at)
    if algorithm != _RSA or digest not in _DIGESTS or len(created) != 4 or value.bit_length() > key.key_size:
        raise InvalidSignature
    key.verify(value.to_bytes((key.key_size + 7) // 8), text + trailer, padding.PKCS1v15(), _DIGESTS[digest])
    made_at = datetime.fromtimestamp(int.from_bytes(created), UTC)
    # Without this subpacket, or with 0, the signature never expires (section 5.2.3.18).
    lifetime = int.from_bytes(dict(openpgp.subpackets(signed_subpackets)).get(_LIFETIME, b""))
    expires = made_at + timedelta(seconds=lifetime) if lifetime else None
    return _Signature(made_at, expires, openpgp.critical_types(signed_subpackets) - _UNDERSTOOD)


def _signature(private: rsa.RSAPrivateKey, kind: int, data: bytes, subpackets: bytes) -> bytes:
    """Returns the packet of a signature of version 4."""
    head = bytes([4, kind, _RSA, _SHA256]) + len(subpackets).to_bytes(2) + subpackets
    signed = data + _trailer(head)
    digest = hashes.Hash(hashes.SHA256())
    digest.update(signed)
    value = int.from_bytes(private.sign(signed, padding.PKCS1v15(), hashes.SHA256()))
    no_unsigned_subpackets = bytes(2)
    return _packet(openpgp.SIGNATURE, head + no_unsigned_subpackets + digest.finalize()[:2] + _number(value))


def _type_of(signature: bytes) -> int:
    if signature.startswith(b"\x03"):
        return int.from_bytes(signature[2:3])
    return int.from_bytes(signature[1:2])


def _trailer(head: bytes) -> bytes:
    """What a signature of version 4 covers after its data (section 5.2.4)."""
    return head + b"\x04\xff" + len(head).to_bytes(4)


def _lines(text: bytes) -> list[bytes]:
    """The lines as they are signed: without the escape of dashes, and without white space at their ends (section 7)."""
    return [line.removeprefix(b"- ").rstrip(b" \t") for line in text.split(b"\n")]


def _rsa_key(body: bytes) -> rsa.RSAPublicKey:
    if body[5] != _RSA:
        raise ValueError("a key of another kind than RSA")
    modulus, end = _read_number(body, 6)
    exponent, _ = _read_number(body, end)
    return rsa.RSAPublicNumbers(exponent, modulus).public_key()


def _read_number(data: bytes, at: int) -> tuple[int, int]:
    """Returns an integer that follows its length in bits, and where it ends (section 3.2)."""
    end = at + 2 + (int.from_bytes(data[at : at + 2]) + 7) // 8
    return int.from_bytes(data[at + 2 : end]), end


def _number(value: int) -> bytes:
    return value.bit_length().to_bytes(2) + value.to_bytes((value.bit_length() + 7) // 8)


def _packet(tag: int, body: bytes) -> bytes:
    """With a header in the legacy format, and a length of two octets (section 4.2.2)."""
    return bytes([0x80 | tag << 2 | 1]) + len(body).to_bytes(2) + body
