"""Output of `mirror`: the contents, the URLs, and the settings for cluster.yaml."""

from __future__ import annotations

import sys
from typing import Any, TextIO

from mlops_infra.mirror import MirrorFacts, MirrorServer
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.terminal.console import style_for, write, write_json

__all__ = ["as_data", "settings", "show", "show_added", "show_served"]


def as_data(facts: MirrorFacts) -> dict[str, Any]:
    """The output of `mirror build --json` and `mirror status --json`."""
    return {
        "directory": str(facts.directory),
        "source": facts.source,
        "fingerprint": facts.fingerprint,
        "key_file": str(facts.key_file),
        "codenames": list(facts.codenames),
        "images": list(facts.images),
        "packages": {name: list(found) for name, found in facts.packages.items()},
        "files": list(facts.files),
        "python": list(facts.python),
        "conda": list(facts.conda),
        "models": list(facts.models),
    }


def show(facts: MirrorFacts, *, as_json: bool, out: TextIO | None = None) -> None:
    stream = out or sys.stdout
    if as_json:
        write_json(stream, as_data(facts))
        return
    style = style_for(stream)
    lines = [
        f"{style.strong(str(facts.directory))}, built from {facts.source}",
        f"signing key {facts.fingerprint} ({facts.key_file})",
    ]
    for codename, packages in facts.packages.items():
        lines += ["", f"apt/{codename}: {len(packages)} packages"]
        lines += [f"  {package}" for package in packages if package.split("_")[0] in NAMED]
    lines += ["", "images", *(f"  {image}" for image in facts.images)]
    lines += ["", "files", *(f"  {file}" for file in facts.files), ""]
    if facts.python or facts.conda or facts.models:
        lines.append(_added(facts.python, facts.conda, facts.models))
    write(stream, "\n".join(lines))


def show_added(layout: MirrorLayout, *, as_json: bool) -> None:
    python, conda, models = layout.python_files(), layout.conda_files(), layout.models()
    if as_json:
        write_json(sys.stdout, {"directory": str(layout.root), "python": python, "conda": conda, "models": models})
    else:
        write(sys.stdout, f"{layout.root} now has in all:\n{_added(python, conda, models)}")


def _added(python: tuple[str, ...], conda: tuple[str, ...], models: tuple[str, ...]) -> str:
    counts = f"Python packages: {len(python)}\nconda packages: {len(conda)}\nmodels: {len(models)}\n"
    return counts + "".join(f"  {name}\n" for name in models)


NAMED = frozenset({"kubelet", "kubeadm", "kubectl", "cri-tools", "kubernetes-cni", "containerd.io", "haproxy"})
"""Packages that are listed separately."""


def settings(facts: MirrorFacts, server: MirrorServer) -> str:
    """The sections of cluster.yaml for a site that uses this mirror."""
    registries = sorted({image.partition("/")[0] for image in facts.images})
    lines = [
        "mirrors:",
        "  apt:",
        f"    - url: {server.files_url}/apt/{{codename}}",
        "      key_file: mirror-key.asc",
        f"      fingerprint: {facts.fingerprint}",
        "  registries:",
        *(f"    {name}: {server.registry_url}/v2/{name}" for name in registries),
        f"  files: {server.files_url}/files",
        *(["  image_digests: image-digests.json"] if "image-digests.json" in facts.files else []),
        *(["workbench:"] if facts.python or facts.conda or facts.models else []),
        *([f"  package_index: {server.files_url}/python"] if facts.python else []),
        *([f"  conda_mirror: {server.files_url}/conda"] if facts.conda else []),
        *([f"  hf_endpoint: {server.files_url}/huggingface"] if facts.models else []),
    ]
    return "\n".join(lines) + "\n"


def show_served(facts: MirrorFacts, server: MirrorServer, out: TextIO | None = None) -> None:
    stream = out or sys.stdout
    there = "image-digests.json" in facts.files
    digests = f", the digests of the images at {server.files_url}/files/image-digests.json" if there else ""
    write(
        stream,
        f"Serving {facts.directory} on {server.files_url} and {server.registry_url}; stop it with Ctrl-C.\n"
        f"The key is at {server.files_url}/apt/key.asc"
        f"{digests}. In cluster.yaml:\n\n{settings(facts, server)}",
    )
