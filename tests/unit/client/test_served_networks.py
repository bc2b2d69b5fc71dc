"""Models of PyTorch, ONNX, transformers and sentence-transformers in the real model server, on the CPU."""

import base64
import json
import os
import shutil
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from model_clients import CSV, V2, differing, not_refused, saved_by, tensor_of

from local_replica import environment
from mlops_infra.client.serving.served_model import SERVER_PACKAGES, server_packages
from mlops_infra.pod.contract.model_inputs import ALLOWED_MEDIA_DOMAINS, LENIENT_INPUTS

pytestmark = [pytest.mark.tools, pytest.mark.long, pytest.mark.timeout(3600)]

PACKAGES = (
    *("mlflow-skinny==3.19.0", *SERVER_PACKAGES, "pyarrow", "torch", "torchvision", "onnx", "onnxruntime"),
    *("transformers", "sentence-transformers", "pillow", "soundfile", "soxr"),
)
IMPORTED = ("sentence_transformers", "transformers.pipelines", "mlflow.transformers", "mlflow.pytorch")


@pytest.fixture(scope="module")
def models(tmp_path_factory):
    # PyPI's torch takes several GB, so a Python that has these packages can be named. ONNX Runtime needs 3.14.
    python = os.environ.get("MLOPS_INFRA_TEST_TORCH_PYTHON") or environment("networks", PACKAGES, "3.14")
    with saved_by("served_networks.py", python, tmp_path_factory.mktemp("models"), *IMPORTED) as saved:
        yield saved


def close_to(value):
    if isinstance(value, list):
        return list(map(close_to, value))
    if isinstance(value, dict):
        return {name: close_to(item) for name, item in value.items()}
    return pytest.approx(value, abs=1e-4) if isinstance(value, float) else value


def without_v2(answers):
    """Its answers have another form."""
    assert answers.pop("v2")[0] == 200
    return answers


@pytest.mark.parametrize("name", ["pt2-one", "pt2-two", "pt2-squeezed", "pickled-unsigned"])
def test_a_module_answers_any_number_of_rows(models, name):
    endpoint = models.serve(name)
    rows = models.expected["rows"]
    expected = close_to(models.expected[name])
    assert endpoint.post({"inputs": rows}) == (200, expected)
    assert endpoint.post({"inputs": rows[:1]})[1] in (expected[:1], expected[0])
    tensor = {"name": "x", "datatype": "FP32", "shape": [3, 4], "data": rows}
    assert endpoint.post({"inputs": [tensor]}, path=V2)[0] == 200
    if name.startswith("pt2"):
        assert endpoint.post("a,b,c,d\n" + "".join(f"{str(row)[1:-1]}\n" for row in rows), CSV) == (200, expected)


@pytest.mark.parametrize("name", ["pt2-pooled", "pickled-pooled"])
def test_a_module_may_aggregate(models, name):
    assert models.serve(name).post({"inputs": models.expected["rows"]}) == (200, close_to(models.expected[name]))


@pytest.mark.parametrize("name", ["pt2-ids", "pickled-ids", "onnx-ids"])
def test_an_id_outside_an_embedding_is_the_callers_mistake(models, name):
    endpoint = models.serve(name)
    for wrong in (1000, -1001):
        status, error = endpoint.post({"inputs": [[1, 2], [3, wrong]]})
        assert status == 400 and "Row 2" in error and "0 to 999" in error and str(wrong) not in error
    assert endpoint.post({"inputs": [[1, 2, 3]]})[0] == 400
    vectors = close_to(models.expected["pickled-ids"])
    assert endpoint.post({"inputs": [[1, 2], [999, 0]]})[1] in (vectors, {"vectors": vectors})


def test_an_index_that_the_model_computes_is_its_failure_and_does_not_reach_the_embedding(models):
    error = "The model has failed: OutOfRangeError: an index is outside an embedding of 1000 rows"
    assert models.serve("pickled-shifted").post({"inputs": [[1, 2]]}) == (500, error)


def test_onnx_answers_a_table_with_one_row_for_each_row(models):
    expected = [{"vectors": row} for row in models.expected["pickled-ids"]]
    assert models.serve("onnx-ids").post("a,b\n1,2\n999,0\n", CSV) == (200, close_to(expected))


