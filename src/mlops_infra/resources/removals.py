"""Removes files that mlops-infra wrote and that cluster.yaml no longer declares.

The manifest of the host (/var/lib/mlops-infra/manifest.json) lists the files that resources wrote. It is read from the
host, so it is untrusted: only paths in a few known places are removed, and never through a symbolic link.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, fields, is_dataclass
from typing import Any

from mlops_infra.core import Change, Facts, Handler, Kind, Probe, ReadText, Resource, Shell
from mlops_infra.resources.apt_sources import MARK, SOURCES, own_directory, own_source
from mlops_infra.resources.kernel import EARLIER_SYSCTLS
from mlops_infra.resources.text import digest, quote
from mlops_infra.resources.unit import daemon_reload, stop_unit_of

__all__ = ["MANIFEST", "Removals", "claimed_paths", "files_of", "files_written", "parts_of"]

MANIFEST = ReadText("/var/lib/mlops-infra/manifest.json")
ALWAYS = "always"
"""In place of a sha256: removed also when it was edited."""
KEPT = "/var/lib/mlops-infra/removed"
"""Where edited files are kept."""


def _restart(unit: str) -> Handler:
    return Handler(f"removed:{unit}", f"systemctl try-restart {unit} || :\n", order=60, title=f"restart {unit}")


_SYSCTL = Handler(
    "removed:sysctls",
    f"""\
[ ! -e {EARLIER_SYSCTLS.path} ] || while IFS= read -r line; do
  # Containers and virtual machines behind a bridge have no network without these. cni0 is the bridge of the pods.
  case ${{line%%=*}} in
  */ip_forward | */bridge-nf-call-*)
    bridges=$(ip -o link show type bridge) || continue
    if command -v dockerd >/dev/null || printf %s "$bridges" | grep -qv ': cni0:'; then continue; fi ;;
  esac
  case ${{line%%=*}} in *..*) ;; /proc/sys/*) printf '%s\\n' "${{line#*=}}" >"${{line%%=*}}" || : ;; esac
done <{EARLIER_SYSCTLS.path}
rm -f {EARLIER_SYSCTLS.path}
""",
    order=60,
    title="restore kernel settings",
)
_STOP_HAPROXY = Handler(
    "removed:haproxy", "systemctl -q disable --now haproxy.service\n", order=60, title="stop HAProxy"
)
_UNPIN_IMAGES = Handler(
    "removed:pins",
    """\
for name in $(ctr --namespace k8s.io images list --quiet 'labels."mlops-infra/needed"==true'); do
  ctr --namespace k8s.io images label "$name" io.cri-containerd.pinned= mlops-infra/needed= >/dev/null
done
""",
    order=60,
    title="unpin images",
)
_PLACES: tuple[tuple[str, tuple[Handler, ...]], ...] = (
    (r"/etc/mlops-infra/.+", ()),
    (r"/usr/local/lib/mlops-infra/keep-images", (_UNPIN_IMAGES,)),
    (r"/usr/local/lib/mlops-infra/.+", ()),
    (r"/var/lib/prometheus/node-exporter/backup-volumes-enabled\.prom", ()),
    (r"/etc/containerd/certs\.d/[^/]+/[^/]+", ()),
    (r"/etc/apt/(apt\.conf|auth\.conf|sources\.list)\.d/[^/]+", ()),
    (r"/etc/apt/keyrings/[^/]+", ()),
    (r"/etc/apt/mlops-infra/[^/]+/[^/]+", ()),
    (r"/etc/needrestart/conf\.d/mlops-infra[^/]*", ()),
    (r"/etc/modules-load\.d/mlops-infra[^/]*", ()),
    (r"/etc/sysctl\.d/[^/]*mlops-infra[^/]*", (_SYSCTL,)),
    (r"/etc/(systemd/network|NetworkManager/conf\.d)/[^/]*mlops-infra[^/]*", ()),
    (r"/etc/systemd/sleep\.conf\.d/mlops-infra[^/]*", ()),
    (r"/etc/systemd/timesyncd\.conf\.d/mlops-infra[^/]*", (_restart("systemd-timesyncd.service"),)),
    (r"/etc/chrony/sources\.d/mlops-infra[^/]*|/etc/default/chrony", (_restart("chrony.service"),)),
    (r"/etc/haproxy/haproxy\.cfg", (_STOP_HAPROXY,)),
    (r"/etc/systemd/system/(mlops-infra[^/]*|[^/]+\.d/mlops-infra[^/]*)", (daemon_reload(),)),
)
"""Patterns of the paths that may be removed, with what has to run afterwards."""

_OWN = re.compile(r".*/mlops-infra/.+|.*/[^/]*mlops-infra[^/]*")
"""Paths that belong to mlops-infra alone: `up` would overwrite what was edited there, so it is not kept."""
_DIRECTORIES = re.compile(
    r"/etc/mlops-infra/.+|/etc/apt/mlops-infra(/[^/]+)?|/etc/containerd/certs\.d/[^/]+|/etc/systemd/system/[^/]+\.d"
)
"""Directories that are removed when they are empty."""
_APT_SOURCE = re.compile(r"/etc/apt/sources\.list\.d/(\w[^/]*)\.sources")
_APT_KEYS = "/etc/apt/keyrings/"

