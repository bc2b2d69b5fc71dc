"""Builds a mirror from the public sites, and verifies all artifacts.

Release files have a pinned sha256 in the catalogue. Packages are verified with the signing key of their repository,
whose fingerprint is pinned, and images with the digests in their manifests. lock.json lists all downloads.
"""

from __future__ import annotations

import json
import re
import tempfile
from dataclasses import dataclass, field, replace
from pathlib import Path

from mlops_infra.mirror.cache import sha256_file
from mlops_infra.mirror.debian import closure
from mlops_infra.mirror.download import staged
from mlops_infra.mirror.homes import Homes
from mlops_infra.mirror.kubeadm_images import with_images_of
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.programs import missing_programs, run
from mlops_infra.mirror.progress import MirrorError, Say
from mlops_infra.mirror.ubuntu import ubuntu_sources
from mlops_infra.mirror.upstream_apt import SignedRepository, pick
from mlops_infra.mirror.upstream_registry import RegistryClient
from mlops_infra.mirror.versions import PLATFORM_PACKAGES, MirrorPlan
from mlops_infra.phases.addon.capabilities import RunsOnHosts
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.host.distribution import DISTRIBUTION_OF, DOCKER_FINGERPRINT, DOCKER_KEY, KUBERNETES_FINGERPRINT
from mlops_infra.render.catalogue import HELM

__all__ = ["docker_repository", "fill_from_upstream", "kubernetes_repository"]


def kubernetes_repository(version: str) -> SignedRepository:
    """The repository of Kubernetes: pkgs.k8s.io has one flat repository for each minor release."""
    minor = ".".join(version.split(".")[:2])
    root = f"https://pkgs.k8s.io/core:/stable:/v{minor}/deb"
    return SignedRepository(root, f"{root}/Release.key", KUBERNETES_FINGERPRINT)


def docker_repository(codename: str) -> SignedRepository:
    root = f"https://download.docker.com/linux/{DISTRIBUTION_OF[codename]}"
    return SignedRepository(
        root, DOCKER_KEY.source, DOCKER_FINGERPRINT, f"dists/{codename}", "stable/binary-amd64/Packages"
    )


def fill_from_upstream(layout: MirrorLayout, plan: MirrorPlan, say: Say, homes: Homes | None = None) -> tuple[str, ...]:
    """Builds the mirror, and returns its images. Blobs and packages from an earlier run are not downloaded again."""
    if missing := missing_programs("apt-get", "gpg", "dpkg-deb"):
        raise MirrorError("programs are missing to fill a mirror", remedy=f"apt-get install {' '.join(missing)}")
    site = _Upstream(layout, plan, replace(homes or Homes(), say=say), say)
    site.write_files()
    for codename in say.each("apt repositories", plan.codenames):
        site.fill_repository(codename)
    images = site.images()
    site.fill_registry(images)
    _write_lock(layout, site.lock)
    return images


def _write_lock(layout: MirrorLayout, entries: list[dict[str, str]]) -> None:
    """Writes lock.json, with the entries of earlier builds: the mirror keeps their files."""
    path = layout.root / "lock.json"
    if path.exists() and layout.note().get("source") == "upstream":
        entries = [*json.loads(path.read_bytes()), *entries]
    newest = {(one["what"], one["url"]): one for one in entries}
    with staged(path) as file:
        file.write(json.dumps([newest[key] for key in sorted(newest)], indent=1).encode() + b"\n")


