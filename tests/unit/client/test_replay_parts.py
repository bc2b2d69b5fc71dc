"""The parts of a replay that need no replica: the sample, the statuses, and the file of --check."""

import json
from contextlib import nullcontext
from dataclasses import replace
from email import message_from_bytes
from types import SimpleNamespace

import pytest
from urllib3 import encode_multipart_formdata

from mlops_infra.client.api import EndpointOptions, InfraError, Options
from mlops_infra.client.serving.checks import read_checks
from mlops_infra.pod.serving import replay, replay_verdict
from mlops_infra.pod.serving.exchange import Answer, Request
from mlops_infra.pod.serving.rejections import CondemnedError
from mlops_infra.pod.serving.replay_requests import distinct, shortened
from mlops_infra.pod.serving.replay_verdict import ask_new, ask_served
from mlops_infra.pod.serving.sample import LARGEST_BODY, LARGEST_SMALL_BODY, Sample


def call(**row):
    return Request("/invocations", json.dumps({"dataframe_records": [row]}).encode())


def test_a_rare_category_outlasts_thousands_of_ordinary_requests():
    sample, rare = Sample(), call(id="c0", debt=3.5, plan="student")
    sample.add([rare])
    for start in range(1, 3000, 30):
        sample.add(call(id=f"c{number}", debt=number / 7, plan="usual") for number in range(start, start + 30))
    kept = sample.oldest_first()
    assert rare in kept and len(kept) == 200 and b"c3000" in kept[-1].body


def test_the_sample_is_bounded_in_bytes():
    sample = Sample()
    sample.add(call(text=f"{number:0{LARGEST_SMALL_BODY - 100}}") for number in range(40))
    assert 3 * 2**20 < sum(len(request.body) for request in sample.oldest_first()) <= 4 * 2**20


def test_the_latest_photos_have_room_of_their_own():
    sample, row = Sample(), call(debt=3.5)
    photos = [Request("/invocations", bytes([number]) * 5 * 2**20, "image/jpeg") for number in range(10)]
    sample.add([row, *photos])
    assert sample.oldest_first() == [row, *photos[4:]]


def test_the_same_file_in_two_forms_is_replayed_once():
    forms = [Request("/invocations", *encode_multipart_formdata({"file": ("a", file)})) for file in (b"1", b"1", b"2")]
    assert distinct(forms) == [forms[0], forms[2]]


def test_a_request_of_release_0_6_opens():
    stored = {"path": "/invocations", "body": "e30=", "content_type": "application/json", "method": "POST"}
    assert Request.from_json(stored | {"origin": "line 1 of c"}) == Request("/invocations", b"{}")


@pytest.fixture(autouse=True)
def _no_pause(monkeypatch):
    monkeypatch.setattr(replay_verdict, "_PAUSE", 0)


def verdict_on(*answers, is_model=True):
    baseline = ask_served([call(a=1)], lambda *_: Answer(200, b"{}"), comparable=())
    given = iter(answers * 3)
    return ask_new(baseline, lambda *_: next(given), is_model=is_model, allows_slower=False)


@pytest.mark.parametrize(
    ("error", "shown"),
    [
        ("The column 'age' has a number with a fraction. Round it.", "400: The column 'age' has a number with a"),
        ("ValueError: could not convert 'Ada'", "(status 400)"),
        ("The model has no parameter 'Ada'. It has none.", "(status 400)"),
    ],
)
def test_a_refusal_is_quoted_only_if_it_has_no_values(error, shown):
    refusal = Answer(400, json.dumps({"error": error}).encode())
    assert shown in verdict_on(refusal).refusals()
    assert verdict_on(refusal, is_model=False).refusals().endswith("(status 400)")


def test_one_failure_is_no_verdict_but_a_failed_stream_is():
    assert verdict_on(Answer(503), Answer(200)).failures() == ""
    assert "an error event" in verdict_on(Answer(200, b'data: {}\n\ndata: {"error": {"message": "x"}}\n\n')).failures()


def test_only_overload_may_be_an_outage():
    assert verdict_on(Answer(429), Answer(503)).may_be_outage
    assert not verdict_on(Answer(0)).may_be_outage
    assert not verdict_on(Answer(500)).may_be_outage


def test_a_language_model_is_asked_for_few_tokens():
    body = {"messages": [], "stream": True, "max_completion_tokens": 9000, "n": 8}
    short = shortened(Request("/v1/chat/completions", json.dumps(body).encode()))
    assert json.loads(short.body) == {"messages": [], "stream": True, "max_tokens": 16}


@pytest.mark.parametrize(("path", "is_rejected"), [("/v1/embeddings", True), ("/v1/completions", False)])
def test_an_engines_embeddings_are_compared_and_its_texts_are_not(client, monkeypatch, path, is_rejected):
    def access_to(sign, *_):
        answer = Answer(200, json.dumps({"data": [{"embedding": [sign * 0.6, 0.8]}]}).encode())
        replica = SimpleNamespace(is_ready=True, knows_replay=True, large_requests=list, send=lambda *_: answer)
        replica.requests = [Request(path, b'{"input": "%d"}' % number) for number in range(3)]
        return nullcontext([replica])

    monkeypatch.setattr(replay, "access_to", access_to)
    own = EndpointOptions(name="shop", port=8000)
    rollout = client.prepare_version(["server"], own, Options(image="debian"), resume="").plan()
    release = replay.Replay(replace(rollout, has_engine=True), None, None, None, print)
    release.ask_served(rollout.serving["deployments"], 1)
    with pytest.raises(CondemnedError, match="3 of 3 answers differ") if is_rejected else nullcontext():
        release.judge(-1)
    assert release.has_passed != is_rejected


