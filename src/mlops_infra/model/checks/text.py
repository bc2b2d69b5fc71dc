"""Check of all text in cluster.yaml for characters that no configuration file can hold safely."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.loading.tree import Keys, spell

__all__ = ["check_characters", "control_character"]

_CONTROL = re.compile("[\x00-\x08\x0a-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")
"""C0 but for the tab, C1, the line breaks of Unicode, and halves of surrogate pairs, which UTF-8 cannot encode."""


def control_character(text: str) -> str:
    """The first forbidden character in words, such as "a line break"; empty where there is none."""
    found = _CONTROL.search(text)
    if found is None:
        return ""
    return "a line break" if found[0] in "\n\r\x85\u2028\u2029" else f"the control character U+{ord(found[0]):04X}"


def check_characters(value: Any, keys: Keys = ()) -> Iterator[ConfigFinding]:
    """Most configuration files are read line by line: a line break in a value would start another setting."""
    if isinstance(value, str) and (found := control_character(value)):
        yield ConfigFinding(
            keys, f"`{spell(keys)}` contains {found}", "write the text in one line, without control characters"
        )
    elif isinstance(value, Mapping):
        for key, below in value.items():
            if found := control_character(str(key)):
                yield ConfigFinding((*keys, key), f"a key in `{spell(keys)}` contains {found}", at_key=True)
            else:
                yield from check_characters(below, (*keys, key))
    elif isinstance(value, list):
        for index, below in enumerate(value):
            yield from check_characters(below, (*keys, index))
