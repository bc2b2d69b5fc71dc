"""The recipe that serves a language model: its engine, that engine's command, and the room that it needs."""

from __future__ import annotations

import math
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from mlops_infra.client.base.gpu_types import GpuType, fits
from mlops_infra.client.base.run_options import EndpointOptions, Options
from mlops_infra.client.project.plan import CONDA, with_python
from mlops_infra.client.project.python import DEFAULT
from mlops_infra.client.serving.model_files import ModelFiles
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.common.contract import Needs, Recipe, Settings
from mlops_infra.pod.common.text import size_text

ENGINE_PORT, HEALTH = 8080, "/health"
VLLM = "docker.io/vllm/vllm-openai:v0.33.0"
LLAMA_CPP, LLAMA_CPP_FOR_GPUS = (f"ghcr.io/ggml-org/llama.cpp:{name}-b9445" for name in ("server", "server-cuda"))
CPU_ENGINE = (f"{CONDA}pytorch-cpu", "transformers==5.27.1", "accelerate", "openai", "fastapi", "uvicorn")
"""The values of --with for `transformers serve`. PyPI's torch would bring gigabytes of CUDA."""
_FOLDER, _GIB = "/models", 2**30
_NEEDS_LESS = ("--quantization", "--dtype", "--cpu-offload-gb", "-ngl", "--n-gpu-layers", "--cpu-moe", "--n-cpu-moe")
"""With these options of an engine, the size of the files says too little about the memory."""


@dataclass(frozen=True)
class Engine:
    """How a model is served. `memory` is what a replica reserves without --memory, which is no limit."""

    recipe: Recipe
    memory: str
    has_metrics: bool


def is_language_model(words: Sequence[str]) -> bool:
    return bool(words) and words[0].startswith(("hf://", "s3://"))


def with_own_defaults(endpoint: EndpointOptions) -> EndpointOptions:
    """A replica is expensive and slow to start, and its CPU load says nothing about its requests."""
    replicas = endpoint.replicas or 1
    start_timeout, most = endpoint.start_timeout or "1h", endpoint.max_replicas or replicas
    return replace(endpoint, replicas=replicas, max_replicas=most, start_timeout=start_timeout)


def engine_for(  # noqa: PLR0917
    files: ModelFiles,
    words: Sequence[str],
    recipe: Recipe,
    options: Options,
    settings: Settings,
    types: Sequence[GpuType],
    say: Callable[[str], None],
) -> Engine:
    """Completes the recipe of an endpoint. `words` go to the engine. Raises InfraError if the model cannot fit."""
    _check_words(words)
    if (whole := sum(files.weights.sizes.values())) > settings.cache_size:
        brief = f"{files.name} has {size_text(whole)}, and a node caches at most {size_text(settings.cache_size)}"
        raise InfraError(brief, remedy="Ask your administrator for a larger `workbench.cache_size`.")
    # The engine needs room for the context and its own code besides the weights.
    needed, folder = int(1.2 * files.size) + _GIB, f"{_FOLDER}/{files.name}"
    if recipe.gpus and not any(word.partition("=")[0] in _NEEDS_LESS for word in words):
        recipe = replace(recipe, gpu_type=_type_with_room(files, needed, recipe, types, say))
    if files.gguf:
        title, recipe = "llama.cpp", _with_llama_cpp(recipe, files, folder)
    elif recipe.gpus:
        title, recipe = "vLLM", _with_vllm(recipe, files, folder)
    else:
        title, recipe = "transformers", _with_transformers(recipe, files, options)
    if recipe.image and (options.packages or options.python):
        raise UsageError(
            f"{title} comes as an image", remedy="Leave out --with and --python, or give your own --image."
        )
    say(f"{title} serves {size_text(files.size)} of weights as the model {files.name}")
    recipe = replace(
        recipe,
        command=[*recipe.command, "--host", "127.0.0.1", "--port", str(ENGINE_PORT), *words],
        env={"HF_HUB_OFFLINE": "1", **recipe.env},
        data=recipe.data | {folder: files.weights.url},
        weights=files.weights,
        tags={"mlops.command": shlex.join([files.address, *words])},
    )
    memory = min(needed + 2 * _GIB, 8 * _GIB) if recipe.gpus else needed
    return Engine(recipe, f"{memory // 2**20}Mi", has_metrics=title != "transformers")


