"""The Jinja environment of our templates: an unknown name is an error, and every value goes through the writer of its
language.
"""

from __future__ import annotations

import operator
from collections.abc import Callable
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from mlops_infra.cache import COMPILED
from mlops_infra.core import scaled
from mlops_infra.errors import InfraError
from mlops_infra.render.loader import template_path
from mlops_infra.render.writers import comment_text, haproxy_word, plain_text, shell_words, systemd_value
from mlops_infra.render.yaml import to_yaml

if TYPE_CHECKING:
    from jinja2 import Environment

__all__ = ["render", "template_environment"]

_WRITERS: dict[str, Callable[[Any], str]] = {
    ".sh": shell_words,
    ".cfg": haproxy_word,
    ".service": systemd_value,
    ".timer": systemd_value,
}
"""By the ending of a template's name before `.j2`; `plain_text` for all others."""


@cache
def _base() -> Environment:
    from jinja2 import Environment, FunctionLoader, StrictUndefined  # not needed to check a file
    from markupsafe import Markup

    environment = Environment(
        loader=FunctionLoader(lambda name: template_path(name).read_text("utf-8")),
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
    return _base().overlay(finalize=_WRITERS.get(ending, plain_text), bytecode_cache=compiled)


def render(template: str, **values: Any) -> str:
    """The text of a template with these values.

    Values are given as they are, not quoted: the template's writer does that (`render.writers`).

    Raises InfraError naming the template when it is missing or uses a name that was not given, and ConfigError for a
    value that its language cannot hold.
    """
    from jinja2 import TemplateError  # as above

    ending = "." + template.removesuffix(".j2").rpartition(".")[2]
    try:
        return template_environment(ending).get_template(template).render(**values)
    except (TemplateError, OSError) as error:
        raise InfraError(
            f"The template {template} cannot be rendered",
            details=f"{type(error).__name__}: {error}",
            cause="a fault of mlops-infra, or a template that was edited",
            remedy="pip install --force-reinstall mlops-infra",
        ) from error
