"""Adds Python packages to a mirror. uv chooses the versions and names the files, as a pylock.toml (PEP 751)."""

from __future__ import annotations

import configparser
import json
import netrc
import os
import re
import shutil
import sys
import tempfile
import tomllib
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

import httpx
from packaging.utils import canonicalize_name

from mlops_infra.common.tls import client_context
from mlops_infra.mirror.download import download, staged
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import MirrorError, Say
from mlops_infra.pod.contract.downloads import end_of

__all__ = ["Wheels", "pip_settings"]

_PLATFORM = "x86_64-manylinux_2_40"
"""The newest that uv knows. Debian 13 has glibc 2.41."""
_ASK_BACKEND = """
import json, pkgutil, sys
answer, backend, kind, *sys.path[:0] = sys.argv[1:]
needed = getattr(pkgutil.resolve_name(backend), f"get_requires_for_build_{kind}", list)()
with open(answer, "w") as file:
    json.dump(needed, file)
"""
_PIP_TO_UV = {
    "index-url": "UV_INDEX_URL",
    "extra-index-url": "UV_EXTRA_INDEX_URL",
    "cert": "SSL_CERT_FILE",
    "proxy": "ALL_PROXY",
}


def pip_settings() -> dict[str, str]:
    """The variables that give uv, which ignores pip's settings, those that it does not have itself."""
    files = configparser.RawConfigParser(strict=False)
    paths = ["/etc/pip.conf", Path.home() / ".pip/pip.conf", _config_home() / "pip/pip.conf", f"{sys.prefix}/pip.conf"]
    try:
        files.read([] if (own := os.environ.get("PIP_CONFIG_FILE", "")) == os.devnull else [*map(str, paths), own])
    except configparser.Error as error:
        raise MirrorError("pip.conf cannot be read", remedy="`pip config list` shows the mistake") from error
    values = {
        key.replace("_", "-"): value
        for section in ("global", "install")
        if section in files
        for key, value in files.items(section)
    }
    values |= {key[4:].lower().replace("_", "-"): value for key, value in os.environ.items() if key.startswith("PIP_")}
    if re.search(r"(?m)^\s*(UV_DEFAULT_INDEX|index-url|default) *=", _uv_settings()):
        values.pop("index-url", None)
    return {
        name: " ".join(values[key].split())
        for key, name in _PIP_TO_UV.items()
        if values.get(key) and name not in os.environ
    }


