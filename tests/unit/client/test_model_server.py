"""The real model server with real models, beside MLflow's own server."""

import json
import os
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from local_replica import SOURCE, free_port, model_server, process, python_for_models, until
from mlops_infra.pod.contract.model_inputs import LENIENT_INPUTS
from mlops_infra.pod.inference.model_calls import Request
from mlops_infra.pod.inference.model_memory import MemoryLimits, memory_for
from mlops_infra.pod.serving.progress import ModelProgress

pytestmark = pytest.mark.tools

JSON, CSV, PARQUET = "application/json", "text/csv", "application/vnd.apache.parquet"
VALUES = {
    "boolean": [True, False, "false", 1],
    "integer": [3, -1, 3.7, "4"],
    "long": [2**60 + 1, 0, 2.0],
    "float": [0.1, 2, "NaN"],
    "double": [0.1, 2, 1e308, float("inf")],
    "string": ["007", "é NaN", "", 5],
    "datetime": ["2024-02-28T10:00:00", "2024-02-29", "2024-02-28T10:00:00+01:00", 1700000000],
}
NESTED = {
    "array": [[1.5, 2.5], []],
    "object": [{"a": 1, "b": "x"}, {"a": 2}],
    "map": [{"k": 1}, {}],
    "any": [1, "a", [1]],
}
TENSOR, PICTURE = [[[1, 2], [3, 4]]], "/9j/AAA="
CHANGED = {
    "columns": ['"false"', "3.7", "+01:00", "1700000000"],
    "tensor": ["1.7"],
}
"""What is in the requests that only a renewed version answers as MLflow does."""
LENIENT = {LENIENT_INPUTS: "1"}
V2 = "/v2/models/m/infer"
MESSAGES = [{"role": "user", "content": "hi"}]
OTHERS = {
    "tensor": [
        {"inputs": TENSOR},
        {"inputs": [[[1.7, "2"], [True, 4]]]},
        {"inputs": TENSOR, "other": 1},
        {"instances": TENSOR},
        {"dataframe_split": {"data": [[[1, 2, 3, 4]]]}},
    ],
    "tensors": [{"inputs": {"a": [[1, 2]], "b": [3]}}, {"instances": [{"a": [1, 2], "b": 3}] * 2}],
    "text": [{"inputs": "one"}, {"inputs": ["a", "b"]}, {"instances": ["a"]}, {"dataframe_records": [["a"]]}],
    "unsigned": [{"inputs": [[1, 2.5]]}, {"inputs": {"a": [1]}}, {"inputs": "x"}, {"dataframe_records": [{"a": None}]}],
    "hinted": [{"inputs": [PICTURE, ""]}],
    "dated": [{"inputs": ["2024-02-28T10:00:00"]}],
    "chat": [{"messages": MESSAGES, "max_tokens": 5}, {"inputs": {"messages": MESSAGES}}],
}


@pytest.fixture(scope="module")
def python():
    return python_for_models()


@pytest.fixture(scope="module")
def models(python, tmp_path_factory):
    folder = tmp_path_factory.mktemp("models")
    subprocess.run([python, Path(__file__).with_name("served_models.py"), folder], check=True, cwd=folder)
    return folder


@contextmanager
def asking(port, body, path="/invocations", kind=JSON):
    with closing(HTTPConnection("127.0.0.1", port, 120)) as connection:
        content = json.dumps(body).encode() if isinstance(body, dict) else body
        connection.request("GET" if body is None else "POST", path, content, {"Content-Type": kind})
        yield connection


def answer_on(connection, parse_constant=lambda word: pytest.fail(f"{word} is no JSON")):
    with connection.getresponse() as answer:
        text = answer.read()
        return answer.status, json.loads(text, parse_constant=parse_constant) if text.startswith(b"{") else text


def call(port, *arguments, **options):
    with asking(port, *arguments, **options) as connection:
        return answer_on(connection)


