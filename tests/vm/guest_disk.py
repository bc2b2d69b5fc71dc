"""The files of a guest: a Debian 13 server with its own kernel, systemd, AppArmor, swap and a user with sudo."""

from __future__ import annotations

import fcntl
import hashlib
import shutil
import subprocess
import uuid
from pathlib import Path

from mlops_infra.cache import cache_directory
from mlops_infra.lab.requirements import PROGRAMS

CODENAME = "trixie"
USER = "admin"
ADDRESS, GATEWAY, PREFIX = "10.77.0.10", "10.77.0.1", 24

_SERVER = (
    "apparmor", "ca-certificates", "dbus", "initramfs-tools", "libpam-systemd", "linux-image-amd64",
    "linux-sysctl-defaults", "login", "openssh-server", "passwd", "procps", "python3", "sudo", "systemd-resolved",
    "systemd-sysv", "systemd-timesyncd", "udev", "nfs-kernel-server",
)  # fmt: skip
# An emulated processor takes long to unpack the usual initramfs with all drivers.
_SMALL_INITRAMFS = """\
mkdir -p "$1/etc/initramfs-tools/conf.d" "$1/usr/share/initramfs-tools/modules.d"
printf 'MODULES=list\\nRESUME=none\\n' >"$1/etc/initramfs-tools/conf.d/guest"
printf 'virtio_pci\\nvirtio_blk\\ncrc32c\\next4\\n' >"$1/usr/share/initramfs-tools/modules.d/guest"
"""
# The swap file is not filled with zeros: mkfs would store them as holes, which swapon refuses.
_SET_UP = f"""\
set -e
cd "$1"
echo guest >etc/hostname
printf '127.0.0.1 localhost\\n127.0.1.1 guest\\n' >etc/hosts
printf '/dev/vda / ext4 errors=remount-ro 0 1\\n/swapfile none swap sw 0 0\\n' >etc/fstab
yes | head -c 64M >swapfile
chmod 600 swapfile
chroot . mkswap --quiet /swapfile
printf '[Match]\\nName=en*\\n[Network]\\nAddress={ADDRESS}/{PREFIX}\\nGateway={GATEWAY}\\nDNS={GATEWAY}\\n' \\
  >etc/systemd/network/wired.network
chroot . systemctl --quiet enable systemd-networkd
chroot . systemctl --quiet disable docker-registry nfs-server nfs-blkmap
chroot . useradd --create-home --shell /bin/bash {USER}
echo '{USER} ALL=(ALL) NOPASSWD:ALL' >etc/sudoers.d/{USER}
install -D -m 644 /dev/null var/lib/systemd/linger/{USER}
"""
_RECIPE = (
    "mmdebstrap",
    "--quiet",
    "--mode=root",
    "--variant=minbase",
    # The guest reaches no archive, so it has the packages of the lab from the start.
    f"--include={','.join(sorted({*_SERVER, *PROGRAMS.values()}))}",
    "--dpkgopt=path-exclude=/usr/share/doc/*",
    "--dpkgopt=path-exclude=/usr/share/locale/*",
    f"--setup-hook={_SMALL_INITRAMFS}",
    f"--customize-hook={_SET_UP}",
    CODENAME,
)


def run(*words: str | Path) -> str:
    """The output of a program on this machine, which must succeed."""
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{words}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def cache() -> Path:
    path = cache_directory() / "vm"
    path.mkdir(parents=True, exist_ok=True)
    return path


def installation() -> Path:
    """The root directory from which guests are copied. It is built once for each recipe."""
    final = cache() / f"root-{hashlib.sha256(repr(_RECIPE).encode()).hexdigest()[:12]}"
    with (cache() / "root.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not final.exists():
            # A killed mmdebstrap can leave mounts: they end with its mount namespace.
            run("rm", "-rf", "--one-file-system", *cache().glob("root-*"))
            staged = cache() / "root-new"
            run("unshare", "--mount", *_RECIPE, staged)
            for path in ("etc/resolv.conf", "etc/machine-id", "etc/apt/sources.list"):
                (staged / path).unlink(missing_ok=True)
            (staged / "etc/resolv.conf").symlink_to("../run/systemd/resolve/stub-resolv.conf")
            staged.rename(final)
    return final


def link_tree(source: Path, target: Path) -> None:
    """Copies a tree with hard links: files may be added to the copy or replaced, but not changed."""
    target.parent.mkdir(parents=True, exist_ok=True)
    run("cp", "--archive", "--link", source, target)


def new_root(directory: Path) -> Path:
    """The root directory of a new guest in `directory`, beside the key `id_ed25519` that logs in to it."""
    root = directory / "root"
    link_tree(installation(), root)
    (root / "etc/machine-id").write_text(f"{uuid.uuid4().hex}\n")
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "id_ed25519")
    (root / f"home/{USER}/.ssh").mkdir(mode=0o755)
    run("install", "--mode=644", directory / "id_ed25519.pub", root / f"home/{USER}/.ssh/authorized_keys")
    return root


def pack(directory: Path) -> None:
    """Turns the root directory into what QEMU and ssh read: `disk`, `vmlinuz`, `initrd.img` and `known_hosts`."""
    root = directory / "root"
    for name in ("vmlinuz", "initrd.img"):
        shutil.copyfile(next(root.glob(f"boot/{name}-*")), directory / name)
    (directory / "known_hosts").write_text(f"{ADDRESS} {(root / 'etc/ssh/ssh_host_ed25519_key.pub').read_text()}")
    run("mkfs.ext4", "-q", "-d", root, "-E", "lazy_itable_init=0,lazy_journal_init=0", directory / "disk", "40G")
    shutil.rmtree(root)
