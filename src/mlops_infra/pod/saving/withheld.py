"""Finds the scratch data and the home files that are not saved, because they hold a key or a secret of the run."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from typing import BinaryIO, NamedTuple

from mlops_infra.pod.common.masking import printed_forms, secrets_among
from mlops_infra.pod.contract.credentials import GUESSED_TAG, has_secret_value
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
from mlops_infra.pod.snapshots.packs import digest_of

_LONGEST_START = 8
_READ_AT_ONCE = 2**22
_LONGEST_KEY_TEXT = 1024
_HIDDEN_LOGIN = re.compile(r"(?i)(^|/)\.[^/]*(token|secret|key|cred|pass|auth|history|(rc|cfg)$)[^/]*$")
"""Other hidden files below a visible folder are saved: a checkpoint of PyTorch has its `.metadata`."""


class Fingerprint(NamedTuple):
    """What finds a secret's value without being it, so that it can lie on the node for the keeper."""

    name: str
    start: str
    """Its first bytes, in hex."""
    size: int
    digest: str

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
    found = []
    for name, value in secret_values(recipe, variables).items():
        if name in guessed and not has_secret_value(name, os.fsdecode(value)):
            continue
        # A longer start makes the search faster, and gives more of the value away.
        start = value[: min(len(value) // 3, _LONGEST_START)]
        found.append(Fingerprint(name, start.hex(), len(value), digest_of(value)))
    return found


def name_of_secret_in(content: bytes, secrets: Sequence[Fingerprint]) -> str:
    return next((secret.name for secret in secrets if secret.is_in(content)), "")


def why_withheld(path: str, file: BinaryIO, part: range, secrets: Sequence[Fingerprint]) -> str:
    """Searches a part of a file, with what a secret may have before it. Returns nothing if the file can be saved."""
    if SECRET_NAME.search(path) or _HIDDEN_LOGIN.search(path):
        return "it has the name of a file with secrets"
    overlap = max([_LONGEST_KEY_TEXT, *(secret.size for secret in secrets)])
    for position in part[::_READ_AT_ONCE]:
        start = max(position - overlap, 0)
        content = os.pread(file.fileno(), position + _READ_AT_ONCE - start, start)
        if name := name_of_secret_in(content, secrets):
            return f"it has the value of {name}"
        if has_secret_text(content):
            return "it has a private key or a login"
    return ""
