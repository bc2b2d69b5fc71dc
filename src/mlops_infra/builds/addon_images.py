"""The images of monitoring, with a substitute for Grafana, and what the recipes of add-ons build theirs with."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from importlib.resources import files
from pathlib import Path

from mlops_infra.builds.golang import Toolchain
from mlops_infra.builds.prebuilt import from_debian
from mlops_infra.builds.prometheus import build_monitoring
from mlops_infra.mirror.cache import Cache, Recipe, sha256_file
from mlops_infra.mirror.debian import base_packages, monitoring_packages
from mlops_infra.mirror.oci import Image, Layer, LayerFile, layer_of_files
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import MirrorError, Say
from mlops_infra.mirror.versions import Versions

__all__ = ["AddonImages"]


@dataclass(frozen=True, slots=True)
class AddonImages:
    """Builds the images. `programs` maps a component to the directory of its binaries; `busybox` is a static build."""

    versions: Versions
    programs: Mapping[str, Path]
    busybox: Path
    cache: Cache
    say: Say
    toolchain: Toolchain

    def monitoring(self) -> Iterable[Image]:
        versions, toolchain = self.versions, self.toolchain
        state = f"registry.k8s.io/kube-state-metrics/kube-state-metrics:v{versions.kube_state_metrics}"
        yield self.bare(state, "kube-state-metrics", "kube-state-metrics", "/kube-state-metrics")
        for name, version, programs in (
            ("prometheus", versions.prometheus, {"prometheus": "prometheus", "promtool": "promtool"}),
            ("alertmanager", versions.alertmanager, {"prometheus-alertmanager": "alertmanager", "amtool": "amtool"}),
            ("node_exporter", versions.node_exporter, {"prometheus-node-exporter": "node_exporter"}),
        ):
            reference = f"quay.io/prometheus/{name.replace('_', '-')}:v{version}"
            if name in from_debian(versions):
                yield self._from_debian(reference, self._debian(), programs)
            else:
                home = build_monitoring(name, version, self.cache, toolchain, self.say)
                yield self._compiled(reference, home, tuple(programs.values()))
        grafana = f"docker.io/grafana/grafana:{versions.grafana}"
        self.say(f"image {grafana} (substitute)")
        programs_at = [LayerFile(self._grafana(toolchain), path) for path in ("/run.sh", "/usr/bin/grafana")]
        layer = layer_of_files(programs_at, self.cache, "grafana")
        yield Image(grafana, (layer,))

    def bare(self, reference: str, component: str, binary: str, path: str) -> Image:
        """An image with one program of a component."""
        self.say(f"image {reference}")
        parts = [LayerFile(self.programs[component] / binary, path)]
        return Image(reference, (layer_of_files(parts, self.cache, binary),))

    def _compiled(self, reference: str, home: Path, programs: tuple[str, ...]) -> Image:
        self.say(f"image {reference}")
        layer = layer_of_files([LayerFile(home / name, f"/bin/{name}") for name in programs], self.cache, programs[0])
        return Image(reference, (layer,))

    def _from_debian(self, reference: str, root: Path, programs: Mapping[str, str]) -> Image:
        """An image with programs from Debian under the names of upstream, and Debian's C library, which they need."""
        self.say(f"image {reference} (Debian's program)")
        parts = [LayerFile(root / "usr" / "bin" / theirs, f"/bin/{name}") for theirs, name in programs.items()]
        first = next(iter(programs.values()))
        # The program of upstream contains its templates.
        texts = sorted((root / "usr" / "share" / "prometheus" / first).glob("*.tmpl"))
        parts += [LayerFile(path, f"/{path.relative_to(root)}", 0o644) for path in texts]
        layers = (self.library(), layer_of_files(parts, self.cache, first))
        return Image(reference, layers)

    def _debian(self) -> Path:
        debs = monitoring_packages(self.cache, self.say)
        return self.unpacked("monitoring-root", sorted(debs.glob("*.deb")))

    def library(self) -> Layer:
        """Debian's C library."""
        debs = base_packages(self.cache, self.say)
        root = self.unpacked("libc-root", sorted(debs.glob("libc6_*.deb")))
        parts = [
            LayerFile(path, f"/{path.relative_to(root)}", link=str(path.readlink()) if path.is_symlink() else "")
            for folder in ("lib", "lib64")
            for path in _leaves(root / "usr" / folder)
        ]
        # The path of the dynamic loader that programs refer to.
        parts.append(LayerFile(root, "/lib64", link="usr/lib64"))
        return layer_of_files(parts, self.cache, "libc")

    def unpacked(self, name: str, debs: list[Path]) -> Path:
        """The directory with the files of these packages."""
        if not debs:
            raise MirrorError(f"no package to unpack for {name}")
        recipe: Recipe = {"kind": name, "debs": {deb.name: sha256_file(deb) for deb in debs}}

        def make(into: Path) -> None:
            for deb in debs:
                run(["dpkg-deb", "-x", deb, into / "root"], what=f"unpack {deb.name}")
            for unread in ("doc", "man", "locale", "lintian"):
                shutil.rmtree(into / "root" / "usr" / "share" / unread, ignore_errors=True)

        return self.cache.product(name, recipe, make) / "root"

    def _grafana(self, toolchain: Toolchain) -> Path:
        source = files("mlops_infra.builds.stand_ins").joinpath("grafana.go").read_text()
        recipe: Recipe = {"kind": "grafana stand-in", "source": source, "go": toolchain.version}

        def make(into: Path) -> None:
            self.say("building grafana (substitute)")
            work = into / ".work"
            work.mkdir()
            (work / "main.go").write_text(source)
            toolchain.output("mod", "init", "lab/grafana", cwd=work, what="start a Go module")
            toolchain.compile(
                "-ldflags", "-s -w", "-o", str(into / "grafana"), ".",
                cwd=work, what="build grafana (substitute)",
            )  # fmt: skip
            shutil.rmtree(work)

        return self.cache.product("grafana", recipe, make) / "grafana"


def _leaves(root: Path) -> Iterable[Path]:
    for folder, _, names in os.walk(root):
        yield from (Path(folder, name) for name in sorted(names))
