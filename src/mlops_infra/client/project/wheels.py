"""For which versions of Python a project's pinned packages have wheels, from its lock file or from the index."""

from __future__ import annotations

import hashlib
import html
import io
import json
import re
import time
import zipfile
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote, urljoin

from packaging.requirements import Requirement
from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.utils import canonicalize_name
from packaging.version import InvalidVersion, Version

from mlops_infra.client.project.requirements import parsed
from mlops_infra.common.tls import client_context

if TYPE_CHECKING:
    import httpx

PYPI = "https://pypi.org/simple"
PYTHONS = ("3.13", "3.12", "3.14", "3.11", "3.10", "3.15", "3.9", "3.8")
"""The versions that are considered, the preferred one first."""
_REMEMBERED = 7 * 86400
_DEPTH = 2
"""The project's own requirements, and theirs."""


@dataclass(frozen=True)
class Pin:
    """A requirement with the versions of Python for which it has wheels, or is not needed."""

    text: str
    pythons: Sequence[str]
    has_source: bool = True


class NoAnswerError(Exception):
    """The index cannot be asked from this machine."""


def pod_markers(python: str) -> dict[str, str]:
    """Returns the values of environment markers in a pod."""
    system = {"sys_platform": "linux", "platform_system": "Linux", "os_name": "posix", "platform_machine": "x86_64"}
    return system | {"python_version": python, "python_full_version": f"{python}.99", "extra": ""}


def _pythons_of(wheel: str) -> set[str]:
    """Returns the versions of Python on which a pod can install the wheel with this file name."""
    *_, interpreters, abi, platforms = wheel.removesuffix(".whl").split("-")
    if platforms != "any" and not re.search(r"(^|\.|many)linux\w*_x86_64", platforms):
        return set()
    found = set[str]()
    for kind, minor in re.findall(r"(cp|py)3(\d*)", interpreters):
        if kind == "py" or abi == "abi3":
            found |= {python for python in PYTHONS if int(python[2:]) >= int(minor or 0)}
        elif abi in (f"cp3{minor}", "none"):
            found.add(f"3.{minor}")
    return found


def pins_in_lock(lock: str) -> list[Pin]:
    """Returns the packages of a uv.lock, poetry.lock or pdm.lock that have wheels for Linux."""
    pythons: dict[str, set[str]] = {}
    versions = {}
    for wheel in re.findall(r'[/"]([^/"\s-]+(?:-[^/"\s-]+){4,5})\.whl"', lock):
        name, version, *_ = wheel.split("-")
        pythons.setdefault(name, set()).update(_pythons_of(wheel))
        versions[name] = unquote(version)
    pins = []
    for name, found in pythons.items():
        if found and not found.issuperset(PYTHONS):
            pins.append(Pin(f"{name}=={versions[name]}", sorted(found | _not_needed_on(name, lock))))
    return pins


def _not_needed_on(name: str, lock: str) -> set[str]:
    """Returns the versions of Python for which the markers in a lock file exclude a package."""
    pattern = re.sub("[-_.]+", "[-_.]", name.lower())
    # uv writes them where a package is required, and Poetry and PDM into its own table.
    places = re.findall(rf'\{{ name = "{pattern}"[^\n]*', lock)
    places = places or re.findall(rf'\nname = "{pattern}"\n(?:[^\n]+\n){{1,9}}', lock)
    needed = set[str]()
    for place in places:
        marker = re.search(r'markers? = "((?:\\"|[^"])*)"', place)
        text = f"any; {marker[1]}".replace("\\", "") if marker else "any"
        # Extras are left to the installer.
        requirement = next(parsed(["any" if "extra" in text else text]), Requirement("any"))
        needed |= _needed_on(requirement, PYTHONS, {""})
    return set(PYTHONS) - needed if places else set()


