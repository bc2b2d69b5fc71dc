"""A worker of the model server: it holds the model, and answers requests for predictions.

MLflow's own server answers 400 when a model fails, so a canary could not tell that from a caller's mistake.
"""

from __future__ import annotations

import json
import logging
import math
import os
import re
import resource
import sys
import time
import traceback
from collections import defaultdict
from collections.abc import Collection, Hashable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import mlflow.pyfunc

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.model_inputs import LENIENT_INPUTS
from mlops_infra.pod.contract.names import BATCH_HINT
from mlops_infra.pod.contract.order import ServedModel
from mlops_infra.pod.inference import model_batches
from mlops_infra.pod.inference.kinds.detect import kind_of
from mlops_infra.pod.inference.model_calls import Answer, Call, RefusedError, Request, StartError, as_valid_json
from mlops_infra.pod.inference.model_downloads import ForbiddenHostError
from mlops_infra.pod.inference.model_invocations import Invocations
from mlops_infra.pod.inference.model_methods import Methods
from mlops_infra.pod.inference.model_v2 import OpenInference

_LOG = logging.getLogger("mlops")
_EXAMPLE = Path("serving_input_example.json")
_MOST_FORMS = 1000
_TRIAL_BATCH, _SLOWEST_TRIAL, _WORTH_A_HINT = 32, 0.25, 2


@dataclass(frozen=True)
class Loaded:
    """What a worker tells about its model. `seconds` is the time of a prediction, and 0 if there is no example."""

    description: Json
    mlflow_version: str
    seconds: float
    peak_memory: int
    """The most bytes that the worker has had while it loaded, with mapped libraries."""
    kept_memory: int
    """The bytes that it still has afterwards, without what the kernel can read again from files."""


class Predictor:
    """It makes one prediction at a time, because models need not be thread-safe."""

    def __init__(self, served: ServedModel, model: Any, *, is_strict: bool) -> None:
        self.kind = kind_of(model)
        self._methods = Methods(model, self.kind, is_strict=is_strict)
        self._invocations = Invocations(self._methods, is_strict=is_strict)
        self.v2 = OpenInference(served, model.metadata, self._methods, is_strict=is_strict)
        columns = getattr(self._methods.metadata.get_input_schema(), "inputs", [])
        is_nested = any(not hasattr(column.type, "name") for column in columns)
        self._form_of = partial(model_batches.form_of, has_nested_columns=is_nested)
        self._fits: dict[Hashable, bool] = {}
        self._is_batching = served.batch > 1

    @property
    def params(self) -> Collection[str]:
        """The names of the parameters in the model's signature."""
        return self._methods.params.keys()

    def answer_all(self, requests: Sequence[Request]) -> list[Answer]:
        if len(requests) == 1:
            return [self.answer(requests[0])]
        answers: dict[int, Answer] = {}
        groups = defaultdict[Hashable, dict[int, Call]](dict)
        for number, request in enumerate(requests):
            try:
                call = self._read(request)
            except RefusedError as error:
                answers[number] = error.answer
                continue
            if form := self._form_of(call):
                groups[form][number] = call
            else:
                answers[number] = self._predict(call)
        for calls in groups.values():
            together = self.answer_together(list(calls.values())) if len(calls) > 1 else None
            answers |= zip(calls, together or map(self._predict, calls.values()), strict=True)
        return [answers[number] for number in range(len(requests))]

    def answer(self, request: Request) -> Answer:
        try:
            return self._predict(self._read(request))
        except RefusedError as error:
            return error.answer

    def answer_together(self, calls: Sequence[Call]) -> list[Answer] | None:
        """Returns None if each call needs a prediction of its own: an error must reach only who has caused it."""
        try:
            return list(map(_encoded, calls, self._parts(calls))) if self._keeps_rows(calls[0]) else None
        except (Exception, SystemExit):
            return None

    def _parts(self, calls: Sequence[Call]) -> list[Any]:
        inputs = [call.data for call in calls]
        result = self._methods.predict(calls[0], model_batches.joined(inputs))
        return model_batches.split(result, list(map(model_batches.rows_in, inputs)))

    def _keeps_rows(self, call: Call) -> bool:
        """Whether the result has a row for each row of such a call, which is tried once, on the call alone.

        A result such as `[labels, scores]` would fit a batch of two by chance, but not that and one call.
        """
        form = self._form_of(call)
        if form not in self._fits:
            if len(self._fits) >= _MOST_FORMS:
                self._fits.clear()
            try:
                self._fits[form] = bool(self._parts([call]))
            except model_batches.SplitError as error:
                self._fits[form] = False
                if self._is_batching:
                    _LOG.warning("such requests are not batched, because the model's result %s", error)
        return self._fits[form]

    def batch_gain(self, example: Request) -> float:
        """Returns how many times as fast copies of a request are answered together; 0 if their answers change."""
        if not self._form_of(self._read(example)):
            return 0
        calls = [self._read(example) for _ in range(_TRIAL_BATCH)]
        alone, seconds = min((timed(self, [example]) for _ in range(3)), key=lambda trial: trial[1])
        together = self.answer_together(calls)
        if not together or not _are_close(json.loads(alone[0].body), json.loads(together[-1].body)):
            return 0
        return seconds * _TRIAL_BATCH / timed(self, [example] * _TRIAL_BATCH)[1]

    def _read(self, request: Request) -> Call:
        try:
            call = self.v2.read(request) if request.is_v2 else self._invocations.read(request)
        except RefusedError:
            raise
        except Exception as error:
            raise RefusedError(400, f"{type(error).__name__}: {error}") from None
        if request.is_replay:
            call = replace(call, is_replay=True)
        try:
            data = self.kind.prepare(call.data)
        except RefusedError:
            raise
        except Exception as error:
            raise RefusedError(500, _failure(call, error)) from None
        return call if data is call.data else replace(call, data=data)

    def names_forbidden_host(self, request: Request) -> bool:
        try:
            self._read(request)
        except RefusedError as error:
            return isinstance(error, ForbiddenHostError)
        return False

    def _predict(self, call: Call) -> Answer:
        try:
            result = self._methods.predict(call, call.data)
        except RefusedError as error:
            return error.answer
        except (Exception, SystemExit) as error:
            if "enforce schema" in str(error):
                # MLflow begins with the whole input. The replay finds the cause after "Error:".
                cause = str(error).rpartition("'. Error: ")[2]
                return Answer.error(400, f"The input does not fit the model's signature. Error: {cause}")
            if getattr(error, "error_code", "") == "INVALID_PARAMETER_VALUE":
                return Answer.error(400, f"{type(error).__name__}: {error}")
            return Answer.error(500, _failure(call, error))
        return _encoded(call, result)