@dataclass(slots=True)
class _Upstream:
    layout: MirrorLayout
    plan: MirrorPlan
    homes: Homes
    say: Say
    lock: list[dict[str, str]] = field(default_factory=list)

    @property
    def downloads(self) -> Path:
        return self.layout.products.root / "downloads"

    def note(self, what: str, url: str, sha256: str, vouched: str) -> None:
        self.lock.append({"what": what, "url": url, "sha256": sha256, "vouched_for_by": vouched})

    def write_files(self) -> None:
        components, versions = self.plan.components, self.plan.versions
        items = [item for addon in self.plan.addons for item in addon.mirror_files(versions, components)]
        items += HELM.values() if "helm" in components else ()
        for item in self.say.each("files", items):
            self.say(item.mirror_path)
            downloaded = self.downloads / "files" / item.sha256
            self.homes.download(item.url, item.sha256, downloaded)
            target = self.layout.files / item.mirror_path
            with staged(target) as file:
                file.write(downloaded.read_bytes())
            target.chmod(0o644)
            self.note(f"file {item.mirror_path}", item.url, item.sha256, "sha256 pinned in the catalogue")

    def fill_repository(self, codename: str) -> None:
        cache = self.layout.products
        sources = ubuntu_sources(self.homes, cache) if DISTRIBUTION_OF[codename] == "ubuntu" else ()
        debs = sorted(closure(codename, cache, self.say, sources=sources).glob("*.deb"))
        versions = self.plan.versions
        if "kubernetes" in self.plan.components:
            wanted = dict.fromkeys(("kubelet", "kubeadm", "kubectl"), versions.kubernetes)
            # The newest versions in the repository of this minor release, the same as without a mirror.
            wanted |= {"cri-tools": "", "kubernetes-cni": ""}
            debs += self._packages(kubernetes_repository(versions.kubernetes), wanted, "pkgs.k8s.io")
        if "containerd" in self.plan.components:
            debs += self._packages(docker_repository(codename), {"containerd.io": versions.containerd}, "Docker")
        for source in (one.repository for one in having(RunsOnHosts) if one.repository and one in self.plan.addons):
            theirs = SignedRepository(source.url.format(arch="amd64"), source.key.source, source.key.fingerprint or "")
            named = {package: getattr(versions, name) for package, name in source.packages.items()}
            debs += self._packages(theirs, named, source.name)
        repository = self.layout.repository(codename)
        repository.fill(debs, keep=PLATFORM_PACKAGES)
        self.say(f"signing {len(debs)} packages of {codename}")
        self.layout.publish(repository)

    def _packages(self, repository: SignedRepository, wanted: dict[str, str], owner: str) -> list[Path]:
        offered = repository.packages(self.homes)
        found = []
        for name, version in wanted.items():
            try:
                package = pick(offered, name, version)
            except MirrorError as error:
                error.cause = f"{repository.root}/{repository.release} does not list it"
                error.remedy = "set a version that it has under `versions` in cluster.yaml"
                raise
            self.say(f"package {package.name} {package.version} from {owner}")
            path = repository.fetch(package, self.homes, self.downloads)
            url = f"{repository.root}/{package.filename.removeprefix('./')}"
            self.note(f"package {path.name}", url, sha256_file(path), f"signing key {repository.fingerprint}")
            found.append(path)
        return found

    def images(self) -> tuple[str, ...]:
        """After `fill_repository`: the images of the plan, with those that kubeadm's package names."""
        if "kubernetes" not in self.plan.components:
            return self.plan.images
        # A mirror keeps earlier packages, also of another revision of this release.
        repository = self.layout.repository(self.plan.codenames[0])
        *_, package = sorted(repository.directory.glob(f"kubeadm_{self.plan.versions.kubernetes}-*.deb"))
        with tempfile.TemporaryDirectory() as root:
            run(["dpkg-deb", "-x", package, root], what=f"unpack {package.name}")
            images = with_images_of(Path(root, "usr/bin/kubeadm"), self.plan).images
        # These lack etcdutl, so backups and restores pull a later one (templates/backup/etcdutl.sh.j2).
        lacks_etcdutl = any(re.search(r"/etcd:3\.6\.[0-4]-", image) for image in images)
        return (*images, "registry.k8s.io/etcd:3.6.5-0") if lacks_etcdutl else images

    def fill_registry(self, images: tuple[str, ...]) -> None:
        client, digests = RegistryClient(self.homes, self.downloads), self.layout.image_digests()
        for reference in self.say.each("images", images):
            self.say(reference)
            digest = client.mirror(reference, self.layout.registry)
            digests[reference] = digest
            vouched = "the registry's own digest, over TLS"
            self.note(f"image {reference}", f"https://{reference}", digest.removeprefix("sha256:"), vouched)
        self.layout.write_image_digests(digests)
