"""A stand-in for llama.cpp's converter, for Llama and BERT models only: `gguf_model.py MODEL FILE`."""

import json
import sys
from pathlib import Path

import gguf
import ml_dtypes  # noqa: F401 - it teaches numpy bfloat16
from huggingface_hub import snapshot_download
from safetensors.numpy import load_file

folder = Path(snapshot_download(sys.argv[1], allow_patterns=["*.json", "model.safetensors"], ignore_patterns=["*/*"]))
settings = json.loads((folder / "config.json").read_text())
is_bert = settings["model_type"] == "bert"
writer = gguf.GGUFWriter(sys.argv[2], settings["model_type"])
for method, key in {
    "block_count": "num_hidden_layers",
    "context_length": "max_position_embeddings",
    "embedding_length": "hidden_size",
    "feed_forward_length": "intermediate_size",
    "head_count": "num_attention_heads",
    "head_count_kv": "num_key_value_heads",
    "layer_norm_rms_eps": "rms_norm_eps",
    "layer_norm_eps": "layer_norm_eps",
    "rope_freq_base": "rope_theta",
}.items():
    if key in settings:
        getattr(writer, f"add_{method}")(settings[key])

tokenizer = json.loads((folder / "tokenizer.json").read_text())
tokens = {number: text for text, number in tokenizer["model"]["vocab"].items()}
control = {one["id"] for one in tokenizer["added_tokens"]}
tensors = {name.removeprefix("bert."): one for name, one in load_file(folder / "model.safetensors").items()}
if is_bert:
    heads = {}
    writer.add_tokenizer_model("bert")
    writer.add_causal_attention(False)
    writer.add_token_type_count(settings["type_vocab_size"])
    # llama.cpp marks the beginning of a word, and not its continuation.
    for number in tokens.keys() - control:
        tokens[number] = f"▁{tokens[number]}".removeprefix("▁##")
    tensors.pop("embeddings.position_ids", None)
    for part in ("weight", "bias"):
        pooler = tensors.pop(f"pooler.dense.{part}")
        if f"classifier.{part}" in tensors:
            tensors[f"classifier.dense.{part}"] = pooler
            tensors[f"classifier.out_proj.{part}"] = tensors.pop(f"classifier.{part}")
    if "classifier.dense.weight" not in tensors:
        writer.add_pooling_type(gguf.PoolingType.MEAN)
else:
    heads = {"q_proj": settings["num_attention_heads"], "k_proj": settings["num_key_value_heads"]}
    writer.add_tokenizer_model("gpt2")
    writer.add_tokenizer_pre("smollm")
writer.add_token_list([tokens[number] for number in range(len(tokens))])
writer.add_token_types([gguf.TokenType.CONTROL if n in control else gguf.TokenType.NORMAL for n in range(len(tokens))])
gguf.SpecialVocab(folder, load_merges=not is_bert).add_to_gguf(writer)

names = gguf.get_tensor_name_map(
    gguf.MODEL_ARCH.BERT if is_bert else gguf.MODEL_ARCH.LLAMA, settings["num_hidden_layers"]
)
for name, tensor in tensors.items():
    values = tensor.astype("float16" if tensor.ndim > 1 and not is_bert else "float32")
    # Hugging Face stores the two halves of each rotated pair apart, llama.cpp side by side.
    if count := heads.get(name.split(".")[-2]):
        values = values.reshape(count, 2, -1, values.shape[1]).transpose(0, 2, 1, 3).reshape(values.shape)
    writer.add_tensor(names.get_name(name, try_suffixes=(".weight", ".bias")), values)
writer.write_header_to_file()
writer.write_kv_data_to_file()
writer.write_tensors_to_file()
writer.close()
