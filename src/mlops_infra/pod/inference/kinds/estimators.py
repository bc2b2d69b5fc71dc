"""The models of scikit-learn, XGBoost, LightGBM and CatBoost."""

from __future__ import annotations

import re
import warnings
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np
import pandas as pd

from mlops_infra.common.json_types import Json
from mlops_infra.pod.inference.kinds.base import ColumnType, Kind, Method
from mlops_infra.pod.inference.kinds.categories import (
    Categories,
    LightGbmCategories,
    are_texts,
    categories_of_xgboost,
    restore_before,
    with_categories,
)
from mlops_infra.pod.inference.model_batches import has_rows
from mlops_infra.pod.inference.model_calls import RefusedError
from mlops_infra.pod.inference.model_columns import (
    as_numbers,
    as_table,
    checked_texts,
    first_cell,
    is_by_name,
    names_in,
    only_column,
)

_LIBRARIES = ("sklearn", "xgboost", "lightgbm", "catboost")
_TRIAL_TEXTS = ("one text", "another text", "a third text")
_ABOUT_GAPS = re.compile(
    r"contains NaN|NaN values should|np\.nan is an invalid document|'NoneType' object has no attribute 'lower'"
)
_ABOUT_TEXTS = re.compile(r"could not convert string|dtypes (for data )?must be")


def takes_texts(estimator: Any, schema: Any) -> bool:
    """Whether it answers each of several texts, but not each row of a table with them.

    A vectoriser takes a table for the list of its columns' names. The trial finds one at any depth, also a user's own.
    """
    if getattr(estimator, "n_features_in_", None):
        return False
    if schema and [_is_text(spec.type) for spec in schema.inputs] != [True]:
        return False
    texts = pd.Series(_TRIAL_TEXTS, dtype=object)
    table = texts.to_frame(*names_in(schema))
    return _answers_each(estimator, texts) and not _answers_each(estimator, table)


def _is_text(kind: Any) -> bool:
    return getattr(kind, "name", "") == "string" or getattr(kind, "kind", "") in ("U", "O")


def _answers_each(estimator: Any, data: Any) -> bool:
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            return has_rows(estimator.predict(data), len(data))
    except Exception:
        return False


class TextEstimator(Kind):
    """A model of scikit-learn that takes a list of texts."""

    answers_each_row = True
    reads_own_input = True
    takes_only_texts = True

    def __init__(self, estimator: Any, schema: Any) -> None:
        super().__init__(estimator)
        self._names = names_in(schema)

    def prepare(self, data: Any) -> list[str]:
        return checked_texts(*only_column(data, self._names))

    def predict(self, method: Method, data: Any, params: Json | None) -> Any:
        # A user's own first step may use `.str`.
        return method(pd.Series(data, dtype=object), params)


