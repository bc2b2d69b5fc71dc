"""The pipelines of transformers, and the models of sentence-transformers. Answers have the form that MLflow gives."""

from __future__ import annotations

import ast
import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import numpy as np
import pandas as pd

from mlops_infra.common.json_types import Json
from mlops_infra.pod.inference.kinds.base import Kind, Method
from mlops_infra.pod.inference.kinds.embeddings import OutOfRangeError, guard_modules
from mlops_infra.pod.inference.model_calls import RefusedError, StartError
from mlops_infra.pod.inference.model_columns import as_table, checked_texts, is_by_name, only_column, place
from mlops_infra.pod.inference.model_media import MediaReader

_POSITION_TABLES = ("position_embeddings", "embed_positions", "wpe")
_PAIR = {"text", "text_pair"}


def kind_of_pipeline(wrapper: Any, names: list[Any]) -> Kind:
    """`wrapper` is MLflow's, and `names` are the columns of the signature. Raises StartError."""
    pipeline = wrapper.pipeline
    classes = [base.__name__ for base in type(pipeline).__mro__]
    if getattr(wrapper, "llm_inference_task", None):
        return TextPipeline(wrapper, names)
    for name in classes:
        if name in _BY_CLASS:
            return _BY_CLASS[name](wrapper, names)
    readers = ("image_processor", "video_processor", "feature_extractor", "processor")
    if any(getattr(pipeline, name, None) is not None for name in readers):
        # It would open a caller's paths and URLs.
        raise StartError(
            f"the model server does not know the pictures or sounds of the task {pipeline.task}. "
            "Log the pipeline in a PythonModel that decodes them."
        )
    return TextPipeline(wrapper, names)


class _Pipeline(Kind):
    def __init__(self, wrapper: Any, names: list[Any]) -> None:
        super().__init__(wrapper.pipeline)
        self._config = dict(wrapper.model_config or {})
        self._names = names

    def _call(self, inputs: list[Any], params: Json | None) -> Any:
        """Calls the pipeline itself, with the options that MLflow would give it."""
        options = self._config | (params or {})
        for name in ("include_prompt", "collapse_whitespace"):
            options.pop(name, None)
        return self.raw(inputs, **options)


class _TokensError(Exception):
    """A text has this number of tokens, which the model cannot take."""


class TextPipeline(_Pipeline):
    """A pipeline for texts whose input MLflow reads, such as one that generates or answers questions."""

    def __init__(self, wrapper: Any, names: list[Any]) -> None:
        super().__init__(wrapper, names)
        self.most_tokens = 0
        """The length of the model's table of positions. It is 0 if the model has none, and so takes any length."""
        for table in _position_tables(self.raw.model):
            skipped = getattr(table, "offset", 0) if table.padding_idx is None else table.padding_idx + 1
            self.most_tokens = self.most_tokens or table.num_embeddings - skipped
            if self.raw.model.can_generate():
                guard_modules(table)
        # The pipeline calls this with the tokens, before it moves them to its device.
        self._forward = self.raw.forward
        self.raw.forward = self._checked_forward

    def _checked_forward(self, inputs: Any, **options: Any) -> Any:
        if (ids := inputs.get("input_ids")) is not None:
            count = ids.shape[-1]
            if not count or 0 < self.most_tokens < count:
                raise _TokensError(count)
        return self._forward(inputs, **options)

    def predict(self, method: Method, data: Any, params: Json | None) -> Any:
        try:
            return self._compute(method, data, params)
        except _TokensError as error:
            (count,) = error.args
            if not count:
                raise RefusedError(400, f"{self._place_of(data, min)} is empty. Send a text.") from None
            raise RefusedError(
                400,
                f"{self._place_of(data, max)} is too long: the model takes {self.most_tokens} tokens. "
                'Send a shorter text, or log the model with model_config={"truncation": True}.',
            ) from None
        except OutOfRangeError:
            raise RefusedError(
                400,
                f"{self._place_of(data, max)} and its answer are longer than the model's {self.most_tokens} tokens. "
                "Send a shorter text, or ask for fewer new tokens.",
            ) from None

    def _compute(self, method: Method, data: Any, params: Json | None) -> Any:
        return method(data, params)

    def _place_of(self, data: Any, choose: Any) -> str:
        """Returns the row with the fewest or the most tokens."""
        rows = as_table(data).to_numpy().tolist()
        counts = [len(self.raw.tokenizer.tokenize(" ".join(map(str, row)))) for row in rows]
        return place(counts.index(choose(counts)))


