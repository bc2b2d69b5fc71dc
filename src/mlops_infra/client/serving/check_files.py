"""The pictures, sound and other files that `mlops serve --check` sends as requests."""

from __future__ import annotations

import json
import mimetypes
import os
from collections.abc import Iterator
from pathlib import Path

from urllib3 import encode_multipart_formdata

from mlops_infra.errors import UsageError
from mlops_infra.pod.serving.sample import BYTES_OF_LARGE_BODIES, LARGEST_BODY

WITH_FILES = 'Name a file as {"path": "/predict", "file": "cat.jpg"}, or in a form as "form": {"image": "@cat.jpg"}.'
_TYPE_BY_SUFFIX = {
    ".csv": "text/csv",
    ".flac": "audio/flac",
    ".m4a": "audio/mp4",
    ".ogg": "audio/ogg",
    ".parquet": "application/vnd.apache.parquet",
    ".wav": "audio/wav",
    ".webp": "image/webp",
}
"""Those that `mimetypes` lacks, or names differently, on some systems."""


class Files:
    """Reads the files that the requests of one release name. Its methods raise UsageError."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._room = BYTES_OF_LARGE_BODIES

    def read(self, name: object, where: str) -> tuple[bytes, str]:
        """Returns a file's content and its type."""
        if not isinstance(name, str) or "\0" in name:
            raise UsageError(f"--check: {where} has no valid name of a file", remedy=WITH_FILES)
        path = self._folder / os.path.expanduser(name)  # noqa: PTH111 - never fails
        try:
            with path.open("rb") as file:
                content = file.read(LARGEST_BODY + 1)
        except OSError as error:
            remedy = f"Give a path that is absolute, or relative to {self._folder}."
            raise UsageError(f"--check: {name} cannot be read: {error.strerror}", remedy=remedy) from None
        if len(content) > LARGEST_BODY:
            raise UsageError(f"--check: {name} is larger than {LARGEST_BODY >> 20} MiB", remedy="Use a smaller file.")
        self._room -= len(content)
        if self._room < 0:
            problem = f"--check: with {name} the files have more than {BYTES_OF_LARGE_BODIES >> 20} MiB"
            raise UsageError(problem, remedy="Keep fewer or smaller files.")
        return content, _type_of(path)

    def form(self, fields: object, where: str) -> tuple[bytes, str]:
        """Returns the body and the type of a form. As with `curl -F`, a value that begins with @ names a file."""
        if not isinstance(fields, dict):
            raise UsageError(f"--check: the form in {where} is not an object", remedy=WITH_FILES)
        parts: list[tuple[str, str | tuple[str, bytes, str]]] = []
        for field, values in fields.items():
            for value in values if isinstance(values, list) else [values]:
                if not isinstance(value, str):
                    parts.append((field, json.dumps(value)))
                elif value.startswith("@"):
                    parts.append((field, (Path(value[1:]).name, *self.read(value[1:], where))))
                else:
                    parts.append((field, value))
        return encode_multipart_formdata(parts)


def are_media(source: Path) -> bool:
    """Whether --check names a picture, a recording or a folder, in place of a file with requests."""
    return os.path.isdir(source) or _is_medium(source)  # noqa: PTH112 - never fails


def media_in(source: Path) -> Iterator[str]:
    """Yields the pictures and recordings in a folder and below, or this one, by their paths from its parent."""
    if not os.path.isdir(source):  # noqa: PTH112 - never fails
        yield source.name
        return
    for folder, folders, names in os.walk(source, onerror=_refuse_folder):
        folders[:] = sorted(name for name in folders if not name.startswith("."))
        for name in sorted(names):
            if not name.startswith(".") and _is_medium(Path(name)):
                yield Path(folder, name).relative_to(source.parent).as_posix()


def _refuse_folder(error: OSError) -> None:
    raise UsageError(f"--check: {error.filename} cannot be read: {error.strerror}", remedy="Name another folder.")


def _is_medium(path: Path) -> bool:
    return _type_of(path).startswith(("image/", "audio/"))


def _type_of(path: Path) -> str:
    suffix = path.suffix.lower()
    return _TYPE_BY_SUFFIX.get(suffix) or mimetypes.guess_type(f"file{suffix}")[0] or "application/octet-stream"