@pytest.mark.parametrize("name", ["sentiment", "entities", "features", "sentences"])
def test_a_model_for_texts_answers_as_in_python(models, name):
    endpoint = models.serve(name)
    texts = models.expected["texts"]
    expected = close_to(models.expected[name])
    assert not differing(without_v2(endpoint.in_each_format([{"review": text} for text in texts])), expected)
    assert endpoint.post({"inputs": ["5"]})[1] in (expected[1:2], expected[1])
    assert endpoint.post({"inputs": ["a", None]}) == (400, "Row 2 is not a text. Send a text, which may be empty.")


def test_a_classifier_takes_pairs_as_mlflows_server_does(models):
    pair = {"text": "good", "text_pair": "awful"}
    for rows in ([pair], [str(pair)]):
        assert models.serve("sentiment").post({"inputs": rows}) == (200, close_to(models.expected["pair"]))


@pytest.mark.parametrize("name", ["sentiment", "roberta", "features"])
def test_a_text_that_is_too_long_is_refused_with_its_row(models, name):
    endpoint = models.serve(name)
    fitting = " ".join(["word"] * 510)
    assert endpoint.post({"inputs": [fitting]})[0] == 200
    rows = [{"text": text} for text in ("short", f"{fitting} word")]
    assert not not_refused(endpoint.in_each_format(rows), "Row 2", "512 tokens")


@pytest.mark.parametrize("name", ["roberta-truncating", "entities", "sentences"])
def test_a_model_that_cuts_long_texts_takes_them(models, name):
    assert models.serve(name).post({"inputs": ["word " * 600]})[0] == 200


def test_a_prompt_must_leave_room_for_its_answer(models):
    endpoint = models.serve("generator")
    assert endpoint.post({"inputs": ["word"]})[0] == 200
    assert "Row 1 and its answer are longer" in endpoint.post({"inputs": ["word " * 27]})[1]
    assert "Row 2 is too long" in endpoint.post({"inputs": ["word", "word " * 40]})[1]


def test_masks_and_labels_belong_to_their_rows(models):
    masks = models.serve("masks")
    assert masks.post({"inputs": ["a <mask>"]})[0] == 200
    assert "Row 2 has no <mask>" in masks.post({"inputs": ["a <mask>", "b"]})[1]
    asked = {"one": ["a", "b"], "two": ["c"]}
    rows = [
        {"sequences": text, "candidate_labels": json.dumps(labels), "hypothesis_template": "It is {}."}
        for text, labels in asked.items()
    ]
    _, answers = models.serve("zero-shot").post({"dataframe_records": rows})
    assert sorted((row["sequence"], row["labels"]) for row in answers) == [("one", "a"), ("one", "b"), ("two", "c")]


def labels_of(models):
    return close_to([dict(zip("01234", row, strict=True)) for row in models.expected["pictures"]])


def test_pictures_are_classified_as_in_python(models):
    files = models.expected["files"]
    endpoint = models.serve("pictures")
    rows = [{"image": files["turned.jpg"]}, {"image": f"data:image/png;base64,{files['gray.png']}"}]
    assert not differing(without_v2(endpoint.in_each_format(rows)), labels_of(models))


def test_a_wrong_picture_is_refused_with_its_row(models):
    files = models.expected["files"]
    endpoint = models.serve("pictures")
    for wrong in (files["turned.jpg"][:2000], files["tone.wav"], "no base64!", "", files["thin.png"]):
        rows = [{"image": files["gray.png"]}, {"image": wrong}]
        assert not not_refused(endpoint.in_each_format(rows), "Row 2 of the column 'image'")
    for names in (["large.png", "large.png"], ["gray.png", "bomb.png"]):
        status, error = endpoint.post({"inputs": [files[name] for name in names]})
        assert status == 413 and "Row 2" in error and "100 million pixels" in error


class Files(SimpleHTTPRequestHandler):
    def do_GET(self):
        self.server.paths.append(self.path)
        if self.path.startswith("/to/"):
            self.send_response(302)
            self.send_header("Location", self.path.removeprefix("/to/"))
            self.end_headers()
        else:
            super().do_GET()


