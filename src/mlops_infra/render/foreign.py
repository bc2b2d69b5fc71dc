"""Evaluates the templates of other programs, such as those in Ansible inventories, in a sandbox."""

from __future__ import annotations

import ast
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from typing import Any

__all__ = ["evaluate"]

_LEFT, _STEPS, _LONGEST = "templates left", 1000, 100_000
"""Limits for one value: templates that use each other can take exponential time and memory."""


def evaluate(value: Any, variables: Mapping[str, Any]) -> Any:
    """The value with the results of its templates. The values of variables can be templates too.

    Raises ValueError with the reason if one cannot be evaluated, for instance because only Ansible has its filter.
    """
    return _evaluate(value, {**variables, _LEFT: [_STEPS]} if _has_template(value) else variables)


def _has_template(value: Any) -> bool:
    return not isinstance(value, str) or "{{" in value or "{%" in value


def _evaluate(value: Any, variables: Mapping[str, Any]) -> Any:
    if isinstance(value, dict):
        return {key: _evaluate(content, variables) for key, content in value.items()}
    if isinstance(value, list):
        return [_evaluate(item, variables) for item in value]
    if not isinstance(value, str) or not _has_template(value):
        return value
    variables[_LEFT][0] -= 1
    if variables[_LEFT][0] < 0:
        raise ValueError("it needs too many other templates")
    try:
        result: Any = _template(value).render(variables)
    except RecursionError as error:
        raise ValueError("it refers to itself") from error
    except Exception as error:
        raise ValueError(str(error)) from error
    if len(result) > _LONGEST:
        raise ValueError("its result is too long")
    if result.startswith(("{", "[")):
        with suppress(ValueError, SyntaxError, TypeError, MemoryError, RecursionError):
            result = ast.literal_eval(result)
    return _evaluate(result, variables)


@cache
def _template(text: str) -> Any:
    return _environment().from_string(text)


@cache
def _environment() -> Any:
    from jinja2 import StrictUndefined  # most inventories have no templates
    from jinja2.runtime import Context
    from jinja2.sandbox import SandboxedEnvironment

    class Variables(Context):
        def resolve_or_missing(self, key: str) -> Any:
            """Filters need the value of a variable, not its template."""
            value = super().resolve_or_missing(key)
            return _evaluate(value, self.get_all()) if isinstance(value, str) else value

    class Bounded(SandboxedEnvironment):
        intercepted_binops = frozenset({"*", "**"})

        def call_binop(self, context: Context, operator: str, left: Any, right: Any) -> Any:
            sizes = [abs(one) if isinstance(one, int | float) else len(one) for one in (left, right)]
            if max(sizes) > (100 if operator == "**" else _LONGEST) or sizes[0] * sizes[1] > 100 * _LONGEST:
                raise ValueError("its result is too large")
            return super().call_binop(context, operator, left, right)

    environment = Bounded(undefined=StrictUndefined)
    environment.context_class = Variables
    return environment
