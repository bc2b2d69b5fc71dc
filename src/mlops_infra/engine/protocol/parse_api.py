"""Parses the output of curl or kubectl: objects, absent objects, or the reason why they are unknown."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.core.facts import ABSENT, Unknown
from mlops_infra.core.probe import ApiObject
from mlops_infra.engine.protocol.observe_sh import API_LIMIT

__all__ = ["TOO_LARGE", "ApiAnswer", "answer_list", "answer_object", "read_api"]

Frames = Mapping[str, tuple[bytes, str]]

TOO_LARGE = Unknown(f"the API's answer is larger than {API_LIMIT >> 20} MiB")

_FILE = re.compile(rb"==> \S*/(\d+) <==")
_NO_MATCH = re.compile(r'no matches for kind "([^"]+)" in version "([^"]+)"')
_NO_TYPE = re.compile(r"the server doesn't have a resource type|could not find the requested resource")
_NO_DISCOVERY = re.compile(r"couldn't get (current server API group list|resource list for (?!\S*metrics\.k8s\.io))")
"""After this, kubectl claims that the server lacks types which it has. Metrics are often down, and never read here."""
_HARMLESS = re.compile(r"^(Warning:|W\d{4} |ensure CRDs are installed first)|^\s*$")


@dataclass(frozen=True, slots=True)
class ApiAnswer:
    """`down`: why no API server could be queried. `failed`: why the query for objects failed.

    `got`: answers of curl, by the number of the probe.
    """

    down: str = ""
    failed: str = ""
    objects: Mapping[tuple[str, str, str, str], Mapping[str, Any]] = field(default_factory=dict)
    unknown_kinds: frozenset[tuple[str, str]] = frozenset()
    lists: Mapping[int, tuple[Mapping[str, Any], ...] | Any] = field(default_factory=dict)
    got: Mapping[int, Any] = field(default_factory=dict)


def read_api(frames: Frames, requests: Iterable[list[int]] = ()) -> ApiAnswer:
    """Read the frames with answers of the API. Without such frames the API was not queried.

    `requests`: numbers of probes that have one answer, see `observe.api_requests`.
    """
    if "api-down -" in frames:
        return ApiAnswer(down=_text(frames["api-down -"][0]))
    lists = {int(k.split()[1]): _list(frames, k) for k in frames if k.startswith("list ")}
    if "got -" in frames:
        ended, stderr = frames["got -"][1], _text(frames.get("got-said -", (b"", ""))[0])
        got = _got(frames["got -"][0])
        got |= {number: got[first] for first, *others in requests if first in got for number in others}
        return ApiAnswer(failed=_curl_error(ended, stderr), lists=lists, got=got)
    if "objects -" not in frames:
        return ApiAnswer(down="not queried", lists=lists)
    raw, ended = frames["objects -"]
    stderr = _text(frames.get("objects-said -", (b"", ""))[0])
    items, broken = _items(raw)
    missing = frozenset(() if _NO_DISCOVERY.search(stderr) else _NO_MATCH.findall(stderr))
    failed = _failure(ended, stderr, _NO_MATCH) or broken
    return ApiAnswer(failed=failed, objects={_key(i): i for i in items}, unknown_kinds=missing, lists=lists)


def answer_object(api: ApiAnswer, probe: ApiObject, number: int = -1) -> Any:
    """The object's JSON; Absent if the API reports that, or does not know the kind; else Unknown with the reason."""
    if api.down:
        return Unknown(api.down)
    if number in api.got:
        found = api.got[number]
        if not isinstance(found, Mapping) or "items" not in found:
            return found
        named = (item for item in found["items"] or () if item["metadata"]["name"] == probe.name)
        return next(({**_kind_of(found), **item} for item in named), ABSENT)
    for namespace in {probe.namespace, probe.namespace or "default"}:
        found = api.objects.get((probe.api_version, probe.kind, namespace, probe.name))
        if found is not None:
            return found
    if (probe.kind, probe.api_version) in api.unknown_kinds:
        return ABSENT
    return Unknown(api.failed) if api.failed else ABSENT


