"""Masks secrets in the errors about a file. It goes by the names of keys: a file with errors has no reliable model."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace

from mlops_infra.model.loading.masked_lines import KEY_NAMES, SECRET_KEY, masked_line, stars_from, without_logins
from mlops_infra.model.loading.problem import Problem
from mlops_infra.model.loading.tree import Keys, Tree
from mlops_infra.model.sections.secret import MASK

__all__ = ["without_secrets"]

_ITS_SOURCE = re.compile(r"\{?\s*(file|env|generate):\s")
_SECRET = re.compile(KEY_NAMES, re.IGNORECASE)
_SOURCES = ("file", "env", "generate")
_CHANNELS = ("slack", "webhook", "pagerduty", "msteams", "discord", "telegram", "opsgenie")
_PUBLIC = ("channel", "chat_id")
"""The keys of channels that hold no secret."""
_LONGEST = 600
"""Characters of a message: it may repeat a value of any length."""


def without_secrets(problems: Iterable[Problem], tree: Tree) -> list[Problem]:
    """Masks secrets in clear text, also if a problem is about another value in the same line."""
    secrets: dict[tuple[object, int], list[tuple[int, str]]] = {}
    for keys, place in tree.locations.items():
        for mark, text in _secrets_at(keys, place.raw):
            at = getattr(place, mark)
            if not place.raw and _ITS_SOURCE.match(at.text, at.column - 1):
                continue
            secrets.setdefault((at.file, at.line), []).append((at.column, text))
    # The value of a key that is defined twice has no position.
    unread = {(one.mark.file, one.mark.line) for one in tree.problems}
    masked = (_masked(one, secrets.get((one.mark.file, one.mark.line), [])) for one in problems)
    return [
        replace(one, mark=replace(one.mark, text=masked_line([one.mark.text], 0)))
        if (one.mark.file, one.mark.line) in unread
        else one
        for one in masked
    ]


def _secrets_at(keys: Keys, raw: str) -> Iterable[tuple[str, str]]:
    names = [key for key in keys[-2:] if isinstance(key, str)]
    # A password may be given as the name of its variable by mistake.
    if not names or (names[-1] in _SOURCES and (names[-1] != "env" or raw.isidentifier())):
        return
    if (glued := SECRET_KEY.search(names[-1])) and glued.end() < len(names[-1]):
        yield "key", names[-1][glued.end() :]  # `{password:hunter2}`
    elif len(names) > 1 and _is_secret(keys[:-1]) and names[-1] != "value" and not raw:
        yield "key", names[-1]  # `password: {hunter2}`
    elif _is_secret(keys) or (len(names) > 1 and _is_secret(keys[:-1])):
        yield "value", raw
    elif raw and names[-1] in _CHANNELS:
        yield "value", raw  # `slack: URL`
    elif raw and len(names) > 1 and names[-2] in _CHANNELS and names[-1] not in _PUBLIC:
        yield "value", raw
    elif (glued := SECRET_KEY.search(raw)) and (glued[0].rstrip()[-1] in ":=" or " " not in raw[: glued.start()]):
        yield "value", raw[glued.end() :]  # `password:hunter2` in a block


def _is_secret(keys: Keys) -> bool:
    name = str(keys[-1])
    is_public = keys[0] == "mirrors" and name == "url"
    return bool(_SECRET.search(name)) and not is_public and not re.search(r"(file|_secrets)$", name)


def _masked(problem: Problem, secrets: list[tuple[int, str]]) -> Problem:
    text = without_logins(problem.mark.text)
    words = [without_logins(one[:_LONGEST]) for one in (problem.message, problem.hint, problem.offending, problem.path)]
    for column, secret in secrets:
        # The mask has the same length, so that the caret stays below its character. With escapes, a tag or an anchor
        # the text in the file differs from the value: mask the rest of the line.
        is_there = secret and secret in text and text[column - 1 : column] not in ("!", "&")
        text = text.replace(secret, "*" * len(secret)) if is_there else stars_from(text, column - 1)
        if secret and column == problem.mark.column:
            words = [_without(one, secret) for one in words]
    message, hint, offending, path = words
    offending = "" if MASK in offending else offending
    return Problem(replace(problem.mark, text=text), message, offending, path, hint)


def _without(text: str, secret: str) -> str:
    return re.sub(rf"(?<![\w*]){re.escape(secret[: _LONGEST // 2])}(?![\w*])", MASK, text)
