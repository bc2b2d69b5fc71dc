"""Signing keys and signatures of apt repositories, written with any version and expiry date."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from mlops_infra.errors import InfraError
from mlops_infra.mirror.signatures import verify
from mlops_infra.phases.host.openpgp import check_key, public_keys, signature_versions
from openpgp_writer import CREATED, Signer, armour, packet

SIGNER, OTHER = Signer(), Signer(b"somebody else")
PAST, FUTURE = datetime(2024, 11, 2, tzinfo=UTC), datetime(2035, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize("expires", [PAST, FUTURE, None])
def test_a_key_names_its_fingerprint_and_expiry(expires: datetime | None) -> None:
    (key,) = public_keys(SIGNER.public_key(expires))
    assert (key.fingerprint, key.expires) == (SIGNER.fingerprint, expires)
    assert key.is_expired(datetime(2026, 1, 1, tzinfo=UTC)) == (expires is PAST)


def test_the_newest_self_signature_states_the_expiry() -> None:
    renewed = SIGNER.public_packets(FUTURE, signed_at=datetime(2024, 10, 1, tzinfo=UTC))
    for packets in (SIGNER.public_packets(PAST) + renewed, renewed + SIGNER.public_packets(PAST)):
        first_key, _, rest = packets.partition(packet(13, SIGNER.user_id))
        # One key with both self-signatures, in either order.
        merged = first_key + packet(13, SIGNER.user_id) + rest.replace(first_key, b"")
        (key,) = public_keys(armour("PUBLIC KEY BLOCK", merged).encode())
        assert key.expires == FUTURE


@pytest.mark.parametrize("version", [3, 4])
def test_a_clear_signed_document_names_the_version_of_its_signature(version: int) -> None:
    assert signature_versions(SIGNER.clearsign("Suite: stable\n", version)) == {version}


@pytest.mark.parametrize("document", [b"", b"<html>502</html>", b"Suite: stable\n"])
def test_a_document_without_signature_is_no_index(document: bytes) -> None:
    with pytest.raises(ValueError, match="no OpenPGP signature"):
        signature_versions(document)


def test_a_new_file_of_exactly_the_checked_packets_is_written() -> None:
    """apt of Debian 12 reads the first armoured block only, gpg reads all, sqv ignores what it does not know."""
    secret = packet(5, b"\x04not for others")
    crafted = b"-----BEGIN PGP PUBLIC KEY BLOCK----- \n\n" + OTHER.public_key().split(b"\n", 2)[2]
    text = crafted + armour("PUBLIC KEY BLOCK", SIGNER.public_packets() + secret).encode() + b"trailing text\n"
    written = check_key(text, SIGNER.fingerprint, "here")
    assert written.count(b"-----BEGIN") == 1
    assert written.startswith(b"-----BEGIN PGP PUBLIC KEY BLOCK-----\n\n")
    assert b"trailing" not in written
    assert written == check_key(SIGNER.public_key(), SIGNER.fingerprint, "here") == check_key(written, None, "here")


def test_a_key_of_another_version_is_refused_also_beside_the_pinned_one() -> None:
    text = armour("PUBLIC KEY BLOCK", SIGNER.public_packets() + packet(6, b"\x06key")).encode()
    with pytest.raises(InfraError, match="is not an apt signing key") as refused:
        check_key(text, SIGNER.fingerprint, "here")
    assert "version 06" in str(refused.value.details)


def test_a_pin_may_have_spaces_and_lower_case() -> None:
    pinned = f"{SIGNER.fingerprint[:20]} {SIGNER.fingerprint[20:].lower()}"
    assert public_keys(check_key(SIGNER.public_key(), pinned, "here"))[0].fingerprint == SIGNER.fingerprint


def test_another_key_than_the_pinned_one_is_refused_also_beside_it() -> None:
    both = armour("PUBLIC KEY BLOCK", SIGNER.public_packets() + OTHER.public_packets()).encode()
    for text in (OTHER.public_key(), both, SIGNER.public_key() + OTHER.public_key()):
        with pytest.raises(InfraError, match="not the pinned one"):
            check_key(text, SIGNER.fingerprint, "there")


DAMAGED = SIGNER.public_key().replace(b"\n\n", b"\n\n!!!", 1)
CUT = armour("PUBLIC KEY BLOCK", SIGNER.public_packets()[:-300]).encode()


@pytest.mark.parametrize("text", [b"<html>404</html>", b"", DAMAGED, CUT], ids=["html", "empty", "damaged", "cut"])
def test_a_file_without_a_readable_key_is_refused(text: bytes) -> None:
    with pytest.raises(InfraError, match="is not an apt signing key"):
        check_key(text, None, "there")


@pytest.mark.tools
@pytest.mark.parametrize("version", [3, 4])
@pytest.mark.parametrize("expires", [PAST, FUTURE])
def test_a_mirror_can_be_built_from_what_apt_refuses(version: int, expires: datetime) -> None:
    """The solution that errors recommend. gpg also proves that these tests write real keys and signatures."""
    key = check_key(SIGNER.public_key(expires), SIGNER.fingerprint, "here")
    signed = SIGNER.clearsign("Suite: stable\n", version, CREATED)
    assert verify(signed, key, SIGNER.fingerprint, "here").text.strip() == "Suite: stable"


def test_a_signature_over_the_key_that_names_no_expiry_does_not_change_it() -> None:
    """Keys of Debian have a newer one that names who may revoke them."""
    packets = SIGNER.public_packets(PAST) + SIGNER.signature_over_key(FUTURE)
    (key,) = public_keys(armour("PUBLIC KEY BLOCK", packets).encode())
    assert key.expires == PAST