def formats_of(rows):
    names = list(rows[0])
    split = {"columns": names, "data": [list(row.values()) for row in rows]}
    columns = {name: [row[name] for row in rows] for name in names}
    yield from ({"dataframe_records": rows}, {"dataframe_split": split}, {"instances": rows}, {"inputs": rows})
    yield from ({"dataframe_split": split | {"index": ["r"] * len(rows)}}, {"inputs": columns}, {"inputs": rows[0]})


def requests_for(name, models):
    """Yields each body with its content type."""
    if name in OTHERS:
        yield from ((body, JSON) for body in OTHERS[name])
        return
    for column, values in (NESTED if name == "nested" else VALUES).items():
        for chosen in (*([value] for value in values), [values[0], None], values[:2]):
            for body in formats_of([{"id": 1, column: value} for value in chosen]):
                yield from ((body, JSON), (body | {"params": {"show": True}}, f"{JSON}; charset=UTF-8"))
    if name == "nested":
        return
    yield from ((body, JSON) for body in list(formats_of([{"id": 1, "binary": PICTURE}]))[:2])
    yield b"id,integer,double,string,boolean\n1,3,,01234,True\n2,4,0.5,\xc3\xa9,False\n", CSV
    yield b"\xef\xbb\xbfid,double\r\n1,2\r\n", CSV
    yield json.dumps({"inputs": {"id": [1]}}).encode("utf-16"), JSON
    yield (models / "table.parquet").read_bytes(), PARQUET


@pytest.mark.parametrize("name", ["columns", "nested", *OTHERS])
def test_whatever_mlflows_server_accepts_gets_the_same_answer(python, models, name):
    their_port, accepted = free_port(), 0
    command = [python, "-m", "uvicorn", "--no-access-log", "--port", their_port, "mlflow.pyfunc.scoring_server.app:app"]
    env = os.environ | {"__pyfunc_model_path__": str(models / name)}
    with (
        process(command, their_port, env=env, cwd=models),
        model_server(python, models / name) as (_, port),
        model_server(python, models / name, variables=LENIENT) as (_, renewed),
    ):
        for body, kind in requests_for(name, models):
            with asking(their_port, body, kind=kind) as connection:
                theirs = answer_on(connection, parse_constant=lambda _: None)
            if theirs[0] == 200:
                accepted += 1
                assert call(renewed, body, kind=kind) == theirs, body
                if not any(text in json.dumps(body, default=str) for text in CHANGED.get(name, ())):
                    assert call(port, body, kind=kind) == theirs, body
        assert call(port, None, "/version") == call(their_port, None, "/version")
        assert call(port, None, "/v2/models/m")[0] == 200
    assert accepted >= {"columns": 400, "nested": 100}.get(name, 1)


@pytest.fixture(scope="module")
def columns(python, models):
    with model_server(python, models / "columns") as (_, port):
        yield port


def test_base64_becomes_bytes_in_every_format(columns):
    for body in formats_of([{"id": 1, "binary": PICTURE}]):
        shown = {"id": ["1"], "binary": [r"b'\xff\xd8\xff\x00\x00'"]}
        assert call(columns, body | {"params": {"show": True}}) == (200, {"predictions": shown}), body
    assert call(columns, body | {"params": {"show": True}})[1]["predictions"]["binary"] == [
        r"b'\xff\xd8\xff\x00\x00'"
    ], body
    assert (
        call(columns, f"id,binary\n1,{PICTURE}\n".encode(), kind=CSV)[1]["predictions"][0]["binary"].strip() == PICTURE
    )


def infer(port, name, datatype, data, shape=None):
    tensors = [{"name": "id", "datatype": "INT64", "shape": [2], "data": [1, 2]}]
    tensors.append({"name": name, "datatype": datatype, "shape": shape or [2], "data": data})
    status, answer = call(port, {"inputs": tensors}, "/v2/models/m/infer")
    return answer["outputs"][1]["data"] if status == 200 else status


