"""Compiles any set of probes to one POSIX sh script, with one fork per kind of probe.

The answer consists of tab-separated records, `kind, number, mark, …`, between `BEGIN <nonce> <protocol>` and
`END <nonce> <count>`. Marks: `=` an answer, `-` absent, `!` unreadable. Files and the output of commands are in one
record, API objects in another: base64 of frames that start and end with the nonce. `engine.protocol.parse` reads the
answer; both number the probes with `numbered`.

One curl reads sixteen API objects at a time, in a quarter of kubectl's time. Several objects of a kind in one namespace
are requested as a list, but never Secrets or objects without a namespace, whose lists can be large or belong to others.
A list by label would make the API server read every object of that kind. Only CRDs are read from the server's cache,
which may be older than the apply whose result we check.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from itertools import groupby
from shlex import quote
from typing import Any
from urllib.parse import urlencode

from mlops_infra.core.probe import (
    ApiList,
    ApiObject,
    Command,
    KernelFeature,
    Package,
    Probe,
    ReadLink,
    ReadText,
    Sha256,
    Stat,
    Swaps,
    Sysctl,
    System,
    Unit,
)
from mlops_infra.core.text import to_bytes
from mlops_infra.engine.protocol.observe_sh import PROLOGUE, SECTIONS

__all__ = ["COMMAND_LIMIT", "OBSERVE_COMMAND", "PROTOCOL", "ApiEndpoint", "api_requests", "compile_observe", "numbered"]

OBSERVE_COMMAND = "sh -s"
"""The command for `Session.exchange`; the script is its standard input."""

PROTOCOL = 1
COMMAND_LIMIT = 262_144
"""Largest stdout of a Command in bytes; with more, the answer is Unknown."""

_CHUNK = 200
"""Largest number of paths for one program, far below ARG_MAX."""

_PACKAGE = re.compile(r"[a-z0-9][a-z0-9+.-]+")
_UNIT = re.compile(r"[A-Za-z0-9:_.\\@-]+\.(service|socket|timer|mount|swap|target|slice|path|device|automount|scope)")
_PATTERN = re.compile(r"/[A-Za-z0-9_./*-]+")
_NAME = re.compile(r"[a-z0-9][a-z0-9:._-]*")
_WORD = re.compile(r"[A-Za-z0-9_.=!,()/ -]+")

_CACHED = "?resourceVersion=0"
"""The API server's cached copy, which lags by milliseconds. It halves the server's work for a CRD, which is large."""

# Features that may be built into the kernel: then /sys/module has no entry, but these paths exist.
_FEATURE_PATHS = {
    "br_netfilter": "/proc/sys/net/bridge/bridge-nf-call-iptables",
    "nf_conntrack": "/proc/sys/net/netfilter/nf_conntrack_max",
    "ip_vs": "/proc/net/ip_vs",
}


@dataclass(frozen=True, slots=True)
class ApiEndpoint:
    """The API server that a master queries: its own (`https://<node address>:6443`), with the kubeconfig admin.conf."""

    server: str
    kubeconfig: str = "/etc/kubernetes/admin.conf"


def numbered(probes: Iterable[Probe[Any]]) -> tuple[Probe[Any], ...]:
    """Each probe once, in the order in which the script and the parser number them."""
    return _numbered(frozenset(probes))


# Cached, because all hosts of one role have the same probes, and each needs the order twice.
@lru_cache(maxsize=64)
def _numbered(probes: frozenset[Probe[Any]]) -> tuple[Probe[Any], ...]:
    return tuple(sorted(probes, key=lambda p: (type(p).__name__, repr(p))))


def compile_observe(probes: Iterable[Probe[Any]], nonce: str, api: ApiEndpoint | None = None) -> bytes:
    """The script, for `sh -s`. Without `api`, the answers to API probes are Unknown.

    It is one function that is called at the end: a truncated script does nothing, and no program that it starts can
    read its text. Raises ValueError for invalid names, so that a probe cannot inject shell code.
    """
    if not re.fullmatch(r"[A-Za-z0-9]{8,}", nonce):
        raise ValueError("a nonce is eight or more letters and digits")
    return to_bytes(_script(numbered(probes), api).replace("@NONCE@", nonce, 1))


@lru_cache(maxsize=64)
def _script(probes: tuple[Probe[Any], ...], api: ApiEndpoint | None) -> str:
    """The script with a placeholder for the nonce, which occurs only in its first lines."""
    body = [f'held="BEGIN $N {PROTOCOL}$nl"']
    kinds = {type(p) for p in probes}
    wanted = {name for name, kind_set in _NEEDS.items() if kinds & kind_set}
    for section in _SECTION_COMPILERS:
        body.extend(section(probes))
    body.extend(_texts(probes))
    end = 'held="${held}END $N $n$nl"; flush'
    if api is not None and (requests := list(_api(probes, api))):
        # A pipe, so that the API server works while the host is observed. `tail` holds the one line until it is read.
        body = [
            "{",
            *requests,
            "} 3>&1 | base64 -w 0 | tail -n 1 | {",
            "{",
            *body,
            "} </dev/null",
            *_blob("cat"),
            end,
            "}",
        ]
    else:
        body.append(end)
    functions = [SECTIONS[name] for name in SECTIONS if name in wanted]
    main = "main() {\n" + "\n".join(body) + "\n}\nmain </dev/null\n"
    return "\n".join([PROLOGUE, *functions, main])


def _calls(function: str, pairs: Iterable[tuple[str, ...]]) -> Iterator[str]:
    """Calls of one sh function with quoted words, and a limited number of words per call."""
    found = list(pairs)
    for start in range(0, len(found), _CHUNK):
        words = " \\\n".join(" ".join(quote(word) for word in pair) for pair in found[start : start + _CHUNK])
        yield f"{function} {words}"


def _of(kind: type[Any], probes: tuple[Probe[Any], ...]) -> Iterator[tuple[str, Any]]:
    for number, probe in enumerate(probes):
        if isinstance(probe, kind):
            yield str(number), probe


def _paths(probes: tuple[Probe[Any], ...]) -> Iterator[str]:
    stats = {p.path: n for n, p in _of(Stat, probes)}
    links = {p.path: n for n, p in _of(ReadLink, probes)}
    yield from _calls("q_path", ((stats.get(p, ""), links.get(p, ""), _path(p)) for p in sorted({*stats, *links})))
    yield from _calls("q_sha", ((n, _path(p.path)) for n, p in _of(Sha256, probes)))


def _path(path: str) -> str:
    if not path.startswith("/") or "\0" in path:
        raise ValueError(f"not an absolute path: {path!r}")
    return path


def _kernel(probes: tuple[Probe[Any], ...]) -> Iterator[str]:
    sysctls = list(_calls("q_sysctl", ((n, p.path) for n, p in _of(Sysctl, probes))))
    if any(_of(System, probes)):
        yield "trie=/proc/net/fib_trie"
        sysctls = sysctls or ["q_sysctl"]
    yield from sysctls
    features = ((n, _word(p.module.replace("-", "_"))) for n, p in _of(KernelFeature, probes))
    yield from _calls("q_feature", ((n, module, _FEATURE_PATHS.get(module, "")) for n, module in features))
    for number, _ in _of(Swaps, probes):
        yield f"q_swaps {number}"


def _packages_and_units(probes: tuple[Probe[Any], ...]) -> Iterator[str]:
    packages = [(_checked(_PACKAGE, p.name, "package"),) for _, p in _of(Package, probes)]
    yield from _calls("q_pkg", packages)
    units = [(_checked(_UNIT, p.name, "unit"),) for _, p in _of(Unit, probes)]
    yield from _calls("q_unit", units)


def _system(probes: tuple[Probe[Any], ...]) -> Iterator[str]:
    for number, _ in _of(System, probes):
        yield f"q_system {number}"


# _system comes after _paths and _kernel, because it reports what their stat and grep have found.
_SECTION_COMPILERS = (_paths, _kernel, _system, _packages_and_units)

_NEEDS: dict[str, set[type[Any]]] = {
    "path": {Stat, ReadLink},
    "sha": {Sha256},
    "sysctl": {Sysctl, System},
    "feature": {KernelFeature},
    "swaps": {Swaps},
    "pkg": {Package},
    "unit": {Unit},
    "system": {System},
    "text": {ReadText},
    "command": {Command},
    "api": {ApiObject, ApiList},
}


def _blob(*command: str) -> tuple[str, ...]:
    """The lines for a record with the base64 that `command` prints."""
    return ("flush; printf 'blob\\t-\\t=\\t'", *command, "n=$((n+1)); held=$nl")


def _texts(probes: tuple[Probe[Any], ...]) -> Iterator[str]:
    """The probes of the host whose answers are free text: one pipeline with one base64."""
    texts = sorted(_of(ReadText, probes), key=lambda text: text[1].limit)
    inner = [
        call
        for limit, of_one in groupby(texts, key=lambda text: text[1].limit)
        for call in _calls(f"q_text {limit + 1}", ((n, _path(p.path)) for n, p in of_one))
    ]
    for number, probe in _of(Command, probes):
        if len(to_bytes(probe.script)) > 100_000:
            raise ValueError(f"the script of command {probe.id!r} is too long for one argument")
        words = [number, str(int(probe.timeout)), str(COMMAND_LIMIT), quote(probe.script)]
        inner.append(" ".join(["q_command", *words, *(_checked(_PATTERN, f, "pattern of files") for f in probe.files)]))
    if inner:
        yield from _blob("{", *inner, "} 3>&1 | base64 -w 0")


def _api(probes: tuple[Probe[Any], ...], api: ApiEndpoint) -> Iterator[str]:
    objects = [p for _, p in _of(ApiObject, probes)]
    lists = list(_of(ApiList, probes))
    if not objects and not lists:
        return
    yield f"if q_api_ready {quote(api.server)} {quote(api.kubeconfig)}; then"
    direct = [(number, probe) for number, probe in lists if probe.api_version]
    if objects or direct:
        words = " \\\n".join(f"{numbers[0]} {quote(path)}" for path, numbers in api_requests(probes).items())
        yield f"if q_api_keys; then q_api_get {words}"
        yield "else"
        # A stream of JSON documents without `---` between them: kubectl reads it as JSON and would fail at the dash.
        documents = "\n".join(json.dumps(_document(p)) for p in objects)
        yield f"q_api_objects {quote(documents)}" if objects else ":"
        yield from map(_listed, direct)
        yield "fi"
    yield from (_listed(one) for one in lists if one not in direct)
    yield "fi"


def _listed(numbered_list: tuple[str, ApiList]) -> str:
    number, probe = numbered_list
    selector = quote(_word(probe.selector)) if probe.selector else "''"
    return f"q_api_list {quote(_word(probe.resource))} {number} {selector}"


def api_requests(probes: tuple[Probe[Any], ...]) -> dict[str, list[int]]:
    """URL paths, each with the numbers of the probes that it answers. The first number names the file of the answer.

    Several objects of a kind in one namespace are read as a list, because most of the API server's work is for each
    request. Not Secrets: others keep theirs there too. Objects without a namespace (CRDs, nodes) can be many and large,
    and are taken from a list only if that is read anyway.
    """
    inside = [_collection_path(p) for _, p in _of(ApiObject, probes) if p.namespace and p.kind != "Secret"]
    lists = {path for path, count in Counter(inside).items() if count > 1}
    lists |= {_list_path(p) for _, p in _of(ApiList, probes) if p.api_version}
    requests: dict[str, list[int]] = {}
    for number, probe in enumerate(probes):
        if isinstance(probe, ApiObject):
            path = _collection_path(probe)
            if path not in lists:
                path += f"/{_name(probe.name)}{_CACHED if probe.kind == 'CustomResourceDefinition' else ''}"
        elif isinstance(probe, ApiList) and probe.api_version:
            path = _list_path(probe)
        else:
            continue
        requests.setdefault(path, []).append(number)
    return requests


def _collection_path(probe: ApiObject) -> str:
    """The URL path of all objects of a kind. The plural follows the rules of Kubernetes (`UnsafeGuessKindToResource` of
    apimachinery)."""
    kind = _word(probe.kind).lower()
    if kind.endswith("s"):
        plural = kind if kind == "endpoints" else f"{kind}es"
    else:
        plural = f"{kind[:-1]}ies" if kind.endswith("y") else f"{kind}s"
    inside = f"/namespaces/{_name(probe.namespace)}" if probe.namespace else ""
    return f"{_group_path(probe.api_version)}{inside}/{_word(probe.plural or plural)}"


def _list_path(probe: ApiList) -> str:
    chosen = {"labelSelector": probe.selector, "fieldSelector": probe.fields}
    query = urlencode({name: selector for name, selector in chosen.items() if selector})
    return f"{_group_path(probe.api_version)}/{_word(probe.resource)}{query and '?' + query}"


def _group_path(api_version: str) -> str:
    return f"/{'apis' if '/' in api_version else 'api'}/{_word(api_version)}"


def _document(probe: ApiObject) -> dict[str, Any]:
    metadata = {"name": probe.name} | ({"namespace": probe.namespace} if probe.namespace else {})
    return {"apiVersion": probe.api_version, "kind": probe.kind, "metadata": metadata}


def _name(text: str) -> str:
    return _checked(_NAME, text, "name in the API")


def _word(text: str) -> str:
    return _checked(_WORD, text, "word")


def _checked(pattern: re.Pattern[str], text: str, noun: str) -> str:
    if not pattern.fullmatch(text):
        raise ValueError(f"not a {noun}: {text!r}")
    return text
