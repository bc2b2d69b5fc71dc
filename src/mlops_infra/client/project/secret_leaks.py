"""Stops a command that would send secrets with the project's files, which the team's viewers can read."""

from __future__ import annotations

import hashlib
import json
import os
import posixpath
import re
from collections.abc import Collection, Iterable, Mapping
from functools import partial

from mlops_infra.client.base.login import outer_run
from mlops_infra.client.project.ignore_files import folders_around, patterns_from_the_top, read_ignore_files
from mlops_infra.client.project.secret_texts import (
    NAME_HINTS,
    USUAL_NAME,
    holds_secrets,
    is_likely_secret,
    is_public_key,
)
from mlops_infra.client.project.tree import Tree
from mlops_infra.client.project.tree_files import Files, Part
from mlops_infra.common.text import some_of
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.environment import CODE, SENT_FILES
from mlops_infra.pod.common.masking import secrets_among

DECLARED = "mlops/declared-secrets"
"""The annotation of a run's Secret with the names that `--secret` has given. Its other entries may be settings."""
_LARGEST_FILE_OF_SECRETS = 2**20
_READ_AT_ONCE = 32 * 2**20


def secrets_to_find(variables: Mapping[str, str], declared: Collection[str]) -> dict[str, bytes]:
    """Returns by name the values that no file may have: the declared ones, and those that look like secrets."""
    names = [name for name, value in variables.items() if name in declared or is_likely_secret(name, value.strip())]
    return secrets_among((name for name in names if not is_public_key(variables[name].strip())), variables)


def refuse_leaks(tree: Tree, names: Iterable[str], secrets: Mapping[str, bytes]) -> None:
    """Raises InfraError if one of these files holds secrets, unless a line of `.mlopsignore` sends it by its name."""
    if outer_run() and tree.root == CODE:
        # The outer run has stored these already, and nobody is there to answer for a schedule.
        names = sorted({*names} - {*os.fsdecode(SENT_FILES.read_bytes()).split("\0")})
    reasons = _reasons(tree.files, names, secrets)
    tree.files.save_memory()
    if not reasons:
        return
    exceptions = _exceptions(read_ignore_files(tree.root, reasons))
    leaks = {name: why for name, why in sorted(reasons.items()) if not _is_named(name, exceptions)}
    if leaks:
        raise InfraError(
            f"Nothing was sent, because the team's viewers could read the secrets in {some_of(list(leaks), 3)}",
            details="\n".join(f"{name} {why}" for name, why in leaks.items()),
            remedy=_remedy(tree, leaks),
        )


def _reasons(files: Files, names: Iterable[str], secrets: Mapping[str, bytes]) -> dict[str, str]:
    forms = {form: name for name, value in secrets.items() for form in _forms_in_files(value)}
    # An unchanged file is searched only once for the same secrets. The digest does not tell one of them alone.
    fact = "secrets " + hashlib.sha256(repr(sorted(secrets.items())).encode()).hexdigest()[:12]
    secret_in = partial(_secret_in, files, forms)
    reasons = {}
    for name in names:
        if forms and (variable := files.fact_about(name, fact, secret_in)):
            reasons[name] = f"has the value of {variable}"
        elif NAME_HINTS.search(name.lower()) and USUAL_NAME.search(name):
            # The content of a link is sent with its target.
            link = files.target_of(name)
            file = posixpath.normpath(posixpath.join(posixpath.dirname(name), link)) if link else name
            if file in files and files.size_of(file) <= _LARGEST_FILE_OF_SECRETS and holds_secrets(name, files[file]):
                reasons[file] = "is a usual file of secrets, and seems to have real ones"
    return reasons


def _forms_in_files(value: bytes) -> set[bytes]:
    """Returns a value as it is, as JSON quotes it, and as Windows saves it."""
    text = os.fsdecode(value)
    in_json = json.dumps(text)[1:-1].encode()
    return {value, in_json, value.replace(b"\n", b"\r\n"), text.encode("utf-16-le", "replace")}


def _secret_in(files: Files, forms: Mapping[bytes, str], name: str) -> str:
    """Returns the name of a secret whose value the file has, or nothing."""
    size = files.size_of(name)
    for start in range(0, size, _READ_AT_ONCE):
        with_overlap = _READ_AT_ONCE + max(map(len, forms))
        content = files.read([Part(name, start, min(with_overlap, size - start))])
        for form, variable in forms.items():
            if form in content:
                return variable
    return ""


def _exceptions(texts: Mapping[str, str]) -> set[str]:
    """Returns the patterns of the lines with `!`, as from the top of the project, without their escapes."""
    return {re.sub(r"\\(.)", r"\1", line[1:]) for line in patterns_from_the_top(texts) if line.startswith("!")}


def _is_named(name: str, exceptions: Collection[str]) -> bool:
    """A line for a folder or with a wildcard does not count: its author may not have known of this file."""
    name = name.replace("\n", "?")
    starts = ("/" if folder == "." else f"/{folder}/" for folder in folders_around([name]))
    return f"/{name}" in exceptions or any(f"{start}**/{posixpath.basename(name)}" in exceptions for start in starts)


def _remedy(tree: Tree, names: Iterable[str]) -> str:
    lines = []
    for name in names:
        # The lines of a deeper file win, and a submodule follows only its own.
        folder = max((each for each in folders_around([name]) if _has_own_rules(tree, each)), key=len, default=".")
        inside = posixpath.relpath(name, folder)
        pattern = "/" + re.sub(r"([*?\[\\]| $)", r"\\\1", inside).replace("\n", "?")
        file = tree.root / folder / ".mlopsignore"
        shown = file.name if folder == tree.folder else file
        lines.append(f"Add a line to {shown}: {pattern} omits the file, and !{pattern} sends it.")
    return " ".join([*lines, "A program can read a secret from a variable instead, which --secret NAME sets."])


def _has_own_rules(tree: Tree, folder: str) -> bool:
    return folder != "." and any((tree.root / folder / name).exists() for name in (".mlopsignore", ".git"))
