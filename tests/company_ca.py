"""CAs with the faults of companies' real ones, and a TLS server on loopback that has a certificate from one."""

import ipaddress
import secrets
import ssl
import threading
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

FAULTS = ("basic constraints not marked critical", "no key usage", "no subject key identifier")


@dataclass
class Signed:
    key: ec.EllipticCurvePrivateKey
    certificate: x509.Certificate

    @property
    def pem(self):
        return self.certificate.public_bytes(Encoding.PEM).decode()


def sign(issuer, extensions, key):
    """Without an issuer the certificate is self-signed. `extensions` says of each whether it is critical."""
    subject = x509.Name.from_rfc4514_string(f"CN={secrets.token_hex(4)}")
    now = datetime.now(UTC)
    builder = x509.CertificateBuilder(
        issuer_name=issuer.certificate.subject if issuer else subject,
        subject_name=subject,
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=now - timedelta(days=1),
        not_valid_after=now + timedelta(days=1),
    )
    if issuer:
        builder = builder.add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer.key.public_key()), critical=False
        )
    for extension, is_critical in extensions.items():
        builder = builder.add_extension(extension, is_critical)
    return Signed(key, builder.sign(issuer.key if issuer else key, hashes.SHA256()))


def make_ca(*faults, issuer=None):
    key = ec.generate_private_key(ec.SECP256R1())
    extensions = {x509.BasicConstraints(ca=True, path_length=None): FAULTS[0] not in faults}
    if FAULTS[1] not in faults:
        extensions[x509.KeyUsage(False, False, False, False, False, True, True, False, False)] = True
    if FAULTS[2] not in faults:
        extensions[x509.SubjectKeyIdentifier.from_public_key(key.public_key())] = False
    return sign(issuer, extensions, key)


def make_server_certificate(ca, address="127.0.0.1"):
    names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(address))])
    return sign(ca, {names: False}, ec.generate_private_key(ec.SECP256R1()))


@contextmanager
def serve_tls(ca, folder, body=b"hello", certified_address="127.0.0.1"):
    """Yields the URL of a server that answers each GET with `body`."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    leaf = make_server_certificate(ca, certified_address)
    key = leaf.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    (folder / "server.pem").write_text(leaf.pem + key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "server.pem")
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"https://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
