"""The site's own certificate and key (`ingress.tls`)."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from mlops_infra.errors import ConfigError
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.limits import SECRET_BYTES
from mlops_infra.model.loading.files import Unreadable, read_text
from mlops_infra.model.references import referenced_path

__all__ = ["check_tls", "site_certificate"]


def site_certificate(cluster: Cluster, base: Path) -> dict[str, str]:
    """The files as a Secret of the type TLS has them; none without `ingress.tls`. Raises ConfigError."""
    tls, found = cluster.ingress.tls, {}
    for name, file in {"tls.crt": tls.certificate, "tls.key": tls.key}.items() if tls else ():
        try:
            found[name] = read_text(referenced_path(base, file), SECRET_BYTES).replace("\r\n", "\n")
        except Unreadable as error:
            raise ConfigError(f"{file} {error}", remedy="Correct `ingress.tls`, or create the file.") from error
    return found


def check_tls(cluster: Cluster, base: Path) -> Iterator[ConfigFinding]:
    """With a wrong pair a controller would serve its self-signed certificate. Missing files are reported elsewhere."""
    try:
        files = site_certificate(cluster, base)
    except ConfigError:
        return
    if not files:
        return
    from cryptography import x509
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    of_certificate, of_key = ("ingress", "tls", "certificate"), ("ingress", "tls", "key")
    try:
        first = x509.load_pem_x509_certificates(files["tls.crt"].encode())[0]
        named = [one.value for one in first.extensions if isinstance(one.value, x509.SubjectAlternativeName)]
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        yield ConfigFinding(of_certificate, "the file is not a certificate in PEM format")
        return
    try:
        if load_pem_private_key(files["tls.key"].encode(), None).public_key() != first.public_key():
            hint = "the server's certificate comes first in its file, before those of CAs"
            yield ConfigFinding(of_key, "the key does not belong to the certificate", hint)
    except TypeError:
        yield ConfigFinding(of_key, "the key has a passphrase", "remove it: openssl pkey -in FILE -out NEW")
    except (ValueError, UnsupportedAlgorithm):
        yield ConfigFinding(of_key, "the file is not a private key in PEM format")
    names = [name.lower() for one in named for name in one.get_values_for_type(x509.DNSName)]
    if (wildcard := f"*.{cluster.ingress.domain}") not in names:
        # One that lists single names serves these. Neither this nor its expiry may stop a restore.
        is_of_use = any(name.endswith(wildcard[1:]) for name in names)
        message = f"the certificate is not for `{wildcard}`, but for {', '.join(names[:5]) or 'no DNS name'}"
        yield ConfigFinding(of_certificate, message, warning=is_of_use)
    if not first.not_valid_before_utc <= datetime.now(UTC) <= first.not_valid_after_utc:
        span = f"from {first.not_valid_before_utc:%Y-%m-%d} to {first.not_valid_after_utc:%Y-%m-%d}"
        yield ConfigFinding(of_certificate, f"the certificate is valid only {span}", "replace it", warning=True)
