"""The verification without GnuPG, on what the real gpg has signed with a key that has expired since."""

import subprocess
import tempfile
from datetime import UTC, datetime

import pytest

from mlops_infra.errors import InfraError
from mlops_infra.phases.host.openpgp import public_keys
from mlops_infra.phases.host.rsa_signatures import verify_clearsigned

pytestmark = pytest.mark.tools

TEXT = "Origin: example\n- a line with a dash\n"
CREATED = datetime(2024, 1, 1, tzinfo=UTC)
SIGNED = datetime(2024, 2, 1, tzinfo=UTC)


@pytest.fixture(scope="module")
def gpg():
    # Not pytest's folder: the agent's socket is in the home, and the path of a socket has at most 107 characters.
    with tempfile.TemporaryDirectory(prefix="gpg-") as home:

        def run(*words, at=SIGNED):
            options = ["--batch", "--quiet", "--pinentry-mode=loopback", "--passphrase=", "--digest-algo=SHA256"]
            command = ["gpg", "--homedir", home, f"--faked-system-time={at.timestamp():.0f}!", *options, *words]
            return subprocess.check_output(command, input=TEXT.encode())

        run("--quick-generate-key", "packages", "rsa2048", "sign", "1y", at=CREATED)
        yield run
        subprocess.run(["gpgconf", "--homedir", home, "--kill", "gpg-agent"], check=True)


def verify(gpg, document):
    key = gpg("--armor", "--export")
    return verify_clearsigned(document, key, public_keys(key)[0].fingerprint, "the repository")


@pytest.mark.parametrize("options", [[], ["--default-sig-expire=50y"], ["--sig-notation=note@example.org=1"]])
def test_a_valid_signature_is_accepted(gpg, options):
    assert verify(gpg, gpg(*options, "--clearsign")) == (TEXT, SIGNED)


@pytest.mark.parametrize(
    ("option", "refusal"),
    [
        ("--default-sig-expire=7d", "the signature of the repository has expired"),
        ("--sig-notation=!only-for@example.org=tests", "has a condition that mlops-infra cannot check"),
        ("--digest-algo=SHA1", "is not signed by the pinned key"),
    ],
)
def test_a_limited_or_weak_signature_is_refused(gpg, option, refusal):
    with pytest.raises(InfraError, match=refusal):
        verify(gpg, gpg(option, "--clearsign"))


def test_a_changed_text_is_refused(gpg):
    with pytest.raises(InfraError, match="is not signed by the pinned key"):
        verify(gpg, gpg("--clearsign").replace(b"example", b"another"))
