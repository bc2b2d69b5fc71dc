"""Which artifacts MLflow's server lets only operators change."""

import pytest
from botocore.exceptions import ClientError

from mlflow_programs import RUN, MemoryS3
from mlops_infra.addons.ml.programs.server.bucket import Bucket
from mlops_infra.addons.ml.programs.server.protected import Protection

OWN, TAGGED = f"1/{'b' * 32}/artifacts", f"1/{'c' * 32}/artifacts"
ALWAYS = ["1/code", "1/code/a/code.tar.gz", "1/versions/a.tar.gz", f"{OWN}/mlops.json", f"{OWN}/mlops.json/a"]
ALWAYS += [f"{OWN}/snapshots/0-1.json.gz", f"{OWN}/snapshots/packs-0/{'0' * 64}"]
ALWAYS += [f"{OWN}/snapshots/{name}" for name in ("borrowed-0.json", "copies-2", "done-1-7")]
USUAL = ["snapshots/epoch-1.pt", "outputs", "outputs/a", "logs/pod/0", "requirements.lock"]


@pytest.fixture
def s3():
    store = MemoryS3()
    store.objects = dict.fromkeys((f"{RUN}/mlops.json", f"{RUN}/plot.png", f"{OWN}/outputs/a", "2/code/a"), b"")
    return store


@pytest.fixture
def protection(s3):
    """That of somebody who is an operator only in the team `vision`."""
    bucket = Bucket("s3://mlflow", lambda: s3)
    return Protection(bucket, lambda workspace: workspace == "vision", lambda run: run in TAGGED)


@pytest.mark.parametrize("path", [*ALWAYS, *(f"{run}/{name}" for run in (RUN, TAGGED) for name in USUAL)])
def test_only_an_operator_of_the_workspace_changes_these(protection, s3, path):
    s3.objects[f"workspaces/speech/{RUN}/mlops.json"] = b""
    for refuses in (protection.refuses_writing, protection.refuses_deleting):
        assert refuses(path) and refuses(f"workspaces/speech/{path}")
        assert not refuses(f"workspaces/vision/{path}")


@pytest.mark.parametrize(
    "path", ["/1/code/a", "//1/code/a", "1//code/a", "./1/./code/", "1\\code\\a", "1/x\\..\\code/a", "1/code/a\nb"]
)
def test_odd_spellings(protection, path):
    assert protection.refuses_writing(path) and protection.refuses_deleting(path)


@pytest.mark.parametrize("path", [*(f"{OWN}/{name}" for name in USUAL), f"{RUN}/plot.png", f"{RUN}/code/a", "1/codes"])
def test_ordinary_logging_goes_on(protection, path):
    assert not protection.refuses_writing(path) and not protection.refuses_deleting(path)


def test_a_deletion_is_judged_by_all_that_it_takes(protection):
    assert all(map(protection.refuses_deleting, ("", "1", "2/", RUN, RUN.removesuffix("/artifacts"))))
    assert not any(map(protection.refuses_deleting, (OWN, "3", RUN[:10])))


def test_a_failed_read_allows_nothing_and_operators_need_none(protection, s3):
    s3.failing = {f"{RUN}/mlops.json", f"workspaces/vision/{RUN}/mlops.json"}
    with pytest.raises(ClientError):
        protection.refuses_writing(f"{RUN}/outputs/a")
    assert not protection.refuses_writing(f"workspaces/vision/{RUN}/outputs/a")
