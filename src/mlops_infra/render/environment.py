"""The Jinja environment of our templates: an unknown name is an error, and every value goes through the writer of its
language.
"""

from __future__ import annotations

import json
import operator
import re
from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from mlops_infra.cache import COMPILED
from mlops_infra.core import scaled
from mlops_infra.errors import InfraError
from mlops_infra.render.loader import template_path
from mlops_infra.render.packaged import REINSTALL
from mlops_infra.render.writers import comment_text, haproxy_word, plain_text, shell_words, systemd_value
from mlops_infra.render.yaml import constant_as_json, to_yaml

if TYPE_CHECKING:
    from jinja2 import Environment

__all__ = ["render", "render_objects", "template_environment"]

_WRITERS: dict[str, Callable[[Any], str]] = {
    ".sh": shell_words,
    ".cfg": haproxy_word,
    ".service": systemd_value,
    ".timer": systemd_value,
}
"""By the ending of a template's name before `.j2`; `plain_text` for all others."""
_OBJECTS = "objects"


@cache
def _base() -> Environment:
    from jinja2 import Environment, FunctionLoader, StrictUndefined  # not needed to check a file
    from markupsafe import Markup

    environment = Environment(
        loader=FunctionLoader(lambda name: (template_path(name).read_text("utf-8"), name, None)),
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
        # `${#name}` is sh for a length, and would open a comment.
        comment_start_string="<#",
        comment_end_string="#>",
        autoescape=False,  # noqa: S701 - configuration files, not HTML
    )
    # Markup marks text that is finished: `plain_text` leaves it as it is. Jinja's own `tojson` returns it too.
    environment.filters["to_yaml"] = lambda value: Markup(to_yaml(value))  # noqa: S704 - YAML, not HTML
    environment.filters["comment"] = lambda value: Markup(comment_text(value))  # noqa: S704 - as above
    # The only kind of value that may be inside quotes of a shell template. Raises TypeError for anything else.
    environment.filters["number"] = operator.index
    environment.filters["scaled"] = scaled
    return environment


@cache
def template_environment(ending: str) -> Environment:
    """The environment of templates with this ending, such as `.sh`."""
    import jinja2  # as above

    # Jinja checks the source. But its code contains constants as the writer has quoted them.
    edited = max(file.stat().st_mtime_ns for file in Path(__file__).parent.glob("*.py"))
    store = SimpleNamespace(get=COMPILED.get, set=COMPILED.__setitem__)
    compiled = jinja2.MemcachedBytecodeCache(store, prefix=f"jinja {jinja2.__version__} {edited} {ending} ")
    writer = jinja2.pass_context(_placeholder) if ending == _OBJECTS else _WRITERS.get(ending, plain_text)
    return _base().overlay(finalize=writer, bytecode_cache=compiled)


def _placeholder(context: Mapping[str, Any], value: Any) -> str:
    bool(value)  # raises for an unknown name
    context["_values"].append(value)
    return f"_value_{len(context['_values']) - 1}_"


def render_objects(template: str, **values: Any) -> list[dict[str, Any]]:
    """The documents of a YAML template. A document that is a list stands for its items. Raises as `render` does.

    Values are put in after the YAML is parsed, so they keep their types, need no quoting, and stay out of the cache.
    """
    used: list[Any] = []
    outline = constant_as_json(_render(template, _OBJECTS, {**values, "_values": used}))

    def filled(found: re.Match[str]) -> str:
        return json.dumps(used[int(found[1])]) if found[1] else json.dumps(str(used[int(found[2])]))[1:-1]

    documents = json.loads(re.sub(r'(?<!\\)"_value_(\d+)_"|_value_(\d+)_', filled, outline))
    return [one for document in documents for one in (document if isinstance(document, list) else [document])]


def render(template: str, **values: Any) -> str:
    """The text of a template with these values.

    Values are given as they are, not quoted: the template's writer does that (`render.writers`).

    Raises InfraError naming the template when it is missing or uses a name that was not given, and ConfigError for a
    value that its language cannot hold.
    """
    return _render(template, "." + template.removesuffix(".j2").rpartition(".")[2], values)


def _render(template: str, ending: str, values: Mapping[str, Any]) -> str:
    from jinja2 import TemplateError  # as above

    try:
        return template_environment(ending).get_template(template).render(**values)
    except (TemplateError, OSError) as error:
        raise InfraError(
            f"The template {template} cannot be rendered",
            details=f"{type(error).__name__}: {error}",
            cause="a fault of mlops-infra, or a template that was edited",
            remedy=REINSTALL,
        ) from error
