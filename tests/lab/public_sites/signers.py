"""The OpenPGP keys that sign the stand-in's apt repositories."""

import re
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

DAY = 86400


@dataclass(frozen=True)
class Signer:
    """A key in a folder of its own. It is made once, because its fingerprint is pinned in an installed program.

    An expired key ended four days ago, and has signed everything ten days before that.
    """

    folder: Path
    is_expired: bool = False

    @property
    def armoured(self):
        return self.folder / "key.asc"

    @property
    def keyring(self):
        return self.folder / "key.gpg"

    @property
    def fingerprint(self):
        return (self.folder / "fingerprint").read_text()

    @property
    def signs_at(self):
        if self.is_expired:
            return int(self.armoured.stat().st_mtime) - 14 * DAY
        return int(time.time()) - 60

    def ensure(self, *, has_subkey=False):
        """With `has_subkey` a subkey signs, as in Docker's repository."""
        if self.armoured.exists():
            return
        (self.folder / "gnupg").mkdir(0o700, parents=True, exist_ok=True)
        created = int(time.time()) - 100 * DAY
        lifetime = "96d" if self.is_expired else "never"
        self._gpg(created, "--quick-generate-key", f"Stand-in for {self.folder.name}", "rsa2048", "sign", lifetime)
        fingerprint = re.search(rb"(?m)^fpr:+(\w{40}):", self._gpg(created, "--with-colons", "--list-keys"))[1].decode()
        if has_subkey:
            self._gpg(created + 1, "--quick-add-key", fingerprint, "rsa2048", "sign", lifetime)
        (self.folder / "fingerprint").write_text(fingerprint)
        self.keyring.write_bytes(self._gpg(created + 2, "--export"))
        self.armoured.write_bytes(self._gpg(created + 2, "--armor", "--export"))

    def sign(self, release):
        """Writes InRelease beside this Release file."""
        release.with_name("InRelease").write_bytes(self._gpg(self.signs_at, "-o-", "--clearsign", release))

    def _gpg(self, now, *words):
        # The agent's socket is in the home, and the path of a socket has at most 107 characters.
        with tempfile.TemporaryDirectory(prefix="gpg-") as short:
            home = Path(short, "home")
            home.symlink_to(self.folder.resolve() / "gnupg")
            options = ["--batch", "--quiet", "--pinentry-mode=loopback", "--passphrase=", "--digest-algo=SHA256"]
            try:
                return subprocess.check_output(
                    ["gpg", "--homedir", home, f"--faked-system-time={now}!", "--no-tty", *options, *words],
                    stdin=subprocess.DEVNULL,
                    stderr=subprocess.PIPE,
                )
            finally:
                subprocess.run(["gpgconf", "--homedir", home, "--kill", "gpg-agent"], check=True)
