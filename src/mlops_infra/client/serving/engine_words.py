"""Finds options among the words of an engine's command. vLLM and llama.cpp take `_` for `-` in their names."""

from __future__ import annotations

from collections.abc import Sequence


def _name_of(word: str) -> str:
    return word.partition("=")[0].replace("_", "-")


def has_option(words: Sequence[str], *names: str) -> bool:
    return any(_name_of(word) in names for word in words)


def split_off(words: Sequence[str], *names: str) -> tuple[list[str], list[str]]:
    """Returns the values of the last option with one of these names, and the words without all such options."""
    values: list[str] = []
    others = []
    is_inside = False
    for word in words:
        if _name_of(word) in names:
            values = word.split("=", 1)[1:]
            is_inside = True
        elif is_inside and (not word.startswith("-") or word[1:].isdecimal()):
            values.append(word)
        else:
            is_inside = False
            others.append(word)
    return values, others


def values_of(words: Sequence[str], *names: str) -> list[str]:
    return split_off(words, *names)[0]
