"""Which answers a replay takes for different. The models are imitations, which round as bfloat16 does."""

import json
import math
import struct
from base64 import b64encode
from itertools import count
from random import Random

import pytest

from mlops_infra.pod.serving.answer_rows import paired_rows
from mlops_infra.pod.serving.differences import compare
from mlops_infra.pod.serving.exchange import LONGEST_ANSWER, Answer, Request
from mlops_infra.pod.serving.replay_verdict import ask_new, ask_served

CHANCE = Random(0)


def predictions(values):
    return json.dumps({"predictions": values}).encode()


def verdict_on(served, new, requests=20):
    """Replays to two functions that return the body of the answer to the request with a number."""

    def asking(model):
        return lambda request, _: Answer(200, model(int(request.body))[:LONGEST_ANSWER])

    CHANCE.seed(0)
    sent = [Request("/invocations", b"%d" % number) for number in range(requests)]
    baseline = ask_served(sent, asking(served), comparable=sent)
    return ask_new(baseline, asking(new), is_model=True, allows_slower=False)


SENTENCE = "The quick brown fox jumps over the lazy dog, and then it runs into the wood."


@pytest.mark.parametrize(
    ("old", "new", "differing", "is_gross"),
    [
        ([0, 1], [1, 0], 2, True),
        ([0], [1], 1, False),
        (["yes", "no"], [1, 0], 2, True),
        ([1, 0], [1.0, 0.0], 0, False),
        ([1.0, 0.0], [0.9987, 0.0004], 0, False),
        ([0] * 90 + [1] * 10, [0] * 100, 10, True),
        ([0.001, 0.002], [0.004, 0.001], 0, False),
        ([[0.9, 0.1], [0.2, 0.8]], [[0.1, 0.9], [0.8, 0.2]], 2, True),
        ([[0.4, 0.3, 0.3], [0.3, 0.4, 0.3]], [[0.3, 0.4, 0.3], [0.3, 0.3, 0.4]], 2, True),
        ([[0.51, 0.49], [0.49, 0.51]], [[0.49, 0.51], [0.51, 0.49]], 0, False),
        ([[2, -2], [-2, 2]], [[5, -5], [-5, 5]], 0, False),
        ([[2, -2], [-2, 2]], [[20, -20], [-20, 20]], 2, True),
        ([1203, 1210], [1250, 1190], 0, False),
        ([2.5, 7.5], [None, None], 2, True),
        ([2.5, 7.5], [], 2, True),
        ([[], []], [["a"], ["b"]], 2, True),
        ([math.nan, 1.5], [math.nan, 1.5], 0, False),
        ([{"a": 1}, {"a": 0}], [{"a": 1, "b": 1}, {"a": 0, "b": 1}], 0, False),
        ([{"label": "ok", "score": 0.9}] * 2, [{"label": "ok", "score": 0.1}] * 2, 2, True),
        ([SENTENCE, "Good morning."], [SENTENCE.replace("quick", "quiet"), "good morning"], 0, False),
        ([SENTENCE, "Good morning."], ["the end", ""], 2, True),
        (["今天天气很好" * 11] * 2, ["今天天气真好" * 11, "我不知道"], 1, False),
        (["a" * 99, "b"], ["c", "d"], 2, True),
        ([{"png": "a" * 99, "count": 3}] * 2, [{"png": "b" * 99, "count": 3}] * 2, 0, False),
        ([10**400, 1e308, -1e308], [10**400, 1e308, -1e308], 0, False),
    ],
)
def test_what_counts_as_a_difference(old, new, differing, is_gross):
    differences = compare(paired_rows(predictions(old), predictions(new)), set())
    assert (differences.share.bad, differences.is_gross) == (differing, is_gross)