def _check_words(words: Sequence[str]) -> None:
    for option in (word.partition("=")[0] for word in words):
        if option in ("--host", "--port", "--api-key"):
            raise UsageError(f"The gateway decides the engine's {option}", remedy="Leave it out.")


def _type_with_room(
    files: ModelFiles, needed: int, recipe: Recipe, types: Sequence[GpuType], say: Callable[[str], None]
) -> str:
    """Returns the type for --gpus that keeps the replicas off the GPUs that are too small."""
    allowed = [kind for kind in types if fits(recipe.gpu_type, kind)] if recipe.gpu_type else list(types)
    allowed = [kind for kind in allowed if kind.most_on_a_node >= recipe.gpus]
    small = [kind for kind in allowed if kind.memory and kind.memory * 2**20 * recipe.gpus < needed]
    if small and len(small) == len(allowed):
        largest = max(kind.memory or 0 for kind in small) * 2**20
        raise InfraError(
            f"{files.name} needs about {size_text(needed)}, and --gpus gives it {size_text(largest * recipe.gpus)}",
            details="\n".join(kind.text for kind in types),
            remedy=f"Take {math.ceil(needed / largest)} such GPUs on one node, larger ones, or a quantized model.",
        )
    if small and not recipe.gpu_type:
        least = f"{math.ceil(needed / recipe.gpus / 10**9)}g"
        say(f"it gets only GPUs with at least {least.upper()}B")
        return least
    return recipe.gpu_type


def _with_llama_cpp(recipe: Recipe, files: ModelFiles, folder: str) -> Recipe:
    command = ["/app/llama-server", "--model", f"{folder}/{files.gguf}", "--alias", files.name, "--metrics"]
    if not recipe.gpus:
        # Its default is the model's whole context, which can take more memory than the weights.
        command += ["--ctx-size", "8192"]
    if recipe.cpus:
        command += ["--threads", str(math.ceil(recipe.cpus))]
    # The image has its libraries in its own working folder.
    env = {"LD_LIBRARY_PATH": "/app", "CUDA_CACHE_PATH": "/cache/cuda", **recipe.env}
    image = recipe.image or (LLAMA_CPP_FOR_GPUS if recipe.gpus else LLAMA_CPP)
    return replace(recipe, command=command, image=image, env=env)


def _with_vllm(recipe: Recipe, files: ModelFiles, folder: str) -> Recipe:
    command = ["vllm", "serve", folder, "--served-model-name", files.name, "--max-model-len", "auto"]
    command += ["--tensor-parallel-size", str(recipe.gpus)]
    # Without these each new pod would compile its kernels again.
    env = {"VLLM_CACHE_ROOT": "/cache/vllm", "TRITON_CACHE_DIR": "/cache/triton", "VLLM_NO_USAGE_STATS": "1"}
    return replace(recipe, command=command, image=recipe.image or VLLM, env=env | recipe.env)


def _with_transformers(recipe: Recipe, files: ModelFiles, options: Options) -> Recipe:
    # It answers only for the name by which it was given the model, so that has to be the path too.
    command = ["sh", "-c", f'cd {_FOLDER} && exec "$@"', "sh", "transformers", "serve", files.name, "--device", "cpu"]
    if recipe.image:
        return replace(recipe, command=command)
    packages = [*CPU_ENGINE, *options.packages]
    needs = Needs(packages=[package for package in packages if not package.startswith(CONDA)])
    needs, python = with_python(needs, options.python or DEFAULT, packages)
    return replace(recipe, command=command, needs=needs, python=python)