def _position_tables(model: Any) -> Iterator[Any]:
    for name, module in model.named_modules():
        if name.rpartition(".")[2] in _POSITION_TABLES and hasattr(module, "num_embeddings"):
            yield module


class _OneText(TextPipeline):
    """A pipeline that takes one text in each row."""

    reads_own_input = True
    takes_only_texts = True

    def prepare(self, data: Any) -> list[Any]:
        return checked_texts(*only_column(data, self._names))


class TextClassifier(_OneText):
    answers_each_row = True

    def prepare(self, data: Any) -> list[Any]:
        if is_by_name(data) and set((table := as_table(data)).columns) == _PAIR:
            for name in sorted(_PAIR):
                checked_texts(table[name].tolist(), name)
            return list(table.to_dict("records"))
        texts = super().prepare(data)
        pairs = list(map(_pair_in, texts))
        return pairs if all(pairs) else texts

    def _compute(self, method: Method, data: Any, params: Json | None) -> Any:
        # MLflow evaluates texts as Python, so that "5" is no text any more.
        return pd.DataFrame(self._call(data, params))


def _pair_in(text: str) -> Json | None:
    """MLflow lets a signature with one column take a pair of texts that is written as a dictionary."""
    if text.startswith("{") and "text_pair" in text:
        with suppress(ValueError, SyntaxError, TypeError, RecursionError, MemoryError):
            pair = ast.literal_eval(text)
            if isinstance(pair, dict) and pair.keys() == _PAIR and all(isinstance(part, str) for part in pair.values()):
                return pair
    return None


class TokenClassifier(_OneText):
    answers_each_row = True

    def _compute(self, method: Method, data: Any, params: Json | None) -> Any:
        # MLflow fails on a text without entities.
        rows = self._call(data, params)
        return [",".join(entity.get("entity_group") or entity["entity"] for entity in row) for row in rows]


class FeatureExtractor(_OneText):
    """It answers one text with a row for each token, and several texts with a list of those."""

    def _compute(self, method: Method, data: Any, params: Json | None) -> Any:
        # MLflow returns only the first text's features.
        features = [method([text], params) for text in data]
        return features[0] if len(features) == 1 else features


class MaskFiller(_OneText):
    """It answers one text with a row for each mask."""

    def __init__(self, wrapper: Any, names: list[Any]) -> None:
        super().__init__(wrapper, names)
        self._template = getattr(wrapper, "prompt_template", None) or ""

    def prepare(self, data: Any) -> list[Any]:
        texts = super().prepare(data)
        mask = self.raw.tokenizer.mask_token
        for row, text in enumerate(texts):
            if mask not in self._template + text:
                raise RefusedError(400, f"{place(row)} has no {mask}. Write it where the model should fill in a word.")
        return texts


class ZeroShotClassifier(TextPipeline):
    """It answers with a row for each text and label."""

    def _compute(self, method: Method, data: Any, params: Json | None) -> Any:
        # MLflow merges the labels of all rows. That is right only where each row has one label of a common list.
        if isinstance(data, pd.DataFrame) and all(map(_is_list, data.get("candidate_labels", [""]))):
            return pd.concat([method(data[row : row + 1], params) for row in range(len(data))], ignore_index=True)
        return method(data, params)


def _is_list(labels: Any) -> bool:
    return isinstance(labels, list | np.ndarray) or str(labels).startswith("[")


class PictureClassifier(_Pipeline):
    answers_each_row = True
    reads_own_input = True
    takes_only_texts = True

    def prepare(self, data: Any) -> tuple[Any, ...]:
        """Returns a tuple, which is not joined with others: the limit of pixels is for one request at a time."""
        values, column = only_column(data, self._names)
        reader = MediaReader()
        return tuple(reader.picture(value, place(row, column)) for row, value in enumerate(values))

    def predict(self, method: Method, data: Any, params: Json | None) -> Any:
        return pd.DataFrame(self._call(list(data), params))