def computed(weights, request, width, *, is_rounded):
    """Returns a model's numbers for a request. Rounded ones are about 1% off, and differently each time."""
    own = Random(f"{weights} {request}")
    numbers = [own.gauss(0, 3) for _ in range(width)]
    if is_rounded:
        return [in_bfloat16(number + CHANCE.gauss(0, 0.03)) for number in numbers]
    return numbers


def in_bfloat16(number):
    return struct.unpack("<f", b"\0\0" + struct.pack("<f", number)[2:])[0]


def normalised(numbers):
    length = math.hypot(*numbers)
    return [number / length for number in numbers]


def softmax(logits):
    total = sum(map(math.exp, logits))
    return [math.exp(logit) / total for logit in logits]


def best(logits, most, ranked="label", score="score"):
    scores = sorted(enumerate(softmax(logits)), key=lambda entry: -entry[1])[:most]
    return [{ranked: f"c{number}" if ranked == "label" else number, score: value} for number, value in scores]


def tensor(rows, datatype="", data=b""):
    output = {"name": "y", "shape": [len(rows), len(rows[0])], "datatype": datatype or "FP32"}
    if datatype:
        output["parameters"] = {"binary_data_size": len(data)}
    else:
        output["data"] = [number for row in rows for number in row]
    return json.dumps({"model_name": "m", "model_version": str(CHANCE.random()), "outputs": [output]}).encode() + data


def packed(numbers, letter="f"):
    return struct.pack(f"<{len(numbers)}{letter}", *numbers)


def openai(*embeddings):
    data = [{"object": "embedding", "index": index, "embedding": one} for index, one in enumerate(embeddings)]
    return json.dumps({"object": "list", "data": data, "model": str(CHANCE.random())}).encode()


def events(numbers):
    words = [f"w{number} " for number in sorted(range(64), key=numbers.__getitem__)[:12]]
    return "".join(f"data: {json.dumps({'text': word})}\n\n" for word in words).encode() + b"data: [DONE]\n\n"


CLASSIFIERS = {
    "logits": lambda numbers: predictions([numbers]),
    "probabilities": lambda numbers: predictions([softmax(numbers)]),
    "one label": lambda numbers: predictions(best(numbers, 1)),
    "five labels": lambda numbers: predictions([best(numbers, 5)]),
    "five labels as rows": lambda numbers: predictions(best(numbers, 5)),
    "five labels as columns": lambda numbers: predictions([dict(enumerate(best(numbers, 5)))]),
    "five labels as a text": lambda numbers: predictions([json.dumps(best(numbers, 5))]),
    "tensor": lambda numbers: tensor([numbers]),
    "binary FP16": lambda numbers: tensor([numbers], "FP16", packed(numbers, "e")),
    "binary BF16": lambda numbers: tensor([numbers], "BF16", b"".join(packed([one])[2:] for one in numbers)),
}
FORMATS = CLASSIFIERS | {
    "embedding": lambda numbers: predictions([normalised(numbers)]),
    "OpenAI": lambda numbers: openai(normalised(numbers)),
    "OpenAI in base64": lambda numbers: openai(b64encode(packed(normalised(numbers))).decode()),
    "reranker": lambda numbers: json.dumps({"results": best(numbers, 3, "index", "relevance_score")}).encode(),
    "number": lambda numbers: predictions([numbers[0]]),
    "stream": events,
}


@pytest.mark.parametrize("write_answer", FORMATS.values(), ids=FORMATS)
def test_a_rounded_model_accepts_its_own_weights_and_no_others(write_answer):
    def model(weights, *, is_rounded):
        return lambda request: write_answer(computed(weights, request, 64, is_rounded=is_rounded))

    served = model("a", is_rounded=True)
    same = verdict_on(served, model("a", is_rounded=False))
    assert not same.baseline.unsteady
    assert same.differences().share.total == 20 and same.differences().share.bad <= 1
    assert verdict_on(served, model("b", is_rounded=True)).differences().is_gross


