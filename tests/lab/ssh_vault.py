"""A copy destination that outlives the lab's hosts: the sshd of their root file system, in a chroot at the bridge."""

import subprocess
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from ml_site import BRIDGE

from mlops_infra.lab.rootfs import ensure_rootfs, rootfs_path

PORT = 2222
DIRECTORY = "/home/keeper/backups"
IDENTITY = ".mlops-infra/backup-ssh-key"
"""Where `init` puts the key for a destination. It is lost with the workstation."""
SSHD_CONFIG = f"""\
ListenAddress {BRIDGE}:{PORT}
HostKey /etc/ssh/vault_key
AuthorizedKeysFile /etc/ssh/keeper_keys
AllowUsers keeper
PasswordAuthentication no
KbdInteractiveAuthentication no
PidFile none
Subsystem sftp internal-sftp
"""


def new_key(path):
    """Writes a private key, and returns the public one."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    public = Path(f"{path}.pub")
    for old in (path, public):
        old.unlink(missing_ok=True)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", path], check=True)
    return " ".join(public.read_text().split()[:2])


@dataclass(frozen=True)
class Vault:
    root: Path
    host_key: str

    @classmethod
    def created(cls, root, config):
        """Also gives the workstation of this cluster.yaml its login."""
        ensure_rootfs("trixie", print)
        subprocess.run(["cp", "-a", rootfs_path("trixie"), root], check=True)
        subprocess.run(["chroot", root, "useradd", "-m", "-p", "*", "keeper"], check=True)
        (root / "run/sshd").mkdir(parents=True, exist_ok=True)
        (root / "etc/ssh/vault_config").write_text(SSHD_CONFIG)
        (root / "etc/ssh/keeper_keys").write_text(f"restrict {new_key(config.parent / IDENTITY)}\n")
        return cls(root, new_key(root / "etc/ssh/vault_key"))

    @property
    def destination(self):
        """The entry for `backup.copies`."""
        login = {"user": "keeper", "identity": IDENTITY, "host_key": self.host_key}
        return {"name": "vault", "ssh": {"address": BRIDGE, "port": PORT, "directory": DIRECTORY, **login}}

    def files(self, pattern):
        return sorted((self.root / DIRECTORY.removeprefix("/")).glob(pattern))

    @contextmanager
    def serving(self, lab):
        inside = ["ip", "netns", "exec", f"lab{lab.instance}-net", "chroot", self.root]
        with subprocess.Popen([*inside, "/usr/sbin/sshd", "-D", "-f", "/etc/ssh/vault_config"]) as server:
            try:
                yield
            finally:
                server.terminate()