@pytest.mark.parametrize(
    ("name", "datatype", "data"),
    [
        ("double", "FP64", [None, 1.5]),
        ("string", "BYTES", ["a", None]),
        ("boolean", "BOOL", [True, False]),
        ("datetime", "BYTES", ["2024-02-28T10:00:00", None]),
        ("binary", "BYTES", [PICTURE, ""]),
    ],
)
def test_gaps_dates_and_bytes_go_in_and_out_of_v2(columns, name, datatype, data):
    assert infer(columns, name, datatype, data) == data


def test_v2_takes_columns_of_arrays_and_of_objects(python, models):
    with model_server(python, models / "nested") as (_, port):
        assert infer(port, "array", "FP64", [1, 2, 3, 4], [2, 2]) == ["[1.0, 2.0]", "[3.0, 4.0]"]
        for name, texts in {"object": ['{"a": 1}', '{"a": 2, "b": "x"}'], "array": ["[1.5]", "[2.5, 3.5]"]}.items():
            assert infer(port, name, "BYTES", texts) == texts


def test_v2_refuses_what_numpy_would_change(columns):
    wrong = [("boolean", "BOOL", ["false", True]), ("long", "INT64", [3.7, 1]), ("long", "WORDS", [1, 2])]
    assert [infer(columns, *mistake) for mistake in wrong] == [400] * 3


def answers_in_all_formats(port, column, values):
    """Yields each status, with the values that the model has got for a column, or else with the error."""
    rows = [{"id": 1, column: value} for value in values]
    requests = [(body,) for body in list(formats_of(rows))[:-1]]
    texts = [value if value is None else str(value) for value in values]
    requests.append(
        ("".join([f"id,{column}\n", *(f"1,{text or ''}\n" for text in texts)]).encode(), "/invocations", CSV)
    )
    for request in requests:
        status, answer = call(port, *request)
        yield status, answer.get("error") or [row[column] for row in answer["predictions"]]
    status, answer = call(port, tensors_of(id=("INT64", [1] * len(values)), **{column: ("BYTES", texts)}), V2)
    yield status, answer.get("error") or answer["outputs"][1]["data"]


def tensors_of(**columns):
    inputs = [
        {"name": name, "datatype": datatype, "shape": [len(data)], "data": data}
        for name, (datatype, data) in columns.items()
    ]
    return {"inputs": inputs}


TEN = "2024-02-28T10:00:00"


@pytest.mark.parametrize(
    ("column", "values", "expected"),
    [
        ("boolean", ["false", "False", "0", "no", 0, False, "TRUE", "yes", 1], [False] * 6 + [True] * 3),
        ("integer", [40.0, "4", -(2**31)], [40, 4, -(2**31)]),
        ("long", [2**60 + 1, 0], [2**60 + 1, 0]),
        ("datetime", [f"{TEN}.000Z", "2024-02-28T11:30:00+01:30", "2024-02-28 05:00-0500", TEN], [TEN] * 4),
        ("datetime", [TEN, f"{TEN}.25", f"{TEN}.123456789Z"], [TEN, f"{TEN}.250000", f"{TEN}.123456789"]),
        ("datetime", ["2024-02-28", "20240228T100000Z"], ["2024-02-28T00:00:00", TEN]),
    ],
)
def test_values_mean_the_same_in_every_format(columns, column, values, expected):
    assert list(answers_in_all_formats(columns, column, values)) == [(200, expected)] * 8


def test_a_gap_stays_one_beside_converted_values(columns):
    # In an answer of /v2, booleans with gaps are texts of JSON.
    expected = [*[(200, [False, None])] * 7, (200, ["false", None])]
    assert list(answers_in_all_formats(columns, "boolean", ["no", None])) == expected
    for status, values in answers_in_all_formats(columns, "datetime", [f"{TEN}Z", None]):
        assert status == 200 and values[0] == TEN and values[1] in (None, "NaT")