@dataclass(frozen=True)
class _File:
    name: str
    url: str
    version: Version
    python_range: SpecifierSet

    @property
    def pythons(self) -> set[str]:
        found = _pythons_of(self.name) if self.name.endswith(".whl") else set()
        return {python for python in found if any(f"{python}.{patch}" in self.python_range for patch in (0, 99))}


@dataclass(frozen=True)
class Index:
    """A package index. `memory` is a folder for its answers."""

    url: str = PYPI
    memory: Path | None = None

    def pins(self, lines: Iterable[str]) -> list[Pin]:
        """Returns the requirements with an upper bound, and such requirements of theirs. Raises NoAnswerError.

        The newest version of any other package is taken to fit the preferred Python.
        """
        wanted = sorted({str(requirement) for requirement in parsed(lines) if _is_bounded(requirement)})
        if not wanted:
            return []
        file = None
        if self.memory:
            file = self.memory / hashlib.sha256(repr((self.url, PYTHONS, wanted)).encode()).hexdigest()[:20]
            with suppress(OSError, ValueError, TypeError):
                if time.time() - file.stat().st_mtime < _REMEMBERED:
                    return [Pin(**fields) for fields in json.loads(file.read_bytes())]
        pins, is_complete = self._ask(wanted)
        # A mirror may get the missing packages in a minute.
        if file and is_complete:
            with suppress(OSError):
                file.parent.mkdir(exist_ok=True)
                file.write_text(json.dumps(list(map(asdict, pins))), "utf-8")
        return pins

    def _ask(self, lines: Sequence[str]) -> tuple[list[Pin], bool]:
        """Returns the pins, and whether the index has all of the project's own."""
        import httpx  # Only here, because it would delay each run.

        pins: list[Pin] = []
        pending = [(requirement, _needed_on(requirement, PYTHONS, {""})) for requirement in parsed(lines)]
        asked, is_complete = set[str](), True
        timeout = httpx.Timeout(10, connect=3)
        client = httpx.Client(timeout=timeout, verify=client_context(), follow_redirects=True)
        try:
            with client, ThreadPoolExecutor(12) as pool:
                for level in range(_DEPTH):
                    pending = [pair for pair in pending if pair[1] and canonicalize_name(pair[0].name) not in asked]
                    asked |= {canonicalize_name(requirement.name) for requirement, _ in pending}
                    look_up = partial(self._look_up, client, with_requirements=level + 1 < _DEPTH)
                    answers = list(pool.map(look_up, *zip(*pending, strict=True))) if pending else []
                    is_complete = is_complete and (level > 0 or None not in answers)
                    pins += (answer[0] for answer in answers if answer)
                    further = (pair for answer in answers if answer for pair in answer[1])
                    pending = list({str(pair[0]): pair for pair in further}.values())
        except (httpx.HTTPError, httpx.InvalidURL, ValueError) as error:
            # The text of an error may have the index's login.
            raise NoAnswerError(re.sub(r"//[^/\s]*@", "//", str(error).partition("\n")[0])) from None
        return pins, is_complete

    def _look_up(
        self, client: httpx.Client, requirement: Requirement, needed_on: set[str], *, with_requirements: bool
    ) -> tuple[Pin, list[tuple[Requirement, set[str]]]] | None:
        """Returns a pin, and the bounded requirements of its newest wheel. Returns None if the index lacks it."""
        # A build such as `+cu121` is in another index, for the same versions of Python.
        versions = SpecifierSet(re.sub(r"\+[\w.]+", "", str(requirement.specifier)))
        files = self._files(client, requirement.name)
        allowed = set(versions.filter({file.version for file in files}))
        files = [file for file in files if file.version in allowed]
        if not files:
            return None
        text, wheels = f"{requirement.name}{requirement.specifier}", [file for file in files if file.pythons]
        if not wheels:
            return Pin(text, PYTHONS), []  # It is built from its source with any of them.
        pythons = {python for wheel in wheels for python in wheel.pythons} | (set(PYTHONS) - needed_on)
        pin = Pin(text, sorted(pythons), has_source=any(not file.name.endswith(".whl") for file in files))
        # With a range, the resolver can take another version instead.
        if not with_requirements or len(allowed) > 1 and not _has_one_minor(allowed):  # noqa: RUF021
            return pin, []
        further = filter(_is_bounded, parsed(_requirements_of(client, max(wheels, key=lambda wheel: wheel.version))))
        return pin, [(other, _needed_on(other, needed_on, {"", *requirement.extras})) for other in further]

    def _files(self, client: httpx.Client, name: str) -> list[_File]:
        # Every index has the pages in HTML.
        answer = client.get(f"{self.url.rstrip('/')}/{canonicalize_name(name)}/", headers={"Accept": "text/html"})
        if answer.status_code == 404:
            return []
        files = []
        for attributes, file in re.findall(r"<a\s([^>]*)>\s*([^<\s]+)", answer.raise_for_status().text):
            link = re.search(r"""href=["']([^"'#]*)""", attributes)
            version = re.search(r"-(\d[^-]*)(-.*\.whl|\.tar\.gz|\.zip)$", file)
            python = re.search(r"""data-requires-python=["']([^"']*)""", attributes)
            if link and version and (not file.endswith(".whl") or re.search(r"-any\.whl|linux\w*_x86_64", file)):
                with suppress(InvalidVersion):
                    url = urljoin(str(answer.url), html.unescape(link[1]))
                    files.append(_File(file, url, Version(version[1]), _range(python[1] if python else "")))
        return files


