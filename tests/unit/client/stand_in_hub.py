"""Our own mirror's server in place of Hugging Face, with one model."""

import hashlib
import json
import struct
import threading
from contextlib import suppress
from dataclasses import replace
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace

import pytest
from stand_in_platform import SETTINGS

from mlops_infra.client.api import EndpointOptions, Options
from mlops_infra.client.base.gpu_types import GpuType
from mlops_infra.client.serving.language_models import engine_for
from mlops_infra.client.serving.model_files import model_files
from mlops_infra.common.tls import client_context
from mlops_infra.mirror import hub as mirror

COMMIT = "c" * 40
GIB = 2**30
MODEL = "hf://org/Chat-1B"
EIGHT_L4 = GpuType("L4", 24564, shared=False, total=8, free=8, most_on_a_node=8)
_ONE_CONTEXT = cache(client_context)
"""Loading the system's CAs would take most of a test's time."""


def gguf(values, tensors=()):
    """Returns the header of a GGUF file with these texts and numbers."""

    def text(value):
        return struct.pack("<Q", len(value)) + value.encode()

    made = b"GGUF" + struct.pack("<IQQ", 3, len(tensors), len(values))
    for key, value in values.items():
        made += text(key)
        made += struct.pack("<I", 8) + text(value) if isinstance(value, str) else struct.pack("<II", 4, value)
    return made + b"".join(text(name) + struct.pack("<IQIQ", 1, 1, 0, 0) for name in tensors)


def safetensors(size=GIB, template="", **config):
    """Returns the files of a model for `add`."""
    usual = {"architectures": ["LlamaForCausalLM"], "num_attention_heads": 32, "num_key_value_heads": 8}
    return {
        "config.json": json.dumps(usual | config).encode(),
        "tokenizer_config.json": json.dumps({"chat_template": template}).encode(),
        "model.safetensors": size,
    }


@pytest.fixture(name="hub")
def stand_in_hub(tmp_path, platform, monkeypatch):
    """`add` takes for each file its size, its content, or its beginning with its size.

    `downloads` counts those of weights, and the first `cuts` of them break off.
    """
    made = SimpleNamespace(cuts=0, downloads=0)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            answer = mirror.answer(tmp_path, self.path.lstrip("/"))
            is_file = isinstance(answer.body, Path)
            body = answer.body.read_bytes() if is_file else json.dumps(answer.body).encode()
            self.send_response(answer.status)
            self.send_header("Content-Length", len(body))
            self.end_headers()
            is_weights = is_file and answer.body.suffix != ".json"
            made.downloads += is_weights
            with suppress(ConnectionError):
                self.wfile.write(body[:-1] if is_weights and made.downloads <= made.cuts else body)

        def log_message(self, *_):
            pass

    def add(files):
        (folder := tmp_path / "org/Chat-1B" / COMMIT).mkdir(parents=True, exist_ok=True)
        listed = []
        for name, content in files.items():
            listed.append({"rfilename": name, "size": content, "blobId": "1"})
            (folder / name).parent.mkdir(exist_ok=True)
            if isinstance(content, tuple):
                (folder / name).write_bytes(content[0])
                listed[-1]["size"] = content[1]
            elif isinstance(content, bytes):
                (folder / name).write_bytes(content)
                listed[-1] |= {"size": len(content), "lfs": {"sha256": hashlib.sha256(content).hexdigest()}}
        for name in ("model", COMMIT):
            (folder.parent / f"{name}.json").write_text(json.dumps({"sha": COMMIT, "siblings": listed}))
        return folder

    made.add = add
    monkeypatch.setattr("mlops_infra.client.serving.model_files.client_context", _ONE_CONTEXT)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        monkeypatch.setenv("HF_ENDPOINT", url := f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        platform.tell(replace(SETTINGS, cache_size=100 * GIB, variables={"HF_ENDPOINT": url}).to_json())
        labels = {"nvidia.com/gpu.product": "L4", "nvidia.com/gpu.memory": "24000"}
        platform.kubernetes["nodes/worker"]["metadata"]["labels"] = labels
        yield made
        server.shutdown()


def engine_of(client, *words, types=(EIGHT_L4,), nodes=(), say=print, running=None, **given):
    options = Options(**given)
    files = model_files(client.session, words[0], "")
    recipe = options.recipe("release", words)
    return engine_for(files, words[1:], recipe, options, client.session.settings, types, nodes, say, running)


def prepared(client, *words, **options):
    version = client.prepare_version(list(words), EndpointOptions(), Options(**options), resume="")
    deployment = version.plan().serving["deployments"]
    return version, deployment, deployment["spec"]["template"]["spec"]["containers"][0]