@pytest.mark.parametrize(
    ("column", "value", "remedy"),
    [
        ("integer", 3.7, "Round it"),
        ("long", "3.7", "Round it"),
        ("integer", 2**31 + 5, "wider type"),
        ("long", 2**63 + 5, "wider type"),
        ("long", "many", "Send a whole number"),
        ("boolean", "maybe", "Send true or false"),
        ("boolean", 7, "Send true or false"),
        ("datetime", 1700000000, "ISO 8601"),
        ("datetime", "03/04/2024", "ISO 8601"),
        ("datetime", "9999-12-31", "years"),
    ],
)
def test_a_value_that_would_change_is_refused_with_its_column_and_is_not_shown(columns, column, value, remedy):
    for status, error in answers_in_all_formats(columns, column, [value]):
        assert status == 400 and f"column '{column}'" in error and remedy in error and str(value) not in error


def test_parquet_is_converted_too(columns, models):
    row = {"id": 1, "boolean": False, "integer": 40, "datetime": TEN}
    assert call(columns, (models / "loose.parquet").read_bytes(), kind=PARQUET) == (200, {"predictions": [row]})
    assert "column 'integer'" in call(columns, (models / "fraction.parquet").read_bytes(), kind=PARQUET)[1]["error"]


def test_tensors_are_converted_too(python, models):
    with model_server(python, models / "flags") as (_, port):
        rows = [{"on": "false", "count": 40.0}]
        for body in ({"dataframe_records": rows}, {"instances": rows}, {"inputs": {"on": ["no"], "count": [40.0]}}):
            assert call(port, body) == (200, {"predictions": {"on": [False], "count": [40]}}), body
        assert "input 'on'" in call(port, {"inputs": {"on": [None], "count": [1]}})[1]["error"]
        assert "input 'count'" in call(port, tensors_of(on=("BOOL", [True]), count=("INT64", [2**31])), V2)[1]["error"]
    with model_server(python, models / "tensor") as (_, port):
        for key in ("inputs", "instances"):
            assert call(port, {key: [[[1.0, "2"], [3, 4]]]}) == (200, {"predictions": TENSOR})
            assert [call(port, {key: [[[wrong, 2], [3, 4]]]})[0] for wrong in (1.7, 256, -1.0)] == [400] * 3


def test_nested_and_unnamed_columns_are_converted_too(python, models):
    row = {"flags": ["false", True], "times": [f"{TEN}Z"], "items": [{"on": "no", "count": 2.0}], "map": {"k": "0"}}
    expected = {"flags": [False, True], "times": [TEN], "items": [{"on": False, "count": 2}], "map": {"k": False}}
    with model_server(python, models / "deep") as (_, port):
        assert call(port, {"dataframe_records": [row]}) == (200, {"predictions": [expected]})
        texts = tensors_of(**{name: ("BYTES", [json.dumps(value)]) for name, value in row.items()})
        assert call(port, texts, V2)[1]["outputs"][0]["data"] == ["[false, true]"]
        body = {"dataframe_records": [row | {"items": [{"on": True, "count": 2.5}]}]}
        assert "column 'items'.'count'" in call(port, body)[1]["error"]
        assert "column 'flags'" in call(port, {"inputs": row | {"flags": [True, None]}})[1]["error"]
    with model_server(python, models / "unnamed") as (_, port):
        assert call(port, {"dataframe_split": {"data": [["no", 2.0]]}})[1] == {"predictions": [{"0": False, "1": 2}]}
        assert call(port, b"a,b\nno,2.0\n", kind=CSV)[1] == {"predictions": [{"a": False, "b": 2}]}
        assert "column 1" in call(port, {"dataframe_records": [[True, 2.5]]})[1]["error"]


def test_unknown_parameters_and_outputs_are_refused(columns):
    body = {"inputs": {"id": [1]}}
    tensors = tensors_of(id=("INT64", [1]), long=("INT64", [2]))
    for request, name in [
        ((body | {"params": {"shw": True}},), "'shw'"),
        ((body | {"params": {"predict_method": "predict_proba"}},), "predict_proba"),
        ((body | {"parameters": {"show": True}},), "`params`"),
        ((tensors | {"parameters": {"shw": True}}, V2), "'shw'"),
        ((tensors | {"outputs": [{"name": "predict_proba"}]}, V2), "'predict_proba'"),
    ]:
        status, answer = call(columns, *request)
        assert status == 400 and name in answer["error"], request
    assert call(columns, body | {"params": {"show": "false"}})[1] == {"predictions": [{"id": 1}]}
    chosen = tensors | {"outputs": [{"name": "long"}], "parameters": {"content_type": "pd"}}
    assert [output["data"] for output in call(columns, chosen, V2)[1]["outputs"]] == [[2]]


