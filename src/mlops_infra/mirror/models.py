"""Adds models from Hugging Face to a mirror.

`ORG/NAME/COMMIT/` has the files. `COMMIT.json` beside it is the hub's description, cut down to the files that are
there, and `model.json` is that of the newest commit.
"""

from __future__ import annotations

import json
import os
import re
from fnmatch import fnmatchcase
from pathlib import Path
from urllib.parse import quote

import httpx

from mlops_infra.common.tls import client_context
from mlops_infra.errors import UsageError
from mlops_infra.mirror.cache import sha256_file
from mlops_infra.mirror.download import download, read_document, staged
from mlops_infra.mirror.hub import MODEL_NAME
from mlops_infra.mirror.progress import MirrorError, Say

__all__ = ["add_model"]

_REMEDY = "check the model's name and HF_ENDPOINT; a private or gated model needs HF_TOKEN"


def add_model(directory: Path, wanted: str, say: Say) -> None:
    """Adds `ORG/NAME[:GLOB,…]` from its main branch, with the files that were added before. Raises MirrorError."""
    name, _, globs = wanted.partition(":")
    if not re.fullmatch(MODEL_NAME, name):
        raise UsageError(f"--model {wanted}: it is ORG/NAME or ORG/NAME:GLOB")
    hub = (os.environ.get("HF_ENDPOINT") or "https://huggingface.co").rstrip("/")
    token, note = os.environ.get("HF_TOKEN", "").strip(), directory / name / "model.json"
    before = {one["rfilename"] for one in json.loads(note.read_bytes())["siblings"]} if note.exists() else set()
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    with httpx.Client(headers=headers, verify=client_context()) as client:
        description = read_document(client, f"{hub}/api/models/{name}/revision/main?blobs=true", _REMEDY, say)
        try:
            model = json.loads(description)
            commit = bytes.fromhex(model["sha"]).hex()
            files = {one["rfilename"]: one for one in model["siblings"]}
        except (ValueError, KeyError, TypeError) as error:
            raise MirrorError(f"{httpx.URL(hub).host} does not describe the model {name}", remedy=_REMEDY) from error
        chosen = {file for file in files for glob in (globs or "*").split(",") if fnmatchcase(file, glob)}
        if not chosen:
            raise MirrorError(
                f"no file of {name} matches {globs}", details="\n".join(files), remedy="name some of these files"
            )
        held = []
        for file in say.each("files", sorted(chosen | (before & files.keys()))):
            if {"", ".."} & set(file.split("/")):
                raise MirrorError(f"{name} lists a file outside its folder: {file}", remedy="do not use this site")
            target, sha256 = note.parent / commit / file, (files[file].get("lfs") or {}).get("sha256")
            if not target.exists():
                say(f"fetching {name}/{file}")
                url = f"{hub}/{name}/resolve/{commit}/{quote(file)}"
                download(client, url, target, sha256, remedy=_REMEDY, say=say)
            held.append({"rfilename": file, "size": target.stat().st_size, "blobId": sha256 or sha256_file(target)})
    for path in (note.with_stem(commit), note):
        with staged(path) as out:
            out.write(json.dumps(model | {"id": name, "siblings": held}, indent=1).encode())