class TableEstimator(Kind):
    """A model that takes a table or an array of rows. MLflow infers no signature from a table with categories."""

    def __init__(self, flavor: str, estimator: Any, *, has_signature: bool) -> None:
        super().__init__(estimator)
        self._flavor = flavor
        self.answers_each_row = _predicts_rows(estimator)
        self._names = _feature_names(estimator)
        self._width = len(self._names) or _number_of_features(estimator)
        parts = list(_parts_of(estimator))
        self._chooses_columns = _has(parts, "ColumnTransformer") or _has(parts, "FunctionTransformer")
        self._takes_records = _has(parts, "DictVectorizer") and _answers_each(estimator, [{"a": 1}, {"a": 2}])
        self.reads_own_input = not has_signature and bool(self._width or self._takes_records)
        self._knows_all_texts = bool(self._width) and _is_of_library(estimator) and not _has(parts, "Pipeline")
        self._texts: set[str] = set()
        self._categories: dict[str, Sequence[Any]] = {}
        """The values that the model knows in each column of the input, as far as its parts tell."""
        self._of_booster: Categories = {}
        """Those of a Booster of XGBoost, which takes no table itself."""
        for part in parts:
            self._learn_from(part)
        self._texts.update(name for name, values in self._categories.items() if are_texts(values))

    def _learn_from(self, part: Any) -> None:
        categories: Categories = {}
        if _is_a(part, "Booster", "lightgbm") and part.pandas_categorical:
            stored = LightGbmCategories(part)
            restore_before(part, "predict", stored.for_table)
            categories = stored.certain or {}
            if not categories:
                self._knows_all_texts = False
        elif _is_a(part, "XGBModel") and (categories := categories_of_xgboost(part.get_booster())):
            for method in ("predict", "predict_proba"):
                if hasattr(part, method):
                    restore_before(part, method, lambda _: categories)
        elif part is self.raw and _is_a(part, "Booster", "xgboost"):
            categories = categories_of_xgboost(part)
            self._of_booster = categories
        elif _is_a(part, "CatBoost"):
            positions = [*part.get_cat_feature_indices(), *part.get_text_feature_indices()]
            self._texts.update(part.feature_names_[position] for position in positions)
        elif _is_a(part, "ColumnTransformer"):
            for _, transformer, columns in part.transformers_:
                self._learn_from_transformer(transformer, columns)
        elif hasattr(part, "categories_") and hasattr(part, "feature_names_in_"):
            self._categories.update(zip(part.feature_names_in_, part.categories_, strict=False))
        if categories and (names := _feature_names(part)):
            self._categories.update((names[position], values) for position, values in categories.items())

    def _learn_from_transformer(self, transformer: Any, columns: Any) -> None:
        for part in _parts_of(transformer):
            if isinstance(columns, str) and _is_a(part, "_VectorizerMixin"):
                self._texts.add(columns)
            # An imputer before the encoder has taken the names away.
            elif isinstance(columns, list) and len(getattr(part, "categories_", ())) == len(columns):
                self._categories.update(zip(columns, part.categories_, strict=True))

    def column_type(self, name: str) -> ColumnType:
        if name in self._texts or _underscored(name) in self._texts:
            return "text"
        is_used = name in self._names or not self._names
        return "number" if self._knows_all_texts and is_used else ""

    def prepare(self, data: Any) -> Any:
        if not self.reads_own_input:
            return data
        if self._takes_records:
            if not is_by_name(data):
                raise RefusedError(400, "The model takes values by name. Send records or a table.")
            return as_table(data)
        if not is_by_name(data) and (array := self._array_in(data)) is not None:
            return array
        table = self._in_order(as_table(data))
        for name in table.columns[table.isna().all()]:
            # pandas cannot tell the type of a column that has only gaps.
            is_text = self.column_type(str(name)) == "text"
            table[name] = pd.Series(np.nan, table.index, dtype=object if is_text else float)
        return table

    def _array_in(self, data: Any) -> Any:
        """Returns None if the model needs these rows as a table."""
        try:
            array = np.asarray(data)
        except ValueError:
            raise RefusedError(400, "The rows differ in length. Send the same number of values in each.") from None
        if self._is_one_row(array):
            return np.array(data, object)
        if array.shape[1:2] != (self._width,):
            return None
        if array.dtype.kind in "biuf":
            return None if self._names and self._chooses_columns else array
        return None if self._names else np.array(data, object)

    def _in_order(self, table: Any) -> Any:
        """Returns a copy with the training's columns. LightGBM would take them by position, whatever their names."""
        given = {_underscored(name): name for name in table.columns} | {name: name for name in table.columns}
        missing = [name for name in self._names if name not in given]
        if self._names and not missing:
            return table[[given[name] for name in self._names]].copy()
        has_some = len(missing) < len(self._names)
        if has_some and self._chooses_columns:
            return table.copy()  # It may use none of the missing ones.
        has_names = any(isinstance(name, str) for name in table.columns)
        if has_some or (missing and has_names and self._flavor != "lightgbm"):
            raise _missing_column(missing[0])
        if table.shape[1] != self._width:
            raise RefusedError(400, f"The model takes rows of {self._width} values, but these have {table.shape[1]}.")
        return table.set_axis(self._names or table.columns, axis=1).copy()

    def predict(self, method: Method, data: Any, params: Json | None) -> Any:
        if self._takes_records:
            records = as_table(data).to_dict("records")
            return method([{name: value for name, value in row.items() if _is_given(value)} for row in records], params)
        if self._of_booster and isinstance(data, pd.DataFrame):
            from xgboost import DMatrix

            matrix = DMatrix(with_categories(data, self._of_booster), enable_categorical=True)
            return self.raw.predict(matrix, **(params or {}))
        try:
            return method(data, params)
        except Exception as error:
            if isinstance(data, pd.DataFrame | np.ndarray) and data.ndim in (1, 2) and data.size:
                self._refuse_mistake(str(error), data)
            raise

    def check_rows(self, data: Any, result: Any) -> None:
        if not self._is_one_row(data):
            super().check_rows(data, result)

    def _is_one_row(self, data: Any) -> bool:
        """CatBoost takes a flat list for one row, and answers it with a single value."""
        return self._flavor == "catboost" and np.shape(data) == (self._width,)

    def _refuse_mistake(self, error: str, data: Any) -> None:
        """Raises RefusedError if the input has what the library complains of. Only a failure shows what it accepts."""
        table = as_table(data)
        if _ABOUT_GAPS.search(error) and (cell := first_cell(table.isna())):
            raise RefusedError(400, f"{cell} has no value, and the model takes no gaps. Send a value.")
        if "contains inf" in error and (cell := first_cell(table.isin([np.inf, -np.inf]))):
            raise RefusedError(400, f"{cell} is infinite. Send a finite number.")
        if "unknown categories" in error:
            unseen = {name: ~table[name].isin(known) for name, known in self._categories.items() if name in table}
            if cell := first_cell(pd.DataFrame(unseen)):
                raise RefusedError(400, f"{cell} has a category that the model does not know. Send a known one.")
        for name in self._names:
            if table is data and name not in table and (repr(name) in error or f"- {name}\n" in error):
                raise _missing_column(name)
        if self.reads_own_input and _ABOUT_TEXTS.search(error):
            for name, column in table.items():
                if self.column_type(str(name)) != "text":
                    as_numbers(column)