def answer_list(api: ApiAnswer, number: int) -> Any:
    if number in api.lists:
        return api.lists[number]
    found = api.got.get(number)
    if isinstance(found, Mapping) and "items" not in found:
        return Unknown("the API's answer is not a list")
    if isinstance(found, Mapping):
        return tuple({**_kind_of(found), **item} for item in found.get("items") or ())
    return found if found is not None else Unknown(api.down or api.failed or "not queried")


def _kind_of(listed: Mapping[str, Any]) -> dict[str, Any]:
    """The fields that items of a list do not repeat."""
    kind = str(listed.get("kind", "")).removesuffix("List")
    return {"apiVersion": listed.get("apiVersion", ""), "kind": kind}


def _got(text: bytes) -> dict[int, Any]:
    """The files that curl wrote, named by number, as printed by `head -v`: a line with the name, then the content.

    The API server writes each answer as one line.
    """
    answers: dict[int, Any] = {}
    number = -1
    for line in text.splitlines():
        if (named := _FILE.fullmatch(line)) is not None:
            number = int(named[1])
        elif line.strip():
            answers[number] = _answered(line)
    return answers


def _answered(line: bytes) -> Any:
    if line == b"404 page not found":  # a group that has no types yet
        return ABSENT
    try:
        found = json.loads(line)
    except ValueError, RecursionError:
        return TOO_LARGE if len(line) >= API_LIMIT else Unknown("the API's answer is incomplete")
    if not isinstance(found, dict):
        return Unknown("the API's answer is not an object")
    if found.get("kind") != "Status" or found.get("apiVersion") != "v1":
        return found
    return ABSENT if found.get("code") == 404 else Unknown(str(found.get("message") or "the API refused the request"))


def _curl_error(ended: str, stderr: str) -> str:
    """Why curl has no answer to some probes."""
    if ended in ("28", "124", "137"):
        return "the API server does not respond in time"
    reasons = re.findall(r"^curl: \(\d+\) (.+)", stderr, re.MULTILINE)
    return reasons[0] if reasons else f"the API server gave no answer (curl {ended})"


def _list(frames: Frames, what: str) -> Any:
    raw, ended = frames[what]
    stderr = _text(frames.get(what.replace("list ", "list-said ", 1), (b"", ""))[0])
    if ended != "0" and _NO_TYPE.search(stderr) and not _NO_DISCOVERY.search(stderr):
        return ABSENT
    items, broken = _items(raw)
    failed = _failure(ended, stderr, None) or broken
    return Unknown(failed) if failed else items


def _items(raw: bytes) -> tuple[tuple[Mapping[str, Any], ...], str]:
    """The objects of a List (or the single object) that kubectl printed, and the error in its output, if any."""
    if not raw.strip():
        return (), ""
    try:
        found = json.loads(raw)
    except ValueError, RecursionError:
        return (), "kubectl's answer is incomplete"
    if not isinstance(found, dict):
        return (), "kubectl's answer is not an object"
    if isinstance(found.get("items"), list) and str(found.get("kind", "")).endswith("List"):
        return tuple(found["items"]), ""
    return (found,), ""


def _failure(ended: str, stderr: str, expected: re.Pattern[str] | None) -> str:
    """Why kubectl failed. Empty if it did not fail, or only because of a kind whose CRD is not installed."""
    if ended == "0":
        return ""
    if ended in ("124", "137"):
        return "the API server does not respond in time"
    lines = [line for line in stderr.splitlines() if not _HARMLESS.search(line)]
    others = [line for line in lines if expected is None or not expected.search(line)]
    if others or not lines:
        return (others or [f"kubectl failed ({ended})"])[-1].strip()
    return ""


def _key(item: Mapping[str, Any]) -> tuple[str, str, str, str]:
    metadata = item.get("metadata", {})
    return (item.get("apiVersion", ""), item.get("kind", ""), metadata.get("namespace", ""), metadata.get("name", ""))


def _text(raw: bytes) -> str:
    return raw.decode("utf-8", "replace")
