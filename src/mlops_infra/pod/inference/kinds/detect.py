"""Tells the kind of a loaded model, by its flavor and by the object of its library."""

from __future__ import annotations

from typing import Any

from mlops_infra.pod.inference.kinds.base import Kind
from mlops_infra.pod.inference.kinds.estimators import TableEstimator, TextEstimator, takes_texts
from mlops_infra.pod.inference.kinds.networks import ExportedModule, OnnxSession, PickledModule
from mlops_infra.pod.inference.kinds.pipelines import SentenceEncoder, kind_of_pipeline
from mlops_infra.pod.inference.model_columns import names_in

_ESTIMATORS = {"sklearn": "sklearn_model", "xgboost": "xgb_model", "lightgbm": "lgb_model", "catboost": "cb_model"}
"""Where MLflow's wrapper of each flavor has the estimator."""


def kind_of(model: Any) -> Kind:
    """`model` is MLflow's PyFuncModel. Raises StartError."""
    flavor = model.metadata.flavors["python_function"]["loader_module"].removeprefix("mlflow.")
    schema = model.metadata.get_input_schema()
    wrapper = model._model_impl
    if flavor == "transformers":
        return kind_of_pipeline(wrapper, names_in(schema))
    if flavor == "sentence_transformers":
        return SentenceEncoder(wrapper, names_in(schema))
    if flavor == "onnx":
        return OnnxSession(wrapper.rt)
    if flavor == "pytorch":
        if hasattr(wrapper.pytorch_model, "range_constraints"):
            return ExportedModule(wrapper.pytorch_model)
        return PickledModule(wrapper.pytorch_model, has_signature=bool(schema))
    if flavor in _ESTIMATORS:
        # Earlier releases of MLflow do not wrap an estimator of scikit-learn.
        estimator = getattr(wrapper, _ESTIMATORS[flavor], wrapper)
        if flavor == "sklearn" and takes_texts(estimator, schema):
            return TextEstimator(estimator, schema)
        return TableEstimator(flavor, estimator, has_signature=bool(schema))
    return Kind()