def customer(debt, method=None, **changes):
    body = {"dataframe_records": [{"debt": debt, "children": 1, "owns": True, "since": TEN} | changes]}
    return body | {"params": {"predict_method": method}} if method else body


def customer_in_v2(*outputs):
    tensors = tensors_of(debt=("FP64", [21]), children=("INT64", [1]), owns=("BOOL", [True]), since=("BYTES", [TEN]))
    return tensors | {"outputs": [{"name": name} for name in outputs]}


@pytest.mark.parametrize("name", ["classifier", "scorer"])
def test_a_classifier_gives_probabilities_with_its_classes(python, models, name):
    expected = pytest.approx(json.loads((models / "expected.json").read_text())[21])
    with model_server(python, models / name) as (_, port):
        assert call(port, customer(21, "predict_proba"))[1] == {"predictions": [expected], "classes": ["No", "Yes"]}
        assert call(port, customer(21, "predict"))[1] == {"predictions": ["Yes"]}
        assert call(port, customer(21))[1] == {"predictions": ["Yes" if name == "classifier" else expected]}
        outputs = call(port, customer_in_v2("predict_proba", "classes", "predict"), V2)[1]["outputs"]
        assert [output["data"] for output in outputs] == [expected, ["No", "Yes"], ["Yes"]]
        by_parameter = customer_in_v2() | {"parameters": {"predict_method": "predict_proba"}}
        assert call(port, by_parameter, V2)[1]["outputs"] == outputs[:1]
        described = [output["name"] for output in call(port, None, "/v2/models/m")[1]["outputs"]]
        assert described == ["output-0", "predict_proba", "classes"]
        assert call(port, customer_in_v2(*described), V2)[0] == 200
        without_columns = {"dataframe_records": [{"debt": 21}], "params": {"predict_method": "predict_proba"}}
        assert "missing inputs" in call(port, without_columns)[1]["error"]
        assert [call(port, customer(21, "fit"))[0], call(port, customer_in_v2("fit"), V2)[0]] == [400, 400]


def test_a_batch_keeps_labels_and_probabilities_apart(python, models):
    bodies = [customer(debt, method) for debt in (19, 20, 21) for method in (None, "predict_proba", "predict")]
    script = (
        "import json, sys\n"
        "from mlops_infra.pod.contract.order import ServedModel\n"
        "from mlops_infra.pod.inference.model_predictor import Request, answer_all, load\n"
        "load(ServedModel(name='m', version='1', port=1, batch=16))\n"
        "requests = [Request(json.dumps(body).encode()) for body in json.load(sys.stdin)]\n"
        "print(json.dumps([json.loads(answer.body)['predictions'][0] for answer in answer_all(requests)]))"
    )
    env = os.environ | {"PYTHONPATH": str(SOURCE)}
    said = subprocess.check_output(
        [python, "-c", script], cwd=models / "classifier", env=env, input=json.dumps(bodies), text=True
    )
    expected = json.loads((models / "expected.json").read_text())
    answers = json.loads(said)
    assert answers[0::3] == answers[2::3] == ["No", "No", "Yes"]
    assert answers[1::3] == [pytest.approx(row) for row in expected[19:22]]


def test_a_renewed_version_still_ignores_what_it_has_ignored(python, models):
    with model_server(python, models / "classifier", variables=LENIENT) as (_, port):
        assert call(port, customer(21, "predict_proba", children=3.7)) == (200, {"predictions": ["Yes"]})
        asked = customer_in_v2("predict_proba") | {"parameters": {"other": 1}}
        assert [(each["name"], each["data"]) for each in call(port, asked, V2)[1]["outputs"]] == [("output-0", ["Yes"])]


