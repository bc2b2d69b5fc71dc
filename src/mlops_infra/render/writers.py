"""Writers: each one writes values for one language, so that they are read there as they are.

`environment` chooses the writer by the name of the template, and every `{{ value }}` goes through it: a template cannot
forget to quote.
"""

from __future__ import annotations

import re
import shlex
from typing import Any

from mlops_infra.core import Scaled
from mlops_infra.errors import ConfigError

__all__ = ["comment_text", "curl_config", "haproxy_word", "plain_text", "shell_words", "systemd_value"]

_LINE_BREAKS = re.compile(r"[\x00-\x08\x0a-\x1f\x7f\x85\u2028\u2029]")
_HAPROXY_SPECIAL = re.compile(r"[\s#'\"\\]")
_PLAIN = re.compile(r"[\w.:/@+,=\[\]|*-]*(, [\w.:/-]+)*", re.ASCII)
"""A word, or several with commas."""


def shell_words(value: Any) -> str:
    """One word of sh; a list or tuple becomes that many words.

    A word may touch literal text (`DNS:{{ name }}.svc`). It must not be inside quotes, a here-document or `$((…))`:
    tests/unit/render/test_shell_templates.py checks that.
    """
    if isinstance(value, Scaled):
        return str(value)
    if isinstance(value, list | tuple):
        return " ".join(shell_words(one) for one in value)
    text = str(value)
    if "\0" in text:
        raise ConfigError("A shell command cannot hold a NUL character", details=repr(text))
    return shlex.quote(text)


def curl_config(**options: str) -> str:
    """Lines for the `--config` of curl, as curl(1) describes them. The values have no control characters."""
    quoted = {name: value.replace("\\", "\\\\").replace('"', '\\"') for name, value in options.items()}
    return "".join(f'{name} = "{value}"\n' for name, value in quoted.items())


def haproxy_word(value: Any) -> str:
    """One word of haproxy.cfg, in strong quotes where it holds a blank, `#`, a quote or a backslash.

    Source: HAProxy's configuration manual, section 2.2, "Quoting and escaping".
    """
    text = _one_line(value, "haproxy.cfg")
    if text and not _HAPROXY_SPECIAL.search(text):
        return text
    return "'" + text.replace("'", "'\\''") + "'"


def systemd_value(value: Any) -> str:
    """A value of a unit file. `%` would begin a specifier; what systemd reads as quoting is refused.

    Source: systemd.unit(5), "Specifiers", and systemd.syntax(7).
    """
    text = _one_line(value, "a systemd unit")
    if re.search(r"[\\\"'$;]", text):
        raise ConfigError(f"`{text}` cannot be written into a systemd unit", remedy="Use no quotes, `\\`, `$` or `;`.")
    return text.replace("%", "%%")


def plain_text(value: Any) -> str:
    """For languages without a writer of their own: text that none of them reads as anything else, or an error."""
    text = str(value)
    if getattr(value, "__html__", None) is None and not _PLAIN.fullmatch(text):
        raise ConfigError(f"`{text}` cannot be written into a configuration file", remedy="Use plain characters.")
    return text


def comment_text(value: Any) -> str:
    """Text behind a `#`, to the end of the line."""
    return _one_line(value, "a comment")


def _one_line(value: Any, where: str) -> str:
    text = str(value)
    if _LINE_BREAKS.search(text):
        # Not shown: it may be a password.
        raise ConfigError(f"A value for {where} holds a line break or another control character")
    return text
