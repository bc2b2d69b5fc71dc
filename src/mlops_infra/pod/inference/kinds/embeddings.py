"""Checks the indices of PyTorch's embeddings before they are used.

On a GPU an index out of range is a device-side assertion, after which the process cannot use the GPU any more.
"""

from __future__ import annotations

from functools import partial
from typing import Any

_OPERATORS = ("aten.embedding.", "aten.embedding_bag.", "aten._embedding_bag")


class OutOfRangeError(IndexError):
    """Its text does not show the index, which may be a caller's value."""

    def __init__(self, index: int, size: int) -> None:
        super().__init__(f"an index is outside an embedding of {size} rows")
        self.index = index
        self.size = size


def check_indices(indices: Any, size: int) -> None:
    if indices.numel() and not indices.is_nested:
        for index in map(int, indices.aminmax()):
            if not 0 <= index < size:
                raise OutOfRangeError(index, size)


def guard_modules(model: Any) -> None:
    import torch

    # A subclass with its own `forward` may take something else than indices.
    plain = (torch.nn.Embedding.forward, torch.nn.EmbeddingBag.forward)
    for module in model.modules():
        if isinstance(module, torch.nn.Embedding | torch.nn.EmbeddingBag) and type(module).forward in plain:
            module.register_forward_pre_hook(partial(_check_arguments, module.num_embeddings))


def _check_arguments(size: int, module: Any, arguments: tuple[Any, ...]) -> None:
    for indices in arguments[:1]:
        check_indices(indices, size)


def guard_graph(module: Any) -> None:
    """An exported model has operators in place of modules."""
    nodes = [node for node in module.graph.nodes if str(node.target).startswith(_OPERATORS)]
    for node in nodes:
        with module.graph.inserting_before(node):
            module.graph.call_function(_check_operands, node.args[:2])
    if nodes:
        module.recompile()


def _check_operands(weights: Any, indices: Any) -> None:
    check_indices(indices, len(weights))
