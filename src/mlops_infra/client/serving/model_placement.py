"""What the nodes mean for a language model: unused GPUs, room for an engine's image, and unified memory."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from dataclasses import replace

from mlops_infra.client.base.gpu_types import GpuType, choose_gpus, fits, gpu_types
from mlops_infra.client.base.run_options import Options
from mlops_infra.client.serving.model_files import ModelFiles
from mlops_infra.client.serving.serving_objects import OPTIONS
from mlops_infra.common.json_types import Json
from mlops_infra.common.sizes import size_text
from mlops_infra.common.text import some_of
from mlops_infra.kube.node import GPU_MEMORY, GPU_PRODUCT, Node
from mlops_infra.kube.objects import quantity
from mlops_infra.pod.contract.image_room import IMAGE_ROOM, LLAMA_CPP_CUDA_SIZE, VLLM_SIZE
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.settings import Settings

UNIFIED = "MLOPS_UNIFIED_MEMORY"
"""The variable of a version that was sized for GPUs without their own memory."""
_GIB = 2**30
_SLOW_ON_CPUS = 3 * _GIB


def warn_about_cpus(files: ModelFiles, options: Options, types: Sequence[GpuType], say: Callable[[str], None]) -> None:
    if options.gpus is None and types and files.size >= _SLOW_ON_CPUS:
        gpus = some_of([kind.text for kind in types], 3)
        say(
            f"warning: {files.name} has {size_text(files.size)}, and will be slow on CPUs. The platform has {gpus}: "
            "add --gpus 1 to use one, or --gpus 0 to stay on CPUs."
        )


def nodes_with_gpus_for(recipe: Recipe, nodes: Sequence[Node]) -> list[Node]:
    """Returns the nodes whose GPUs a replica may get."""
    if not recipe.gpus:
        return []
    # Without a number it does not refuse an unknown type, which the submission does later.
    resource = choose_gpus(replace(recipe, gpus=0), gpu_types(nodes, None)).resource
    large_enough = [node for node in nodes if int(node.allocatable.get(resource, 0)) >= recipe.gpus]
    return [node for node in large_enough if not recipe.gpu_type or fits(recipe.gpu_type, gpu_types([node], None)[0])]


def warn_about_image_room(
    recipe: Recipe, settings: Settings, nodes: Sequence[Node], running: Json | None, say: Callable[[str], None]
) -> None:
    """Names the nodes that are too full for an engine's image. It is no refusal, because they may have it already."""
    image_size = {settings.vllm_image: VLLM_SIZE, settings.llama_cpp_cuda_image: LLAMA_CPP_CUDA_SIZE}.get(recipe.image)
    is_pulled = running and running["spec"]["template"]["spec"]["containers"][0].get("image") == recipe.image
    if not image_size or not recipe.weights or is_pulled:
        return
    # The weights come first: into the node's cache, and on the only server into the object store too.
    copies = 2 if len(nodes) == 1 else 1
    needed = image_size + copies * sum(recipe.weights.sizes.values())
    rooms = {node.name: node.labels.get(IMAGE_ROOM, "") for node in nodes_with_gpus_for(recipe, nodes)}
    short = [f"{name} ({room} GiB)" for name, room in rooms.items() if room.isdecimal() and int(room) * _GIB < needed]
    if short:
        say(
            f"warning: the engine's image takes about {size_text(image_size)} of a disk, and {size_text(needed)} with "
            f"the weights. There is less room on {some_of(short, 3)}. Unless the image is there already, its download "
            "may evict runs: ask your administrator for more disk space."
        )


def unified_memory(
    recipe: Recipe, options: Options, nodes: Sequence[Node], running: Json | None, say: Callable[[str], None]
) -> int:
    """Returns the bytes of the largest node if a replica is to be sized for GPUs that use the node's memory, or 0."""
    allowed = nodes_with_gpus_for(recipe, nodes)
    # A node without either label has GPUs of an unknown type.
    unified = [node for node in allowed if GPU_PRODUCT in node.labels and GPU_MEMORY not in node.labels]
    if not unified:
        return 0
    if len(unified) == len(allowed) and not (running and _repeats_unsized(recipe, options, running)):
        return max(int(quantity(node.status["capacity"]["memory"])) for node in unified)
    product = unified[0].labels[GPU_PRODUCT]
    say(
        f"warning: {product} uses its node's memory, of which the engine may take more than it reserves. "
        f"To size the model for that GPU, give --gpus {product}:{recipe.gpus}"
    )
    return 0


def _repeats_unsized(recipe: Recipe, options: Options, running: Json) -> bool:
    """Whether a version without UNIFIED serves these weights with the same --gpus. Its repetition changes nothing."""
    template = running["spec"]["template"]
    variables = {variable["name"] for variable in template["spec"]["containers"][0].get("env", ())}
    gpus = json.loads(template["metadata"]["annotations"].get(OPTIONS, "{}")).get("gpus")
    has_weights = recipe.weights is not None and recipe.weights.url in json.dumps(template)
    return UNIFIED not in variables and gpus == str(options.gpus) and has_weights
