"""What a request may ask of a model beside its data: parameters, and the probabilities of a classifier."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable
from contextlib import suppress
from copy import deepcopy
from typing import Any

import numpy as np
from mlflow.pyfunc import PyFuncModel

from mlops_infra.common.json_types import Json
from mlops_infra.pod.inference.kinds.base import Kind
from mlops_infra.pod.inference.model_calls import Call, RefusedError
from mlops_infra.pod.inference.model_values import converter_for

METHOD = "predict_method"
LABELS = "predict"
PROBABILITIES = "predict_proba"
USUAL = ""
"""Stands for the method that the model was logged with."""


class Methods:
    """If it is not strict, it offers only the usual method, and leaves the parameters to MLflow."""

    def __init__(self, model: Any, kind: Kind, *, is_strict: bool) -> None:
        self._is_strict = is_strict
        self.kind = kind
        self.metadata = model.metadata
        """That of the model, but without the inputs of its signature if its kind checks those."""
        if kind.reads_own_input and model.metadata.signature:
            self.metadata = deepcopy(model.metadata)
            self.metadata.signature.inputs = None
        usual = model.metadata.flavors["python_function"].get("predict_fn", LABELS)
        self._models = {USUAL: model}
        if type(kind) is not Kind:
            self._models[USUAL] = PyFuncModel(self.metadata, _Method(kind, getattr(model._model_impl, usual)))
        specs = getattr(model.metadata.get_params_schema(), "params", ())
        self.params = {spec.name: spec for spec in specs}
        self.classes: list[Any] = []
        """Those of a classifier, in the order of its probabilities. Other models have none."""
        if is_strict and (classifier := _classifier_in(model)) is not None:
            self.classes = classifier.classes_.tolist()
            for name in (LABELS, PROBABILITIES):
                # MLflow's class enforces the signature.
                self._models[name] = PyFuncModel(self.metadata, _Method(kind, getattr(classifier, name)))
            if usual == LABELS:
                self._models[LABELS] = self._models[USUAL]

    def predict(self, call: Call, data: Any) -> Any:
        """Returns the result, or the results by method if the call names methods."""
        if not call.methods:
            return self._models[USUAL].predict(data, params=call.params)
        # A model may change its input.
        return {name: self._models[name].predict(deepcopy(data), params=call.params) for name in call.methods}

    def read_params(self, given: Any) -> tuple[Json | None, str]:
        """Returns the parameters for the model, and the method that they choose. Raises RefusedError."""
        if not self._is_strict or not given:
            return given, USUAL
        if not isinstance(given, dict):
            raise RefusedError(400, "The parameters are not an object. Send them by name.")
        params = dict(given)
        method = USUAL
        if METHOD in params and (self.classes or METHOD not in self.params):
            method = self._method_named(params.pop(METHOD))
        if unknown := params.keys() - self.params.keys():
            known = {*self.params, METHOD} if self.classes else self.params
            raise RefusedError(
                400,
                f"The model has no parameter {listed(unknown)}. It has {listed(known) or 'none'}. "
                "Leave it out, or log the model with it in its signature.",
            )
        return {name: self._converted(name, value) for name, value in params.items()} or None, method

    def _method_named(self, name: Any) -> str:
        if name == LABELS:
            return LABELS if self.classes else USUAL
        if name == PROBABILITIES and self.classes:
            return PROBABILITIES
        if self.classes:
            raise RefusedError(400, f"The parameter {METHOD!r} can only be {LABELS!r} or {PROBABILITIES!r}.")
        raise RefusedError(
            400,
            f"The parameter {METHOD!r} can only be {LABELS!r}: the model is not a classifier with {PROBABILITIES} "
            "and one target. Leave it out, or log a model whose `predict` returns probabilities.",
        )

    def _converted(self, name: str, value: Any) -> Any:
        kind = self.params[name].dtype
        # MLflow reads the times of parameters correctly, and only from texts.
        if getattr(kind, "name", "") in ("boolean", "integer", "long"):
            convert = converter_for(kind, f"parameter {name!r}")
            return convert(value) if convert else value
        return value


class _Method:
    """Calls a method in the way of the model's kind, with data that has passed the signature."""

    def __init__(self, kind: Kind, method: Callable[..., Any]) -> None:
        self._kind = kind
        self._method = method
        # A pipeline of scikit-learn has `**params`, which are something else.
        parameter = inspect.signature(method).parameters.get("params")
        self._takes_params = parameter is not None and parameter.kind != parameter.VAR_KEYWORD

    def predict(self, data: Any, params: Json | None = None) -> Any:
        result = self._kind.predict(self._call, data, params)
        self._kind.check_rows(data, result)
        return result

    def _call(self, data: Any, params: Json | None) -> Any:
        return self._method(data, params=params) if self._takes_params else self._method(data)


def _classifier_in(model: Any) -> Any:
    """Returns the estimator, if it has scikit-learn's interface for probabilities and one target."""
    # Not every flavor shows its estimator, and earlier releases of MLflow show none.
    with suppress(AttributeError, NotImplementedError):
        estimator = model.get_raw_model()
        if hasattr(estimator, PROBABILITIES) and isinstance(estimator.classes_, np.ndarray):
            return estimator
    return None


def listed(names: Iterable[str]) -> str:
    return ", ".join(map(repr, sorted(names)))
