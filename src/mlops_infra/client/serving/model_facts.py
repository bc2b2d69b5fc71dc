"""What a language model's config.json or GGUF header says about it. They are read before its weights are copied."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass

from mlops_infra.client.serving.gguf_header import Header, read_header
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError
from mlops_infra.pod.serving.first_request import CHAT, COMPLETIONS, EMBEDDINGS, RERANK, TRANSCRIPTIONS

MOST_READ = 64 * 2**20
"""The bytes at the beginning of a file within which its settings have to be."""
_LAST_POOLING = 3
_RANK_POOLING = 4


@dataclass(frozen=True, kw_only=True)
class Facts:
    """A number is 0 if the model does not state it."""

    path: str
    """The path of the API that the model is made for. It is empty if the model does not show that."""
    family: str = ""
    chat_template: str = ""
    heads: int = 0
    key_value_heads: int = 0
    context: int = 0
    bytes_per_token: int = 0
    """The most that one token of the context takes in memory."""
    pools_last_token: bool = False
    reads_media: bool = False
    foreign_code: tuple[str, ...] = ()
    """The other repositories from which its `auto_map` takes code."""
    why_unread: str = ""
    """Why this machine could not fetch the settings. The nodes may still reach them."""


@dataclass(frozen=True)
class Folder:
    """A model's files with their sizes. `read` yields the first MOST_READ bytes of one, or raises InfraError."""

    address: str
    sizes: Mapping[str, int]
    read: Callable[[str], Generator[bytes]]

    def text(self, path: str) -> str:
        """Returns nothing if the model has no such file."""
        return b"".join(self.read(path)).decode("utf-8-sig", errors="replace") if self.sizes.get(path) else ""

    def settings(self, path: str) -> Json:
        with _understanding(self, path):
            return dict(json.loads(self.text(path) or "{}"))


@contextmanager
def _understanding(folder: Folder, path: str) -> Iterator[None]:
    try:
        yield
    except (ValueError, TypeError, AttributeError, OverflowError, RecursionError) as error:
        remedy = "Upload that file again, or choose another model."
        raise InfraError(f"{path} of {folder.address} is not valid", details=str(error), remedy=remedy) from None


def facts_of_config(folder: Folder) -> Facts:
    if "config.json" not in folder.sizes:
        params = folder.settings("params.json")
        heads = _count(params.get("n_heads"))
        return Facts(path="", family="mistral", heads=heads, key_value_heads=_count(params.get("n_kv_heads")))
    config = folder.settings("config.json")
    template = _chat_template(folder)
    with _understanding(folder, "config.json"):
        of_text = config.get("text_config") or config.get("llm_config") or config
        return Facts(
            path=_path_by_config(config, folder, template),
            family=str(config.get("model_type", "")),
            chat_template=template,
            heads=_count(of_text.get("num_attention_heads") or of_text.get("n_head")),
            key_value_heads=_count(of_text.get("num_key_value_heads")),
            reads_media="preprocessor_config.json" in folder.sizes
            or bool({"vision_config", "audio_config"} & {*config}),
            foreign_code=_foreign_code(config, folder.settings("tokenizer_config.json")),
        )


def _foreign_code(*settings: Json) -> tuple[str, ...]:
    """transformers writes such a class as REPOSITORY--MODULE.CLASS."""
    classes = json.dumps([part.get("auto_map") for part in settings])
    return tuple(sorted(set(re.findall(r'"([\w.-]+/[\w.-]+?)--', classes))))


def _count(value: object) -> int:
    return value if isinstance(value, int) else 0


def _chat_template(folder: Folder) -> str:
    if template := folder.text("chat_template.jinja"):
        return template
    for path in ("tokenizer_config.json", "chat_template.json"):
        # It can be a list of templates. They are only searched.
        if templates := folder.settings(path).get("chat_template"):
            return str(templates)
    return ""


def _path_by_config(config: Json, folder: Folder, template: str) -> str:
    architectures = " ".join(config.get("architectures") or ())
    family = config.get("model_type", "")
    if "ForSequenceClassification" in architectures:
        return RERANK
    if "bert" in family or "1_Pooling/config.json" in folder.sizes:
        return EMBEDDINGS
    if family == "whisper":
        return TRANSCRIPTIONS
    if any(ending in architectures for ending in ("ForCausalLM", "LMHeadModel", "ForConditionalGeneration")):
        return CHAT if template else COMPLETIONS
    return ""


def facts_of_gguf(folder: Folder, path: str) -> Facts:
    with _understanding(folder, path), closing(folder.read(path)) as pieces:
        header = read_header(pieces)
        if header.values.get("general.type") == "adapter":
            remedy = (
                f"Merge it into its base, and serve that: llama-export-lora -m BASE.gguf --lora {path} -o merged.gguf"
            )
            raise InfraError(f"{path} is a LoRA adapter, and not a whole model", remedy=remedy)
        family = header.values.get("general.architecture", "")
        values = {key.removeprefix(f"{family}."): value for key, value in header.values.items()}
        return Facts(
            path=_path_by_header(header, values),
            family=family,
            context=_count(values.get("context_length")),
            bytes_per_token=_bytes_per_token(values),
            pools_last_token=values.get("pooling_type") == _LAST_POOLING,
        )


def _path_by_header(header: Header, values: Json) -> str:
    if values.get("pooling_type") == _RANK_POOLING or header.tensors & {"cls.weight", "cls.output.weight"}:
        return RERANK
    if values.get("pooling_type") or values.get("attention.causal") is False:
        return EMBEDDINGS
    return CHAT


def _bytes_per_token(values: Json) -> int:
    """Returns the size of a token's keys and values in all layers, with two bytes for a number."""
    heads = values.get("attention.head_count", 0)
    cached_heads = values.get("attention.head_count_kv", heads)
    if isinstance(cached_heads, list):
        in_all_layers = sum(cached_heads)
    else:
        in_all_layers = cached_heads * values.get("block_count", 0) // (values.get("full_attention_interval") or 1)
    if isinstance(heads, list):
        heads = max(heads)
    width = values.get("embedding_length", 0) // (heads or 1)
    numbers = values.get("attention.key_length", width) + values.get("attention.value_length", width)
    return int(2 * in_all_layers * numbers)
