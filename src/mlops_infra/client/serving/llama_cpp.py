"""The command of llama.cpp for a GGUF file, and the memory that it then needs.

By default its four slots share one context, and all chats fail when that is full. Here each slot has its own, and
further requests wait for a slot.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from mlops_infra.client.serving.engine_words import has_option, values_of
from mlops_infra.client.serving.model_files import ModelFiles
from mlops_infra.errors import UsageError
from mlops_infra.kube.objects import quantity
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.serving.first_request import CHAT, EMBEDDINGS, RERANK

PROJECTOR_OPTIONS = ("--mmproj", "-mm")
_MIB = 2**20
_GIB = 2**30
_MOST_SLOTS = 4
_CONTEXT_ON_CPUS = 8192
_LEAST_CONTEXT_ON_GPUS = 32768
_CONTEXT_OF_A_TEXT = 2048
"""For embedders and rerankers, which compute a whole text at once."""
_SPELLINGS = {
    "--ctx-size": ("-c", "LLAMA_ARG_CTX_SIZE"),
    "--parallel": ("-np", "LLAMA_ARG_N_PARALLEL"),
    "--cache-ram": ("-cram", "LLAMA_ARG_CACHE_RAM"),
    "--batch-size": ("-b", "LLAMA_ARG_BATCH"),
    "--ubatch-size": ("-ub", "LLAMA_ARG_UBATCH"),
}


@dataclass(frozen=True)
class LlamaCpp:
    """`words` are the user's. `gpu_memory` is the least that a replica gets, in bytes, or 0 if that is unknown."""

    recipe: Recipe
    files: ModelFiles
    words: Sequence[str]
    gpu_memory: int
    has_gpu_memory: bool
    """Whether the model is in a GPU's own memory, and not in that of the node."""

    @property
    def path(self) -> str:
        """The path of the API that it will answer."""
        if has_option(self.words, "--rerank", "--reranking") or values_of(self.words, "--pooling") == ["rank"]:
            return RERANK
        return self.files.facts.path

    def completed_recipe(self, image: str, say: Callable[[str], None]) -> Recipe:
        recipe = self.recipe
        files = self.files
        command = ["/app/llama-server", "--model", f"{files.folder}/{files.gguf}", "--alias", files.name, "--metrics"]
        if files.projector and not has_option(self.words, *PROJECTOR_OPTIONS, "--no-mmproj"):
            say(
                "images are off, because llama.cpp would fetch any URL of a caller, also inside the cluster. "
                f"To turn them on, add: -- --mmproj {files.folder}/{files.projector}"
            )
        if self.path == EMBEDDINGS:
            command.append("--embeddings")
        elif self.path == RERANK:
            command.append("--reranking")
        numbers = self._numbers()
        for option, number in numbers.items():
            if option not in self._given():
                command += [option, str(number)]
        if recipe.cpus:
            command += ["--threads", str(math.ceil(recipe.cpus))]
        if (slots := numbers["--parallel"]) > 0:
            tokens = numbers.get("--ctx-size", 0) // slots
            if self._computes_whole_texts():
                tokens = min(tokens or numbers["--ubatch-size"], numbers["--ubatch-size"])
            length = f"up to {tokens:,} tokens" if tokens else "as many tokens as fit"
            say(f"a request may have {length}, and a replica answers {slots} at a time while others wait")
        # The image has its libraries in its own working folder.
        env = {"LD_LIBRARY_PATH": "/app", "CUDA_CACHE_PATH": "/cache/cuda", **recipe.env}
        return replace(recipe, command=command, image=recipe.image or image, env=env)

    def memory(self) -> int:
        """Returns the bytes that a replica reserves on its node."""
        numbers = self._numbers()
        cache = max(numbers["--cache-ram"], 0) * _MIB
        if self.has_gpu_memory:
            left_over = max(self.files.size + _GIB - self.gpu_memory, 0) if self.gpu_memory else 0
            return min(self.files.needed, 6 * _GIB) + left_over + cache
        contexts = (numbers["--ctx-size"] or self.files.facts.context) * self.files.facts.bytes_per_token
        if "--ctx-size" in self._given():
            # With a sliding window a long context takes a fraction of the estimate, which no node may have.
            contexts = min(contexts, self._room_for_contexts())
        return self._without_contexts() + contexts + cache

    def _given(self) -> dict[str, int]:
        """Returns the numbers that the user has chosen, by an option or by its variable."""
        given = {}
        for option, (short, variable) in _SPELLINGS.items():
            if text := " ".join(values_of(self.words, option, short)) or self.recipe.env.get(variable):
                if not text.removeprefix("-").isdecimal():
                    raise UsageError(f"llama.cpp's {option} cannot be {text}", remedy="Give a whole number.")
                given[option] = int(text)
        return given

    def _computes_whole_texts(self) -> bool:
        """Whether a text has to fit into one batch, whose memory grows with the square of its size."""
        pooling = values_of(self.words, "--pooling")
        pools_last_token = pooling == ["last"] if pooling else self.files.facts.pools_last_token
        return self.path == RERANK or (self.path == EMBEDDINGS and not pools_last_token)

    def _numbers(self) -> dict[str, int]:
        given = self._given()
        slots = max(given.get("--parallel", 1), 1)
        if self._computes_whole_texts():
            batch = given.get("--ubatch-size") or self._at_most(_CONTEXT_OF_A_TEXT)
            batches = {"--batch-size": batch, "--ubatch-size": batch}
            return {"--parallel": slots, "--ctx-size": slots * self._at_most(batch), "--cache-ram": 0} | batches | given
        if self.path != CHAT:
            return self._slots(slots) | {"--cache-ram": 0} | given
        numbers = {"--parallel": 1, "--cache-ram": self._prompt_cache() // _MIB}
        if "--ctx-size" not in given:
            numbers |= self._slots(max(given.get("--parallel", 0), 0))
        return numbers | given

    def _slots(self, wanted: int) -> dict[str, int]:
        fitting = self._room_for_contexts() // max(self.files.facts.bytes_per_token, 1)
        context = self._at_most(_LEAST_CONTEXT_ON_GPUS if self.has_gpu_memory else _CONTEXT_ON_CPUS)
        slots = wanted or max(min(fitting // context, _MOST_SLOTS), 1)
        if not self.has_gpu_memory:
            return {"--parallel": slots, "--ctx-size": slots * context}
        if slots == 1 or fitting < slots * context or not self.files.facts.context:
            # Then llama.cpp fits the context to the GPUs.
            return {"--parallel": slots}
        return {"--parallel": slots, "--ctx-size": slots * self._at_most(fitting // slots // 256 * 256)}

    def _at_most(self, tokens: int) -> int:
        return min(self.files.facts.context or tokens, tokens)

    def _without_contexts(self) -> int:
        # A chat model computes in small batches.
        return self.files.needed - (_GIB // 2 if self.path == CHAT else 0)

    def _prompt_cache(self) -> int:
        """Returns the bytes for the chats that have lost their slot. llama.cpp would take 8 GiB."""
        usual = 2 * _GIB if self.has_gpu_memory else _GIB // 2
        return min(usual, int(quantity(self.recipe.memory)) // 8) if self.recipe.memory else usual

    def _room_for_contexts(self) -> int:
        if self.has_gpu_memory:
            return max(self.gpu_memory - self.files.needed - self.recipe.gpus * _GIB, 0)
        if self.recipe.memory:
            return max(int(quantity(self.recipe.memory)) - self._without_contexts() - self._prompt_cache(), 0)
        return max(self.files.size, 2 * _GIB)