@dataclass(frozen=True, slots=True)
class Wheels:
    """The index in `directory`, for pods with this version of Python. `uv` is the program."""

    directory: Path
    uv: Path
    python: str
    say: Say
    as_of: str = ""
    """The day whose build tools the pods take."""
    interpreter: str = sys.executable
    """The Python that runs a package's setup.py on this machine."""
    _seen: set[Path] = field(default_factory=set)

    @property
    def options(self) -> tuple[str, ...]:
        """Makes `uv pip compile` choose for a pod, which has a late patch release, instead of this machine."""
        return f"--python-platform={_PLATFORM}", f"--python-version={self.python}.99", f"--python={self.interpreter}"

    def add(self, lines: Sequence[str], folder: Path, *options: str) -> list[str]:
        """Adds what these lines of a requirements.txt in `folder` need, also to be built. Returns the chosen versions.

        Raises MirrorError.
        """
        words = ("pip", "compile", "--quiet", "--format=pylock.toml", "--index-strategy=unsafe-best-match")
        what, text = f"find the packages for Python {self.python} on Linux x86_64", "\n".join(lines)
        self.say(f"resolving packages for Python {self.python}")
        lock = run([self.uv, *words, *self.options, *options, "-"], what=what, cwd=folder, stdin=text.encode())
        packages = tomllib.loads(lock.decode()).get("packages", ())
        with httpx.Client(verify=client_context()) as client:
            for package in self.say.each("Python packages", packages):
                if local := package.get("directory"):
                    self.add_build_tools(folder / local["path"], "editable" if local.get("editable") else "wheel")
                elif "wheels" in package:
                    for wheel in package["wheels"]:
                        self._fetch(client, package["name"], wheel, folder, text)
                elif "sdist" in package:
                    self._add_sdist_tools(self._fetch(client, package["name"], package["sdist"], folder, text))
                elif not (path := package.get("archive", {}).get("path")):
                    self.say.note(f"{package['name']} is left out: it is named by a URL, so no index is asked for it")
                elif not path.endswith(".whl"):
                    self._add_sdist_tools(folder / path)
        return [f"{package['name']}=={package['version']}" for package in packages if "version" in package]

    def _fetch(self, client: httpx.Client, package: str, file: dict[str, Any], folder: Path, text: str) -> Path:
        url = file.get("url") or (folder / file["path"]).absolute().as_uri()
        path = Path(unquote(urlsplit(url).path))
        target = self.directory / canonicalize_name(package) / Path(file.get("name", path)).name
        if target.exists():
            return target
        self.say(f"fetching {target.name}")
        if url.startswith("file:"):
            with path.open("rb") as source, staged(target) as copy:
                shutil.copyfileobj(source, copy)
        else:
            client.auth = _login(httpx.URL(url), text)
            remedy = "if the index needs a login, put it into ~/.netrc"
            download(client, url, target, file.get("hashes", {}).get("sha256"), remedy=remedy, say=self.say)
        if uploaded := file.get("upload-time"):
            os.utime(target, (uploaded.timestamp(),) * 2)
        return target

    def _add_sdist_tools(self, sdist: Path) -> None:
        if sdist not in self._seen:
            self._seen.add(sdist)
            with tempfile.TemporaryDirectory() as work:
                if sdist.suffix == ".zip":
                    shutil.unpack_archive(sdist, work)
                else:
                    run(["tar", "--no-same-owner", "-xf", sdist, "-C", work], what=f"unpack {sdist.name}")
                for source in filter(Path.is_dir, Path(work).iterdir()):
                    self.add_build_tools(source, "wheel")

    def add_build_tools(self, source: Path, kind: str) -> None:
        """Adds `build-system.requires`, and what the backend then asks for (PEP 517 and 660)."""
        if source in self._seen:
            return
        self._seen.add(source)
        file = source / "pyproject.toml"
        system = tomllib.loads(file.read_text("utf-8-sig")).get("build-system", {}) if file.exists() else {}
        needed = system.get("requires", ["setuptools>=40.8.0"])
        backend = system.get("build-backend", "setuptools.build_meta:__legacy__")
        with tempfile.TemporaryDirectory() as work:
            answer, tools = Path(work, "answer"), (f"--with={one}" for one in needed)
            words = ("run", "--isolated", "--no-project", f"--python={self.interpreter}", *tools, "python", "-I", "-c")
            asked = (_ASK_BACKEND, str(answer), backend, kind, *system.get("backend-path", ()))
            try:
                run([self.uv, *words, *asked], what=f"ask {backend} what it needs to build {source.name}", cwd=source)
                needed += json.loads(answer.read_text())
            except MirrorError as error:
                self.say.note(f"{error.brief}. Only if a run fails to build it, add what it lacks with --package")
            self.add_tools(needed, Path(work))

    def add_tools(self, needed: Sequence[str], folder: Path) -> None:
        """Adds the newest versions of these build tools, and those of the day `as_of`."""
        self.add(needed, folder)
        if self.as_of:
            try:
                # Until 2024 setuptools asked for `wheel`.
                self.add([*needed, "wheel"], folder, f"--exclude-newer={end_of(self.as_of)}")
            except MirrorError as error:
                self.say.note(f"{error.brief}: runs get today's versions of {', '.join(needed)}")


def _config_home() -> Path:
    return Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")


def _uv_settings() -> str:
    files = Path("/etc/uv/uv.toml"), _config_home() / "uv/uv.toml", Path(os.environ.get("UV_CONFIG_FILE", ""))
    variables = [f"{name}={value}" for name, value in os.environ.items() if name.startswith("UV_")]
    return "\n".join(variables + [file.read_text("utf-8") for file in files if file.is_file()])


def _login(url: httpx.URL, requirements: str) -> httpx.Auth:
    """uv leaves logins out of its output. They are in the URL of the index, or in ~/.netrc."""
    for index in map(httpx.URL, re.findall(r"https?://[^\s/]+@[\w.:-]+", f"{requirements}\n{_uv_settings()}")):
        if (index.scheme, index.netloc) == (url.scheme, url.netloc):
            return httpx.BasicAuth(index.username, index.password)
    with suppress(OSError, netrc.NetrcParseError):
        return httpx.NetRCAuth(os.environ.get("NETRC"))
    return httpx.Auth()
