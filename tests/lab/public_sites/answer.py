"""What a site answers."""

import json
from dataclasses import dataclass, field
from pathlib import Path


@dataclass(frozen=True)
class Answer:
    status: int
    body: bytes | Path = b""
    headers: dict[str, str] = field(default_factory=dict)


def as_json(status, document, headers=None):
    return Answer(status, json.dumps(document).encode(), {"Content-Type": "application/json", **(headers or {})})


def redirect(status, url):
    return Answer(status, headers={"Location": url})


def file_below(root, path, missing=404):
    """Answers with a file, or with the status `missing`."""
    file = root / path.lstrip("/")
    if ".." in file.parts or not file.is_file():
        return Answer(missing)
    return Answer(200, file, {"Content-Type": "application/octet-stream"})