def test_mistakes_of_callers_get_4xx(columns):
    asked = [
        ({"dataframe_records": [{"other": 1}]},),
        (b"{",),
        (b"\xff",),
        (b"[]",),
        ({"inputs": []}, "/v2/models/m/infer"),
    ]
    assert [call(columns, *request)[0] for request in asked] == [400] * 5
    assert (call(columns, b"a", kind="image/png")[0], call(columns, None, "/nothing")[0]) == (415, 404)


@pytest.mark.parametrize(
    ("start", "part", "end", "kind"),
    [
        (b'{"inputs": {"id": [', b"1,", b"1]}}", JSON),
        (b'{"inputs": {"string": "', b"a" * 9, b'"}}', JSON),
        (b"id\n", b"1\n", b"", CSV),
    ],
)
def test_a_request_that_needs_too_much_memory_is_refused(columns, start, part, end, kind):
    status, answer = call(columns, start + part * 12_000_000 + end, kind=kind)
    assert status == 413 and "the limit is 384 MiB" in answer["error"] and "--memory" in answer["error"]
    assert call(columns, {"inputs": {"id": [1]}})[0] == 200


def test_a_small_parquet_file_with_too_many_values_is_refused(python, columns, tmp_path):
    write = "import pandas; pandas.DataFrame({'id': [True] * 30_000_000}).to_parquet('table')"
    subprocess.run([python, "-c", write], check=True, cwd=tmp_path)
    assert call(columns, (tmp_path / "table").read_bytes(), kind=PARQUET)[0] == 413


@pytest.mark.parametrize("value", ["'a' * 10_000", "['a' * 10_000]", "{'b': b'a' * 10_000}"])
@pytest.mark.parametrize(("rows", "is_refused"), [(100, False), (20_000, True)])
def test_a_text_in_parquet_counts_as_often_as_it_is_repeated(python, columns, tmp_path, value, rows, is_refused):
    write = f"import pandas; pandas.DataFrame({{'id': 1, 'other': [{value}] * {rows}}}).to_parquet('table')"
    subprocess.run([python, "-c", write], check=True, cwd=tmp_path)
    assert (call(columns, (tmp_path / "table").read_bytes(), kind=PARQUET)[0] == 413) == is_refused


