"""Builds the image of the ingress controller without the public registry: the original controller with Debian's nginx.

The controller, its Lua code and its template are from its Go module; nginx, its Lua module and the libraries are from
Debian. The public image contains its own build of OpenResty: Lua libraries that Debian does not have are replaced by
substitutes (`stand_ins/lua`). The stream module has no Lua, so `tcp-services` and `udp-services` do not work.
"""

from __future__ import annotations

import os
import shutil
import stat
import tarfile
from collections.abc import Iterator
from importlib.resources import as_file, files
from pathlib import Path

from mlops_infra.builds.components import INGRESS_MODULE
from mlops_infra.builds.golang import Toolchain
from mlops_infra.builds.official import official
from mlops_infra.mirror.cache import Cache, Recipe, sha256_file
from mlops_infra.mirror.debian import ingress_packages
from mlops_infra.mirror.oci import BIND_CAPABILITY, Image, layer_of_tar
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import MirrorError, Say

__all__ = ["adapted_template", "ingress_image", "pack"]

USER = 101
"""The user of the public image, which the manifest also sets."""
_GROUP = 82
_OWNED = ("etc/nginx", "etc/ingress-controller", "var/log/nginx", "var/lib/nginx", "tmp/nginx")
_MADE = (
    "etc/ingress-controller/ssl", "etc/ingress-controller/auth", "etc/ingress-controller/geoip",
    "etc/ingress-controller/telemetry", "var/log/nginx", "var/lib/nginx", "tmp/nginx", "run", "dev", "proc", "sys",
)  # fmt: skip
_ACCOUNTS = {
    "etc/passwd": f"root:x:0:0::/:/bin/sh\nwww-data:x:{USER}:{_GROUP}::/:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n",
    "etc/group": f"root:x:0:\nwww-data:x:{_GROUP}:\nnogroup:x:65534:\n",
}
_MODULES = ("ndk_http_module", "ngx_http_lua_module", "ngx_http_headers_more_filter_module", "ngx_stream_module")
_STREAM = """# This nginx has no Lua in its stream part: only a listener that takes the controller's (empty) list of TCP
# and UDP services, without which its every reconfiguration would count as failed. ssl_preread: read, then close.
stream {
    access_log off;
    error_log {{ $cfg.ErrorLogPath }} {{ $cfg.ErrorLogLevel }};
    server {
        listen 127.0.0.1:{{ .StreamPort }};
        ssl_preread on;
        preread_timeout 2s;
        return "";
    }
    {{ range $snippet := .StreamSnippets }}
    {{ $snippet }}
    {{ end }}
}
"""


def ingress_image(reference: str, programs: Path, *, toolchain: Toolchain, cache: Cache, say: Say) -> Image:
    """The image with its upstream name. `programs` is the directory with the controller and its helper programs."""
    scratch = cache.root / ".modules"
    scratch.mkdir(parents=True, exist_ok=True)
    upstream = toolchain.module(*INGRESS_MODULE, scratch) / "rootfs" / "etc" / "nginx"
    debs, may_bind = ingress_packages(cache, say), official(reference).may_bind
    with as_file(files("mlops_infra.builds.stand_ins").joinpath("lua")) as lua:
        inputs = [*debs.glob("*.deb"), *programs.iterdir(), *lua.iterdir(), Path(__file__)]
        recipe: Recipe = {
            "kind": "ingress-root",
            "inputs": {path.name: sha256_file(path) for path in sorted(inputs) if path.is_file()},
            "module": list(INGRESS_MODULE),
            "may_bind": may_bind,
        }

        def make(into: Path) -> None:
            say("root file system of the ingress controller image, with Debian's nginx")
            root = into / "root"
            _unpack(debs, root)
            _add_controller(root, programs, upstream, lua)
            pack(root, into / "layer.tar", may_bind)
            shutil.rmtree(root)

        home = cache.product("ingress-root", recipe, make)
    layer = layer_of_tar(home / "layer.tar", cache, "ingress")
    return Image(reference, (layer,))


def adapted_template(template: str) -> str:
    """Changes nginx.tmpl for an nginx that loads its modules dynamically and has no Lua in the stream module.

    Raises MirrorError if the template has changed upstream.
    """
    pid, stream = "pid {{ .PID }};\n", template.find("\nstream {\n")
    end = template.find("\n}\n", stream)
    if template.count(pid) != 1 or stream < 0 or end < 0 or "tcp_udp_balancer" in template[:stream] + template[end:]:
        raise MirrorError("nginx.tmpl of the ingress controller has changed upstream")
    loaded = "".join(f"load_module /usr/lib/nginx/modules/{name}.so;\n" for name in _MODULES)
    return (template[: stream + 1] + _STREAM + template[end + 3 :]).replace(pid, pid + loaded)


