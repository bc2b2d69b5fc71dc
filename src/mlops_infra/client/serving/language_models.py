"""The recipe that serves a language model: its engine, that engine's command, and the room that it needs."""

from __future__ import annotations

import json
import math
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from mlops_infra.client.base.gpu_types import TIME_SLICED, GpuType, fits
from mlops_infra.client.base.run_options import EndpointOptions, Options
from mlops_infra.client.project.plan import CONDA, with_python
from mlops_infra.client.project.python import DEFAULT
from mlops_infra.client.serving.engine_words import has_option
from mlops_infra.client.serving.llama_cpp import PROJECTOR_OPTIONS, LlamaCpp
from mlops_infra.client.serving.model_files import MODELS, ModelFiles
from mlops_infra.client.serving.model_placement import UNIFIED, unified_memory, warn_about_cpus, warn_about_image_room
from mlops_infra.client.serving.vllm import can_split, in_unified_memory, memory_beside_gpus, path_on_vllm, with_vllm
from mlops_infra.common.json_types import Json
from mlops_infra.common.sizes import size_text
from mlops_infra.errors import InfraError, UnreachableError, UsageError
from mlops_infra.kube.node import Node
from mlops_infra.pod.contract.endpoints import SERVES
from mlops_infra.pod.contract.recipe import Needs, Recipe
from mlops_infra.pod.contract.settings import Settings
from mlops_infra.pod.serving.content import CONTENT
from mlops_infra.pod.serving.first_request import CHAT, EMBEDDINGS, EXAMPLES, RERANK, TRANSCRIPTIONS

ENGINE_PORT, HEALTH = 8080, "/health"
CPU_ENGINE = (f"{CONDA}pytorch-cpu", "transformers==5.27.1", "accelerate", "openai", "fastapi", "uvicorn")
"""The values of --with for `transformers serve`. PyPI's torch would bring gigabytes of CUDA."""
_TRANSFORMERS_FOR_ANY_NAME = (
    "from transformers.cli.serving.model_manager import ModelManager; get = ModelManager.get_engine; "
    "ModelManager.get_engine = lambda self, model, *more, **named: get(self, None, *more, **named); "
    "from transformers.cli.transformers import main; main()"
)
"""The command `transformers` of the version above. It has no option to answer for a second name.

These names are not public, so run tests/lab/test_ml_language_models.py with each new version.
"""
_UNREAD = "MLOPS_MODEL_SETTINGS_UNREAD"
"""The variable of a version whose options were chosen without the model's settings."""
_NEEDS_LESS = ("--quantization", "--dtype", "--cpu-offload-gb", "-ngl", "--n-gpu-layers", "--cpu-moe", "--n-cpu-moe")
"""With these options of an engine, the size of the files says too little about the memory."""


@dataclass(frozen=True)
class Engine:
    """How a model is served. `memory` is what a replica reserves without --memory, which is no limit."""

    recipe: Recipe
    memory: str
    has_metrics: bool
    path: str
    """The path of the API that the model is made for, if that is known."""


def is_language_model(words: Sequence[str]) -> bool:
    return bool(words) and words[0].startswith(("hf://", "s3://"))


def with_own_defaults(endpoint: EndpointOptions) -> EndpointOptions:
    """A replica is expensive and slow to start, and its CPU load says nothing about its requests."""
    replicas = endpoint.replicas or 1
    start_timeout, most = endpoint.start_timeout or "1h", endpoint.max_replicas or replicas
    return replace(endpoint, replicas=replicas, max_replicas=most, start_timeout=start_timeout)


def warn_about_scaling(recipe: Recipe, endpoint: EndpointOptions, say: Callable[[str], None]) -> None:
    if recipe.gpus and endpoint.max_replicas and endpoint.max_replicas > endpoint.value("replicas"):
        say("warning: --max-replicas follows the CPU load, which says little about a model on GPUs. Prefer --replicas.")


def example_for_curl(model: str, path: str) -> tuple[str, str]:
    """Returns a path that the model answers, and the end of a command of curl that calls it."""
    if path == TRANSCRIPTIONS:
        return path, f" -F model={model} -F file=@speech.wav"
    path = path or CHAT
    body = json.dumps({"model": model, **EXAMPLES[path]})
    return path, f" -H 'Content-Type: application/json' -d {shlex.quote(body)}"


