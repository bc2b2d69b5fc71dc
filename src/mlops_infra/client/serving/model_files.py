"""The files of a language model, at Hugging Face or in S3, and those of them that an engine needs."""

from __future__ import annotations

import hashlib
import json
import os
import re
import shlex
from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import islice
from urllib.parse import quote

import httpx

from mlops_infra.client.base.session import Session
from mlops_infra.client.serving.model_facts import MOST_READ, Facts, Folder, facts_of_config, facts_of_gguf
from mlops_infra.common.json_types import Json
from mlops_infra.common.text import some_of
from mlops_infra.common.tls import CA_REMEDY, client_context, is_certificate_refused
from mlops_infra.errors import InfraError, UnreachableError, UsageError
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.s3 import Entry
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.recipe import Weights
from mlops_infra.pod.node_cache.source import Source
from mlops_infra.pod.node_cache.weights import GATED_REMEDY, PUBLIC_HUB

MODELS = "/models"
_AT_THE_HUB = re.compile(r"hf://((?:\w[\w.-]*/)?\w[\w.-]*)(?:@([\w./-]+))?(?::([\w./+-]+))?", re.ASCII)
_IN_S3 = re.compile(r"s3://[\w.-]+/(?:.+/)?(\w[\w.+-]*)/?", re.ASCII)
_OF_A_SPLIT = re.compile(r"-\d{5}-of-\d{5}\.gguf$")
_SMALL_FILES = (".json", ".txt", ".model", ".jinja", ".tiktoken", ".py")
_PRECISION = re.compile(r"(?i)b?fp?(16|32)|q\d\w*")
_PIECE = 2**20
_MERGE = (
    'import peft, transformers; model = peft.AutoPeftModelForCausalLM.from_pretrained("adapter"); '
    'model.merge_and_unload().save_pretrained("merged"); '
    'transformers.AutoTokenizer.from_pretrained({tokenizer}).save_pretrained("merged")'
)
_CopyOf = Callable[[set[str], str], Weights]
"""Describes the copy of some files, given a name for that choice."""


@dataclass(frozen=True, kw_only=True)
class ModelFiles:
    """The files that an engine needs of the model at `address`. `gguf` is the one that llama.cpp opens, if any."""

    address: str
    weights: Weights
    facts: Facts
    gguf: str = ""
    projector: str = ""
    """The GGUF file with which llama.cpp reads images."""
    weights_with_projector: Weights | None = None
    mistral_weights: Weights | None = None
    """The model in Mistral's own format. Only with that does vLLM use Mistral's tokenizer."""

    @property
    def folder(self) -> str:
        """Where a replica has the files."""
        return f"{MODELS}/{self.name}"

    @property
    def needed(self) -> int:
        """An estimate of the bytes for the weights, a context and the engine's own code."""
        return int(1.2 * self.size) + 2**30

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


def served_name(address: str) -> str:
    """Returns the name under which an engine lists the model."""
    found = _AT_THE_HUB.fullmatch(address)
    return found[1] if found else name_in(address)


def model_files(session: Session, address: str, token: str) -> ModelFiles:
    """Lists a model and reads its settings, without downloading its weights. Raises InfraError."""
    if found := _AT_THE_HUB.fullmatch(address):
        return _at_the_hub(session, found[1], found[2] or "main", found[3] or "", token)
    return _in_s3(session, address.rstrip("/"))


def _in_s3(session: Session, url: str) -> ModelFiles:
    if "AWS_ENDPOINT_URL" not in session.login.variables:
        raise InfraError(f"Your grant has no key for {url}", remedy="Serve it with your own command and --data.")
    source = Source(url, session.login.variables, retry_seconds=5)
    try:
        listed = dict(source.files())
    except RunError as error:
        raise InfraError(error.problem.rstrip("."), remedy=error.remedy) from None
    name = name_in(url)
    folder = Folder(url, {path: entry.size for path, entry in listed.items()}, partial(_read_in_s3, source, listed))

    def copy_of(chosen: set[str], _: str) -> Weights:
        etags = {path: listed[path].etag for path in sorted(chosen) if listed[path].size}
        digest = hashlib.sha256(repr((url, etags)).encode()).hexdigest()[:40]
        is_one_file = url.endswith(f"/{min(chosen)}")
        # The next training may write to the same folder, and a replica reads its files anew whenever it starts.
        return Weights(
            name=name,
            commit=digest,
            url=f"{_copies(session)}/{name}/{digest}",
            sizes={path: listed[path].size for path in etags},
            digests={},
            source=url.rpartition("/")[0] if is_one_file else url,
            etags=etags,
        )

    if files := _safetensors_model(folder, copy_of):
        return files
    ggufs = set(_ggufs_among(listed))
    if ggufs and ggufs == _parts_of(min(ggufs), listed):
        return _gguf_model(folder, min(ggufs), copy_of)
    _refuse_adapter(folder, f"aws s3 sync {shlex.quote(url)} adapter")
    remedy = "Name a folder that `save_pretrained` has written, or one GGUF file."
    raise InfraError(f"{url} does not have exactly one model", details=some_of(listed, 20), remedy=remedy)


