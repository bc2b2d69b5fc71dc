"""Refuses a command line on which a later value would silently replace an earlier one. Both programs use this."""

from __future__ import annotations

import copy
from collections.abc import Iterator
from typing import Any

from mlops_infra.errors import UsageError

AMOUNTS = ("--gpus", "--cpus", "--memory", "--nodes", "--time", "--priority")
"""Of these the last value counts, so that an alias or a script can have defaults. They name no data."""
_SEEN = "mlops_infra.settings"


def refuse_repeats(command: Any) -> None:
    """Makes a command raise UsageError for two different values of one setting, also if its group has got the first."""
    parse = command.parse_args

    def parse_args(context: Any, words: list[str]) -> Any:
        if context.resilient_parsing:  # The shell asks what can follow.
            return parse(context, words)
        seen = context.meta.setdefault(_SEEN, {})
        for option, value in _typed_values(command, context, words):
            setting = _setting_of(option, value)
            if setting and seen.setdefault(setting, value) != value:
                # Without the values, which may be secrets.
                brief = f"{setting} is given twice, with different values"
                raise UsageError(brief, remedy="Only one value can count, so give it once.")
        return parse(context, words)

    command.parse_args = parse_args


def _typed_values(command: Any, context: Any, words: list[str]) -> Iterator[tuple[Any, str]]:
    """Yields each option that takes a value with each of its values. The command's own parser keeps only the last."""
    options = [
        option
        for option in command.params
        if option.param_type_name == "option" and not option.is_flag and not option.count
    ]
    collecting = copy.copy(command)
    collecting.params = [_repeatable(one) if one in options else one for one in command.params]
    values, _, _ = collecting.make_parser(context).parse_args(list(words))
    for option in options:
        for value in values.get(option.name, ()):
            yield option, value


def _repeatable(option: Any) -> Any:
    twin = copy.copy(option)
    twin.multiple = True
    return twin


def _setting_of(option: Any, value: str) -> str:
    """Returns the name of what this value sets, or nothing if another value may follow it."""
    name: str = max(option.opts, key=len)
    key, equals, _ = value.partition("=")
    if name in AMOUNTS:
        return ""
    if not option.multiple:
        return name
    if name in ("--env", "--secret"):
        return f"The variable {key}"
    if equals and "=" in (option.metavar or ""):
        return f"{name} {key}"
    if name == "--with" and value.startswith("pixi:"):
        return "--with pixi:ENVIRONMENT"
    return ""
