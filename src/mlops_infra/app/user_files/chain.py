"""A server's chain of certificates: its order, and what Go's or OpenSSL's clients would refuse in it."""

from __future__ import annotations

import ssl
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID

__all__ = ["chain_from", "objections"]

_CURVES = ("secp256r1", "secp384r1", "secp521r1")
_FOR_SERVERS = {ExtendedKeyUsageOID.SERVER_AUTH}
_RENEW = "ask the CA for another certificate"


def chain_from(leaf: x509.Certificate, others: Sequence[x509.Certificate]) -> list[x509.Certificate]:
    """The leaf, then each certificate's issuer, as far as `others` has them."""
    chain = [leaf]
    while issuer := next((one for one in others if one not in chain and _has_issued(one, chain[-1])), None):
        chain.append(issuer)
    return chain


def objections(certificates: Sequence[x509.Certificate]) -> Iterator[tuple[str, str]]:
    """Each fault with its remedy. The leaf comes first. Raises ValueError for extensions that cannot be read."""
    leaf = certificates[0]
    chain = chain_from(leaf, certificates)
    if len(chain) == 1 and leaf.issuer != leaf.subject and not _is_trusted_here(leaf.issuer):
        message = f"the file lacks the certificate of the issuer {leaf.issuer.rfc4514_string()}"
        yield f"{message}: Docker, pip and MLflow's client may refuse the server", "append that certificate"
    for one in (one for one in certificates if one not in chain):
        yield f"the certificate of {one.subject.rfc4514_string()} does not belong to the chain", "remove it"
    for one in chain:
        name = "the certificate" if one is leaf else f"the certificate of {one.subject.rfc4514_string()}"
        if not one.not_valid_before_utc <= datetime.now(UTC) <= one.not_valid_after_utc:
            span = f"from {one.not_valid_before_utc:%Y-%m-%d} to {one.not_valid_after_utc:%Y-%m-%d}"
            yield f"{name} is valid only {span}", "replace it"
        faults = (*_key_faults(one), *_extension_faults(one, is_leaf=one is leaf))
        yield from ((f"{name} {fault}, so clients refuse it", _RENEW) for fault in faults)


def _has_issued(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    if certificate.issuer != issuer.subject:
        return False
    try:
        # An algorithm that cannot be verified here, such as SHA-1, gets its own objection.
        with suppress(UnsupportedAlgorithm, TypeError, ValueError):
            certificate.verify_directly_issued_by(issuer)
    except InvalidSignature:
        return False
    return True


def _is_trusted_here(issuer: x509.Name) -> bool:
    wanted = issuer.public_bytes()
    return any(wanted in root for root in ssl.create_default_context().get_ca_certs(binary_form=True))


def _key_faults(one: x509.Certificate) -> Iterator[str]:
    key, digest = one.public_key(), one.signature_hash_algorithm
    if isinstance(key, rsa.RSAPublicKey) and key.key_size < 2048:
        yield f"has an RSA key of only {key.key_size} bits"
    if isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name not in _CURVES:
        yield f"has a key on the curve {key.curve.name}"
    if not isinstance(key, rsa.RSAPublicKey | ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey):
        yield "has a key that is neither RSA, ECDSA nor Ed25519"
    # Nobody checks the signature of a root.
    if digest and digest.name in ("md5", "sha1") and one.issuer != one.subject:
        yield f"is signed with {digest.name.upper()}"


def _extension_faults(one: x509.Certificate, *, is_leaf: bool) -> Iterator[str]:
    values = [extension.value for extension in one.extensions]
    is_ca = any(isinstance(value, x509.BasicConstraints) and value.ca for value in values)
    if not is_leaf and not is_ca and one.version is x509.Version.v3:
        yield "is not that of a CA"
    if any(isinstance(value, x509.ExtendedKeyUsage) and not _FOR_SERVERS & {*value} for value in values):
        yield "is not for servers (extendedKeyUsage)"
    for extension in one.extensions:
        if extension.critical and isinstance(extension.value, x509.UnrecognizedExtension):
            yield f"has the unknown critical extension {extension.oid.dotted_string}"
