"""Names the way to CUDA's compiler, which the image lacks, before a run that may need it waits for its GPUs."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from pathlib import PurePosixPath

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from mlops_infra.client.project.declared import declared_lines, project_folder
from mlops_infra.client.project.files import lenient_text_of, table_of, tool
from mlops_infra.client.project.requirements import parsed
from mlops_infra.client.project.sources import Source
from mlops_infra.client.project.tree import Tree
from mlops_infra.client.project.uv_project import versions_in
from mlops_infra.common.text import some_of
from mlops_infra.pod.common.build_tools import way_to_nvcc
from mlops_infra.pod.common.environment import local_part
from mlops_infra.pod.contract.recipe import Needs

_COMPILED = re.compile(
    "flash-attn|deepspeed|mamba-ssm|causal-conv1d|torch-(scatter|sparse|cluster)|detectron2|pytorch3d"
    "|flash-attention|tiny-cuda-nn|nvdiffrast|diff-gaussian-rasterization"
)
"""Well-known packages and repositories with CUDA code and without wheels on PyPI."""
_CUDA_OF_TORCH = (
    (range(11, 40), "2026-03-23", "13.0"),
    (range(8, 11), "2025-08-06", "12.8"),
    (range(7, 8), "2025-04-23", "12.6"),
    (range(5, 7), "2024-10-17", "12.4"),
    (range(1, 5), "2023-10-04", "12.1"),
)
"""Minor versions of torch 2, the day on which the first of them came out, and the CUDA of their builds on PyPI."""


def name_nvcc(tree: Tree, source: Source, needs: Needs, say: Callable[[str], None]) -> None:
    if re.search(r"cuda-(nvcc|toolkit|compiler)|cudatoolkit-dev|\bcuda(?![\w-])", " ".join(needs.conda)):
        return
    lines = [*source.lines, *declared_lines(tree, needs), *needs.packages]
    names = [name for name in _compiled_among(lines, needs) if not _has_own_wheels(tree, needs, name)]
    names += _own_extensions(tree, [*lines, *needs.local], needs.folder)
    if names:
        cuda = _cuda_of(list(parsed([*lines, *versions_in(source.lock)])), needs)
        say(f"{some_of(dict.fromkeys(names))} may need nvcc, which the image lacks. To get it, {way_to_nvcc(cuda)}")


def _compiled_among(lines: Sequence[str], needs: Needs) -> list[str]:
    names: list[str] = re.findall(r"git\+\w+://[^/\s]+/[^/\s]+/([\w-]+)", "\n".join(lines))
    # A page of links is the usual place of their wheels.
    if not any(line.startswith(("-f", "--find-links")) for line in needs.indexes):
        names += (canonicalize_name(requirement.name) for requirement in parsed(lines) if not requirement.url)
    return list(filter(_COMPILED.fullmatch, names))


def _has_own_wheels(tree: Tree, needs: Needs, name: str) -> bool:
    """Whether the settings of uv take a package from a place that is likely to have it built."""
    if needs.source not in ("uv.lock", "pyproject.toml"):
        return False
    uv = tool(table_of(tree, project_folder(tree, needs) / "pyproject.toml"), "uv")
    sources = [source for package, source in uv.get("sources", {}).items() if canonicalize_name(package) == name]
    return "find-links" in uv or bool(re.search(r"\.whl|'index'", str(sources)))


def _own_extensions(tree: Tree, lines: Sequence[str], folder: str) -> list[str]:
    paths = (line.removeprefix("-e ").partition("[")[0] for line in local_part("\n".join(lines)))
    scripts = (PurePosixPath(folder, path, "setup.py") for path in paths)
    return [str(script) for script in scripts if re.search(r"(?m)^[^#\n]*CUDAExtension", lenient_text_of(tree, script))]


def _cuda_of(requirements: Sequence[Requirement], needs: Needs) -> str:
    """Returns the CUDA of the torch that the run will probably get. After a failed build the pod names the real one."""
    ranges = [requirement.specifier for requirement in requirements if requirement.name.lower() == "torch"]
    text = " ".join([*map(str, ranges), *needs.indexes, *needs.conda])
    if named := re.search(r"(?:[+/]cu|(?:pytorch-cuda|cudatoolkit|cuda-version)[ =]+)(1\d)\.?(\d)", text):
        return f"{named[1]}.{named[2]}"
    for minors, released, cuda in _CUDA_OF_TORCH:
        versions = (f"2.{minor}.{patch}" for minor in minors for patch in range(3))
        is_allowed = any(all(version in allowed for allowed in ranges) for version in versions)
        if is_allowed and (not needs.as_of or needs.as_of >= released):
            return cuda
    return "11.7"