BODIES = [{"inputs": [["é"]]}, {"inputs": [{"name": "a", "datatype": "INT64", "shape": [1], "data": [1]}]}]
LINES = "\n".join(json.dumps(body, ensure_ascii=False) for body in BODIES)


@pytest.mark.parametrize(
    "content",
    [
        LINES.encode(),
        f"\n{LINES}\n".replace("\n", "\r\n\r\n").encode("utf-8-sig"),
        LINES.encode("utf-16"),
        json.dumps(BODIES, indent=2).encode(),
        "\n".join(json.dumps(body, indent=2) for body in BODIES).encode(),
    ],
)
def test_a_file_of_checks_gives_the_same_requests_however_it_is_saved(write, content):
    requests = map(Request.from_json, json.loads(read_checks("c", write({"c": content}), "loan", "model")))
    paths = ["/invocations", "/v2/models/loan/infer"]
    assert [(request.path, json.loads(request.body)) for request in requests] == list(zip(paths, BODIES, strict=True))


def test_a_body_of_a_check_is_sent_as_it_is_written(write):
    body = '{"inputs":[1e9,"привет"], "body": "}"}'
    content = f'{body}\n[ {body} , {{ "body" : {body}, "path": "/predict" }} ]'
    requests = map(Request.from_json, json.loads(read_checks("c", write({"c": content}), "loan", "model")))
    assert [request.body.decode() for request in requests] == [body] * 3


def checks_in(folder, name, program="model"):
    return list(map(Request.from_json, json.loads(read_checks(name, folder, "loan", program))))


def fields_of(request):
    form = message_from_bytes(f"Content-Type: {request.content_type}\n\n".encode() + request.body)
    return [
        (part.get_param("name", header="content-disposition"), part.get_filename(), part.get_payload(decode=True))
        for part in form.get_payload()
    ]


def test_a_check_names_files_beside_it(write):
    lines = '{"file": "cat.JPG"}\n{"path": "/p", "form": {"top_k": 3, "image": ["@cat.JPG", "@../a.wav"]}}'
    raw, form = checks_in(write({"d/c": lines, "d/cat.JPG": b"\xff\xd8", "a.wav": b"RIFF"}), "d/c")
    assert raw == Request("/invocations", b"\xff\xd8", "image/jpeg") and raw.origin == "line 1 of d/c"
    assert fields_of(form) == [("top_k", None, b"3"), ("image", "cat.JPG", b"\xff\xd8"), ("image", "a.wav", b"RIFF")]


def test_a_folder_or_a_recording_can_be_the_checks(write):
    folder = write({"d/cats/1.png": b"1", "d/a.wav": b"2", "d/._a.wav": b"3", "d/notes.txt": b"4"})
    found = [(request.origin, request.content_type, request.body) for request in checks_in(folder, "d")]
    assert found == [("d/a.wav", "audio/wav", b"2"), ("d/cats/1.png", "image/png", b"1")]
    (sound,) = checks_in(folder, "d/a.wav", "engine")
    assert sound.path == "/v1/audio/transcriptions"
    assert fields_of(sound) == [("model", None, b"loan"), ("file", "a.wav", b"2")]


@pytest.mark.parametrize(
    ("size", "said"), [(LARGEST_BODY + 1, "a.wav is larger than 16 MiB"), (LARGEST_BODY, "have more than 32 MiB")]
)
def test_the_files_of_checks_are_limited(write, size, said):
    with pytest.raises(InfraError, match=said):
        checks_in(write({"c": '{"file": "a.wav"}' * 3, "a.wav": bytes(size)}), "c")


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (None, "cannot be read"),
        ("\n", "has no request"),
        ('{"path": "/"}\n\nname,age', "not JSON from line 3"),
        ('{"age": 3}', "line 1 of c has no path"),
        ("[1]", "item 1 of c is not an object"),
        ('{"path": "http://a.test/"}', "no valid path"),
        ('{"path": "/", "headers": {}}', "other fields"),
        ('{"file": "c"}', "line 1 of c has no path"),
        ('{"path": "/", "file": "cat.jpg"}', "cat.jpg cannot be read"),
        ('{"path": "/", "file": 1}', "no valid name of a file"),
        ('{"path": "/", "form": "@c"}', "form in line 1 of c is not an object"),
        ('{"path": "/", "file": "c", "form": {}}', "both a file and a form"),
        ('{"path": "/", "file": "c", "body": {}}', "other fields"),
        ('{"path": "/é"}'.encode("latin-1"), "not UTF-8"),
        pytest.param('{"path": "/"}\n' * 201, "more than 200 requests", id="many"),
        pytest.param("[" + '{"path": "/"},' * 201 + "unread", "more than 200 requests", id="many items"),
        ('[{"path": "/"},]', "not JSON from line 1"),
        ('[{"path": "/"} {"path": "/"}]', "not JSON from line 1"),
        ('[{"path": "/"}', "not JSON from line 1"),
        pytest.param(" " * 9 * 2**20, "larger than 8 MiB", id="large"),
    ],
)
def test_a_wrong_file_of_checks_starts_nothing(platform, client, write, content, said):
    write({} if content is None else {"c": content})
    with pytest.raises(InfraError, match=said):
        client.serve(["server"], EndpointOptions(name="shop", port=8000, check="c"), Options(image="debian"))
    assert not [request for request in platform.kubernetes.requests[2:] if request.startswith("POST")]
