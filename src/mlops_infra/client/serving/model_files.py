"""The files of a language model, at Hugging Face or in S3, and those of them that an engine needs."""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import quote

import httpx

from mlops_infra.client.base.session import Session
from mlops_infra.errors import InfraError, UnreachableError, UsageError
from mlops_infra.pod.common.contract import Weights
from mlops_infra.pod.common.job import RunError
from mlops_infra.pod.common.text import some_of
from mlops_infra.pod.common.tls import CA_REMEDY, client_context, is_certificate_refused
from mlops_infra.pod.common.web import Json
from mlops_infra.pod.node_cache.source import Source
from mlops_infra.pod.node_cache.weights import GATED_REMEDY, PUBLIC_HUB

_AT_THE_HUB = re.compile(r"hf://((?:\w[\w.-]*/)?\w[\w.-]*)(?:@([\w./-]+))?(?::([\w./+-]+))?", re.ASCII)
_IN_S3 = re.compile(r"s3://[\w.-]+/(?:.+/)?(\w[\w.+-]*)/?", re.ASCII)
_OF_A_SPLIT = re.compile(r"-\d{5}-of-\d{5}\.gguf$")
_SMALL_FILES = (".json", ".txt", ".model", ".jinja", ".tiktoken", ".py")


@dataclass(frozen=True, kw_only=True)
class ModelFiles:
    """The files that an engine needs of the model at `address`. `gguf` is the one that llama.cpp opens, if any."""

    address: str
    gguf: str
    weights: Weights

    @property
    def name(self) -> str:
        """What callers give as `model`."""
        return self.weights.name

    @property
    def size(self) -> int:
        """The bytes of the weights that the engine loads."""
        sizes = self.weights.sizes
        return sum(sizes[path] for path in (sizes if self.gguf else _weights_among(sizes)))


def name_in(address: str) -> str:
    """Returns the last part of a model's name. Raises UsageError."""
    if not (found := _AT_THE_HUB.fullmatch(address) or _IN_S3.fullmatch(address)) or "/.." in address:
        remedy = "Write hf://ORG/NAME, perhaps with @REVISION and :FILE.gguf, or s3://BUCKET/FOLDER."
        raise UsageError(f"{address} names no model", remedy=remedy)
    return found[1].rpartition("/")[2].removesuffix(".gguf")


def model_files(session: Session, address: str, token: str) -> ModelFiles:
    """Lists a model without downloading it. Raises InfraError."""
    if found := _AT_THE_HUB.fullmatch(address):
        return _at_the_hub(session, found[1], found[2] or "main", found[3] or "", token)
    return _in_s3(session, address.rstrip("/"))


def _in_s3(session: Session, url: str) -> ModelFiles:
    if "AWS_ENDPOINT_URL" not in session.login.variables:
        raise InfraError(f"Your grant has no key for {url}", remedy="Serve it with your own command and --data.")
    try:
        listed = dict(Source(url, session.login.variables, retry_seconds=5).files())
    except RunError as error:
        raise InfraError(error.problem.rstrip("."), remedy=error.remedy) from None
    name, gguf = name_in(url), ""
    ggufs = {path for path in listed if path.endswith(".gguf")}
    if "config.json" in listed and _weights_among(listed):
        chosen = _safetensors_files(url, listed)
    elif ggufs and ggufs == _parts_of(min(ggufs), listed):
        chosen, gguf = ggufs, min(ggufs)
    else:
        remedy = "Name a folder that `save_pretrained` has written, or one GGUF file."
        raise InfraError(f"{url} does not have exactly one model", details=some_of(listed, 20), remedy=remedy)
    etags = {path: listed[path].etag for path in sorted(chosen) if listed[path].size}
    digest, is_folder = hashlib.sha256(repr((url, etags)).encode()).hexdigest()[:40], not url.endswith(f"/{gguf}")
    # The next training may write to the same folder, and a replica reads its files anew whenever it starts.
    weights = Weights(
        name=name,
        commit=digest,
        url=f"{_copies(session)}/{name}/{digest}",
        sizes={path: listed[path].size for path in etags},
        digests={},
        source=url if is_folder else url.rpartition("/")[0],
        etags=etags,
    )
    return ModelFiles(address=url, gguf=gguf, weights=weights)


def _copies(session: Session) -> str:
    """Returns the address of the folder with the copies of all models."""
    if not (bucket := session.settings.bucket):
        remedy = "Ask your administrator to upgrade mlops-infra, and for a bucket in `ml.buckets`."
        raise InfraError("The platform names no bucket for the weights of models", remedy=remedy)
    return f"s3://{bucket}/mlops-models"


