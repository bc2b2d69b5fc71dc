"""What a pod downloads before its program starts, and what a mirror therefore needs."""

from __future__ import annotations

import platform
import re

PUBLIC = "https://conda.anaconda.org"
"""Where the channels are. A lock has these addresses, so that it outlives a site's mirror."""
_MICROMAMBA = {
    "x86_64": ("linux-64", "8761c382127e6363bd9e0a2451aa3ef90d071a79133f736e2f759a3bf13040dd"),
    "aarch64": ("linux-aarch64", "e705ffeed90ce0659eb546e4b1e1028c9eaf0bc9cc854867b19ac5ce0ba5852f"),
}
"""By machine, conda's name of the platform and the SHA-256 of the package."""


def micromamba_package() -> tuple[str, str]:
    """Returns the path of micromamba's package below PUBLIC, and its SHA-256."""
    subdirectory, digest = _MICROMAMBA[platform.machine()]
    return f"conda-forge/{subdirectory}/micromamba-2.9.0-0.tar.bz2", digest


def end_of(day: str) -> str:
    """Returns the last moment of a day in UTC. uv would take a day alone in the machine's time zone."""
    return f"{day}T23:59:59Z"


def with_python_of(image: str, python: str) -> str:
    """Returns an image of uv, or its sibling with another Python."""
    if f"-python{python}" in image:
        return image
    return re.sub(r"-python[\d.]+", f"-python{python}", image.partition("@")[0])
