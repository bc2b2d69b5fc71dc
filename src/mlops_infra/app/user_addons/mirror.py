"""What `mirror build` adds for the user's add-ons: the charts of repositories, and all images."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from mlops_infra.app.user_addons.helm import Helm, chart_path
from mlops_infra.app.user_addons.prepare import prepare
from mlops_infra.common.files import replace_file
from mlops_infra.common.image_name import ImageName
from mlops_infra.core import Emit
from mlops_infra.mirror import Homes
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.progress import MirrorError, Say, say_through
from mlops_infra.mirror.upstream_registry import RegistryClient
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.site import Site

__all__ = ["add_image", "mirror_addons"]


def mirror_addons(cluster: Cluster, config: Path, directory: Path, homes: Homes, emit: Emit) -> None:
    """After the mirror is built. Adds all that it can; then raises MirrorError with what is missing."""
    layout, say, missing = MirrorLayout(directory), say_through(emit), []
    images = dict[str, None]()
    for one in prepare(cluster, Site(config.absolute()), Helm(layout.files.absolute().as_uri())):
        missing += [f"{one.declared.name}: {one.problem}"] if one.problem else []
        if one.chart and one.chart.unrendered and "images" not in one.declared.model_fields_set:
            unknown = "its images are not known; correct its values, or list `images` if it needs a cluster"
            missing.append(f"{one.declared.name}: {unknown}: {one.chart.unrendered}")
        images |= dict.fromkeys((*_images(one.objects), *one.declared.images))
        if one.chart and one.declared.chart and one.declared.chart.repository:
            target = layout.files / chart_path(one.declared.chart)
            target.parent.mkdir(parents=True, exist_ok=True)
            replace_file(target, one.chart.archive, 0o644)
            say(f"file {target.relative_to(layout.files)}")
    with say.working():
        for image in say.each("images of add-ons", images):
            try:
                add_image(layout, homes, image, say)
            except MirrorError as error:
                missing.append(error.brief)
    if missing:
        remedy = "Correct it and run again. Images that need a login stay in their own registry."
        raise MirrorError("the mirror lacks parts of `addons`", details="\n".join(missing), remedy=remedy)


def add_image(layout: MirrorLayout, homes: Homes, image: str, say: Say) -> None:
    """Copies an image from its registry, unless the mirror has it. Raises MirrorError."""
    name, _, digest = image.partition("@")
    named = ImageName.of(name)
    reference = f"{named.registry}/{named.repository}:{named.tag}"
    if reference not in layout.registry.references() or digest:
        say(f"image {image}")
        try:
            client = RegistryClient(replace(homes, say=say), layout.products.root / "downloads")
            client.mirror(reference, layout.registry, digest)
        except MirrorError as error:
            brief = f"{image}: {error.brief}"
            raise MirrorError(brief, details=error.details, cause=error.cause, remedy=error.remedy) from error
        except ValueError as error:
            raise MirrorError(f"{image}: {error}") from error


def _images(value: Any) -> Iterator[str]:
    """Of all containers, wherever they are: also in the pod templates of custom resources."""
    if isinstance(value, dict):
        for key, inner in value.items():
            if key in ("containers", "initContainers") and isinstance(inner, list):
                yield from (
                    one["image"] for one in inner if isinstance(one, dict) and isinstance(one.get("image"), str)
                )
            else:
                yield from _images(inner)
    elif isinstance(value, list | tuple):
        yield from (image for inner in value for image in _images(inner))