_SCRIPT = f"""\
gone() {{ # path, whether it is removed in any case (1 or empty), sha256 of what was written
  [ -e "$1" ] || [ -L "$1" ] || return 0
  if [ "$(cd -P -- "${{1%/*}}" && pwd)" != "${{1%/*}}" ] || {{ [ -d "$1" ] && [ ! -L "$1" ]; }}; then
    echo "left alone, because it is a directory or behind a symbolic link: $1"; return 0
  fi
  if [ -n "$2" ] || [ -L "$1" ]; then rm -f -- "$1"
  elif [ -n "$3" ] && [ "$(sha256sum <"$1")" = "$3  -" ]; then rm -f -- "$1"
  elif [ -z "$3" ] && head -n 3 -- "$1" | grep -q 'Written by mlops-infra'; then rm -f -- "$1"
  else
    mkdir -p -m 0700 {KEPT}
    mv -f -- "$1" "{KEPT}/$(printf %s "${{1#/}}" | tr / _)"
    echo "edited on the host, kept in {KEPT}: $1"
  fi
}}
"""


def files_written(resource: Resource) -> Mapping[str, str]:
    """The files that a resource writes whole (its attribute `files`), with the sha256 of their content.

    It is empty where the content depends on the host, and ALWAYS for secrets: a digest could help to guess them.
    """
    found = {}
    for part in parts_of(resource):
        for file in getattr(part, "files", ()):
            found[file.path] = ALWAYS if file.sensitive else digest(file.data) if file.data else ""
    return found


def claimed_paths(resources: Iterable[Resource]) -> frozenset[str]:
    """All paths that these resources manage, including those that must not exist."""
    paths: set[str] = set()
    for resource in resources:
        paths |= {*files_written(resource), *_paths_of_id(resource.id)}
        paths |= {getattr(part, "path", "") for part in parts_of(resource)}
    return frozenset(paths - {""})


def parts_of(resource: Resource) -> Iterator[Resource]:
    """A resource, and those that it wraps."""
    yield resource
    if is_dataclass(resource):
        for one in fields(resource):
            # Comparing every value with the protocol would take a tenth of a run without changes.
            if is_dataclass(inner := getattr(resource, one.name)) and isinstance(inner, Resource):
                yield from parts_of(inner)


def files_of(facts: Facts) -> Mapping[str, str]:
    """The files that the host's manifest lists. One with only resource ids (`owned`) has no sha256 of them."""
    text = facts.value(MANIFEST)
    try:
        manifest = json.loads(text or "{}")
        if "files" in manifest:
            return {str(path): str(sha256) for path, sha256 in manifest["files"].items()}
        return {path: "" for owned in manifest.get("owned", ()) for path in _paths_of_id(str(owned))}
    except ValueError, TypeError, AttributeError, RecursionError:
        return {}