def _encoded(call: Call, result: Any) -> Answer:
    try:
        return Answer(200, as_valid_json(call.encode(result)).encode())
    except RefusedError as error:
        return error.answer
    except Exception as error:
        return Answer.error(500, _failure(call, error))


def _failure(call: Call, error: BaseException) -> str:
    """Logs it, and returns the text for the caller."""
    if call.is_replay:
        # The exception's text may quote a caller's request.
        place = "".join(traceback.format_tb(error.__traceback__))
        _LOG.error("the model has failed on a replayed request\n%s%s", place, type(error).__name__)
    else:
        _LOG.error("the model has failed", exc_info=error)
    return f"The model has failed: {type(error).__name__}: {error}"


def _are_close(first: Any, second: Any) -> bool:
    """Whether two values of JSON are equal, but for the rounding of numbers."""
    if isinstance(first, dict) and isinstance(second, dict):
        return first.keys() == second.keys() and all(_are_close(first[key], second[key]) for key in first)
    if isinstance(first, list) and isinstance(second, list):
        return len(first) == len(second) and all(map(_are_close, first, second))
    if isinstance(first, float) and isinstance(second, float):
        return math.isclose(first, second, rel_tol=1e-3, abs_tol=1e-5)
    return bool(first == second)


def timed(predictor: Predictor, requests: Sequence[Request]) -> tuple[list[Answer], float]:
    began = time.perf_counter()
    return predictor.answer_all(requests), time.perf_counter() - began


# --- The server calls these in the worker's thread or process.

_loaded: list[Predictor] = []


def load(served: ServedModel) -> Loaded:
    """Loads the model in the working folder, and tries its example even if nobody calls. Raises StartError."""
    logging.basicConfig(format="%(asctime)s %(message)s")
    # As in MLflow's server: with this, a model's type hints turn base64 into bytes, and texts into dates.
    os.environ["_MLFLOW_IS_IN_SERVING_ENVIRONMENT"] = "true"
    config = os.environ.get("SERVING_MODEL_CONFIG")
    model = mlflow.pyfunc.load_model(".", model_config=json.loads(config)) if config else mlflow.pyfunc.load_model(".")
    predictor = Predictor(served, model, is_strict=os.environ.get(LENIENT_INPUTS) != "1")
    seconds = 0.0
    _loaded.append(predictor)
    if _EXAMPLE.exists():
        (answer,), seconds = timed(predictor, [_example_for(predictor)])
        if answer.status != 200:
            cause = json.loads(answer.body)["error"]
            if not predictor.names_forbidden_host(_example_for(predictor)):
                raise StartError(f"the model fails on its input example: {cause}")
            # Its callers may send only base64, so a renewed version has to start.
            _LOG.warning("the model's input example is not tried: %s", cause)
    if served.gpus:
        _check_gpu()
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024
    return Loaded(predictor.v2.description(), mlflow.__version__, seconds, peak, _anonymous_memory())


def _example_for(predictor: Predictor) -> Request:
    """MLflow also logs the parameters that the signature lacks, which a request must not have."""
    example = json.loads(_EXAMPLE.read_bytes())
    if isinstance(example, dict) and isinstance(example.get("params"), dict):
        example["params"] = {name: value for name, value in example["params"].items() if name in predictor.params}
    return Request(json.dumps(example).encode())


def _anonymous_memory() -> int:
    return int(re.findall(rb"RssAnon:\s+(\d+)", Path("/proc/self/status").read_bytes())[0]) * 1024


def _check_gpu() -> None:
    """MLflow would fall back to the CPU without a word."""
    torch = sys.modules.get("torch")
    if not torch or torch.cuda.is_available():
        return
    cause = "it is built for the CPU"
    if torch.version.cuda:
        try:
            torch.cuda.init()
        except Exception as error:
            cause = f"it is built for CUDA {torch.version.cuda}, and says: {error}"
    raise StartError(f"the model has a GPU, but torch {torch.__version__} sees none: {cause}")


def batch_hint() -> str:
    """Returns the line that suggests --batch, if that would help with the model's example."""
    if not _EXAMPLE.exists():
        return ""
    example = _example_for(_loaded[0])
    (answer,), seconds = timed(_loaded[0], [example])
    if answer.status != 200 or seconds > _SLOWEST_TRIAL or (gain := _loaded[0].batch_gain(example)) < _WORTH_A_HINT:
        return ""
    return (
        f"{BATCH_HINT} {_TRIAL_BATCH} this model would answer about {gain:.0f} times as many requests under load. "
        "Use that if no row's prediction depends on other rows."
    )


def answer_all(requests: Sequence[Request]) -> list[Answer]:
    return _loaded[0].answer_all(requests)
