"""Expands shell templates without their callers, and checks that a script quotes its values."""

from __future__ import annotations

import subprocess

from mlops_infra.render.environment import template_environment
from mlops_infra.render.loader import template_path
from mlops_infra.render.writers import shell_words

__all__ = ["UNPARSABLE", "expanded", "parse_errors"]

UNPARSABLE = "\n$(`\"' &"
"""A value that no shell can parse unless it is quoted: inside quotes, a comment or arithmetic, where its own quotes do
not count, the script around it does not parse any more."""


def expanded(source: str, value: str) -> str:
    """The template's text with all its branches and includes, and one turn of each loop.

    `value` is put in for each value, and 7 where the template has `| number` or `| scaled`.
    """
    text, inside = "", ""
    words: list[str] = []
    for _, kind, token in template_environment(".sh").lex(source):
        if kind in ("variable_begin", "block_begin"):
            inside, words = kind, []
        elif kind == "variable_end":
            text += "7" if words[-2:] in (["|", "number"], ["|", "scaled"]) else shell_words(value)
            inside = ""
        elif kind == "block_end":
            if words[0] == "include":
                text += expanded(template_path(words[1].strip("\"'")).read_text("utf-8"), value)
            inside = ""
        elif inside and kind != "whitespace":
            words.append(token)
        elif kind == "data":
            text += token
    return text


def parse_errors(script: str) -> str:
    """The errors of dash and bash when they parse the script without running it; empty if it is valid."""
    # Of the two only dash reads arithmetic before it runs it.
    done = (
        subprocess.run([shell, "-n"], input=script, capture_output=True, text=True, check=False)
        for shell in ("dash", "bash")
    )
    return "".join(one.stderr for one in done)
