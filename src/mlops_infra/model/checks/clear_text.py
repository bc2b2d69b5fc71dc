"""Secrets in cluster.yaml: clear text gives a warning, and an empty one is an error."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.loading.tree import Keys, spell

__all__ = ["check_secrets"]

_EACH = "*"
_RECEIVER: Keys = ("monitoring", "receivers", _EACH)
_PLACES: tuple[Keys, ...] = (
    ("ssh", "sudo_password"),
    ("lb", "stats", "password"),
    ("monitoring", "grafana", "password"),
    ("monitoring", "login", "password"),
    ("logging", "password"),
    ("backup", "volumes", "password"),
    # Most webhook URLs contain no key, so clear text is fine for them.
    (*_RECEIVER, "email", "password"),
    (*_RECEIVER, "slack", "url"),
    (*_RECEIVER, "pagerduty", "routing_key"),
    (*_RECEIVER, "msteams", "url"),
    (*_RECEIVER, "discord", "url"),
    (*_RECEIVER, "telegram", "bot_token"),
    (*_RECEIVER, "opsgenie", "api_key"),
    ("monitoring", "scrape", _EACH, "password"),
    ("monitoring", "scrape", _EACH, "token"),
    ("backup", "copies", _EACH, "s3", "secret_key"),
    ("mirrors", "credentials", _EACH, "password"),
)
_GENERATED = (
    ("lb", "stats"), ("monitoring", "grafana"), ("monitoring", "login"), ("logging", "password"), ("backup", "volumes")
)  # fmt: skip


def check_secrets(document: Mapping[str, Any]) -> Iterator[ConfigFinding]:
    """A warning for each secret in clear text."""
    for place in _PLACES:
        for keys, value in _found(document, place):
            where = (*keys, "value") if isinstance(value, Mapping) else keys
            text = value.get("value") if isinstance(value, Mapping) else value
            if text is not None and not str(text).strip():
                yield ConfigFinding(where, f"`{spell(keys)}` is empty", "set it, or remove the line", later=True)
            elif text is not None:
                message = f"`{'.'.join(str(k) for k in keys)}` is in the file in clear text"
                hint = "use {file: PATH} or {env: NAME}" + (", or {generate: true}" if keys[:2] in _GENERATED else "")
                # Neither the secret nor its line is shown.
                yield ConfigFinding(where, message, hint, warning=True, at_key=True, secret=True)


def _found(value: Any, place: Keys, keys: Keys = ()) -> Iterator[tuple[Keys, Any]]:
    if not place:
        yield keys, value
    elif place[0] == _EACH:
        parts = value.items() if isinstance(value, Mapping) else enumerate(value if isinstance(value, list) else ())
        for index, part in parts:
            yield from _found(part, place[1:], (*keys, index))
    elif isinstance(value, Mapping) and place[0] in value:
        yield from _found(value[place[0]], place[1:], (*keys, place[0]))