def _at_the_hub(session: Session, name: str, revision: str, file: str, token: str) -> ModelFiles:
    copies, own_hub = _copies(session), os.environ.get("HF_ENDPOINT") or PUBLIC_HUB
    hub = session.settings.variables.get("HF_ENDPOINT", own_hub)
    try:
        model = _description(hub, name, revision, token)
    except UnreachableError:
        if hub == own_hub:
            raise
        # Perhaps only the nodes reach their mirror, or trust it.
        model = _description(own_hub, name, revision, token)
    listed = {entry["rfilename"]: entry for entry in model["siblings"]}
    chosen = _gguf_files(name, file, listed) if file else _safetensors_files(name, listed)
    # A data set is a whole folder, so each choice of files has its own.
    choice = min(chosen).replace("/", "-") if file else "weights"
    weights = Weights(
        name=name,
        commit=model["sha"],
        url=f"{copies}/{name}/{model['sha']}/{choice}",
        sizes={path: listed[path]["size"] for path in sorted(chosen) if listed[path]["size"]},
        digests={path: listed[path]["lfs"]["sha256"] for path in chosen if listed[path].get("lfs")},
    )
    address = f"hf://{name}@{weights.commit}:{file}".removesuffix(":")
    return ModelFiles(address=address, gguf=min(chosen) if file else "", weights=weights)


def _description(hub: str, name: str, revision: str, token: str) -> Json:
    hub = hub.rstrip("/")
    headers = {"Authorization": f"Bearer {token}"} if token and hub.startswith("https:") else {}
    url = f"{hub}/api/models/{name}/revision/{quote(revision, safe='')}?blobs=true"
    try:
        answer = httpx.get(url, headers=headers, follow_redirects=True, timeout=30, verify=client_context())
        if answer.status_code in (401, 403, 404):
            said = answer.headers.get("X-Error-Message", "")
            remedy = f"Check ORG/NAME and the revision. {GATED_REMEDY}"
            raise InfraError(f"{hub} does not offer {name}@{revision}", details=said, remedy=remedy)
        model = answer.raise_for_status().json()
        if not (re.fullmatch(r"[0-9a-f]{40}", model["sha"]) and all("size" in entry for entry in model["siblings"])):
            raise ValueError("it names no commit, or no sizes")
    except (httpx.HTTPError, ValueError, KeyError, TypeError) as error:
        remedy = CA_REMEDY if is_certificate_refused(error) else "Check your network, and try again."
        raise UnreachableError(f"{hub} does not describe {name}", details=str(error), remedy=remedy) from None
    if model.get("gated") and hub == PUBLIC_HUB and not token:
        raise InfraError(f"{name} is gated", remedy=f"Accept its terms at {hub}/{name}. {GATED_REMEDY}")
    return dict(model)


def _parts_of(file: str, listed: Mapping[str, object]) -> set[str]:
    """Returns a GGUF file with the others of its split."""
    return {path for path in listed if _OF_A_SPLIT.sub("", path) == _OF_A_SPLIT.sub("", file)}


def _gguf_files(name: str, file: str, listed: Mapping[str, object]) -> set[str]:
    if file not in listed or not file.endswith(".gguf"):
        others = "\n".join(path for path in listed if path.endswith(".gguf"))
        remedy = "Name one of these." if others else f"Serve its other weights: mlops serve hf://{name}"
        raise InfraError(f"{name} has no GGUF file {file}", details=others, remedy=remedy)
    return _parts_of(file, listed)


def _weights_among(listed: Mapping[str, object]) -> list[str]:
    """Returns the files with the weights, without their copies in other formats."""
    top = [path for path in listed if "/" not in path]
    weights = [path for path in top if path.endswith(".safetensors")]
    weights = [path for path in weights if not path.startswith("consolidated")] or weights
    return weights or [path for path in top if re.fullmatch(r"pytorch_model.*\.bin", path)]


def _safetensors_files(name: str, listed: Mapping[str, object]) -> set[str]:
    """Returns the weights with the small files beside them, and the settings of an embedding model's pooling."""
    weights = _weights_among(listed)
    if not weights or "config.json" not in listed:
        ggufs = [path for path in listed if path.endswith(".gguf")]
        remedy = f"Name one of its files: mlops serve hf://{name}:{ggufs[0]}" if ggufs else "Choose another model."
        raise InfraError(f"{name} has no weights with a config.json", details="\n".join(ggufs), remedy=remedy)
    small = [path for path in listed if "/" not in path and path.endswith(_SMALL_FILES)]
    return {*weights, *small, *(path for path in listed if re.fullmatch(r"\d+_\w+/[\w.]+", path))}
