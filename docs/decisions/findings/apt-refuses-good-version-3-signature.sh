#!/usr/bin/env bash
# The guess: a signature that gpg verifies with the trusted key is good for apt too. The version of the OpenPGP packet
# that holds it is a detail of the format.
#
# Seen with apt 3.0.4 and sqv 1.3.0-3+b2 of Debian 13, and gpgv 2.2.40: the packet's version decides. Both programs
# verify the signature in a packet of version 4. In one of version 3, by the same key over the same text, gpgv reports a
# "Good signature" and exits with 0, and the program that apt calls exits with 1:
#     Error: Policy rejected packet type
#     Signature Packet v3 is not considered secure since 2026-02-01T00:00:00Z
# So a repository that was installed from in January is refused in February, although nothing in it has changed.
#
# Needs apt-get, dpkg-deb, gpgv, openssl, python3 and Debian's archive keyring; no root.
set -euo pipefail
APT=3.0.4 SQV=1.3.0-3+b2

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial cache/archives/partial root gnupg
chmod 700 gnupg
touch status

# Debian 13's programs, unpacked beside those of this system.
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
echo "deb [signed-by=$keyring] http://deb.debian.org/debian trixie main" >sources.list
cat >apt.conf <<END
Dir::Etc::sourcelist "$work/sources.list";
Dir::Etc::sourceparts "/dev/null";
Dir::State::lists "$work/lists";
Dir::State::status "$work/status";
Dir::Cache "$work/cache";
APT::Sandbox::User "";
Acquire::Languages "none";
END
export APT_CONFIG=$work/apt.conf
apt-get -qq update
apt-get -qq download "apt=$APT" "sqv=$SQV" libc6 libgcc-s1 libgmp10 libhogweed6t64 libnettle8t64
for package in *.deb; do dpkg-deb -x "$package" root; done

# One RSA key, one text, two signatures: they differ in the version of their packet (RFC 4880, 5.2.2 and 5.2.3).
openssl genrsa -out key.pem 2048 2>/dev/null
echo "Suite: example" >Release
python3 - <<'END'
import hashlib, subprocess, time
from pathlib import Path

now = int(time.time()).to_bytes(4, "big")
openssl = lambda *command, data=b"": subprocess.run(["openssl", *command], input=data, stdout=-1, check=True).stdout
number = lambda value: value.bit_length().to_bytes(2, "big") + value.to_bytes((value.bit_length() + 7) // 8, "big")
packet = lambda tag, body: bytes([0x81 | tag << 2]) + len(body).to_bytes(2, "big") + body
modulus = int(openssl("rsa", "-in", "key.pem", "-noout", "-modulus").split(b"=")[1], 16)
key = b"\x04" + now + b"\x01" + number(modulus) + number(65537)
framed = b"\x99" + len(key).to_bytes(2, "big") + key
issuer = hashlib.sha1(framed).digest()[-8:]


def ending(signed):
    """The first octets of the digest, and the signature itself."""
    made = int.from_bytes(openssl("dgst", "-sha256", "-sign", "key.pem", data=signed), "big")
    return hashlib.sha256(signed).digest()[:2] + number(made)


def version_4(kind, content, more=b""):
    hashed = b"\x05\x02" + now + more
    head = bytes([4, kind, 1, 8]) + len(hashed).to_bytes(2, "big") + hashed
    return head + b"\x00\x0a\x09\x10" + issuer + ending(content + head + b"\x04\xff" + len(head).to_bytes(4, "big"))


def version_3(content):
    return b"\x03\x05\x00" + now + issuer + b"\x01\x08" + ending(content + b"\x00" + now)


name, text = b"packages <packages@example.org>", Path("Release").read_bytes()
bound = version_4(0x13, framed + b"\xb4" + len(name).to_bytes(4, "big") + name, more=b"\x02\x1b\x03")
Path("keyring.pgp").write_bytes(packet(6, key) + packet(13, name) + packet(2, bound))
Path("v3.sig").write_bytes(packet(2, version_3(text)))
Path("v4.sig").write_bytes(packet(2, version_4(0, text)))
END

by_gpg() { gpgv --homedir gnupg --keyring "$work/keyring.pgp" "$1" Release; }
by_apt() { # with the policy that apt gives it
  local libraries loader
  libraries=$(dirname "$(find "$work/root" -name libc.so.6)")
  loader=$(find "$libraries" -name 'ld-linux*')
  SEQUOIA_CRYPTO_POLICY="$work/root/usr/share/apt/default-sequoia.config" "$loader" --library-path "$libraries" \
    root/usr/bin/sqv --keyring keyring.pgp --signature-file "$1" Release
}
for version in v4 v3; do
  for program in by_gpg by_apt; do
    code=0
    "$program" "$version.sig" >"$program.$version" 2>&1 || code=$?
    echo "$version $program: exit code $code"
    grep -E 'Good signature|not considered secure' "$program.$version" || :
  done
done | tee seen
diff - <(sed 's/"packages.*//' seen) <<'END' && echo "as described"
v4 by_gpg: exit code 0
gpgv: Good signature from 
v4 by_apt: exit code 0
v3 by_gpg: exit code 0
gpgv: Good signature from 
v3 by_apt: exit code 1
    Signature Packet v3 is not considered secure since 2026-02-01T00:00:00Z
END
