"""Finds the files that are not saved, because they hold a key or a secret of the run.

No file is ever changed: a mask would corrupt an archive, and a restarted program would take it for its setting.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import BinaryIO, NamedTuple

from mlops_infra.pod.common.masking import printed_forms, secrets_among
from mlops_infra.pod.contract.credentials import GUESSED_TAG, UNSORTED_TAG, has_secret_value, has_two_signs_of_a_secret
from mlops_infra.pod.contract.model_sources import names_in
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.run_login import PASSWORD, SECRET_KEY
from mlops_infra.pod.contract.secret_files import (
    CREDENTIALS_TAG,
    NAME_OF_A_CREDENTIAL,
    SECRET_NAME,
    SETTINGS_TAG,
    has_secret_text,
)
from mlops_infra.pod.snapshots.files import is_log
from mlops_infra.pod.snapshots.packs import SMALL, digest_of

_LONGEST_START = 8
_READ_AT_ONCE = 2**22
_LONGEST_KEY_TEXT = 1024
_SHORTEST_UNIQUE_WORD = 20
_HEADER = 8000
"""A file without a null byte in so many first bytes is a text, as for git."""
_HAS_VALUE = "it has the value of {}"
_HIDDEN_LOGIN = re.compile(r"(?i)(^|/)\.[^/]*(token|secret|key|cred|pass|auth|history|(rc|cfg)$)[^/]*$")
"""Other hidden files below a visible folder are saved: a checkpoint of PyTorch has its `.metadata`."""


class Fingerprint(NamedTuple):
    """What finds a secret's value without being it, so that it can lie on the node for the keeper."""

    name: str
    start: str
    """Its first bytes, in hex."""
    size: int
    digest: str
    is_certain: bool = False
    """Whether a file cannot have the value by chance, or as a mere setting. Only then it withholds any result."""

    def is_in(self, content: bytes) -> bool:
        start = bytes.fromhex(self.start)
        position = content.find(start)
        while position >= 0:
            if digest_of(content[position : position + self.size]) == self.digest:
                return True
            position = content.find(start, position + 1)
        return False


def secret_names(recipe: Recipe) -> set[str]:
    """Returns the variables with the user's secrets and credentials, and with the logins that the platform gives."""
    names = set(recipe.secrets) - set(recipe.tags.get(SETTINGS_TAG, "").split(","))
    return names | _credentials(recipe).keys() | {PASSWORD, SECRET_KEY, "JUPYTER_TOKEN"}


def _credentials(recipe: Recipe) -> dict[str, str]:
    found = {}
    for name in recipe.tags.get(CREDENTIALS_TAG, "").split()[1:]:
        # The id of a run or a model looks random too, and results often have it.
        if NAME_OF_A_CREDENTIAL.search(name) or not names_in(recipe.env[name]):
            found[name] = recipe.env[name]
    return found


def secret_values(recipe: Recipe, variables: Mapping[str, str]) -> dict[str, bytes]:
    return secrets_among(secret_names(recipe), {**variables, **_credentials(recipe)})


def secrets_in_logs(recipe: Recipe, variables: Mapping[str, str]) -> set[bytes]:
    return printed_forms(secret_values(recipe, variables).values())


def fingerprints_of(recipe: Recipe, variables: Mapping[str, str]) -> list[Fingerprint]:
    """Returns those of the secrets that withhold a file: the declared ones, and the guessed ones that look like it."""
    guessed = {*_credentials(recipe), *recipe.tags.get(GUESSED_TAG, "").split(",")}
    doubtful = guessed.union(recipe.secrets) if UNSORTED_TAG in recipe.tags else guessed
    found = []
    for name, value in secret_values(recipe, variables).items():
        text = os.fsdecode(value)
        if name in guessed and not has_secret_value(name, text):
            continue
        is_certain = (name not in doubtful or has_two_signs_of_a_secret(name, text)) and not _is_ordinary_word(value)
        for form in sorted({value, json.dumps(text)[1:-1].encode()}):
            # A longer start makes the search faster, and gives more of the value away.
            start = form[: min(len(form) // 3, _LONGEST_START)]
            found.append(Fingerprint(name, start.hex(), len(form), digest_of(form), is_certain))
    return found


def _is_ordinary_word(value: bytes) -> bool:
    """Whether a vocabulary or a table may have the value by chance, as they have `password` or `12345678`."""
    return len(value) < _SHORTEST_UNIQUE_WORD and (value.isalpha() or value.isdigit())


def _name_of_secret_in(content: bytes, secrets: Sequence[Fingerprint]) -> str:
    return next((secret.name for secret in secrets if secret.is_in(content)), "")


def _blocks_of(file: BinaryIO, part: range, secrets: Sequence[Fingerprint]) -> Iterator[bytes]:
    """Yields a part of a file, each block with what a secret may have before it."""
    overlap = max([_LONGEST_KEY_TEXT, *(secret.size for secret in secrets)])
    for position in part[::_READ_AT_ONCE]:
        start = max(position - overlap, 0)
        yield os.pread(file.fileno(), position + _READ_AT_ONCE - start, start)


def why_withheld(path: str, file: BinaryIO, part: range, secrets: Sequence[Fingerprint]) -> str:
    """Searches a part of a home file or of scratch data. Returns nothing if the file can be saved."""
    if SECRET_NAME.search(path) or _HIDDEN_LOGIN.search(path):
        return "it has the name of a file with secrets"
    for content in _blocks_of(file, part, secrets):
        if name := _name_of_secret_in(content, secrets):
            return _HAS_VALUE.format(name)
        if has_secret_text(content):
            return "it has a private key or a login"
    return ""


def why_result_is_withheld(path: str, file: BinaryIO, part: range, secrets: Sequence[Fingerprint]) -> str:
    """Searches a part of any other result, but only for the values of certain secrets.

    A large binary file is always saved, and is not read for this. It may be the only copy of a model, while a secret
    can be replaced.
    """
    certain = [secret for secret in secrets if secret.is_certain]
    if not certain or (part.stop >= SMALL and not is_log(path) and b"\0" in os.pread(file.fileno(), _HEADER, 0)):
        return ""
    for content in _blocks_of(file, part, certain):
        if name := _name_of_secret_in(content, certain):
            return _HAS_VALUE.format(name)
    return ""


def name_of_secret_at_start(file: BinaryIO, secrets: Sequence[Fingerprint]) -> str:
    """Searches the first MiB, where the formats of PyTorch, safetensors and GGUF have a model's settings."""
    return _name_of_secret_in(os.pread(file.fileno(), SMALL, 0), secrets)