def _read_in_s3(source: Source, listed: Mapping[str, Entry], path: str) -> Generator[bytes]:
    entry = listed[path]
    try:
        for start in range(0, min(entry.size, MOST_READ), _PIECE):
            yield source.bucket.read_part(entry, start, min(_PIECE, entry.size - start))
    except RequestError as error:
        remedy = "Wait until its upload has ended, and run `mlops serve` again."
        raise InfraError(f"{path} of {source.url} cannot be read", details=error.message, remedy=remedy) from None


def _copies(session: Session) -> str:
    """Returns the address of the folder with the copies of all models."""
    if not (bucket := session.settings.bucket):
        remedy = "Ask your administrator for a bucket in `ml.buckets`."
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
        hub = own_hub
        model = _description(hub, name, revision, token)
    listed = {entry["rfilename"]: entry for entry in model["siblings"]}
    commit = model["sha"]
    read = partial(_read_at_the_hub, f"{hub.rstrip('/')}/{name}/resolve/{commit}", token)
    address = f"hf://{name}@{commit}:{file}".removesuffix(":")
    folder = Folder(address, {path: entry["size"] for path, entry in listed.items()}, read)

    def copy_of(chosen: set[str], choice: str) -> Weights:
        return Weights(
            name=name,
            commit=commit,
            # A data set is a whole folder, so each choice of files has its own.
            url=f"{copies}/{name}/{commit}/{choice}",
            sizes={path: listed[path]["size"] for path in sorted(chosen) if listed[path]["size"]},
            digests={path: listed[path]["lfs"]["sha256"] for path in sorted(chosen) if listed[path].get("lfs")},
        )

    ggufs = _ggufs_among(listed)
    if file in ggufs:
        return _gguf_model(folder, file, copy_of)
    if file:
        remedy = "Name one of these." if ggufs else f"Serve its other weights: mlops serve hf://{name}"
        raise InfraError(f"{name} has no GGUF file {file} with a model", details="\n".join(ggufs), remedy=remedy)
    if files := _safetensors_model(folder, copy_of):
        return files
    _refuse_adapter(folder, f"hf download {name} --revision {commit} --local-dir adapter")
    remedy = f"Name one of its files: mlops serve hf://{name}:{ggufs[0]}" if ggufs else "Choose another model."
    raise InfraError(f"{name} has no weights with a config.json", details="\n".join(ggufs), remedy=remedy)


def _authorization(url: str, token: str) -> dict[str, str]:
    """httpx keeps this header from the other hosts to which the hub sends a download."""
    return {"Authorization": f"Bearer {token}"} if token and url.startswith("https:") else {}