@pytest.mark.parametrize("write_answer", CLASSIFIERS.values(), ids=CLASSIFIERS)
def test_a_fine_tuned_classifier_passes_and_one_with_permuted_labels_does_not(write_answer):
    def model(change):
        def answer(request):
            logits = computed("a", request, 10, is_rounded=True)
            logits[request % 10] = max(logits) + 2
            return write_answer(change(logits))

        return answer

    tuned = model(lambda logits: [1.8 * logit + CHANCE.gauss(0, 1) for logit in logits])
    assert not verdict_on(model(list), tuned).differences().is_large
    assert verdict_on(model(list), model(lambda logits: logits[1:] + logits[:1])).differences().share.bad == 20


def test_an_embedder_is_judged_more_strictly_than_a_classifier():
    def model(drift):
        def answer(request):
            own, other = (computed(weights, request, 64, is_rounded=False) for weights in "ab")
            return predictions([normalised([first + drift * second for first, second in zip(own, other, strict=True)])])

        return answer

    for requests in (1, 20):
        assert not verdict_on(model(0), model(0.15), requests).differences().is_gross
        assert verdict_on(model(0), model(0.5), requests).differences().is_gross


@pytest.mark.parametrize("requests", [4, 20])
def test_a_near_tie_does_not_make_the_labels_random(requests):
    def model(label):
        return lambda request: predictions([label if request else CHANCE.choice("ab")])

    verdict = verdict_on(model("a"), model("c"), requests)
    assert not verdict.baseline.unsteady and verdict.differences().is_gross


@pytest.mark.parametrize("requests", [1, 2, 20])
@pytest.mark.parametrize(
    "draw",
    [
        lambda: CHANCE.choice("aaab"),
        lambda: CHANCE.uniform(5, 7),
        lambda: " ".join(CHANCE.choices(SENTENCE.split(), k=20)),
        count(1000).__next__,
    ],
    ids=["label", "number", "text", "counter"],
)
def test_only_the_steady_outputs_are_compared(draw, requests):
    def model(label, other):
        return lambda _: predictions([{"class": label, "other": other()}])

    assert verdict_on(model("a", draw), model("a", lambda: 90), requests).differences().share.bad == 0
    assert verdict_on(model("a", draw), model("b", draw), requests).differences().share.bad == requests


@pytest.mark.parametrize(
    ("write_answer", "copies"),
    [
        (predictions, 50),
        (tensor, 50),
        (lambda rows: openai(*(b64encode(packed(row)).decode() for row in rows)), 100),
        (lambda rows: tensor(rows, "FP32", b"".join(map(packed, rows))), 100),
    ],
    ids=["lists", "tensor", "base64", "binary"],
)
def test_answers_that_are_cut_off_are_compared_by_their_starts(write_answer, copies):
    def body(weights, *, is_rounded):
        rows = [computed(weights, request, 384, is_rounded=is_rounded) for request in range(7)]
        whole = write_answer(rows * copies)
        assert len(whole) > LONGEST_ANSWER
        return whole[:LONGEST_ANSWER]

    served = body("a", is_rounded=True)
    same, other = (compare(paired_rows(served, body(weights, is_rounded=False)), set()) for weights in "ab")
    assert (same.share.bad, same.share.total > 10, other.is_gross) == (0, True, True)


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"null",
        b"\xff\xd8",
        b'{"predictions": []}',
        b'{"model_name": "m", "outputs": [1]}',
        b'{"data": [{"embedding": "?"}, 1]}',
        b'{"outputs": [{"parameters": {"binary_data_size": 7}}]}',
        b'data: [{"index": 1, "score": 0.5}]\n\n',
        b'{"predictions": ["' + b"a" * LONGEST_ANSWER,
    ],
    ids=len,
)
def test_every_steady_answer_has_something_to_compare(body):
    differing = [compare(paired_rows(body, new), set()).share.fraction for new in (body, predictions(["other"]))]
    assert differing == [0, 1]