def engine_for(  # noqa: PLR0917
    files: ModelFiles,
    words: Sequence[str],
    recipe: Recipe,
    options: Options,
    settings: Settings,
    types: Sequence[GpuType],
    nodes: Sequence[Node],
    say: Callable[[str], None],
    running: Json | None = None,
) -> Engine:
    """Completes the recipe of an endpoint. Raises InfraError if the model cannot fit.

    `words` go to the engine. `running` is the endpoint's Deployment, if it has one.
    """
    _check_words(words)
    _check_foreign_code(files, words, recipe, say)
    if why := files.facts.why_unread:
        if running and _has_chosen_options(running["spec"]["template"]):
            cause = "Without that file the new version would lose the options for tools, embeddings and several chats."
            raise UnreachableError(why, cause=cause, remedy="Run this again, here or where the file can be read.")
        recipe = replace(recipe, env=recipe.env | {_UNREAD: "1"})
        say(
            f"warning: {why} from this machine, so no options for tools, embeddings or several chats are chosen. "
            "Run this again where it can be read, or give the engine's options after --."
        )
    if files.weights_with_projector and has_option(words, *PROJECTOR_OPTIONS):
        files = replace(files, weights=files.weights_with_projector)
    chooses_format = has_option(words, "--load-format", "--config-format", "--tokenizer-mode")
    if recipe.gpus and files.mistral_weights and not chooses_format:
        files = replace(files, weights=files.mistral_weights)
    if (whole := sum(files.weights.sizes.values())) > settings.cache_size:
        brief = f"{files.name} has {size_text(whole)}, and a node caches at most {size_text(settings.cache_size)}"
        raise InfraError(brief, remedy="Ask your administrator for a larger `workbench.cache_size`.")
    warn_about_cpus(files, options, types, say)
    if recipe.gpus and not has_option(words, *_NEEDS_LESS):
        recipe = replace(recipe, gpu_type=_type_with_room(files, recipe, types, say))
    recipe = replace(recipe, weights=files.weights)
    if unified := unified_memory(recipe, options, nodes, running, say):
        recipe = replace(recipe, env=recipe.env | {UNIFIED: "1"})
    if files.gguf:
        title = "llama.cpp"
        llama_cpp = LlamaCpp(recipe, files, words, _least_gpu_memory(recipe, types), bool(recipe.gpus) and not unified)
        image = settings.llama_cpp_cuda_image if recipe.gpus else settings.llama_cpp_image
        recipe = llama_cpp.completed_recipe(image, say)
        memory = llama_cpp.memory()
        path = llama_cpp.path
    elif recipe.gpus:
        title = "vLLM"
        _check_split(files, words, recipe, types)
        recipe = with_vllm(replace(recipe, image=recipe.image or settings.vllm_image), files, words, say, running)
        memory = memory_beside_gpus(files)
        if unified:
            recipe, memory = in_unified_memory(recipe, files, words, unified)
        path = path_on_vllm(files.facts, words)
    else:
        title = "transformers"
        recipe = _with_transformers(recipe, files, options)
        memory = files.needed
        path = files.facts.path
    if recipe.image and (options.packages or options.python):
        raise UsageError(
            f"{title} comes as an image", remedy="Leave out --with and --python, or give your own --image."
        )
    warn_about_image_room(recipe, settings, nodes, running, say)
    say(f"{title} serves {size_text(files.size)} of weights as the model {files.name}")
    recipe = replace(
        recipe,
        command=[*recipe.command, "--host", "127.0.0.1", "--port", str(ENGINE_PORT), *words],
        env={"HF_HUB_OFFLINE": "1", **recipe.env},
        data=recipe.data | {files.folder: files.weights.url},
        tags={"mlops.command": shlex.join([files.address, *words])},
    )
    return Engine(recipe, f"{memory // 2**20}Mi", has_metrics=title != "transformers", path=path)


def _has_chosen_options(template: Json) -> bool:
    """Whether a version is a language model whose settings were read."""
    annotations = template["metadata"]["annotations"]
    variables = {variable["name"] for variable in template["spec"]["containers"][0].get("env", ())}
    return CONTENT in annotations and is_language_model([annotations[SERVES]]) and _UNREAD not in variables


def _check_words(words: Sequence[str]) -> None:
    for option in ("--host", "--port", "--api-key"):
        if has_option(words, option):
            raise UsageError(f"The gateway decides the engine's {option}", remedy="Leave it out.")


def _check_foreign_code(files: ModelFiles, words: Sequence[str], recipe: Recipe, say: Callable[[str], None]) -> None:
    """Raises InfraError if the engine is told to run code that a replica would lack. Some engines have their own."""
    if not files.facts.foreign_code or recipe.env.get("HF_HUB_OFFLINE") == "0":
        return
    brief = f"{files.name} takes its code from {', '.join(files.facts.foreign_code)}, which a replica does not have"
    remedy = (
        "If you trust all later versions of that repository, add --env HF_HUB_OFFLINE=0 and -- --trust-remote-code."
        " Or copy its files into the model's folder, remove its name from `auto_map`, and serve that from S3."
    )
    if has_option(words, "--trust-remote-code"):
        raise InfraError(brief, remedy=remedy)
    say(f"{brief}. It works only if the engine knows this architecture itself. {remedy}")


