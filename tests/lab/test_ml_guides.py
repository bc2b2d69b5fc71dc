"""The guides to runs, endpoints and schedules, as a member of a team follows them on a single node."""

import re
from dataclasses import replace

import pytest
from guide_commands import GUIDES, wrong_outputs
from ml_site import EXAMPLES
from workbench_site import Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers("client/cli", "docs/how-to/run.md", "docs/how-to/schedule.md", "docs/how-to/serve.md"),
    pytest.mark.independent,
]


@pytest.fixture(scope="module")
def lab(team_node):
    return team_node


@pytest.fixture(scope="module")
def logged_in(lab):
    return Member.logged_in(lab, "ada", "operator", "--team", "vision")


@pytest.fixture
def what_the_guide_assumes(ada, page):
    if page == "run.md":
        ada.mirror()  # The notebook needs JupyterLab.
        for name in ("cat", "dog"):
            put = f"boto3.client('s3').put_object(Bucket='vision', Key='images/{name}.jpg', Body=b'')"
            ada.shell(f'python -c "import boto3; {put}"')
    if page == "serve.md":
        tutorial = replace(ada, folder=EXAMPLES / "train-and-serve")
        tutorial.mirror()
        tutorial("run", "python", "train.py")
    yield
    if page == "serve.md":
        ada("stop", "wine", "--yes")


@pytest.mark.usefixtures("what_the_guide_assumes")
@pytest.mark.parametrize("page", ["run.md", "serve.md", "schedule.md"])
def test_a_guide_shows_what_its_commands_print(ada, page):
    wrong = wrong_outputs(ada, page)
    assert not wrong, "\n".join(wrong)


def test_the_guides_schedule_releases_the_files_of_its_own_training(ada):
    ada.write("retrain.sh", re.findall(r"```sh\n(.*?)```", (GUIDES / "schedule.md").read_text(), re.DOTALL)[1])
    ada.write("train.py", "open('model.txt', 'w').write('of the night')")
    ada.mirror()
    ada("run", "--detach", "--cpus=0.1", "--name=training", "sh", "-c", "echo by hand >model.txt; sleep 900")
    ada("run", "--every=@daily", "--name=chain", "--cpus=0.1", "--", "sh", "retrain.sh")
    try:
        ada("schedule", "chain", "--now", timeout=900)
        key = ada("key", "shop").stdout.strip()
        assert ada.call("shop-vision", "/model.txt", key=key) == (200, "of the night")
    finally:
        ada("stop", "chain", "shop", "--yes")
