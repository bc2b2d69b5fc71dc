"""The recipe for the add-on `logging`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from importlib.resources import as_file, files

from mlops_infra.builds.addon_images import AddonImages
from mlops_infra.builds.golang import GoProgram
from mlops_infra.builds.opensearch import opensearch_home
from mlops_infra.builds.python_image import python_image
from mlops_infra.builds.recipes import AddonRecipe
from mlops_infra.mirror.debian import java_packages
from mlops_infra.mirror.oci import Image, LayerFile, files_below, layer_of_files
from mlops_infra.mirror.versions import Versions
from mlops_infra.model.releases.addons import addon_images

__all__ = ["RECIPE", "victorialogs", "vmauth"]


def victorialogs(version: str) -> GoProgram:
    """The log store and its collector."""
    module = "github.com/VictoriaMetrics/VictoriaLogs"
    return GoProgram(
        name="victorialogs",
        module=module,
        # The proxy of Go modules lacks the release. This tag has the same changelog, and no public images that we know.
        version="v1.52.2" if version == "1.52.0" else f"v{version}",
        own=("",),  # all: it is tested with them, and shares few with Kubernetes
        commands={name: f"{module}/app/{name}" for name in ("victoria-logs", "vlagent")},
        stamps={"github.com/VictoriaMetrics/VictoriaMetrics/lib/buildinfo.Version": f"v{version}"},
    )


def vmauth(version: str) -> GoProgram:
    """The proxy that checks passwords for the log store."""
    module = "github.com/VictoriaMetrics/VictoriaMetrics"
    return GoProgram(
        name="vmauth",
        module=module,
        version=f"v{version}",
        own=("",),  # as above
        commands={"vmauth": f"{module}/app/vmauth"},
        stamps={f"{module}/lib/buildinfo.Version": f"v{version}"},
    )


def _programs(versions: Versions, part: str) -> Iterator[GoProgram]:
    if part == "victorialogs":
        yield victorialogs(versions.victorialogs)
    if part != "logstash":
        yield vmauth(addon_images("logging", versions)["vmauth"].rpartition(":v")[2])


def _images(maker: AddonImages, part: str) -> Iterable[Image]:
    for purpose, reference in addon_images("logging", maker.versions, [part]).items():
        if purpose == "sidecar":
            yield python_image(reference, maker.cache, maker.say)
        elif purpose == "vmauth":
            yield maker.bare(reference, "vmauth", "vmauth", "/vmauth-prod")
        elif part == "victorialogs":
            program = "victoria-logs" if purpose == "store" else "vlagent"
            yield maker.bare(reference, part, program, f"/{program}-prod")
        else:
            yield _elk(maker, reference, purpose)


def _elk(maker: AddonImages, reference: str, purpose: str) -> Image:
    """Both stores are OpenSearch; the other programs are stand-ins."""
    maker.say(f"image {reference} ({'OpenSearch without plugins' if purpose == 'store' else 'substitute'})")
    layers = [*python_image(reference, maker.cache, maker.say).layers]
    if purpose == "store":
        java = maker.unpacked("java-root", sorted(java_packages(maker.cache, maker.say).glob("*.deb")))
        home = opensearch_home(maker.versions.opensearch, maker.cache, maker.say)
        parts = [*files_below(java), *files_below(home, "/opensearch")]
        layers.append(layer_of_files(parts, maker.cache, "opensearch"))
    with as_file(files("mlops_infra.builds.stand_ins").joinpath("elk.py")) as script:
        layers.append(layer_of_files([LayerFile(script, "/elk.py")], maker.cache, "elk"))
    return Image(reference, tuple(layers), ("python3", "/elk.py", purpose))


RECIPE = AddonRecipe(_programs, _images)