class _SoundPipeline(_Pipeline):
    reads_own_input = True
    takes_only_texts = True

    def prepare(self, data: Any) -> tuple[Any, ...]:
        """Returns a tuple, which is not joined with others: the limit of seconds is for one request at a time."""
        reader = MediaReader()
        rate = self.raw.feature_extractor.sampling_rate
        if _has_samples(data):
            return (reader.samples(data, rate, "The input"),)
        values, column = only_column(data, self._names)
        return tuple(reader.sound(value, rate, place(row, column)) for row, value in enumerate(values))


def _has_samples(data: Any) -> bool:
    """Whether the input is one sound as a list of numbers."""
    if isinstance(data, np.ndarray):
        return data.ndim == 1 and data.dtype.kind in "if"
    return isinstance(data, list) and bool(data) and all(isinstance(value, int | float) for value in data)


class SpeechRecognizer(_SoundPipeline):
    answers_each_row = True

    def predict(self, method: Method, data: Any, params: Json | None) -> Any:
        options = self._config | (params or {})
        if self.raw.type == "seq2seq_whisper" and max(map(len, data)) > self.raw.feature_extractor.n_samples:
            # Whisper needs timestamps for a sound of over 30 s, and transformers 4 does not turn them on itself.
            params = {**(params or {}), "return_timestamps": options.get("return_timestamps") or True}
        rows = self._call(list(data), params)
        if options.get("return_timestamps") in ("word", "char"):
            return [json.dumps(row) for row in rows]
        return [row["text"].strip() for row in rows]


class SoundClassifier(_SoundPipeline):
    """It answers one sound with a row for each label, and several sounds with a row for each sound."""

    def predict(self, method: Method, data: Any, params: Json | None) -> Any:
        rows = self._call(list(data), params)
        return pd.DataFrame(rows[0] if len(rows) == 1 else rows)


_BY_CLASS: dict[str, type[_Pipeline]] = {
    "TextClassificationPipeline": TextClassifier,
    "TokenClassificationPipeline": TokenClassifier,
    "FeatureExtractionPipeline": FeatureExtractor,
    "FillMaskPipeline": MaskFiller,
    "ZeroShotClassificationPipeline": ZeroShotClassifier,
    "TextGenerationPipeline": TextPipeline,
    "ImageClassificationPipeline": PictureClassifier,
    "AutomaticSpeechRecognitionPipeline": SpeechRecognizer,
    "AudioClassificationPipeline": SoundClassifier,
}


class SentenceEncoder(Kind):
    """A model of sentence-transformers. It cuts long texts itself."""

    takes_only_texts = True

    def __init__(self, wrapper: Any, names: list[Any]) -> None:
        super().__init__(wrapper.model)
        self._names = names
        # With a task it has the requests and the answers of OpenAI.
        self.reads_own_input = not getattr(wrapper, "task", None)
        self.answers_each_row = self.reads_own_input
        self._modalities = getattr(self.raw, "modalities", ["text"])

    def prepare(self, data: Any) -> Any:
        if not self.reads_own_input:
            return data
        values, column = only_column(data, self._names)
        texts = checked_texts(values, column)
        if all(self._modality_of(text) == "text" for text in texts):
            return texts
        reader = MediaReader()
        return tuple(self._decoded(reader, text, place(row, column)) for row, text in enumerate(texts))

    def predict(self, method: Method, data: Any, params: Json | None) -> Any:
        if self.reads_own_input:
            return method(list(data), params)
        for row, value in enumerate(as_table(data).iloc[:, 0]):
            texts = list(value) if isinstance(value, list | np.ndarray) else [value]
            if any(self._modality_of(text) != "text" for text in checked_texts(texts, None)):
                raise RefusedError(400, f"{place(row)} names a file, but this model is served for texts. Send a text.")
        return method(data, params)

    def _modality_of(self, text: str) -> str:
        """A model that also embeds pictures or sounds opens each text that looks like a path or a URL of one."""
        if not {"image", "audio", "video"} & set(self._modalities):
            return "text"
        from sentence_transformers.base.modality import infer_modality

        return str(infer_modality(text, self._modalities))

    def _decoded(self, reader: MediaReader, text: str, where: str) -> Any:
        modality = self._modality_of(text)
        if modality == "text":
            return text
        if modality == "image":
            return reader.picture(text, where)
        raise RefusedError(400, f"{where} names a sound or a video. Send a text or a picture.")
