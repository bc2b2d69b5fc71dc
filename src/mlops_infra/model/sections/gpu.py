"""The GPUs of a host."""

from __future__ import annotations

from typing import Any, Literal

from pydantic import Field, model_validator

from mlops_infra.model.sections.base import Section

__all__ = ["Gpu"]


class Gpu(Section):
    """Plain text instead of the mapping is the `vendor`."""

    vendor: Literal["nvidia"]
    share: int = Field(1, ge=1, le=100)
    """How many pods take turns on each GPU (time-slicing). They ask for `nvidia.com/gpu.shared`, and share its memory
    without any limit."""
    operator: bool = False
    """True: only containerd is prepared, for NVIDIA's GPU Operator as one of `addons`."""

    @model_validator(mode="before")
    @classmethod
    def _plain_text_is_the_vendor(cls, given: Any) -> Any:
        if isinstance(given, int):  # also true and false
            raise ValueError("write `gpu: nvidia` for a host with any number of GPUs, and leave it out for others")
        return {"vendor": given} if isinstance(given, str) else given
