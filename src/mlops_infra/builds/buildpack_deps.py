"""The stand-in for the image buildpack-deps:trixie, on which the official images of Python and uv are built.

It is one layer of Debian's packages. They are unpacked and not installed, which would need root, so this module does
what their maintainer scripts would do.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterable
from pathlib import Path

from mlops_infra.mirror.cache import Cache, sha256_file
from mlops_infra.mirror.debian import image_packages
from mlops_infra.mirror.oci import Layer, layer_of_tree
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import Say

__all__ = ["PACKAGES", "buildpack_layer", "remove"]

PACKAGES = (
    # from debian:trixie
    "base-files", "base-passwd", "bash", "coreutils", "dash", "debianutils", "diffutils", "findutils", "grep", "gzip",
    "hostname", "libc-bin", "mawk", "ncurses-base", "sed", "tar", "tzdata", "util-linux",
    # from buildpack-deps; Mercurial brings Debian's Python there, which uv finds beside the one in /usr/local
    "bzip2", "ca-certificates", "curl", "g++", "gcc", "git", "libc6-dev", "make", "netbase", "openssh-client", "patch",
    "pkgconf", "procps", "python3", "unzip", "wget", "xz-utils", "zlib1g-dev",
    # its libraries that Python's modules and common wheels link; it has no libGL, so opencv-python cannot be imported
    "libglib2.0-0t64", "libgomp1", "libice6", "libpq5", "libsm6", "libtk8.6", "libx11-6", "libxcb1", "libxext6",
    "libxml2", "libxrender1",
)  # fmt: skip
_NOT_UNPACKED = (
    "adduser_", "debconf_", "dpkg_", "git-man_", "init-system-helpers_", "passwd_", "libgprofng",
    "perl", "libperl", "liberror-perl_", "libasan", "libhwasan", "liblsan", "libtsan", "libubsan",
)  # fmt: skip
"""How the file names begin of the dependencies that no run needs."""
_UNUSED = (
    "usr/share/doc", "usr/share/info", "usr/share/lintian", "usr/share/locale", "usr/share/man", "usr/share/perl5",
    "usr/share/bash-completion", "usr/share/gitweb", "usr/bin/*gprofng*", "usr/bin/*gp-*",
    # link-time optimization, sanitizers and static linking
    "usr/libexec/gcc/*/*/lto1", "usr/bin/*lto-dump*", "usr/lib/gcc/*/*/lib*san[._]*", "usr/lib/gcc/*/*/libstdc++.a",
    "usr/lib/*/libc.a", "usr/lib/*/libm.a", "usr/lib/*/libm-*.a", "usr/lib/*/libmvec.a",
    # git's servers and rare commands, each with a copy of most of git
    "usr/bin/scalar", "usr/bin/git-shell", "usr/lib/git-core/scalar", "usr/lib/git-core/git-shell",
    "usr/lib/git-core/git-daemon", "usr/lib/git-core/git-http-*", "usr/lib/git-core/git-imap-send",
)  # fmt: skip
_COPIES = {
    "etc/profile": "usr/share/base-files/profile",
    "etc/passwd": "usr/share/base-passwd/passwd.master",
    "etc/group": "usr/share/base-passwd/group.master",
    "etc/nsswitch.conf": "usr/share/libc-bin/nsswitch.conf",
    "root/.profile": "usr/share/base-files/dot.profile",
    "root/.bashrc": "usr/share/base-files/dot.bashrc",
}
_LINKS = {
    "usr/bin/awk": "mawk",
    "usr/bin/cc": "gcc",
    "usr/bin/c++": "g++",
    "usr/bin/pager": "more",
    "usr/bin/which": "which.debianutils",
    "etc/localtime": "/usr/share/zoneinfo/Etc/UTC",
    "var/run": "/run",
    "var/lock": "/run/lock",
}
_FOLDERS = ("media", "mnt", "opt", "run/lock", "srv", "usr/local/bin", "usr/local/lib", "usr/local/sbin")
_MODES = {"/root": 0o700, "/run/lock": 0o1777, "/tmp": 0o1777, "/var/tmp": 0o1777}  # noqa: S108  (paths in the image)


def buildpack_layer(cache: Cache, say: Say) -> Layer:
    """The layer with Debian's shells, tools, compilers and libraries. Raises MirrorError."""
    folder = image_packages("buildpack", PACKAGES, cache, say)
    debs = [deb for deb in sorted(folder.glob("*.deb")) if not deb.name.startswith(_NOT_UNPACKED)]

    def fill(root: Path) -> None:
        say("root file system with Debian's tools and compilers")
        for deb in debs:
            run(["dpkg-deb", "-x", deb, root], what=f"unpack {deb.name}")
        remove(root, _UNUSED)
        _configure(root)
        _trust_public_authorities(root)
        # ctypes and Triton ask `ldconfig -p` for libraries. The program is static, and needs no root for `-r`.
        run([root / "usr/sbin/ldconfig", "-r", root], what="list the libraries of the image")
        remove(root, ["var/cache/ldconfig"])  # it has inode numbers, which differ in each build

    recipe = {"debs": {deb.name: sha256_file(deb) for deb in debs}, "code": sha256_file(Path(__file__))}
    return layer_of_tree(fill, recipe, cache, "buildpack", _MODES)


def remove(root: Path, patterns: Iterable[str]) -> None:
    """Removes the files, links and directories below `root` that match one of the glob patterns."""
    for pattern in patterns:
        for path in list(root.glob(pattern)):
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink()


def _configure(root: Path) -> None:
    for name in _FOLDERS:
        (root / name).mkdir(parents=True, exist_ok=True)
    for name, source in _COPIES.items():
        shutil.copyfile(root / source, root / name)
    remove(root, _LINKS)
    for name, target in _LINKS.items():
        (root / name).symlink_to(target)


def _trust_public_authorities(root: Path) -> None:
    """Fills /etc/ssl/certs like update-ca-certificates, with a link for each certificate, its hash, and the bundle."""
    folder, libraries = root / "etc/ssl/certs", root / "usr/lib/x86_64-linux-gnu"
    certificates = sorted(root.glob("usr/share/ca-certificates/mozilla/*.crt"))
    for path in certificates:
        (folder / f"{path.stem}.pem").symlink_to(f"../../../{path.relative_to(root)}")
    # The image's own OpenSSL is used, since this machine need not have one.
    openssl: list[str | Path] = [libraries / "ld-linux-x86-64.so.2", "--library-path", libraries]
    run([*openssl, root / "usr/bin/openssl", "rehash", folder], env={"OPENSSL_CONF": ""}, what="hash the certificates")
    (folder / "ca-certificates.crt").write_bytes(b"".join(path.read_bytes().rstrip() + b"\n" for path in certificates))
