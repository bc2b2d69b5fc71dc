"""Warns of CAs in `workbench.ca_file` that our clients accept, but that the Python of a user's program refuses."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cryptography import x509

from mlops_infra.common.text import some_of
from mlops_infra.model.checks.finding import ConfigFinding

__all__ = ["KEYS", "check_ca_of_runs"]

KEYS = ("workbench", "ca_file")
_MOST_NAMED = 3
_PUBLIC_BUNDLE = 50
"""A file with so many certificates includes the public CAs."""
_STRICT_PUBLIC_CAS_SINCE = 2013
"""A few older public CAs have such faults too. They are in every bundle, and no site can have them reissued."""


def check_ca_of_runs(name: str, certificates: Sequence[x509.Certificate]) -> Iterator[ConfigFinding]:
    """Raises ValueError, or another error of cryptography, for extensions that cannot be read."""
    faulty = []
    rootless = []
    subjects = {certificate.subject for certificate in certificates}
    for certificate in certificates:
        subject = certificate.subject.rfc4514_string()
        if certificate.issuer not in subjects:
            rootless.append(subject)
        is_old = certificate.not_valid_before_utc.year < _STRICT_PUBLIC_CAS_SINCE
        if (is_old and len(certificates) >= _PUBLIC_BUNDLE) or _is_of_a_server(certificate):
            continue
        if faults := list(_strict_faults(certificate)):
            faulty.append(f"{subject} ({', '.join(faults)})")
    if faulty:
        named = some_of(faulty, _MOST_NAMED, "; ")
        message = f"downloads in runs fail with Python 3.13 or later, which refuses a CA of {name}: {named}"
        hint = "have the CA's certificate reissued without these faults; until then use `mlops run --python 3.12`"
        yield ConfigFinding(KEYS, message, hint, warning=True)
    if rootless:
        named = some_of(rootless, _MOST_NAMED, "; ")
        message = f"downloads in runs fail with Python 3.12 or earlier: {name} lacks the issuer of {named}"
        yield ConfigFinding(KEYS, message, "append the certificate of the root CA", warning=True)


def _is_of_a_server(certificate: x509.Certificate) -> bool:
    """A server's own certificate can be trusted directly, and the rules for CAs do not apply to it then."""
    for extension in certificate.extensions:
        if isinstance(extension.value, x509.SubjectAlternativeName):
            return any(isinstance(name, x509.DNSName | x509.IPAddress) for name in extension.value)
    return False


def _strict_faults(ca: x509.Certificate) -> Iterator[str]:
    """Yields what OpenSSL refuses in a CA with X509_V_FLAG_X509_STRICT, which Python 3.13 sets."""
    extensions = {type(extension.value): extension for extension in ca.extensions}
    if x509.BasicConstraints not in extensions:
        yield "no basic constraints"
    elif not extensions[x509.BasicConstraints].critical:
        yield "basic constraints not marked critical"
    if x509.KeyUsage not in extensions:
        yield "no key usage"
    if x509.SubjectKeyIdentifier not in extensions:
        yield "no subject key identifier"
    if ca.issuer != ca.subject and x509.AuthorityKeyIdentifier not in extensions:
        yield "no authority key identifier"
