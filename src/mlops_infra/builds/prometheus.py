"""Builds Prometheus, Alertmanager and node-exporter for the lab, in releases that Debian does not have.

Their Go modules lack the compiled web pages, so only their APIs work. Of Prometheus's service discoveries only those
for Kubernetes, DNS, files and HTTP are built in: the others bring the SDKs of a dozen clouds.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from mlops_infra.builds.golang import Toolchain, copy_module
from mlops_infra.mirror.cache import Cache, Recipe
from mlops_infra.mirror.progress import Say

__all__ = ["COMMANDS", "build_monitoring"]

COMMANDS = {
    "prometheus": ("-tags=remove_all_sd,enable_kubernetes_sd,enable_dns_sd", "./cmd/prometheus", "./cmd/promtool"),
    "alertmanager": ("./cmd/alertmanager", "./cmd/amtool"),
    "node_exporter": (".",),
}
"""The build tags and main packages of each project, by its name in `versions`."""
_EMBEDDED = {"alertmanager": "ui/app/dist/index.html"}
"""A web page without which the program does not compile."""


def build_monitoring(name: str, version: str, cache: Cache, toolchain: Toolchain, say: Say) -> Path:
    """The directory with the programs of one of COMMANDS. Raises MirrorError if the release is not available."""
    recipe: Recipe = {"kind": name, "version": version, "commands": COMMANDS[name], "go": toolchain.version}

    def make(into: Path) -> None:
        say(f"building {name} {version}")
        work = into / ".work"
        copy_module(toolchain, f"github.com/prometheus/{name}", _module_version(name, version), work)
        if page := _EMBEDDED.get(name):
            (work / page).parent.mkdir(parents=True, exist_ok=True)
            (work / page).write_text("The lab has no web pages of this program.\n")
        flags = f"-s -w -X github.com/prometheus/common/version.Version={version}"
        toolchain.compile(
            "-mod=mod", "-buildvcs=false", "-ldflags", flags, "-o", f"{into}/",
            *COMMANDS[name], cwd=work, what=f"build {name}",
        )  # fmt: skip
        shutil.rmtree(work)

    return cache.product(name, recipe, make)


def _module_version(name: str, version: str) -> str:
    """Prometheus 3.13.5 is v0.313.5 of its module."""
    major, minor, patch = version.split(".")
    return f"v0.{major}{int(minor):02}.{patch}" if name == "prometheus" else f"v{version}"
