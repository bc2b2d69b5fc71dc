"""The command of vLLM for a model, the memory that it needs, and the numbers of GPUs over which it can be split."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import replace

from mlops_infra.client.serving.engine_words import has_option, values_of
from mlops_infra.client.serving.model_facts import Facts
from mlops_infra.client.serving.model_files import ModelFiles
from mlops_infra.common.json_types import Json
from mlops_infra.errors import UsageError
from mlops_infra.kube.objects import quantity
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.serving.first_request import CHAT, EMBEDDINGS, RERANK, TRANSCRIPTIONS

NAMES_OPTION = "--served-model-name"
_MEDIA_OPTION = "--allowed-media-domains"
_SHARE_OPTION = "--gpu-memory-utilization"
_USUAL_PERCENT = 92
"""What vLLM takes of a GPU's memory without that option."""
_GIB = 2**30
_FOR_CONTEXTS = 8 * _GIB
_TOOL_PARSERS = (
    ("gpt_oss", "", "openai"),
    ("gemma4", "<|tool_call>", "gemma4"),
    ("glm4_moe_lite", "<arg_key>", "glm47"),
    ("glm", "<arg_key>", "glm45"),
    ("kimi", "<|tool_calls_section_begin|>", "kimi_k2"),
    ("deepseek_v3", "```json", "deepseek_v3"),
    ("deepseek_v3", "tool▁calls▁begin", "deepseek_v31"),
    ("granite", "<|tool_call|>", "granite"),
    ("granite", "<tool_call>", "granite4"),
    ("llama4", "tools", "llama4_pythonic"),
    ("llama", "<|start_header_id|>ipython", "llama3_json"),
    ("", "[TOOL_CALLS]", "mistral"),
    ("", "<tool_call> <function=", "qwen3_coder"),
    ("", "<tool_call> arguments", "hermes"),
)
"""The beginning of a `model_type`, words of a chat template, and their parser. The first row that fits counts.

The type alone is not enough, because a fine-tuned model keeps it and may write its calls in another way.
"""
_REASONING_PARSERS = {"qwen3": "qwen3", "glm": "glm45", "gemma4": "gemma4"}
"""By the beginning of a `model_type`, for templates that have the switch `enable_thinking`."""
_VARIABLES = {
    # Without these three each new pod would compile its kernels again.
    "VLLM_CACHE_ROOT": "/cache/vllm",
    "TRITON_CACHE_DIR": "/cache/triton",
    "FLASHINFER_WORKSPACE_BASE": "/cache/flashinfer",
    "VLLM_NO_USAGE_STATS": "1",
}


def with_vllm(
    recipe: Recipe, files: ModelFiles, words: Sequence[str], say: Callable[[str], None], running: Json | None
) -> Recipe:
    command = ["vllm", "serve", files.folder, NAMES_OPTION, files.name, "--max-model-len", "auto"]
    command += ["--tensor-parallel-size", str(recipe.gpus)]
    if not has_option(words, _MEDIA_OPTION):
        command += _media_options(files.facts, running, say)
    if files.facts.path not in (EMBEDDINGS, RERANK, TRANSCRIPTIONS):
        command += _parser_options(files, words, say)
    return replace(recipe, command=command, env=_VARIABLES | recipe.env)


def memory_beside_gpus(files: ModelFiles) -> int:
    """Returns the bytes that vLLM's processes need on the node."""
    return min(files.needed + 2 * _GIB, 8 * _GIB)


def in_unified_memory(recipe: Recipe, files: ModelFiles, words: Sequence[str], total: int) -> tuple[Recipe, int]:
    """Limits vLLM's share of a node's `total` bytes. Returns the recipe, and the bytes that a replica reserves."""
    beside = memory_beside_gpus(files)
    if given := " ".join(values_of(words, _SHARE_OPTION)):
        try:
            return recipe, math.ceil(float(given) * total / _GIB) * _GIB + beside
        except (ValueError, OverflowError):
            raise UsageError(f"vLLM's {_SHARE_OPTION} cannot be {given}", remedy="Give a share such as 0.3.") from None
    wanted = files.needed + _FOR_CONTEXTS
    if recipe.memory:
        wanted = max(int(quantity(recipe.memory)) - beside, files.needed)
    wanted = math.ceil(wanted / _GIB) * _GIB
    percent = min(max(100 * wanted // total, 1), _USUAL_PERCENT)
    return replace(recipe, command=[*recipe.command, _SHARE_OPTION, str(percent / 100)]), wanted + beside


def path_on_vllm(facts: Facts, words: Sequence[str]) -> str:
    """Returns nothing if the user's options may turn the model into one of another kind."""
    return "" if has_option(words, "--runner", "--convert", "--task", "--hf-overrides") else facts.path


def can_split(facts: Facts, gpus: int) -> bool:
    """Each GPU gets as many attention heads as the others. Key-value heads are divided too, or else repeated."""
    cached = facts.key_value_heads
    return facts.heads % gpus == 0 and (cached % gpus == 0 or gpus % cached == 0)


def _media_options(facts: Facts, running: Json | None, say: Callable[[str], None]) -> list[str]:
    """Keeps a caller's URLs from reaching addresses in the cluster, unless callers may already depend on URLs."""
    advice = f"To name the allowed hosts, add: -- {_MEDIA_OPTION} HOST"
    may_read_media = facts.reads_media or facts.why_unread
    if running and not has_option(running["spec"]["template"]["spec"]["containers"][0]["command"], _MEDIA_OPTION):
        if may_read_media:
            say(f"warning: vLLM fetches any media URL of a caller, also inside the cluster. {advice}")
        return []
    if may_read_media:
        say(f"vLLM takes images and other media as `data:` URLs, and fetches them from no host. {advice}")
    return [_MEDIA_OPTION, "none.invalid"]  # An empty list allows all hosts.


def _parser_options(files: ModelFiles, words: Sequence[str], say: Callable[[str], None]) -> list[str]:
    options = []
    if has_option(words, "--tool-call-parser"):
        if not has_option(words, "--enable-auto-tool-choice"):
            options.append("--enable-auto-tool-choice")
    elif parser := _tool_parser(files):
        options += ["--enable-auto-tool-choice", "--tool-call-parser", parser]
    elif files.facts.path == CHAT:
        say(
            "tool calls are off, because this model's format for them is unknown: vLLM refuses requests with `tools`. "
            "To turn them on, add: -- --tool-call-parser NAME"
        )
    if not has_option(words, "--reasoning-parser") and (parser := _reasoning_parser(files.facts)):
        options += ["--reasoning-parser", parser]
    return options


def _tool_parser(files: ModelFiles) -> str:
    if files.weights == files.mistral_weights:
        return "mistral"
    for family, signs, parser in _TOOL_PARSERS:
        if files.facts.family.startswith(family) and all(sign in files.facts.chat_template for sign in signs.split()):
            return parser
    return ""


def _reasoning_parser(facts: Facts) -> str:
    """A parser takes the whole answer of a model that does not think for reasoning, so it needs evidence."""
    if "enable_thinking" in facts.chat_template:
        for family, parser in _REASONING_PARSERS.items():
            if facts.family.startswith(family):
                return parser
    answer_start = facts.chat_template.rpartition("add_generation_prompt")[2]
    if "<think>" not in answer_start:
        return ""
    if "</think>" not in answer_start:
        return "deepseek_r1"
    return "deepseek_v3" if facts.family.startswith("deepseek_v3") else ""
