"""Models of scikit-learn, LightGBM and XGBoost in the real model server answer as they do in Python."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from model_clients import CSV, V2, NotStartedError, differing, not_refused, saved_by

from local_replica import environment
from mlops_infra.client.serving.served_model import SERVER_PACKAGES

pytestmark = pytest.mark.tools

PACKAGES = ("mlflow-skinny==3.19.0", *SERVER_PACKAGES, "pyarrow", "scikit-learn", "skops", "lightgbm", "xgboost-cpu")
TICKETS = {"my invoice": "billing", "007": "login", "NA": "shipping"}


@pytest.fixture(scope="module")
def models(tmp_path_factory):
    python = environment("estimators", PACKAGES)
    folder = tmp_path_factory.mktemp("models")
    with saved_by("served_estimators.py", python, folder, "mlflow.sklearn", "lightgbm", "xgboost") as saved:
        yield saved


@pytest.mark.parametrize(
    "name",
    [
        *("list", "array", "objects", "table", "series", "nothing"),
        *("union", "search", "nested", "voting", "cleaned", "columns", "columns-unsigned"),
    ],
)
def test_a_text_classifier_answers_each_text_in_each_format(models, name):
    endpoint = models.serve(f"text-{name}")
    for texts in (list(TICKETS), ["007"]):
        labels = [TICKETS[text] for text in texts]
        assert not differing(endpoint.in_each_format([{"text": text} for text in texts]), labels)
        assert endpoint.post({"inputs": texts}) == endpoint.post({"instances": texts}) == (200, labels)


def test_a_text_classifier_gives_probabilities_and_refuses_what_is_no_text(models):
    endpoint = models.serve("text-list")
    texts = [{"text": text} for text in ("refund my invoice", "password reset 007", "parcel lost NA")]
    answer = endpoint.post({"dataframe_records": texts, "params": {"predict_method": "predict_proba"}})
    assert answer == (200, [pytest.approx(row) for row in models.expected["probabilities"]])
    assert endpoint.post({"inputs": "my invoice"}) == (200, ["billing"])
    assert len(endpoint.post("text\nmy invoice\n\nlost\n", CSV)[1]) == 3
    answers = endpoint.in_each_format([{"text": "a"}, {"text": None}])
    assert list(not_refused(answers, "Row 2", "not a text")) == ["csv"]
    assert not not_refused(endpoint.in_each_format([{"text": "a", "id": 1}]), "one column")
    assert endpoint.post({"inputs": []})[0] == 400
    assert models.serve("text-table").post({"dataframe_records": [{"id": 1, "text": "007"}]}) == (200, ["login"])


def test_a_vectoriser_of_records_gets_records(models):
    rows = [{"text": "parcel lost NA"}, {"text": "refund my invoice"}]
    assert not differing(models.serve("records").in_each_format(rows), ["shipping", "billing"])


@pytest.mark.parametrize(
    "name",
    [
        *("lightgbm", "lightgbm-search", "lightgbm-booster", "lightgbm-signed", "lightgbm-unordered"),
        *("lightgbm-unclear", "xgboost", "xgboost-pipeline", "xgboost-booster", "histogram", "encoders"),
    ],
)
def test_categories_have_the_codes_of_the_training(models, name):
    endpoint = models.serve(name)
    expected = models.expected[name]
    rows = [dict(reversed(row.items())) for row in models.expected["customers"]]
    assert len(set(expected)) >= 3
    assert not differing(endpoint.in_each_format(rows), pytest.approx(expected))
    for number in (1, 2, 4):
        assert not differing(endpoint.in_each_format([rows[number]]), pytest.approx([expected[number]]))


@pytest.mark.parametrize("name", ["lightgbm", "xgboost", "xgboost-booster", "histogram"])
def test_rows_without_names_and_mistakes_with_categories(models, name):
    endpoint = models.serve(name)
    rows = models.expected["customers"]
    assert endpoint.post({"inputs": [list(row.values()) for row in rows]}) == (
        200,
        pytest.approx(models.expected[name]),
    )
    assert endpoint.post({"inputs": rows[5]}) == (200, pytest.approx(models.expected[name][5:]))
    assert not not_refused(endpoint.in_each_format([rows[0] | {"age": "old"}]), "Row 1 of the column 'age'")
    without_zone = {name: value for name, value in rows[0].items() if name != "zone"}
    assert not not_refused(endpoint.in_each_format([without_zone]), "'zone' is missing")


@pytest.mark.parametrize("name", ["lightgbm-classifier", "xgboost-classifier"])
def test_probabilities_with_categories(models, name):
    body = {"dataframe_records": models.expected["customers"], "params": {"predict_method": "predict_proba"}}
    assert models.serve(name).post(body) == (200, [pytest.approx(row) for row in models.expected[name]])


@pytest.mark.parametrize("name", ["text-table", "lightgbm"])
def test_batched_requests_get_their_own_answers_and_errors(models, name):
    rows = [{"text": text} for text in (*TICKETS, None)]
    if name == "lightgbm":
        rows = [*models.expected["customers"], models.expected["customers"][0] | {"age": "old"}]
    bodies = [{"dataframe_records": [row]} for row in rows] * 8
    with ThreadPoolExecutor(16) as pool:
        together = list(pool.map(models.serve(name, batch=8).post, bodies))
    assert together == list(map(models.serve(name).post, bodies))
    assert {status for status, _ in together} == {200, 400}


def test_an_answer_that_lacks_rows_is_a_failure_unless_the_model_may_aggregate(models):
    body = {"dataframe_records": [{"a": 1.0, "b": 2.0}, {"a": -1.0, "b": 3.0}]}
    status, error = models.serve("drops").post(body)
    assert status == 500 and "each of the input's 2 rows" in error
    with pytest.raises(NotStartedError, match=r"fails on its input example.*each of the input's 3 rows"):
        models.serve("drops-example")
    assert models.serve("total").post(body) == (200, [5.0])


def test_what_scikit_learn_cannot_take_is_the_callers_mistake(models):
    linear = models.serve("linear")
    assert not differing(linear.in_each_format([{"b": 2, "a": 1, "id": "x"}]), pytest.approx([21]))
    assert linear.post({"inputs": [[1, 2]]}) == (200, pytest.approx([21]))
    assert not not_refused(linear.in_each_format([{"a": 1, "b": 1}, {"a": 1, "b": None}]), "Row 2 of the column 'b'")
    assert not not_refused(linear.in_each_format([{"a": 1, "c": 1}]), "'b' is missing")
    for rows in ([[1, 2, 3]], [1, 2], [[1, 2], [3]], [], [[1, "x"]], [[1, float("inf")]]):
        assert linear.post({"inputs": rows})[0] == 400, rows
    colors = [{"color": "red"}, {"color": "green"}]
    assert not not_refused(models.serve("one-hot").in_each_format(colors), "Row 2 of the column 'color'")


@pytest.mark.parametrize("name", ["echo", "echo-unsigned"])
@pytest.mark.parametrize("region", ["NA", "null", "None", "nan", "007", " a ", 'a,"b"\nc', None])
def test_csv_has_the_values_of_json(models, name, region):
    rows = [{"income": 0.1 + 0.2, "children": 2**60 + 1, "region": region}]
    for more in ([], [{"income": None, "children": 0, "region": "12"}]):
        if name == "echo-unsigned" and more:
            more[0]["region"] = "EU"  # Without a signature, NA beside a number is a gap.
        answers = models.serve(name).in_each_format([*rows, *more])
        assert answers["csv"] == answers["records"] == (200, [*rows, *more])


@pytest.mark.parametrize(
    "text",
    [
        "region,income,children\nEU,9.5,2,\n",
        "region,income,children,\r\nEU,9.5,2,\r\n\r\n",
        "\ufeffregion,income,children\rEU,9.5,2",
        ",region,income,children\n0,EU,9.5,2\n",
        '"region","income","children"\n\n"EU","9.5","02"\n',
    ],
)
def test_usual_forms_of_csv_are_read(models, text):
    assert models.serve("echo").post(text, CSV) == (200, [{"income": 9.5, "children": 2, "region": "EU"}])


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("region;income;children\nEU;9,5;2\n", "by commas"),
        ("region\tincome\tchildren\nEU\t9.5\t2\n", "by commas"),
        ("region,income,children\nEU,9.5,2\nEU,9,5,2\n", "Line 3 of the CSV has 4 fields"),
        ("region,income,children\nEU,9.5\n", "Line 2 of the CSV has 2 fields"),
        ('region,income,children\nEU,1,2\nEU,"9,5",2\n', "Row 2 of the column 'income' is not a number"),
        ('region,income,children\n"EU,1,2\n', "wrong quote"),
        ("region,income,income\nEU,1,2\n", "'income' twice"),
        ("Region,income,children\nEU,1,2\n", "missing inputs ['region']"),
        (b"region,income,children\nZ\xfcrich,1,2\n", "Line 2 of the CSV is not UTF-8"),
        ("", "Add a header"),
    ],
)
def test_csv_that_cannot_be_read_is_refused_with_the_place(models, text, said):
    status, error = models.serve("echo").post(text, CSV)
    assert status == 400 and said in error and "EU" not in error


def test_csv_for_an_array_keeps_its_first_row_and_its_columns(models):
    endpoint = models.serve("array")
    for text in ("a,b\n7,1,\n", ",0,1\n0,7,1\n"):
        assert endpoint.post(text, CSV) == (200, pytest.approx([7], abs=1e-4))
    assert "Add a header" in endpoint.post("7,1\n8,1\n", CSV)[1]
    assert models.serve("echo").post("income,children,region\nNA,1,a\n", CSV)[1][0]["income"] is None


@pytest.mark.parametrize("kind", ["image/jpeg", "multipart/form-data; boundary=x", ""])
def test_an_unknown_content_type_gets_the_known_ones(models, kind):
    status, error = models.serve("echo").post(b"\xff\xd8\xff", kind)
    assert status == 415 and all(word in error for word in ("application/json", CSV, "parquet", "base64"))
    assert models.serve("echo").post(b"\xff\xd8\xff", kind, V2)[0] == 415
