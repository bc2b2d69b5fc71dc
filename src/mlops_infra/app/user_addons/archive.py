"""The files in a chart's archive."""

from __future__ import annotations

import io
import tarfile
from collections.abc import Iterator

__all__ = ["files_in"]


def files_in(archive: bytes, folder: str) -> Iterator[bytes]:
    """The content of each file in this folder, such as `templates`, of the chart and of its subcharts."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        for member in tar:
            if not (file := tar.extractfile(member)):
                continue
            if "/charts/" in member.name and member.name.endswith(".tgz"):
                yield from files_in(file.read(), folder)
            elif f"/{folder}/" in member.name:
                yield file.read()