def _unpack(debs: Path, root: Path) -> None:
    for name in ("bin", "sbin", "lib", "lib64"):
        (root / "usr" / name).mkdir(parents=True, exist_ok=True)
        (root / name).symlink_to(f"usr/{name}")
    for deb in sorted(debs.glob("*.deb")):
        run(["dpkg-deb", "-x", deb, root], what=f"unpack {deb.name}")
    bundle = root / "etc" / "ssl" / "certs" / "ca-certificates.crt"
    bundle.parent.mkdir(parents=True, exist_ok=True)
    bundle.write_bytes(
        b"".join(one.read_bytes() for one in sorted((root / "usr/share/ca-certificates").rglob("*.crt")))
    )
    for name in ("doc", "man", "locale", "info", "lintian", "bug", "ca-certificates"):
        shutil.rmtree(root / "usr" / "share" / name, ignore_errors=True)


def _add_controller(root: Path, programs: Path, upstream: Path, lua: Path) -> None:
    nginx = root / "etc" / "nginx"
    for name in ("sites-enabled", "sites-available", "modules-enabled", "conf.d"):
        shutil.rmtree(nginx / name, ignore_errors=True)
    shutil.copytree(upstream, nginx, dirs_exist_ok=True, ignore=shutil.ignore_patterns("test"), copy_function=_copy)
    for stand_in in lua.glob("*.lua"):
        target = nginx / "lua" / (stand_in.stem.replace(".", "/") + ".lua")
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(stand_in, target)
    template = nginx / "template" / "nginx.tmpl"
    template.write_text(adapted_template(template.read_text()))
    (nginx / "modules").symlink_to("/usr/lib/nginx/modules")
    for name in ("nginx-ingress-controller", "wait-shutdown"):
        shutil.copyfile(programs / name, root / name)
        (root / name).chmod(0o755)
    for name in _MADE:
        (root / name).mkdir(parents=True, exist_ok=True)
    for path, text in _ACCOUNTS.items():
        (root / path).write_text(text)
    for name, stream in (("access.log", "stdout"), ("error.log", "stderr")):
        (root / "var/log/nginx" / name).unlink(missing_ok=True)
        (root / "var/log/nginx" / name).symlink_to(f"/dev/{stream}")
    for link, there in (("usr/bin/nginx", "/usr/sbin/nginx"), ("usr/local/lib/libmimalloc.so", _mimalloc(root))):
        (root / link).parent.mkdir(parents=True, exist_ok=True)
        (root / link).symlink_to(there)
    (root / "tmp").chmod(0o1777)


def _copy(source: str, target: str) -> None:
    # Files in Go's cache are read-only, but the controller must be able to write these.
    shutil.copyfile(source, target)
    Path(target).chmod(0o644)


def _mimalloc(root: Path) -> str:
    found = sorted((root / "usr/lib").rglob("libmimalloc.so.*"))
    if not found:
        raise MirrorError("the Debian package has no libmimalloc")
    return "/" + str(found[0].relative_to(root))


def pack(root: Path, target: Path, may_bind: tuple[str, ...]) -> None:
    """Packs the directory as a tarball, owned by root except what the controller writes.

    The files `may_bind` get the capability to bind low ports."""
    with tarfile.open(target, "w", format=tarfile.PAX_FORMAT) as tar:
        for path in _sorted(root):
            inside = str(path.relative_to(root))
            entry = tar.gettarinfo(path, inside)
            entry.uid = entry.gid = 0
            entry.uname = entry.gname = ""
            entry.mtime = 0
            if any(inside == owned or inside.startswith(f"{owned}/") for owned in _OWNED):
                entry.uid, entry.gid = USER, _GROUP
            if f"/{inside}" in may_bind:
                entry.pax_headers = BIND_CAPABILITY
            if entry.isreg():
                entry.mode = stat.S_IMODE(path.stat().st_mode)
                with path.open("rb") as file:
                    tar.addfile(entry, file)
            else:
                tar.addfile(entry)


def _sorted(root: Path) -> Iterator[Path]:
    for folder, names, leaves in os.walk(root):
        names.sort()
        yield from (Path(folder, name) for name in sorted([*names, *leaves]))