def _missing_column(name: str) -> RefusedError:
    return RefusedError(400, f"The column {name!r} is missing. Send each column that the model was trained on.")


def _is_given(value: Any) -> bool:
    return pd.isna(value) is not True


def _underscored(name: Any) -> str:
    """Returns a column's name as LightGBM stores it."""
    return str(name).replace(" ", "_")


def _is_a(part: Any, name: str, library: str = "") -> bool:
    """Tells a class by its name, because a model's environment has only some of these libraries."""
    return any(
        base.__name__ == name and base.__module__.startswith(library or _LIBRARIES) for base in type(part).__mro__
    )


def _has(parts: list[Any], name: str) -> bool:
    return any(_is_a(part, name) for part in parts)


def _parts_of(model: Any, seen: set[int] | None = None) -> Iterator[Any]:
    """Yields an estimator and those inside it, such as the steps of a pipeline or the best one of a search."""
    seen = set() if seen is None else seen
    if id(model) in seen:
        return
    seen.add(id(model))
    children: Any = ()
    if isinstance(model, list | tuple):
        children = model
    elif _is_a(model, "Booster") or _is_a(model, "CatBoost") or _is_fitted(model):
        yield model
        children = list(vars(model).values())
    elif hasattr(model, "__dict__") and type(model).__module__.startswith("sklearn."):
        children = list(vars(model).values())
    for child in children:
        yield from _parts_of(child, seen)


def _is_fitted(model: Any) -> bool:
    """A search also holds the estimator that it has copied, which is not fitted."""
    if _is_a(model, "XGBModel"):
        return bool(model.__sklearn_is_fitted__())
    if _is_a(model, "ColumnTransformer"):
        return hasattr(model, "transformers_")
    return _is_a(model, "BaseEstimator") or _is_a(model, "LGBMModel")


def _predicts_rows(estimator: Any) -> bool:
    """A class of the user's own, such as a forecaster, may answer otherwise, also at the end of a pipeline."""
    if _is_a(estimator, "Pipeline"):
        return _predicts_rows(estimator.steps[-1][1])
    if hasattr(estimator, "best_estimator_"):
        return _predicts_rows(estimator.best_estimator_)
    return _is_of_library(estimator) or _is_a(estimator, "ClassifierMixin") or _is_a(estimator, "RegressorMixin")


def _is_of_library(estimator: Any) -> bool:
    return type(estimator).__module__.partition(".")[0] in _LIBRARIES


def _feature_names(model: Any) -> list[str]:
    """Returns the columns of the training, or nothing if it had an array."""
    if _is_a(model, "Booster", "lightgbm"):
        names = model.feature_name()
    elif _is_a(model, "Booster", "xgboost"):
        names = model.feature_names or []
    elif _is_a(model, "CatBoost"):
        names = model.feature_names_ or []
    else:
        names = list(map(str, getattr(model, "feature_names_in_", ())))
    # LightGBM and CatBoost make names up.
    is_made_up = names[:1] == ["Column_0"] or (_is_a(model, "CatBoost") and names[:1] == ["0"])
    return [] if is_made_up else names


def _number_of_features(model: Any) -> int:
    if _is_a(model, "Booster", "lightgbm"):
        return int(model.num_feature())
    if _is_a(model, "Booster", "xgboost"):
        return int(model.num_features())
    if _is_a(model, "CatBoost"):
        return len(model.feature_names_ or ())
    return int(getattr(model, "n_features_in_", 0))