@pytest.fixture
def host(models):
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Files, directory=models.folder)) as server:
        server.paths = []
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize(
    ("name", "file", "variables"),
    [
        ("pictures", "gray.png", {}),
        ("pictures-by-url", "gray.png", {LENIENT_INPUTS: "1"}),
        ("speech", "tone.wav", {}),
        ("sounds", "tone.wav", {}),
        ("clip", "gray.png", {}),
    ],
)
def test_no_path_and_no_url_is_opened(models, host, name, file, variables):
    endpoint = models.serve(name, **variables)
    url = f"http://127.0.0.1:{host.server_port}/{file}"
    assert not not_refused(endpoint.in_each_format([{"file": url}]), "Row 1", ALLOWED_MEDIA_DOMAINS)
    assert not not_refused(endpoint.in_each_format([{"file": str(models.folder / file)}]), "Row 1", "base64")
    endpoint.post({"inputs": [base64.b64encode(url.encode()).decode()]})
    assert not host.paths


def test_a_url_of_an_allowed_host_is_fetched_but_no_redirect_to_another(models, host):
    endpoint = models.serve("pictures", **{ALLOWED_MEDIA_DOMAINS: "127.0.0.1"})
    url = f"http://127.0.0.1:{host.server_port}"
    assert endpoint.post({"inputs": [f"{url}/turned.jpg", f"{url}/to//gray.png"]}) == (200, labels_of(models))
    host.paths.clear()
    assert "not allowed" in endpoint.post({"inputs": [f"{url}/to/http://localhost:{host.server_port}/gray.png"]})[1]
    assert len(host.paths) == 1


def test_a_model_that_embeds_pictures_gets_them_decoded(models):
    picture = f"data:image/png;base64,{models.expected['files']['gray.png']}"
    assert models.serve("clip").post({"inputs": [picture]}) == (200, close_to(models.expected["clip"]))


@pytest.mark.parametrize(("name", "has_sounds"), [("speech", True), ("sounds", True), ("pictures", False)])
def test_a_release_installs_a_decoder_for_sounds(models, name, has_sounds):
    packages = server_packages((models.folder / name / "MLmodel").read_text())
    assert ({"soundfile", "soxr"} <= set(packages)) == has_sounds


@pytest.fixture(params=["ffmpeg", "soundfile"])
def decoder(request):
    """The variables with which a server has this decoder."""
    if request.param == "soundfile":
        return {"PATH": "/nonexistent"}
    if not shutil.which("ffmpeg"):
        pytest.skip("FFmpeg is not installed")
    return {}


def test_sounds_are_answered_as_in_python(models, decoder):
    files = models.expected["files"]
    speech = models.serve("speech", **decoder)
    text = models.expected["speech"]
    assert speech.post({"inputs": [files["tone.wav"], files["stereo.flac"]]}) == (200, [text, text])
    assert speech.post({"inputs": [tensor_of("audio", [files["tone.wav"]])]}, path=V2) == (200, [text])
    assert speech.post({"inputs": [files["long.flac"]]})[0] == 200
    sounds = models.serve("sounds", **decoder)
    expected = close_to(models.expected["sounds"])
    assert not differing(without_v2(sounds.in_each_format([{"audio": files["tone.wav"]}])), expected)
    assert sounds.post({"inputs": models.expected["samples"]}) == (200, expected)


def test_a_wrong_sound_is_refused_with_its_row(models, host, decoder):
    files = models.expected["files"]
    endpoint = models.serve("sounds", **decoder)
    playlist = f"#EXTM3U\n#EXT-X-TARGETDURATION:1\n#EXTINF:1,\nhttp://127.0.0.1:{host.server_port}/tone.wav\n"
    playlist += "#EXT-X-MEDIA-SEQUENCE:0\n#EXT-X-ENDLIST\n"
    for wrong in (files["gray.png"], files["click.wav"], "", base64.b64encode(playlist.encode()).decode()):
        status, error = endpoint.post({"inputs": [files["tone.wav"], wrong]})
        assert status == 400 and error.startswith("Row 2")
    assert not host.paths
    status, error = endpoint.post({"inputs": [files["endless.flac"]]})
    assert status == 413 and "30 minutes" in error
