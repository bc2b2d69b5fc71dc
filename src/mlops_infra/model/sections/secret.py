"""The source of a secret: a file, an environment variable, or generated."""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import model_validator

from mlops_infra.common.secret import MASK
from mlops_infra.model.sections.base import FileName, Section, VariableName
from mlops_infra.model.sections.values import ANY, PlainText, matches

__all__ = ["MASK", "SecretSource"]

_VARIABLE = matches(r"[A-Za-z_][A-Za-z0-9_]*", "the name of an environment variable", ANY)


class SecretSource(Section):
    """Exactly one of `file`, `env`, `value` (in clear text, with a warning) or `generate`.

    Plain text instead of the mapping is a `value`. A generated secret is stored in
    `.mlops-infra/site/secrets/<name>` (0600).
    """

    file: FileName | None = None
    """A file with the secret, relative to cluster.yaml. A byte order mark, and a line break at its end, are ignored."""
    env: Annotated[VariableName, _VARIABLE] | None = None
    """The environment variable with the secret."""
    value: PlainText | None = None
    """The secret itself, in clear text."""
    generate: bool = False
    """True: generated at first use and stored."""

    @model_validator(mode="before")
    @classmethod
    def _plain_text_is_a_value(cls, given: Any) -> Any:
        return {"value": given} if isinstance(given, str | int | float) and not isinstance(given, bool) else given

    @model_validator(mode="after")
    def _has_one_source(self) -> SecretSource:
        given = [n for n in ("file", "env", "value") if getattr(self, n) is not None] + ["generate"] * self.generate
        if len(given) != 1:
            found = " and ".join(f"`{n}`" for n in given) if given else "nothing"
            raise ValueError(f"a secret needs one of `file`, `env`, `value` and `generate: true`; found {found}")
        return self