def _read_at_the_hub(folder: str, token: str, path: str) -> Generator[bytes]:
    url = f"{folder}/{quote(path)}"
    headers = _authorization(url, token)
    if path.endswith(".gguf"):
        headers["Range"] = f"bytes=0-{MOST_READ - 1}"
    try:
        with httpx.stream(
            "GET", url, headers=headers, follow_redirects=True, timeout=30, verify=client_context()
        ) as answer:
            # After a redirection it is rather a firewall that refuses.
            if answer.status_code in (401, 403) and not answer.history:
                raise InfraError(f"{url} is refused with {answer.status_code}", remedy=GATED_REMEDY)
            # A mirror may not know ranges.
            yield from islice(answer.raise_for_status().iter_bytes(_PIECE), MOST_READ // _PIECE)
    except httpx.HTTPError as error:
        raise _unreachable(f"{url} cannot be read", error) from None


def _unreachable(brief: str, error: Exception) -> UnreachableError:
    remedy = CA_REMEDY if is_certificate_refused(error) else "Check your network, and try again."
    # The address of a download has a signature.
    details = f"HTTP {error.response.status_code}" if isinstance(error, httpx.HTTPStatusError) else str(error)
    return UnreachableError(brief, details=details, remedy=remedy)


def _description(hub: str, name: str, revision: str, token: str) -> Json:
    hub = hub.rstrip("/")
    headers = _authorization(hub, token)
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
        raise _unreachable(f"{hub} does not describe {name}", error) from None
    if model.get("gated") and hub == PUBLIC_HUB and not token:
        raise InfraError(f"{name} is gated", remedy=f"Accept its terms at {hub}/{name}. {GATED_REMEDY}")
    return dict(model)


def _parts_of(file: str, listed: Mapping[str, object]) -> set[str]:
    """Returns a GGUF file with the others of its split."""
    return {path for path in listed if _OF_A_SPLIT.sub("", path) == _OF_A_SPLIT.sub("", file)}


def _is_projector(path: str) -> bool:
    return path.endswith(".gguf") and "mmproj" in path.rpartition("/")[2].lower()


def _ggufs_among(listed: Mapping[str, object]) -> list[str]:
    return [path for path in listed if path.endswith(".gguf") and not _is_projector(path)]


def _projector_for(file: str, listed: Mapping[str, object]) -> str:
    """Returns the one beside the file or at the top, in 16 bits if possible. Those of several models are left out."""
    for place in (file.rpartition("/")[0], ""):
        found = sorted(path for path in listed if _is_projector(path) and path.rpartition("/")[0] == place)
        if len({_PRECISION.sub("", path) for path in found}) == 1:
            return next((path for path in found if re.search(r"(?i)(?<!b)fp?16", path)), found[0])
    return ""


def _gguf_model(folder: Folder, file: str, copy_of: _CopyOf) -> ModelFiles:
    chosen = _parts_of(file, folder.sizes)
    first = min(chosen)
    choice = first.replace("/", "-")
    projector = _projector_for(first, folder.sizes)
    return ModelFiles(
        address=folder.address,
        weights=copy_of(chosen, choice),
        facts=_facts_if_reachable(partial(facts_of_gguf, folder, first)),
        gguf=first,
        projector=projector,
        weights_with_projector=copy_of(chosen | {projector}, f"{choice}-mmproj") if projector else None,
    )


def _facts_if_reachable(read: Callable[[], Facts]) -> Facts:
    try:
        return read()
    except UnreachableError as error:
        return Facts(path="", why_unread=error.brief)


def _weights_among(listed: Mapping[str, object]) -> list[str]:
    """Returns the files with the weights, without their copies in other formats."""
    top = [path for path in listed if "/" not in path]
    weights = [path for path in top if path.endswith(".safetensors")]
    weights = [path for path in weights if not path.startswith("consolidated")] or weights
    return weights or [path for path in top if re.fullmatch(r"pytorch_model.*\.bin", path)]


def _safetensors_model(folder: Folder, copy_of: _CopyOf) -> ModelFiles | None:
    """Returns the weights with the small files beside them, and the settings of an embedding model's pooling."""
    listed = folder.sizes
    small = {path for path in listed if "/" not in path and path.endswith(_SMALL_FILES)}
    small |= {path for path in listed if re.fullmatch(r"\d+_\w+/[\w.]+", path)}
    usual = set(_weights_among(listed))
    consolidated = {path for path in listed if re.fullmatch(r"consolidated[^/]*\.safetensors", path)}
    mistral = None
    if consolidated and "params.json" in listed:
        tokenizers = {path for path in listed if path.startswith("tokenizer.model.v")}
        mistral = copy_of(consolidated | tokenizers | (small - {"model.safetensors.index.json"}), "consolidated")
        usual -= consolidated
    if "config.json" in listed and usual - {"adapter_model.safetensors"}:
        weights = copy_of(usual | small, "weights")
    elif mistral:
        weights = mistral
    else:
        return None
    facts = _facts_if_reachable(partial(facts_of_config, folder))
    return ModelFiles(address=folder.address, weights=weights, facts=facts, mistral_weights=mistral)


def _refuse_adapter(folder: Folder, download: str) -> None:
    """Raises InfraError if the folder has an adapter. `download` is the command that puts it into adapter/."""
    if "adapter_config.json" not in folder.sizes:
        return
    base = folder.settings("adapter_config.json").get("base_model_name_or_path") or "BASE"
    tokenizer = "adapter" if "tokenizer_config.json" in folder.sizes else base
    steps = (
        "pip install peft",
        download,
        shlex.join(["python", "-c", _MERGE.format(tokenizer=json.dumps(tokenizer))]),
        "aws s3 sync merged s3://BUCKET/merged",
    )
    raise InfraError(
        f"{served_name(folder.address)} is a LoRA adapter for {base}, and not a whole model",
        details="\n".join(steps),
        remedy="Merge it into its base with these commands. Then: mlops serve s3://BUCKET/merged",
    )
