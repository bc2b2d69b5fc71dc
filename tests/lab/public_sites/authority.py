"""The certificate authorities of the stand-in."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

_SIGNS_CERTIFICATES = x509.KeyUsage(
    digital_signature=False,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    key_cert_sign=True,
    crl_sign=True,
    encipher_only=False,
    decipher_only=False,
)


@dataclass(frozen=True)
class Authority:
    """A CA in a folder. It is made once, so that hosts still trust it after a restart of the stand-in."""

    folder: Path

    @property
    def certificate(self):
        return self.folder / "ca.crt"

    def ensure(self, name, *, is_strict=True):
        """Without `is_strict` its basic constraints are not marked critical, as with Zscaler and easy-rsa.

        curl accepts such a CA, and Python refuses it from 3.13 on.
        """
        if self.certificate.exists():
            return
        self.folder.mkdir(parents=True, exist_ok=True)
        key = _new_key(self.folder / "ca.key")
        builder = _builder(name, key).issuer_name(_name(name))
        builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=is_strict)
        builder = builder.add_extension(_SIGNS_CERTIFICATES, critical=True)
        _write(builder, key, self.certificate)

    def issue(self, names):
        """Returns the files of a new certificate for these host names, and of its key."""
        own = x509.load_pem_x509_certificate(self.certificate.read_bytes())
        own_key = serialization.load_pem_private_key((self.folder / "ca.key").read_bytes(), None)
        certificate = self.folder / f"{names[0]}.crt"
        key = certificate.with_suffix(".key")
        builder = _builder(names[0], _new_key(key)).issuer_name(own.subject)
        for extension in (
            x509.SubjectAlternativeName(map(x509.DNSName, names)),
            x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(own_key.public_key()),
        ):
            builder = builder.add_extension(extension, critical=False)
        _write(builder, own_key, certificate)
        return certificate, key


def _name(text):
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _new_key(path):
    key = ec.generate_private_key(ec.SECP256R1())
    path.touch(0o600)
    plain = serialization.NoEncryption()
    path.write_bytes(key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, plain))
    return key


def _builder(name, key):
    now = datetime.now(UTC)
    builder = x509.CertificateBuilder().subject_name(_name(name)).public_key(key.public_key())
    builder = builder.serial_number(x509.random_serial_number())
    builder = builder.not_valid_before(now - timedelta(days=1)).not_valid_after(now + timedelta(days=90))
    return builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)


def _write(builder, key, path):
    path.write_bytes(builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))
