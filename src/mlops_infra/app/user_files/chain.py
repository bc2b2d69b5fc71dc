"""A server's chain of certificates: its order, and what Go's or OpenSSL's clients would refuse in it."""

from __future__ import annotations

import secrets
import ssl
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, PrivateFormat

from mlops_infra.common.tls import add_system_cas

__all__ = ["chain_from", "objections"]

_CURVES = ("secp256r1", "secp384r1", "secp521r1")
_NO_CHECK_TIME = 0x200000
"""X509_V_FLAG_NO_CHECK_TIME, for which Python has no name."""
_RENEW = "ask the CA for another certificate"


def chain_from(leaf: x509.Certificate, others: Sequence[x509.Certificate]) -> list[x509.Certificate]:
    """The leaf, then each certificate's issuer, as far as `others` has them."""
    chain = [leaf]
    while issuer := next((one for one in others if one not in chain and _has_issued(one, chain[-1])), None):
        chain.append(issuer)
    return chain


def objections(certificates: Sequence[x509.Certificate], key: PrivateKeyTypes) -> Iterator[tuple[str, str]]:
    """Each fault with its remedy. The leaf comes first. Raises ValueError for keys that cannot be read."""
    leaf = certificates[0]
    chain = chain_from(leaf, certificates)
    # Servers usually omit the root. Only its name tells a private one from a missing intermediate.
    omits_root = len(chain) > 1 and "root" in chain[-1].issuer.rfc4514_string().lower()
    if not omits_root and not any(one.issuer == one.subject or _is_trusted_here(one.issuer) for one in chain):
        message = f"the file lacks the certificate of the issuer {chain[-1].issuer.rfc4514_string()}"
        effect = "unless that is a root which they trust, Docker, pip and MLflow's client refuse the server"
        yield f"{message}: {effect}", "append that certificate; a root does no harm there"
    for one in (one for one in certificates if one not in chain):
        yield f"the certificate of {one.subject.rfc4514_string()} does not belong to the chain", "remove it"
    for one in chain:
        name = "the certificate" if one is leaf else f"the certificate of {one.subject.rfc4514_string()}"
        if not one.not_valid_before_utc <= datetime.now(UTC) <= one.not_valid_after_utc:
            span = f"from {one.not_valid_before_utc:%Y-%m-%d} to {one.not_valid_after_utc:%Y-%m-%d}"
            yield f"{name} is valid only {span}", "replace it"
        yield from ((f"{name} {fault}, so clients refuse it", _RENEW) for fault in _key_faults(one))
    if leaf.public_key() == key.public_key() and (refusal := _openssl_refusal(chain, key)):
        yield f"OpenSSL's clients refuse the chain: {refusal}", _RENEW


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
    context = ssl.create_default_context()
    add_system_cas(context)
    return any(wanted in root for root in context.get_ca_certs(binary_form=True))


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


def _openssl_refusal(chain: Sequence[x509.Certificate], key: PrivateKeyTypes) -> str:
    """Why a client that trusts the end of the chain refuses it. Python verifies only in a handshake, here in memory.

    OpenSSL names one fault and no certificate, so dates and weak keys are left to the checks that name them all.
    """
    client, server = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client.check_hostname = False
    client.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN | _NO_CHECK_TIME
    password, there, back = secrets.token_hex().encode(), ssl.MemoryBIO(), ssl.MemoryBIO()
    try:
        for context in (client, server):
            context.set_ciphers("DEFAULT:@SECLEVEL=0")
        client.load_verify_locations(cadata=chain[-1].public_bytes(Encoding.DER))
        with tempfile.NamedTemporaryFile(buffering=0) as file:
            file.writelines(one.public_bytes(Encoding.PEM) for one in chain)
            file.write(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(password)))
            server.load_cert_chain(file.name, password=password)
        for end in (client.wrap_bio(back, there), server.wrap_bio(there, back, server_side=True)) * 3:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLError as error:
        return str(getattr(error, "verify_message", error))
    return ""
