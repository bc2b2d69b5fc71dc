"""Reads certificates and keys as people receive them: PEM in any layout, DER, or PKCS#7."""

from __future__ import annotations

import json
import re
import warnings
from base64 import b64decode
from contextlib import suppress

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import load_der_private_key, pkcs7

from mlops_infra.model.loading.files import Unreadable

__all__ = ["certificates_in", "key_in", "regular_text"]

_BLOCK = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----(.*?)(-----END \1-----|(?=-----BEGIN )|\Z)", re.DOTALL)
_REGULAR = re.compile(r"^-----BEGIN ([A-Z0-9 ]+)-----\n(?:[A-Za-z0-9+/=]{1,76}\n)+-----END \1-----$", re.MULTILINE)
_PKCS12 = re.compile(rb"\x30(\x80|\x81.|\x82..|\x83...)\x02\x01\x03", re.DOTALL)
"""A sequence that begins with the version 3 (RFC 7292, section 4)."""
_LOCKED = "has a passphrase; remove it: openssl pkey -in FILE -out NEW"


def regular_text(content: bytes) -> str:
    """The text if it is PEM in the layout that Go and OpenSSL both read, or else nothing. Go skips other blocks
    without an error."""
    text = re.sub("\r\n?", "\n", content.decode("utf-8-sig", "replace"))
    is_regular = "\ufffd" not in text and 0 < len(_REGULAR.findall(text)) == text.count("-----BEGIN ")
    return text if is_regular else ""


def certificates_in(content: bytes) -> list[x509.Certificate]:
    """In the order of the file. Raises Unreadable."""
    found: list[x509.Certificate] = []
    for line, der in _blocks(content, ("CERTIFICATE", "PKCS7"), "-nokeys"):
        # The library warns of the serial number 0, which some public CAs have.
        with suppress(ValueError, x509.InvalidVersion), warnings.catch_warnings(action="ignore"):
            found.append(x509.load_der_x509_certificate(der))
            continue
        try:
            # OpenSSL does not sort the certificates as DER demands, and the library warns of that.
            with warnings.catch_warnings(action="ignore"):
                found += pkcs7.load_der_pkcs7_certificates(der)
        except ValueError, UnsupportedAlgorithm:
            raise Unreadable(f"has a damaged certificate in line {line}" if line else "is not a certificate") from None
    if not found:
        raise Unreadable("is not a certificate")
    return found


def key_in(content: bytes) -> PrivateKeyTypes:
    """Raises Unreadable."""
    if b"Proc-Type: 4,ENCRYPTED" in content:
        raise Unreadable(_LOCKED)
    for _, der in _blocks(content, ("PRIVATE KEY",), "-nocerts -noenc"):
        try:
            return load_der_private_key(der, None)
        except TypeError:
            raise Unreadable(_LOCKED) from None
        except ValueError, UnsupportedAlgorithm:
            continue
    raise Unreadable("is not a private key")


def _blocks(content: bytes, labels: tuple[str, ...], options: str) -> list[tuple[int, bytes]]:
    """Line and content of the blocks whose label has one of these endings; the whole file if it has no blocks.

    `options`: with which `openssl pkcs12` extracts such blocks.
    """
    if _PKCS12.match(content):
        raise Unreadable(f"is PKCS#12; convert it: openssl pkcs12 -in FILE {options} -out NEW")
    text = content.decode(json.detect_encoding(content), "replace")
    if "-----BEGIN " not in text:
        return [(0, content)]
    found = []
    for block in (one for one in _BLOCK.finditer(text) if one[1].endswith(labels)):
        line = text.count("\n", 0, block.start()) + 1
        try:
            # JSON and variables spell a line break with two characters.
            der = b64decode(re.sub(r"\\[rn]|[^A-Za-z0-9+/=]", "", block[2]))
        except ValueError:
            der = b""
        if block[1] == "TRUSTED CERTIFICATE" and der.startswith(b"\x30\x82"):
            # OpenSSL's trust settings follow the certificate, whose header has its length.
            der = der[: 4 + int.from_bytes(der[2:4])]
        found.append((line, der))
    return found
