"""Sorts a mirror's packages into the apt repositories from which they would come."""

import gzip
import hashlib
import lzma
import re
from dataclasses import dataclass
from email.utils import formatdate
from pathlib import Path

from mlops_infra.mirror.cache import sha256_file
from mlops_infra.mirror.deb import read_control

KUBERNETES_CDN = "prod-cdn.packages.k8s.io/repositories/isv:/kubernetes:"
_OF_A_MINOR = ("kubelet", "kubeadm", "kubectl")
_OF_ALL_MINORS = ("cri-tools", "kubernetes-cni")
_DOCKER = "containerd.io"
_NVIDIA = "nvidia-container-toolkit-base"


@dataclass(frozen=True)
class Package:
    file: Path
    control: str

    def field(self, name):
        return re.search(rf"(?m)^{name}: *(\S+)", self.control)[1]

    @property
    def name(self):
        return self.field("Package")

    @property
    def minor(self):
        return ".".join(self.field("Version").split(".")[:2])

    @property
    def filename(self):
        """The name in an archive has no epoch, unlike that in apt's cache."""
        return f"{self.name}_{self.field('Version').rpartition(':')[2]}_{self.field('Architecture')}.deb"


def write_archives(www, debs_by_codename, signers):
    """Writes all repositories below `www`, which has a folder for each host. `signers` are by the name of a site."""
    everything = {}
    for codename, debs in debs_by_codename.items():
        packages = [Package(deb, read_control(deb).strip()) for deb in debs]
        everything |= {package.filename: package for package in packages}
        _write_docker(www, codename, [one for one in packages if one.name == _DOCKER], signers["docker"])
        of_vendors = (*_OF_A_MINOR, *_OF_ALL_MINORS, _DOCKER, _NVIDIA)
        own = [one for one in packages if one.name not in of_vendors]
        _write_debian(www, codename, own, signers["debian"])
    _write_kubernetes(www, everything.values(), signers["kubernetes"])
    _write_nvidia(www, [one for one in everything.values() if one.name == _NVIDIA], signers["nvidia"])


def link(path, target):
    path.parent.mkdir(parents=True, exist_ok=True)
    if not path.is_symlink():
        path.symlink_to(target.resolve())


def _write_kubernetes(www, packages, signer):
    """Each minor has a flat repository, whose one index lists all architectures."""
    for minor in {package.minor for package in packages if package.name in _OF_A_MINOR}:
        root = www / KUBERNETES_CDN / f"core:/stable:/v{minor}/deb"
        entries = []
        for package in packages:
            if package.name in _OF_ALL_MINORS or (package.name in _OF_A_MINOR and package.minor == minor):
                entry = _publish(package, root, "amd64")
                for_arm = re.sub(r"(?m)^SHA256: .*", f"SHA256: {'0' * 64}", entry.replace("amd64", "arm64"))
                entries += [entry, for_arm]
        _write_release(root, "Packages", entries, {"Origin": "Stand-in", "Codename": "deb"}, signer)
        link(root / "Release.key", signer.armoured)


def _write_docker(www, codename, packages, signer):
    root = www / "download.docker.com/linux/debian"
    entries = [_publish(package, root, f"dists/{codename}/pool/stable/amd64") for package in packages]
    fields = {"Origin": "Docker", "Suite": codename, "Architectures": "amd64", "Components": "stable"}
    _write_release(root / "dists" / codename, "stable/binary-amd64/Packages", entries, fields, signer)
    link(root / "gpg", signer.armoured)


def _write_nvidia(www, packages, signer):
    site = www / "nvidia.github.io/libnvidia-container"
    root = site / "stable/deb/amd64"
    entries = [_publish(package, root, ".") for package in packages]
    _write_release(root, "Packages", entries, {"Origin": "Stand-in", "Architectures": "amd64"}, signer)
    link(site / "gpgkey", signer.armoured)


def _write_debian(www, codename, packages, signer):
    """All packages are in the release itself. The suites of its updates are empty."""
    for archive, suite, contents in (
        ("debian", codename, packages),
        ("debian", f"{codename}-updates", []),
        ("debian-security", f"{codename}-security", []),
    ):
        root = www / "deb.debian.org" / archive
        entries = [_publish(package, root, f"pool/main/{package.name[0]}/{package.name}") for package in contents]
        fields = {"Origin": "Debian", "Suite": suite, "Codename": suite, "Architectures": "amd64", "Components": "main"}
        _write_release(root / "dists" / suite, "main/binary-amd64/Packages", entries, fields, signer, suffix=".xz")


def _publish(package, root, folder):
    """Puts a package into a folder of a repository, and returns its entry for the index."""
    path = root / folder / package.filename
    link(path, package.file)
    place = f"Filename: {folder}/{package.filename}\nSize: {path.stat().st_size}\nSHA256: {sha256_file(path)}"
    return f"{package.control}\n{place}\n"


def _write_release(folder, index, entries, fields, signer, suffix=".gz"):
    compress = {".gz": gzip.compress, ".xz": lzma.compress}[suffix]
    lines = [f"{name}: {value}" for name, value in fields.items()]
    lines += [f"Date: {formatdate(signer.signs_at, usegmt=True)}", "SHA256:"]
    (folder / index).parent.mkdir(parents=True, exist_ok=True)
    plain = "\n".join(entries).encode()
    for path, content in ((index, plain), (index + suffix, compress(plain))):
        (folder / path).write_bytes(content)
        lines.append(f" {hashlib.sha256(content).hexdigest()} {len(content)} {path}")
    (folder / "Release").write_text("\n".join(lines) + "\n")
    signer.sign(folder / "Release")
