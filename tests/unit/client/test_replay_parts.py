"""The parts of a replay that need no replica: the sample, the comparison, and the file of --check."""

import json

import pytest

from mlops_infra.client.api import EndpointOptions, InfraError, Options
from mlops_infra.client.serving.checks import read_checks
from mlops_infra.pod.serving import replay_verdict
from mlops_infra.pod.serving.differences import compare, paired, rows_in, unsteady_fields
from mlops_infra.pod.serving.exchange import Answer, Request
from mlops_infra.pod.serving.replay_requests import shortened
from mlops_infra.pod.serving.replay_verdict import ask_new, ask_served
from mlops_infra.pod.serving.sample import LARGEST_BODY, Sample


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
    sample.add(call(text=f"{number:0{LARGEST_BODY - 100}}") for number in range(40))
    assert 3 * 2**20 < sum(len(request.body) for request in sample.oldest_first()) <= 4 * 2**20


def rows(values):
    return rows_in(json.dumps({"predictions": values}).encode())


@pytest.mark.parametrize(
    ("old", "new", "differing", "is_gross"),
    [
        ([0, 1], [1, 0], 2, True),
        ([0], [1], 1, False),
        (["yes", "no"], [1, 0], 2, True),
        ([1, 0], [1.0, 0.0], 0, False),
        ([0] * 90 + [1] * 10, [0] * 100, 10, True),
        ([0.001, 0.002], [0.004, 0.001], 0, False),
        ([[0.9, 0.1], [0.2, 0.8]], [[0.1, 0.9], [0.8, 0.2]], 2, True),
        ([1203, 1210], [1250, 1190], 0, False),
        ([2.5, 7.5], [None, None], 2, True),
        ([2.5, 7.5], [], 2, True),
        ([{"a": 1}, {"a": 0}], [{"a": 1, "b": 1}, {"a": 0, "b": 1}], 0, False),
        (["a" * 99, "b"], ["c", "d"], 0, False),
        ([10**400, 1e308, -1e308], [10**400, 1e308, -1e308], 0, False),
    ],
)
def test_what_counts_as_a_difference(old, new, differing, is_gross):
    differences = compare(paired(rows(old), rows(new)), set())
    assert (differences.share.bad, differences.is_gross) == (differing, is_gross)


def test_only_the_steady_outputs_are_compared():
    def answers(label, took):
        return rows([{"label": label, "took": took}] * 2)

    unsteady = unsteady_fields(paired(answers("a", 5.0), answers("a", 7.0)))
    assert not compare(paired(answers("a", 5.0), answers("a", 90.0)), unsteady).is_gross
    assert compare(paired(answers("a", 5.0), answers("b", 5.0)), unsteady).is_gross


def test_tensors_are_compared_by_rows_without_the_version():
    def answer(version, data):
        outputs = [{"name": "p", "shape": [2, 2], "data": data}]
        return rows_in(json.dumps({"model_name": "m", "model_version": version, "outputs": outputs}).encode())

    assert str(compare(paired(answer("1", [1, 0, 0, 1]), answer("2", [1, 0, 1, 0])), set())).startswith("1 of 2")


@pytest.fixture(autouse=True)
def _no_pause(monkeypatch):
    monkeypatch.setattr(replay_verdict, "_PAUSE", 0)


def verdict_on(*answers, is_model=True):
    baseline = ask_served([call(a=1)], lambda *_: Answer(200, b"{}"), compares=False)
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