def test_the_usual_limit_admits_16_images_but_not_90_mib_of_short_numbers():
    limit = MemoryLimits.of_replica(0, 0, workers=1).request
    images = json.dumps({"inputs": [[[[-0.12345678901234566] * 224] * 224] * 3] * 16}).encode()
    row = b"[12.4,0.9,1.4,10.6,88,2,0.6,0,0.4,2,1,1.8,520],"
    assert memory_for(Request(images), limit) < limit < memory_for(Request(row * (90 * 2**20 // len(row))), limit)


def test_a_parquet_file_of_five_million_floats_is_within_the_limit(python, columns, tmp_path):
    table = "pandas.DataFrame(numpy.random.rand(100_000, 50)).rename(columns=str).assign(id=1)"
    subprocess.run([python, "-c", f"import numpy, pandas; {table}.to_parquet('table')"], check=True, cwd=tmp_path)
    assert call(columns, (tmp_path / "table").read_bytes(), kind=PARQUET)[0] != 413


def test_memory_that_was_needed_only_for_loading_does_not_count_as_kept(python, models):
    script = (
        "from mlops_infra.pod.contract.order import ServedModel\n"
        "from mlops_infra.pod.inference.model_predictor import load\n"
        "len(b'1' * 500 * 2**20)\n"
        "loaded = load(ServedModel(name='m', version='1', port=1))\n"
        "print(loaded.kept_memory, loaded.peak_memory)"
    )
    env = os.environ | {"PYTHONPATH": str(SOURCE)}
    kept, peak = map(int, subprocess.check_output([python, "-c", script], cwd=models / "columns", env=env).split())
    assert 20 * 2**20 < kept < 300 * 2**20 and peak > 500 * 2**20


def test_the_limit_of_a_request_follows_the_memory_that_the_model_leaves():
    assert MemoryLimits.of_replica(1000 * 2**20, 200 * 2**20, workers=2) == MemoryLimits(200 * 2**20, 200 * 2**20)


@pytest.fixture(scope="module")
def rows(models):
    return models / "rows"


@contextmanager
def held(rows, port):
    """Keeps a worker busy, so that other requests wait. Afterwards the list has the rows of each later prediction."""
    (rows / "calls").write_text("")
    (rows / "hold").touch()
    sizes = []
    with asking(port, {"inputs": {"x": [0.0]}}) as first:
        try:
            until((rows / "calls").read_text)
            yield sizes
        finally:
            (rows / "hold").unlink(missing_ok=True)
        assert answer_on(first)[0] == 200
    sizes += [int(line.split()[1]) for line in (rows / "calls").read_text().splitlines()[1:]]


def all_at_once(rows, port, requests):
    with ExitStack() as stack, held(rows, port) as sizes:
        connections = [stack.enter_context(asking(port, *request)) for request in requests]
        call(port, None, "/ping")
        (rows / "hold").unlink()
        answers = list(map(answer_on, connections))
    return answers, sizes


@pytest.fixture(scope="module")
def batching(python, rows):
    with model_server(python, rows, batch=8, stderr=subprocess.DEVNULL) as (_, port):
        yield port


@st.composite
def any_request(draw):
    values = draw(st.lists(st.sampled_from([1.0, 2.5, -7.0, 40.0, None, 13.0, "a"]), min_size=1, max_size=3))
    params = {
        "scale": draw(st.sampled_from([2.0, 2.0, 3.0])),
        "form": draw(st.sampled_from(["table", "array", "sorted", "sum", "pair"])),
    }
    tensor = {"name": "x", "datatype": "FP64", "shape": [len(values)], "data": values}
    bodies = [(body | {"params": params},) for body in formats_of([{"x": value} for value in values])]
    return draw(st.sampled_from([*bodies, ({"inputs": [tensor], "parameters": params}, "/v2/models/m/infer"), (b"{",)]))


@settings(max_examples=40, suppress_health_check=list(HealthCheck))
@given(st.data())
def test_no_caller_gets_the_rows_or_the_error_of_another(rows, batching, data):
    kinds = data.draw(st.lists(any_request(), min_size=1, max_size=3))
    # Requests that differ only in their values are those that get joined.
    relatives = [
        (json.loads(json.dumps(body).replace("1.0", "5.0").replace("13.0", "6.0")), *rest)
        for body, *rest in kinds
        if body != b"{"
    ]
    requests = data.draw(st.permutations([*kinds, *relatives, *kinds[:2]]))
    assert all_at_once(rows, batching, requests)[0] == [call(batching, *request) for request in requests]


def test_a_result_that_fits_a_batch_by_chance_is_not_shared_out(rows, batching):
    requests = [({"inputs": {"x": [x]}, "params": {"form": "pair", "scale": 10.0}},) for x in (1.0, 2.0)]
    answers = [answer["predictions"] for _, answer in all_at_once(rows, batching, requests)[0]]
    assert answers == [[[1], [10]], [[2], [20]]]


def test_those_that_wait_are_joined_up_to_the_limit(rows, batching):
    all_at_once(rows, batching, [({"dataframe_records": [{"x": 1}]},)] * 2)
    answers, sizes = all_at_once(rows, batching, [({"dataframe_records": [{"x": x}]},) for x in range(10)])
    assert sizes == [8, 2] and [answer["predictions"] for _, answer in answers] == [
        [{"x": x, "y": 2 * x}] for x in range(10)
    ]


@pytest.mark.parametrize(
    ("per_call", "per_row", "is_suggested"),
    [(0.01, 0, True), (0, 0.01, False), (1, 0, False)],
    ids=["gains", "gains-nothing", "too-slow-to-try"],
)
def test_batching_is_suggested_if_the_model_gains_by_it(python, rows, tmp_path, per_call, per_row, is_suggested):
    """The clock is a stand-in that only predictions advance, so the load of this machine does not decide."""
    (rows / "calls").write_text("")
    (tmp_path / "sitecustomize.py").write_text(
        "import pathlib, time\n"
        "def clock():\n"
        "    calls = pathlib.Path('calls').read_text().splitlines()\n"
        f"    return sum({per_call} + {per_row} * int(call.split()[1]) for call in calls)\n"
        "time.perf_counter = clock\n"
    )
    log, variables = tmp_path / "log", {"PYTHONPATH": f"{tmp_path}:{SOURCE}"}
    with log.open("w") as file, model_server(python, rows, variables=variables, stderr=file) as (_, port):
        assert call(port, None, "/ping")[0] == 200
    assert ("mlops: with --batch 32" in log.read_text()) == is_suggested


@pytest.fixture
def plain(python, rows):
    with model_server(python, rows) as started:
        yield started


def test_without_batch_nothing_is_joined_and_who_has_left_is_skipped(rows, plain):
    port, body = plain[1], {"inputs": {"x": [1.0]}}
    assert all_at_once(rows, port, [(body,)] * 3)[1] == [1, 1, 1]
    with held(rows, port) as sizes:
        with asking(port, {"inputs": {"x": [1.0] * 7}}):
            call(port, None, "/ping")
        call(port, None, "/ping")
        (rows / "hold").unlink()
        assert call(port, body)[0] == 200
    assert sizes == [1]
    assert call(port, {"inputs": {"x": [13.0]}}) == (
        500,
        {"error": "The model has failed: ValueError: unlucky: [13.0]"},
    )


def test_an_overload_gets_503_before_the_model_is_free_and_sigterm_cuts_nothing_off(rows, plain):
    (server, port), body = plain, {"inputs": {"x": [1.0]}}
    with ThreadPoolExecutor(200) as pool, held(rows, port):
        waiting = []
        until(lambda: waiting.append(pool.submit(call, port, body)) or any(request.done() for request in waiting))
        assert {request.result()[0] for request in waiting if request.done()} == {503}
        until(waiting[-1].done)
        server.send_signal(signal.SIGTERM)
    assert {request.result()[0] for request in waiting} == {200, 503} and server.wait(60) is not None


def test_a_prediction_that_hangs_is_no_progress_and_does_not_delay_the_end(rows, plain):
    server, port = plain
    progress = ModelProgress(port)
    with held(rows, port):
        assert [progress.is_made(), progress.is_made()] == [True, False]
    assert [progress.is_made(), progress.is_made()] == [True, True]
    (rows / "hold").touch()
    try:
        with asking(port, {"inputs": {"x": [1.0]}}):
            until(lambda: not progress.is_made())
        server.terminate()
        server.wait(60)
    finally:
        (rows / "hold").unlink()


def test_each_cpu_gets_a_worker_and_the_server_ends_if_one_dies(python, rows):
    with model_server(python, rows, cpus=2) as (server, port):
        with held(rows, port), asking(port, {"inputs": {"x": [1.0]}}):
            until(lambda: len(set((rows / "calls").read_text().splitlines())) == 2)
        with asking(port, {"inputs": {"x": [66.0]}}):
            assert server.wait(60) == 1


def test_a_model_with_a_gpu_that_its_torch_does_not_see_is_not_served(python, rows, tmp_path):
    """The torch here is a stand-in, as that for the CPU answers."""
    stand_in = (
        "from types import SimpleNamespace as N\ncuda, version, __version__ = N(is_available=bool), N(cuda=None), '2'"
    )
    (tmp_path / "torch.py").write_text(stand_in)
    (tmp_path / "sitecustomize.py").write_text("import torch")
    log, variables = tmp_path / "log", {"PYTHONPATH": f"{tmp_path}:{SOURCE}"}
    with log.open("w") as file, model_server(python, rows, gpus=1, variables=variables, stderr=file) as (server, _):
        assert server.wait(60) == 1
    assert "has a GPU, but torch 2 sees none: it is built for the CPU" in log.read_text()
