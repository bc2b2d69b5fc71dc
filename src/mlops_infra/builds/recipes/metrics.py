"""The recipe for the add-on `metrics`."""

from __future__ import annotations

from collections.abc import Iterable

from mlops_infra.builds.addon_images import AddonImages
from mlops_infra.builds.golang import GoProgram
from mlops_infra.builds.recipes import AddonRecipe
from mlops_infra.mirror.oci import Image

__all__ = ["RECIPE"]


def _program(version: str) -> GoProgram:
    module = "sigs.k8s.io/metrics-server"
    # 0.7 uses a part of the API server's library that 0.31 removed; 0.30 still works with the clients of 0.31.
    shares = version.startswith("0.7.")
    return GoProgram(
        name="metrics-server",
        module=module,
        version=f"v{version}",
        own=("github.com/google/cel-go", "golang.org/x/exp") if shares else ("",),
        replaced={"k8s.io/apiserver": "v0.30.14"} if shares else {},
        kubernetes="1.31.4" if shares else "",
        commands={"metrics-server": f"{module}/cmd/metrics-server"},
        stamps={"k8s.io/client-go/pkg/version.gitVersion": f"v{version}"},
    )


def _images(maker: AddonImages, _: str) -> Iterable[Image]:
    reference = f"registry.k8s.io/metrics-server/metrics-server:v{maker.versions.metrics_server}"
    yield maker.bare(reference, "metrics-server", "metrics-server", "/metrics-server")


RECIPE = AddonRecipe(lambda versions, _: (_program(versions.metrics_server),), _images)
