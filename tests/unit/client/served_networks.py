"""Saves the models of test_served_networks.py into the working folder, with their own answers in Python.

Those that are made from a configuration have random weights.
"""

import base64
import io
import json
from pathlib import Path

import mlflow
import numpy as np
import onnx
import soundfile
import torch
import transformers
from PIL import Image
from sentence_transformers import SentenceTransformer
from transformers import AutoTokenizer, pipeline

TEXTS = ["I love it", "5", "'NA'", "Ada Lovelace lived in London"]
SMALL = {"hidden_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2, "intermediate_size": 16}
expected = {"texts": TEXTS, "files": {}}


class Squeezed(torch.nn.Linear):
    def forward(self, rows):
        return super().forward(rows).squeeze()


class Pooled(torch.nn.Linear):
    def forward(self, rows):
        return super().forward(rows).mean(0)


class Shifted(torch.nn.Sequential):
    """It has a fault of its own: it moves each id out of its embedding."""

    def forward(self, ids):
        return super().forward(ids + 5000)


def save_module(name, module, rows, example, **options):
    expected[name] = module.eval()(torch.from_numpy(rows)).tolist()
    mlflow.pytorch.save_model(module, name, input_example=example, pip_requirements=[], **options)


def save_modules():
    rows = np.random.default_rng(0).random((3, 4), np.float32)
    expected["rows"] = rows.tolist()
    pickled = {"serialization_format": "pickle"}
    save_module("pt2-one", torch.nn.Linear(4, 2), rows, rows[:1])
    save_module("pt2-two", torch.nn.Linear(4, 2), rows, rows[:2])
    save_module("pt2-squeezed", Squeezed(4, 1), rows, rows[:1])
    save_module("pt2-pooled", Pooled(4, 2), rows, rows[:2])
    save_module("pickled-unsigned", torch.nn.Linear(4, 2), rows, None, **pickled)
    save_module("pickled-pooled", Pooled(4, 2), rows, rows, **pickled)
    ids = np.array([[1, 2], [999, 0]])
    embedding = torch.nn.Sequential(torch.nn.Embedding(1000, 2), torch.nn.Flatten())
    save_module("pt2-ids", embedding, ids, ids[:1])
    save_module("pickled-ids", embedding, ids, ids, **pickled)
    mlflow.pytorch.save_model(Shifted(*embedding), "pickled-shifted", pip_requirements=[], **pickled)
    file = io.BytesIO()
    axes = {"ids": {0: "rows"}, "vectors": {0: "rows"}}
    names = {"input_names": ["ids"], "output_names": ["vectors"]}
    torch.onnx.export(embedding, torch.from_numpy(ids), file, dynamic_axes=axes, dynamo=False, **names)
    mlflow.onnx.save_model(onnx.load_from_string(file.getvalue()), "onnx-ids", pip_requirements=[])


def save_pipeline(name, made, **options):
    mlflow.transformers.save_model(made, name, pip_requirements=[], **options)
    return made


def save_text_pipelines():
    sentiment = pipeline("text-classification", "distilbert/distilbert-base-uncased-finetuned-sst-2-english")
    expected["sentiment"] = save_pipeline("sentiment", sentiment)(TEXTS)
    expected["pair"] = sentiment([{"text": "good", "text_pair": "awful"}])
    entities = save_pipeline("entities", pipeline("token-classification", "dslim/bert-base-NER"))(TEXTS)
    expected["entities"] = [",".join(entity["entity"] for entity in row) for row in entities]

    tokenizer = AutoTokenizer.from_pretrained("FacebookAI/roberta-base")
    labels = {"id2label": {0: "contradiction", 1: "entailment"}, "label2id": {"contradiction": 0, "entailment": 1}}
    config = transformers.RobertaConfig(vocab_size=len(tokenizer), max_position_embeddings=514, **SMALL, **labels)
    classifier = transformers.RobertaForSequenceClassification(config).eval()
    roberta = pipeline("text-classification", classifier, tokenizer=tokenizer)
    save_pipeline("roberta", roberta)
    save_pipeline("roberta-truncating", roberta, model_config={"truncation": True})
    save_pipeline("zero-shot", pipeline("zero-shot-classification", classifier, tokenizer=tokenizer))
    save_pipeline("masks", pipeline("fill-mask", transformers.RobertaForMaskedLM(config).eval(), tokenizer=tokenizer))
    features = pipeline("feature-extraction", transformers.RobertaModel(config).eval(), tokenizer=tokenizer)
    expected["features"] = [row[0] for row in save_pipeline("features", features)(TEXTS)]
    config = transformers.GPT2Config(vocab_size=len(tokenizer), n_positions=32, n_embd=16, n_layer=1, n_head=2)
    generator = pipeline("text-generation", transformers.GPT2LMHeadModel(config).eval(), tokenizer=tokenizer)
    save_pipeline("generator", generator, model_config={"max_new_tokens": 8, "min_new_tokens": 8})

    encoder = SentenceTransformer("sentence-transformers/all-MiniLM-L6-v2")
    expected["sentences"] = encoder.encode(TEXTS).tolist()
    mlflow.sentence_transformers.save_model(encoder, "sentences", pip_requirements=[])


def keep_file(name, write):
    write(file := io.BytesIO())
    Path(name).write_bytes(file.getvalue())
    expected["files"][name] = base64.b64encode(file.getvalue()).decode()


def save_picture_models():
    fractal = Image.effect_mandelbrot((160, 120), (-2, -1, 1, 1), 50)
    turned = Image.Exif()
    turned[0x0112] = 6
    keep_file("turned.jpg", lambda file: fractal.convert("RGB").save(file, "JPEG", exif=turned))
    keep_file("gray.png", lambda file: Image.radial_gradient("L").save(file, "PNG"))
    keep_file("large.png", lambda file: Image.new("1", (8000, 7000)).save(file, "PNG"))
    keep_file("bomb.png", lambda file: Image.new("1", (20000, 20000)).save(file, "PNG"))
    keep_file("thin.png", lambda file: Image.new("1", (1, 60000)).save(file, "PNG"))
    resnet = pipeline("image-classification", "microsoft/resnet-50")
    expected["pictures"] = save_pipeline("pictures", resnet)(["turned.jpg", "gray.png"])
    signature = mlflow.transformers.signature._DEFAULT_SIGNATURE_FOR_TASK["image-classification"]
    save_pipeline("pictures-by-url", resnet, signature=signature)
    Path("pictures-by-url/serving_input_example.json").write_text('{"inputs": ["http://127.0.0.1:1/a.png"]}')

    tokenizer = AutoTokenizer.from_pretrained("FacebookAI/roberta-base")
    vision = SMALL | {"image_size": 224, "patch_size": 32}
    config = transformers.CLIPConfig(text_config=SMALL | {"vocab_size": len(tokenizer)}, vision_config=vision)
    transformers.CLIPModel(config).save_pretrained("clip-parts")
    transformers.CLIPProcessor(transformers.CLIPImageProcessor(), tokenizer).save_pretrained("clip-parts")
    clip = SentenceTransformer("clip-parts")
    expected["clip"] = clip.encode(["gray.png"]).tolist()
    mlflow.sentence_transformers.save_model(clip, "clip", pip_requirements=[])


def save_sound_models():
    def tone(rate, seconds=1.0):
        times = np.arange(int(rate * seconds)) / rate
        return (np.sin(2 * np.pi * 440 * times) * np.sin(np.pi * times) ** 2 / 2).astype(np.float32)

    keep_file("tone.wav", lambda file: soundfile.write(file, tone(16000), 16000, "FLOAT", format="WAV"))
    keep_file("stereo.flac", lambda file: soundfile.write(file, np.c_[tone(44100), tone(44100)], 44100, format="FLAC"))
    keep_file("click.wav", lambda file: soundfile.write(file, tone(16000, 0.001), 16000, format="WAV"))
    keep_file("long.flac", lambda file: soundfile.write(file, np.zeros(16000 * 35), 16000, format="FLAC"))
    keep_file("endless.flac", lambda file: soundfile.write(file, np.zeros(1000 * 1900), 1000, format="FLAC"))
    expected["samples"] = tone(16000).tolist()
    options = {"generate_kwargs": {"max_new_tokens": 6, "num_beams": 1}}
    whisper = pipeline("automatic-speech-recognition", "openai/whisper-tiny")
    expected["speech"] = save_pipeline("speech", whisper, model_config=options)(tone(16000), **options)["text"].strip()
    config = transformers.Wav2Vec2Config(**SMALL, conv_dim=(8,) * 7, num_conv_pos_embedding_groups=2, num_labels=3)
    model = transformers.Wav2Vec2ForSequenceClassification(config).eval()
    sounds = pipeline("audio-classification", model, feature_extractor=transformers.Wav2Vec2FeatureExtractor())
    expected["sounds"] = save_pipeline("sounds", sounds)(tone(16000))


if __name__ == "__main__":
    torch.manual_seed(0)
    save_modules()
    save_text_pipelines()
    save_picture_models()
    save_sound_models()
    Path("expected.json").write_text(json.dumps(expected))
