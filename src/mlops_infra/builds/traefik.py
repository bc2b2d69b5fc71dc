"""Builds Traefik for the lab from its Go module, with substitutes for modules that the module proxy does not have.

All code for Ingresses is original. Missing are the SDKs of a dozen DNS providers (only used by the DNS challenge of
ACME), a nested module with three empty types, and the newest commit of the fork that checks passwords.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable
from importlib.resources import files
from pathlib import Path

from mlops_infra.builds.golang import Toolchain, copy_module
from mlops_infra.mirror.cache import Cache, Recipe
from mlops_infra.mirror.progress import MirrorError, Say

__all__ = ["build_traefik", "traefik_recipe"]

MODULE = "github.com/traefik/traefik/v3"
_LEGO = "github.com/go-acme/lego/v5"
_EXTENSIONS = "github.com/traefik/traefik/dynamic/ext"
_FORKS = {
    # The commit that releases up to 3.6 require; 3.7 requires a newer one that is not available.
    "github.com/abbot/go-http-auth": "github.com/containous/go-http-auth@v0.4.1-0.20200324110947-a37a7636d23e",
    "github.com/gorilla/mux": "github.com/containous/mux@v0.0.0-20250523120546-41b6ec3aed59",
}
"""The replacements in Traefik's go.mod, which Go ignores because Traefik is not the main module here."""


def _sources() -> dict[str, str]:
    return {name: files("mlops_infra.builds.stand_ins").joinpath(name).read_text() for name in _STAND_INS}


def traefik_recipe(version: str, toolchain: Toolchain) -> Recipe:
    return {"kind": "traefik", "version": version, "forks": _FORKS, "stand-ins": _sources(), "go": toolchain.version}


def build_traefik(
    version: str, cache: Cache, toolchain: Toolchain, say: Say, compiled: Callable[[], None] = lambda: None
) -> Path:
    """The directory with `traefik` of a release such as 3.7.23; 3.6 and older have other modules.

    `compiled` is called for every compiled package. Raises MirrorError if the release is not available, or has other
    modules.
    """
    sources, recipe = _sources(), traefik_recipe(version, toolchain)

    def make(into: Path) -> None:
        work = into / ".work"
        work.mkdir()
        toolchain.output("mod", "init", "lab/traefik", cwd=work, what="start a Go module")
        _stand_in(version, sources, toolchain, work)
        for name, fork in _FORKS.items():
            toolchain.output("mod", "edit", f"-replace={name}={fork}", cwd=work, what=f"pin {name}")
        package = f"{MODULE}/cmd/traefik"
        toolchain.output("get", "-tool", f"{package}@v{version}", cwd=work, what=f"resolve {package}")
        say(f"building traefik {version} (with substitutes)")
        flags = f"-s -w -X {MODULE}/pkg/version.Version=v{version}"
        toolchain.compile(
            "-ldflags", flags, "-o", str(into / "traefik"), package,
            cwd=work, what="build traefik", compiled=compiled,
        )  # fmt: skip
        shutil.rmtree(work)

    return cache.product("traefik", recipe, make)


_STAND_INS = ("traefik-dns.go", "traefik-ext.go")


def _stand_in(version: str, sources: dict[str, str], toolchain: Toolchain, work: Path) -> None:
    probe = work / "probe"
    wanted = (toolchain.module(MODULE, f"v{version}", probe) / "go.mod").read_text()
    number = re.search(rf"{re.escape(_LEGO)} (v\S+)", wanted)
    if number is None:
        raise MirrorError(
            f"Traefik {version} does not have the same modules as releases since 3.7",
            cause=f"its go.mod does not name {_LEGO}",
        )
    lego = work / "lego"
    copy_module(toolchain, _LEGO, number[1], lego, "providers", "cmd", "e2e", "main.go", "*_test.go")
    shutil.rmtree(probe)
    (lego / "providers" / "dns").mkdir(parents=True)
    (lego / "providers" / "dns" / "stand_in.go").write_text(sources["traefik-dns.go"])
    extensions = work / "ext"
    extensions.mkdir()
    (extensions / "stand_in.go").write_text(sources["traefik-ext.go"])
    (extensions / "go.mod").write_text(f"module {_EXTENSIONS}\n\ngo 1.27\n")
    for name, there in ((_LEGO, "./lego"), (_EXTENSIONS, "./ext")):
        toolchain.output("mod", "edit", f"-replace={name}={there}", cwd=work, what=f"replace the module {name}")
