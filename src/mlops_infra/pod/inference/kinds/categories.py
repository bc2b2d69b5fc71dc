"""Restores the pandas categories that LightGBM and XGBoost were trained on. No format of a request has that type.

A booster sees only the position of a value among the categories, so these must be the training's own.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Any

import pandas as pd

from mlops_infra.common.json_types import Json
from mlops_infra.pod.inference.model_calls import StartError
from mlops_infra.pod.inference.model_columns import as_numbers

Categories = dict[int, list[Any]]
"""The categories of each column that had them, by the column's position."""


def with_categories(table: Any, categories: Categories) -> Any:
    """Returns a copy with categories and numbers. An unseen value becomes a gap, as in pandas. Raises RefusedError."""
    table = table.copy(deep=False)
    for position, name in enumerate(table.columns):
        if position in categories:
            table[name] = _categorical(table[name], categories[position])
        elif table[name].dtype.kind not in "biuf":
            table[name] = as_numbers(table[name])
    return table


def _categorical(column: Any, categories: list[Any]) -> Any:
    # The category 10 may be sent as "10", and "10" as 10.
    codes = {str(value): code for code, value in enumerate(categories)}
    codes |= {value: code for code, value in enumerate(categories)}
    found = []
    for value, is_gap in zip(column.tolist(), column.isna(), strict=True):
        if is_gap or isinstance(value, list | dict):
            found.append(-1)
        else:
            found.append(codes.get(value, codes.get(str(value), -1)))
    return pd.Categorical.from_codes(found, categories)


def restore_before(owner: Any, method: str, categories_for: Callable[[Any], Categories]) -> None:
    """Has a booster's method restore the categories itself, so that earlier steps of a pipeline see plain values."""
    original = getattr(owner, method)

    def call(data: Any, *arguments: Any, **options: Any) -> Any:
        if isinstance(data, pd.DataFrame):
            data = with_categories(data, categories_for(data))
        return original(data, *arguments, **options)

    setattr(owner, method, call)


def categories_of_xgboost(booster: Any) -> Categories:
    """XGBoost stores them since 3.1. Its own way to read them needs pyarrow, which a model may lack."""
    if "c" not in (booster.feature_types or ()):
        return {}
    saved = json.loads(booster.save_raw("json"))
    trees = saved["learner"]["gradient_booster"]
    columns = trees.get("gbtree", trees)["model"].get("cats", {}).get("enc", [])
    categories = {}
    for position, stored in enumerate(columns):
        if offsets := stored.get("offsets"):
            text = bytes(byte % 256 for byte in stored.get("utf8_bytes", stored.get("values")))
            if not text.isascii() and saved["version"] < [3, 4]:
                raise StartError(
                    "the model has categories that are not ASCII, which XGBoost before 3.4 stores damaged. "
                    "Train it with a later release."
                )
            categories[position] = [text[start:end].decode() for start, end in pairwise(offsets)]
        elif stored.get("values"):
            categories[position] = stored["values"]
    return categories


class LightGbmCategories:
    """LightGBM stores the lists of categories in the order of their columns, but not which columns those were.

    They need not be its categorical features: ordered categories are not, and whole numbers can be declared so.
    """

    def __init__(self, booster: Any) -> None:
        self._lists: list[list[Any]] = booster.pandas_categorical
        infos = booster.dump_model(num_iteration=1)["feature_infos"]
        self._features: list[Json] = [infos.get(name, {}) for name in booster.feature_name()]
        self._declared = {position for position, info in enumerate(self._features) if info.get("values")}
        # A feature that is too rare for any split has no entry there.
        for key in ("categorical_column", "categorical_feature"):
            self._declared.update(item for item in booster.params.get(key) or () if isinstance(item, int))
        self.certain = self._only_choice({})
        """None if only a table can tell, by its columns of texts."""

    def for_table(self, table: Any) -> Categories:
        # Parquet has the type, and so has what an earlier step of a pipeline has cast.
        typed = [position for position, dtype in enumerate(table.dtypes) if dtype.name == "category"]
        if len(typed) == len(self._lists):
            return dict(zip(typed, self._lists, strict=True))
        if self.certain is not None:
            return self.certain
        has_texts = {
            position: any(isinstance(value, str) for value in column)
            for position, (_, column) in enumerate(table.items())
            if column.notna().any()
        }
        if (categories := self._only_choice(has_texts)) is None:
            raise ValueError(
                "LightGBM has not stored which columns had pandas' categories, and this table does not show it. "
                "Train it with all of them in `categorical_feature`, or encode them in a scikit-learn pipeline."
            )
        return categories

    def _only_choice(self, has_texts: dict[int, bool]) -> Categories | None:
        """Returns the one way to give the lists to columns that covers the most categorical features and texts."""
        best: dict[int, tuple[int, list[tuple[int, ...]]]] = {0: (0, [()])}
        # For each number of lists that have a column: the best score, and up to two ways to reach it.
        for position, feature in enumerate(self._features):
            for placed in sorted(best.keys() - {len(self._lists)}, reverse=True):
                if not _can_hold(feature, self._lists[placed], has_texts=has_texts.get(position)):
                    continue
                score, ways = best[placed]
                if position in self._declared or has_texts.get(position):
                    score += 1
                ways = [(*way, position) for way in ways]
                other_score, other_ways = best.get(placed + 1, (-1, []))
                if score > other_score:
                    best[placed + 1] = (score, ways)
                elif score == other_score:
                    best[placed + 1] = (score, [*other_ways, *ways][:2])
        _, ways = best.get(len(self._lists), (0, []))
        return dict(zip(ways[0], self._lists, strict=True)) if len(ways) == 1 else None


def _can_hold(feature: Json, categories: Sequence[Any], *, has_texts: bool | None) -> bool:
    """Whether the range that the training has seen in a feature can be that of these categories' codes."""
    if has_texts is not None and has_texts != are_texts(categories):
        return False
    bounds = (feature.get("min_value", 0), feature.get("max_value", 0))
    return not feature or all(bound in range(-1, len(categories)) for bound in bounds)


def are_texts(categories: Sequence[Any]) -> bool:
    return any(isinstance(value, str) for value in categories)
