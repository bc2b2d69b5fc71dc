"""The site's own certificate and key (`ingress.tls`), and files with certificates of CAs."""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterator
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from mlops_infra.app.user_files import ca_of_runs
from mlops_infra.app.user_files.chain import chain_from, objections
from mlops_infra.app.user_files.pem import certificates_in, key_in, regular_text
from mlops_infra.errors import ConfigError
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.limits import SECRET_BYTES
from mlops_infra.model.loading.files import Unreadable, read_bytes
from mlops_infra.model.loading.tree import Keys
from mlops_infra.model.references import referenced_path
from mlops_infra.model.sections.base import FileName

__all__ = ["check_ca_file", "check_tls", "site_certificate"]

_CERTIFICATE, _KEY = ("ingress", "tls", "certificate"), ("ingress", "tls", "key")
_BEGIN = "-----BEGIN CERTIFICATE-----"
"""Go skips certificates in blocks of any other type."""
_UNPARSED = (ValueError, UnsupportedAlgorithm, x509.DuplicateExtension, x509.UnsupportedGeneralNameType)


def _read[T](base: Path, name: FileName, parse: Callable[[bytes], T]) -> tuple[T, str]:
    """What `parse` finds in the file, and its `regular_text`. Raises ConfigError."""
    try:
        content = read_bytes(referenced_path(base, name), SECRET_BYTES)
        return parse(content), regular_text(content)
    except Unreadable as error:
        raise ConfigError(f"{name} {error}", remedy="Correct the file, or its name in cluster.yaml.") from error


def site_certificate(cluster: Cluster, base: Path) -> dict[str, str]:
    """The files as a Secret of the type TLS has them; none without `ingress.tls`. Raises ConfigError.

    A file is rewritten only where a controller could not read it, so a working Secret does not change.
    """
    if (tls := cluster.ingress.tls) is None:
        return {}
    certificates, chain_text = _read(base, tls.certificate, certificates_in)
    key, key_text = _read(base, tls.key, key_in)
    ordered = _leaf_first(certificates, key)
    is_kept = ordered == certificates and chain_text.count(_BEGIN) == len(certificates)
    rewritten = "".join(one.public_bytes(Encoding.PEM).decode() for one in dict.fromkeys(ordered))
    return {
        "tls.crt": chain_text if is_kept else rewritten,
        "tls.key": key_text or key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode(),
    }


def check_tls(cluster: Cluster, base: Path) -> Iterator[ConfigFinding]:
    """With a wrong pair a controller would serve its self-signed certificate. Missing files are reported elsewhere."""
    tls = cluster.ingress.tls
    if tls is None or not all(referenced_path(base, name).is_file() for name in (tls.certificate, tls.key)):
        return
    keys = _CERTIFICATE
    try:
        certificates, _ = _read(base, tls.certificate, certificates_in)
        keys = _KEY
        key, _ = _read(base, tls.key, key_in)
        certificates = _leaf_first(certificates, key)
        if certificates[0].public_key() != key.public_key():
            yield ConfigFinding(_KEY, "the key does not belong to the certificate")
        yield from _check_names(certificates[0], f"*.{cluster.ingress.domain}")
        # These may not stop a restore.
        yield from (ConfigFinding(_CERTIFICATE, *one, warning=True) for one in objections(certificates, key))
    except ConfigError as error:
        yield ConfigFinding(keys, error.brief)
    except _UNPARSED as error:
        yield ConfigFinding(_CERTIFICATE, f"{tls.certificate} has a certificate that cannot be read: {error}")


def check_ca_file(keys: Keys, name: str, content: bytes) -> Iterator[ConfigFinding]:
    """Other programs read such a file as it is."""
    has_pem = _BEGIN.encode() in content
    try:
        certificates = certificates_in(content)
    except Unreadable as error:
        yield ConfigFinding(keys, f"{name} {error}", warning=has_pem)
        return
    if not has_pem:
        hint = "convert it: openssl x509 -in FILE -out NEW; for PKCS#7: openssl pkcs7 -print_certs -in FILE -out NEW"
        yield ConfigFinding(keys, f"{name} is not a certificate in PEM format", hint)
    elif regular_text(content).count(_BEGIN) != len(certificates):
        hint = "use only blocks of the type CERTIFICATE, with BEGIN and END on lines of their own, not indented"
        yield ConfigFinding(keys, f"{name} has certificates that other programs skip", hint, warning=True)
    if keys == ca_of_runs.KEYS:
        yield from _check_ca_of_runs(name, certificates)


def _check_ca_of_runs(name: str, certificates: list[x509.Certificate]) -> list[ConfigFinding]:
    try:
        # The library warns of the serial number 0, which some public CAs have.
        with warnings.catch_warnings(action="ignore"):
            return list(ca_of_runs.check_ca_of_runs(name, certificates))
    except _UNPARSED as error:
        return [ConfigFinding(ca_of_runs.KEYS, f"{name} has a certificate that cannot be read: {error}", warning=True)]


def _leaf_first(certificates: list[x509.Certificate], key: PrivateKeyTypes) -> list[x509.Certificate]:
    """CAs deliver chains in either order."""
    leaf = next((one for one in certificates if one.public_key() == key.public_key()), certificates[0])
    if leaf is certificates[0]:
        return certificates
    return list(dict.fromkeys((*chain_from(leaf, certificates), *certificates)))


def _check_names(leaf: x509.Certificate, wildcard: str) -> Iterator[ConfigFinding]:
    named = [one.value for one in leaf.extensions if isinstance(one.value, x509.SubjectAlternativeName)]
    names = [name.lower() for one in named for name in one.get_values_for_type(x509.DNSName)]
    if wildcard not in names:
        # One that lists single names serves these.
        is_of_use = any(name.endswith(wildcard[1:]) for name in names)
        message = f"the certificate is not for `{wildcard}`, but for {', '.join(names[:5]) or 'no DNS name'}"
        yield ConfigFinding(_CERTIFICATE, message, warning=is_of_use)