def _allowed(recipe: Recipe, types: Sequence[GpuType]) -> list[GpuType]:
    """Returns the types that a replica may get."""
    named = [kind for kind in types if not recipe.gpu_type or fits(recipe.gpu_type, kind)]
    return [kind for kind in named if kind.most_on_a_node >= recipe.gpus]


def _least_gpu_memory(recipe: Recipe, types: Sequence[GpuType]) -> int:
    """Returns the bytes that a replica has for itself on any of its nodes, or 0 if they are unknown."""
    if recipe.gpu_type == TIME_SLICED:
        return 0
    sizes = [kind.memory or 0 for kind in _allowed(recipe, types) if not kind.shared]
    return min(sizes, default=0) * 2**20 * recipe.gpus


def _is_too_small(kind: GpuType, gpus: int, files: ModelFiles) -> bool:
    return bool(kind.memory and kind.memory * 2**20 * gpus < files.needed)


def _type_with_room(files: ModelFiles, recipe: Recipe, types: Sequence[GpuType], say: Callable[[str], None]) -> str:
    """Returns the type for --gpus that keeps the replicas off the GPUs that are too small."""
    allowed = _allowed(recipe, types)
    small = [kind for kind in allowed if _is_too_small(kind, recipe.gpus, files)]
    if not small:
        return recipe.gpu_type
    least = math.ceil(files.needed / recipe.gpus / 10**9)
    if len(small) == len(allowed):
        largest = max(kind.memory or 0 for kind in small) * 2**20
        given = size_text(largest * recipe.gpus)
        brief = f"{files.name} needs about {size_text(files.needed)}, and --gpus gives it {given}"
        if not files.gguf:
            raise InfraError(
                brief, details="\n".join(kind.text for kind in types), remedy=_advice(files, recipe, types)
            )
        say(f"warning: {brief}. llama.cpp shortens the context, and computes what does not fit on the CPU.")
        least = largest // 10**9
    if recipe.gpu_type:
        return recipe.gpu_type
    say(f"it gets only GPUs with at least {least}GB")
    return f"{least}g"


def _check_split(files: ModelFiles, words: Sequence[str], recipe: Recipe, types: Sequence[GpuType]) -> None:
    if not can_split(files.facts, recipe.gpus) and not has_option(words, "--tensor-parallel-size", "-tp"):
        heads = files.facts.heads
        raise InfraError(
            f"vLLM cannot split {files.name} over {recipe.gpus} GPUs",
            cause=f"It has {heads} attention heads and {files.facts.key_value_heads or heads} key-value heads.",
            remedy=_advice(files, recipe, types),
        )


def _advice(files: ModelFiles, recipe: Recipe, types: Sequence[GpuType]) -> str:
    """Returns the fewest GPUs of one node that hold the model. Only powers of two divide its other sizes too."""
    for gpus in (1, 2, 4, 8, 16):
        for gpu_type in (recipe.gpu_type, ""):
            allowed = _allowed(replace(recipe, gpus=gpus, gpu_type=gpu_type), types)
            has_room = any(not kind.shared and not _is_too_small(kind, gpus, files) for kind in allowed)
            if has_room and can_split(files.facts, gpus):
                value = f"{gpu_type}:{gpus}" if gpu_type else gpus
                return f"Use --gpus {value}, or a quantized model."
    return "No node has GPUs that can hold it. Choose a quantized or a smaller model."


def _with_transformers(recipe: Recipe, files: ModelFiles, options: Options) -> Recipe:
    remedy = "Add --gpus 1, or serve a GGUF file of it: mlops serve hf://ORG/NAME:FILE.gguf"
    if files.facts.path in (EMBEDDINGS, RERANK):
        raise InfraError(
            f"{files.name} does not generate text, and `transformers serve` has no {files.facts.path}", remedy=remedy
        )
    if files.weights == files.mistral_weights:
        raise InfraError(f"{files.name} is in Mistral's format, which `transformers serve` cannot read", remedy=remedy)
    program = ["transformers"] if recipe.image else ["python", "-c", _TRANSFORMERS_FOR_ANY_NAME]
    # It lists the model by the path that it was given, so that has to be the name.
    command = ["sh", "-c", f'cd {MODELS} && exec "$@"', "sh", *program, "serve", files.name, "--device", "cpu"]
    if recipe.image:
        return replace(recipe, command=command)
    packages = [*CPU_ENGINE, *options.packages]
    needs = Needs(packages=[package for package in packages if not package.startswith(CONDA)])
    needs, python = with_python(needs, options.python or DEFAULT, packages)
    return replace(recipe, command=command, needs=needs, python=python)
