"""The TLS context of all our clients: on the workstation, in `mlops`, and in pods."""

from __future__ import annotations

import os
import ssl
import sys
from pathlib import Path

REFUSED = "CERTIFICATE_VERIFY_FAILED"
"""OpenSSL's word for a certificate that is not trusted. macOS and Windows have other texts."""
CA_REMEDY = "If your company has its own CA, install it on this machine, or set SSL_CERT_FILE to a bundle that has it."
_WITH_OWN_TRUST_STORE = ("darwin", "win32")
_SYSTEM_BUNDLES = (Path("/etc/ssl/certs/ca-certificates.crt"), Path("/etc/pki/tls/certs/ca-bundle.crt"))
"""Those of Debian and of Red Hat. A Python from conda or uv may look in neither."""


def client_context(ca_file: str | None = None, *, ca_text: str | None = None) -> ssl.SSLContext:
    """Returns a context that verifies the server's chain and name, and accepts the CAs that curl accepts.

    With `ca_file` or `ca_text` (PEM) it trusts only those CAs, and raises OSError if they cannot be read.
    Otherwise it trusts those of SSL_CERT_FILE and SSL_CERT_DIR, or those of the operating system.
    """
    are_cas_named = ca_file or ca_text or os.environ.get("SSL_CERT_FILE") or os.environ.get("SSL_CERT_DIR")
    if sys.platform in _WITH_OWN_TRUST_STORE and not are_cas_named:
        return _system_context()
    context = ssl.create_default_context(cafile=ca_file, cadata=ca_text)
    if not are_cas_named:
        add_system_cas(context)
    # Python 3.13 sets this flag, which refuses the CAs of Zscaler, easy-rsa and many companies.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    # An intermediate CA may be the anchor. Python allows that only from 3.13 on.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def add_system_cas(context: ssl.SSLContext) -> None:
    for bundle in filter(Path.is_file, _SYSTEM_BUNDLES):
        context.load_verify_locations(bundle)


def is_certificate_refused(error: BaseException | None) -> bool:
    """Whether this error, or one that has led to it, is the refusal of a server's certificate."""
    while error is not None:
        if isinstance(error, ssl.SSLCertVerificationError):
            return True
        error = error.__cause__ or error.__context__
    return False


def _system_context() -> ssl.SSLContext:
    """Returns a context that lets macOS or Windows verify, because a company installs its CA there."""
    import truststore  # pods lack it, but they run Linux

    context: ssl.SSLContext = truststore.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # Homebrew and conda have a file of CAs of their own, to which the user may have added one.
    context.set_default_verify_paths()
    return context
