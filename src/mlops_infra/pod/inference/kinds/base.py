"""The steps of a prediction that depend on the kind of model."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Literal

from mlops_infra.common.json_types import Json
from mlops_infra.pod.inference.model_batches import has_rows, rows_in

Method = Callable[[Any, Json | None], Any]
"""A method of MLflow's wrapper or of the estimator, such as `predict`. It takes the data and the parameters."""
ColumnType = Literal["text", "number", ""]


class Kind:
    """A model of which nothing is known, such as a user's PythonModel. It gets its input as MLflow reads it.

    A request goes through `prepare`, is perhaps joined with others, is checked against the signature, and then goes
    through `predict`. Both steps raise RefusedError for a caller's mistake. Any other error is the model's failure.
    """

    answers_each_row = False
    """Whether a result with another number of rows than its input is a failure. If not, the model may aggregate."""
    reads_own_input = False
    """Whether `prepare` gets the values as they were sent, and checks them in place of the signature."""
    takes_only_texts = False
    """Whether each value of a request is a text, perhaps with a file in base64. An empty field of CSV is one too."""

    def __init__(self, raw: Any = None) -> None:
        self.raw = raw
        """The library's own object: an estimator, a module, a session or a pipeline."""

    def column_type(self, name: str) -> ColumnType:
        """Returns what a column of a CSV body holds. It is asked only where no signature says so."""
        return "text" if self.takes_only_texts else ""

    def prepare(self, data: Any) -> Any:
        """Returns one request's input in the form that the model needs. It does not use the model."""
        return data

    def predict(self, method: Method, data: Any, params: Json | None) -> Any:
        return method(data, params)

    def check_rows(self, data: Any, result: Any) -> None:
        if self.answers_each_row and not has_rows(result, rows := rows_in(data)):
            raise ValueError(
                f"its answer does not have one row for each of the input's {rows} rows. "
                "If that is intended, log it in a PythonModel."
            )