def _has_one_minor(versions: Iterable[Version]) -> bool:
    return len({version.release[:2] for version in versions}) == 1


def _range(text: str) -> SpecifierSet:
    try:
        return SpecifierSet(html.unescape(text))
    except InvalidSpecifier:
        return SpecifierSet()


def _is_bounded(requirement: Requirement) -> bool:
    return any(specifier.operator in ("==", "===", "~=", "<", "<=") for specifier in requirement.specifier)


def _needed_on(requirement: Requirement, pythons: Iterable[str], extras: set[str]) -> set[str]:
    if not (marker := requirement.marker):
        return set(pythons)
    cases = [(python, pod_markers(python) | {"extra": extra}) for python in pythons for extra in extras]
    try:
        return {python for python, values in cases if marker.evaluate(values)}
    except ValueError:
        return set(pythons)  # uv explains the mistake.


def _requirements_of(client: httpx.Client, wheel: _File) -> list[str]:
    """Returns what a wheel requires, without downloading all of it; nothing if its server cannot send parts."""
    try:
        with zipfile.ZipFile(io.BufferedReader(_RemoteFile(client, wheel.url), 2**16)) as files:
            names = [name for name in files.namelist() if re.fullmatch(r"[^/]+\.dist-info/METADATA", name)]
            metadata = b"".join(map(files.read, names)).decode(errors="replace")
    except (zipfile.BadZipFile, OSError):
        return []
    return re.findall(r"(?m)^Requires-Dist: *(.*)", metadata.partition("\n\n")[0])


class _RemoteFile(io.RawIOBase):
    """A file that is read by HTTP's ranges."""

    def __init__(self, client: httpx.Client, url: str) -> None:
        self._client, self._url, self._position = client, url, 0
        self._size = int(client.head(url).headers.get("Content-Length", 0))

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = 0) -> int:
        self._position = max(offset + (0, self._position, self._size)[whence], 0)
        return self._position

    def readinto(self, buffer: Any) -> int:
        end = min(self._position + len(buffer), self._size)
        if end <= self._position:
            return 0
        headers = {"Range": f"bytes={self._position}-{end - 1}", "Accept-Encoding": "identity"}
        with self._client.stream("GET", self._url, headers=headers) as answer:
            if answer.status_code != 206:
                raise OSError("the server sends no ranges")
            content = answer.read()
        buffer[: len(content)] = content
        self._position += len(content)
        return len(content)