def _paths_of_id(owned: str) -> tuple[str, ...]:
    kind, _, name = owned.partition(":")
    if kind == "apt-repository":
        return (f"/etc/apt/keyrings/{name}.asc", f"/etc/apt/sources.list.d/{name}.sources")
    return (name,) if kind in {"file", "sysctls", "kernel-modules"} else ()


@dataclass(frozen=True, slots=True)
class Removals:
    """Removes the files that mlops-infra wrote and no phase declares. `declared`: `claimed_paths` of the whole host."""

    declared: frozenset[str] = field(repr=False)

    id = "removals"
    title = "files that are no longer declared"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({MANIFEST})

    def paths(self, facts: Facts) -> tuple[str, ...]:
        """What has to be removed, in order: timers, services and apt sources before the files that they use."""
        found = [path for path in files_of(facts) if path not in self.declared and _place(path) is not None]
        return tuple(sorted(found, key=_order))

    def diff(self, facts: Facts) -> Change | None:
        paths = self.paths(facts)
        if not paths:
            return None
        known = files_of(facts)
        script, handlers = _SCRIPT, dict[str, Handler]()
        for path in paths:
            script += stop_unit_of(path)
            always = "1" if _OWN.fullmatch(path) or known[path] == ALWAYS else ""
            sha256 = known[path] if re.fullmatch(r"[0-9a-f]{64}", known[path]) else ""
            script += _sparing_other_sources(path, f"gone {quote(path)} {quote(always)} {quote(sha256)}")
            handlers |= {handler.id: handler for handler in _place(path) or ()}
        script += "".join(f"rmdir {quote(name)} 2>/dev/null || :\n" for name in self._emptied(paths))
        return Change(
            self.id, self.title, Kind.REMOVE, "cluster.yaml no longer declares them", (Shell(self.title, script),),
            "\n".join(map(_line_of_plan, paths)), tuple(handlers.values()),
        )  # fmt: skip

    def _emptied(self, paths: Iterable[str]) -> list[str]:
        """Directories to remove where they are empty now, the deepest first; never one that is declared."""
        parents = {posixpath.dirname(path) for path in paths}
        parents |= {posixpath.dirname(parent) for parent in parents}
        return sorted((p for p in parents - self.declared if _DIRECTORIES.fullmatch(p)), key=len, reverse=True)


def _order(path: str) -> tuple[bool, bool, bool, str]:
    return not path.endswith(".timer"), not stop_unit_of(path), path.startswith(_APT_KEYS), path


def _line_of_plan(path: str) -> str:
    """With the conditions of `_sparing_other_sources`, which only the host can decide."""
    if path.startswith(_APT_KEYS):
        return f"- {path}, unless another source uses it"
    if source := _APT_SOURCE.fullmatch(path):
        return f"- {path}, if it is ours, and {posixpath.basename(own_source(source[1]))}"
    return f"- {path}"


def _sparing_other_sources(path: str, removal: str) -> str:
    """The script around the removal of a file. apt's usual names, such as docker.sources, may be somebody else's."""
    if path.startswith(_APT_KEYS):
        is_used = f"grep -qsF -- {quote(path)} {SOURCES}"
        return f"if {is_used}; then echo {quote(f'left alone, because a source uses it: {path}')}; else {removal}; fi\n"
    source = _APT_SOURCE.fullmatch(path)
    if source is None:
        return f"{removal}\n"
    if not _OWN.fullmatch(path):
        removal = f"if grep -qs {quote('^' + MARK)} {quote(path)}; then {removal}; fi"
    directory = own_directory(source[1])
    aside = (own_source(source[1]), f"{directory}/mirrors", f"{directory}/key.asc")
    lines = [removal, *(f"gone {quote(one)} 1 ''" for one in aside)]
    lines.append(f"rmdir {quote(directory)} {quote(posixpath.dirname(directory))} 2>/dev/null || :")
    return "\n".join(lines) + "\n"


def _place(path: str) -> tuple[Handler, ...] | None:
    """What has to run after the removal of a file; None where the path may not be removed."""
    if posixpath.normpath(path) != path or not path.isprintable():
        return None
    return next((handlers for pattern, handlers in _PLACES if re.fullmatch(pattern, path)), None)
