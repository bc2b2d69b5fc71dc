"""What one run gets of another, of its standard input and of git, and what a script learns of runs."""

import json
import socket
import subprocess
import time
from pathlib import Path
from threading import Thread

import pytest

from mlops_infra.client import main
from mlops_infra.client.api import EndpointOptions, Options
from mlops_infra.client.page.metrics import list_metrics
from mlops_infra.client.project.tree import read_tree
from mlops_infra.client.runs.logged_model import WITH_TAG
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod import agent
from mlops_infra.pod.contract import run_input
from mlops_infra.pod.contract.run_input import BEGIN, DATA, END, SIZE, message
from mlops_infra.pod.contract.store_needs import read_needs
from mlops_infra.pod.install import git_answers
from mlops_infra.pod.node_cache.data import DataSets

PLAIN = Options(image="debian")
ROOT = Path(__file__).parents[3]


@pytest.fixture(autouse=True)
def _own_cache(monkeypatch, tmp_path):
    monkeypatch.setattr(agent, "DataSets", lambda *values: DataSets(*values, tmp_path / "node/cache"))


def finished(platform, client, script, name=""):
    run = client.run(["sh", "-c", script], Options(image="debian", name=name))
    platform.run_pod(run)
    return client.get(run)


def mounted(platform, client, *data):
    """Returns the files of each folder that a run with this --data gets."""
    assert platform.run_pod(client.run(["true"], Options(image="debian", data=data))) == 0
    folders = sorted(platform.agent.view.iterdir())
    return [{str(f.relative_to(top)): f.read_text() for f in top.rglob("*") if f.is_file()} for top in folders]


def test_a_step_gets_the_files_of_two_runs_and_of_a_part(platform, client):
    finished(platform, client, "mkdir outputs/a; echo x >outputs/a/x; echo y >y; ln -s ../../y outputs/a/l", "features")
    finished(platform, client, "echo z >outputs/z", "labels")
    assert mounted(platform, client, "run:features:/f", "run:labels:/l", "run:features/a:/a", "run:features/y:/y") == [
        {"a/x": "x\n", "a/l": "y\n", "y": "y\n"},
        {"z": "z\n"},
        {"x": "x\n", "l": "y\n"},
        {"y": "y\n"},
    ]


def test_a_cached_file_that_a_power_cut_has_emptied_is_fetched_again(platform, client, tmp_path):
    finished(platform, client, "echo x >outputs/x", "features")
    mounted(platform, client, "run:features:/f")
    (cached,) = tmp_path.glob("node/cache/data/*/files/x")
    cached.unlink()
    cached.touch()
    assert mounted(platform, client, "run:features:/f") == [{"x": "x\n"}]


def test_a_name_never_stands_for_the_files_of_a_failed_run(platform, client):
    finished(platform, client, "echo whole >outputs/x", "features")
    failed = finished(platform, client, "echo half >outputs/x; exit 1", "features")
    with pytest.raises(InfraError, match="has not finished"):
        mounted(platform, client, "run:features:/f")
    with pytest.raises(InfraError, match="no saved file or folder y"):
        mounted(platform, client, f"run:{failed.id}/y:/f")
    assert mounted(platform, client, f"run:{failed.id}:/f") == [{"x": "half\n"}]


def test_an_input_is_needed_while_its_reader_waits(platform, client):
    features = finished(platform, client, "echo x >outputs/x", "features")
    client.run(["true"], Options(image="debian", data=["run:features:/f"]))
    needs = read_needs(lambda query: platform.kubernetes("GET", query.kind, labelSelector=query.labels or "-")["items"])
    assert any(features.run in need.runs for need in needs)


@pytest.mark.parametrize("options", [{"data": ["run:features:/f"]}, {"packages": ["models:/wine@champion"]}])
def test_a_schedule_refuses_what_would_go_stale(client, options):
    with pytest.raises(UsageError, match="would keep") as raised:
        client.schedule(["true"], "@daily", Options(name="nightly", **options))
    assert "--with-mlops -- mlops run --" in raised.value.remedy


@pytest.fixture
def wine(platform, client, write, monkeypatch):
    """Registers a model of a training that has needed --with."""
    write({"requirements.txt": "scikit-learn==1.9\n", "more.txt": "six\n"})
    packages = ["setuptools<70", "conda:ffmpeg", "more.txt", "x @ git+https://${TOKEN}@git.test/x"]
    training = client.run(["true"], Options(python="3.12", packages=packages))
    platform.mlflow["1/models/m/MLmodel"] = b"flavors:\n  python_function:\n    python_version: 3.11.2\n"
    platform.mlflow["1/models/m/requirements.txt"] = b"scikit-learn==1.4\n"
    version = {"model_version": {"name": "wine", "version": "3", "run_id": training.run}}
    answers = {"registered-models/alias": version, "model-versions/get-download-uri": {"artifact_uri": "/1/models/m"}}
    get = platform.mlflow.get
    monkeypatch.setattr(platform.mlflow, "get", lambda name, /, **query: answers.get(name) or get(name, **query))
    return "models:/wine@champion"


def test_a_run_gets_a_model_with_its_own_packages_and_those_of_its_training(client, wine):
    recipe = client.prepare_run(["true"], Options(packages=[wine, "setuptools==60"]), again="", resume="").recipe
    assert (recipe.needs.source, recipe.needs.packages[0], recipe.needs.packages[-1]) == (
        "",
        "scikit-learn==1.4",
        "setuptools==60",
    )
    assert {"python=3.11", "ffmpeg"} <= {*recipe.needs.conda}
    assert (recipe.data, recipe.env["MLOPS_MODEL"]) == ({"/model": "model:1/models/m"}, "/model")


def test_a_release_inherits_only_what_needs_no_project(platform, client, wine):
    assert {"key": WITH_TAG, "value": '["setuptools<70", "conda:ffmpeg"]'} in platform.mlflow.runs[0]["data"]["tags"]
    needs = client.prepare_version(wine, EndpointOptions(), Options(), resume="").submission.recipe.needs
    assert needs.packages[-1] == "setuptools<70" and "ffmpeg" in needs.conda


def test_nothing_is_inherited_from_an_index_that_the_model_lacks(platform, client, write):
    write({"requirements.txt": "--index-url https://pypi.corp.test/simple\n"})
    client.run(["true"], Options(python="3.12", packages=["features"]))
    assert WITH_TAG not in [tag["key"] for tag in platform.mlflow.runs[0]["data"]["tags"]]


def with_input(platform, client, monkeypatch, command, *messages):
    """Runs a command whose `mlops` sends these messages, and then leaves. Returns the ended run and its log."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        monkeypatch.setattr(run_input, "PORT", free.getsockname()[1])

    def send():
        while True:
            with socket.socket() as connection:
                if not connection.connect_ex(("127.0.0.1", run_input.PORT)):
                    connection.sendall(b"".join(messages))
                    connection.recv(1)
                    # A terminal has no end of input, so its connection stays.
                    time.sleep(60 if messages[0] != message(BEGIN) else 0)
                    return
            time.sleep(0.02)

    submission = client.prepare_run(command, PLAIN, again="", resume="")
    submission.choose_input(is_passed=True)
    run = client.start(submission)
    Thread(target=send, daemon=True).start()
    platform.run_pod(run)
    return client.get(run), "".join(client.logs(run).values())


def test_input_reaches_the_program_and_cannot_be_left_out_later(platform, client, monkeypatch):
    parts = [message(DATA, b"a\n" * 20000)] * 5
    run, log = with_input(platform, client, monkeypatch, ["wc", "-l"], message(BEGIN), *parts, message(END))
    assert (run.state, log.split()[0]) == ("finished", "100000")
    with pytest.raises(UsageError, match="standard input"):
        client.run(again=run.id)


def test_a_program_never_sees_the_end_of_input_that_was_cut(platform, client, monkeypatch):
    run, log = with_input(platform, client, monkeypatch, ["wc", "-l"], message(BEGIN), message(DATA, b"a\n"))
    assert run.state == "failed" and "connection" in run.reason and not log.startswith("1")


def test_a_terminal_has_its_size_and_passes_the_exit_code(platform, client, monkeypatch):
    begin = (message(BEGIN, b"xterm"), message(SIZE, b"31 97"))
    command = ["sh", "-c", 'read word; stty size; echo "$TERM got $word"; exit 7']
    run, log = with_input(platform, client, monkeypatch, command, *begin, message(DATA, b"this\r"))
    assert run.exit_code == 7 and "31 97\r\nxterm got this\r\n" in log


def test_a_bare_shell_is_refused_with_the_option(client, capsys):
    assert main.run(["run", "bash"]) == 64
    assert "mlops run -i -- bash" in capsys.readouterr().err


def test_wait_reports_each_outcome_with_its_exit_code(platform, client, capsys):
    good = finished(platform, client, "true")
    platform.mlflow.runs[0]["data"]["metrics"] = [{"key": f"m{n:03}", "value": "NaN"} for n in range(500)]
    bad = finished(
        platform, client, "seq 300000; head -c 90000 /dev/zero | tr '\\0' x; echo CUDA out of memory; exit 3"
    )
    waiting = client.run(["true"], PLAIN)
    assert main.run(["wait", good.id]) == 0
    capsys.readouterr()
    assert main.run(["wait", good.id, bad.id]) == 1
    printed = capsys.readouterr().out
    assert len(printed) < 3000 and "cause: The GPU ran out" in printed and "| 300000\n" in printed
    assert main.run(["wait", "--json", "--timeout=1s", good.id, waiting.id]) == 75
    answer = json.loads(capsys.readouterr().out, parse_constant=pytest.fail)
    assert answer["timed_out"] and answer["runs"][0]["more_metrics"] == 480
    client.stop(waiting)
    assert main.run(["wait", waiting.id]) == 1


def test_ps_compares_runs(platform, client, capsys):
    runs = [finished(platform, client, "true") for _ in range(2)]
    for number, recorded in enumerate(platform.mlflow.runs):
        recorded["data"]["params"] = [{"key": "lr", "value": str(number)}, {"key": "seed", "value": "1"}]
        recorded["data"]["metrics"] = [{"key": "loss", "value": number / 2}]
    capsys.readouterr()
    assert main.run(["ps", *(run.id for run in runs)]) == 0
    rows = [line.split() for line in capsys.readouterr().out.splitlines()[-3:]]
    assert rows == [["parameter", "lr", "*", "0", "1"], ["parameter", "seed", "1", "1"], ["metric", "loss", "0", "0.5"]]


def test_a_report_has_no_values_of_nested_runs(platform, client):
    run = finished(platform, client, "true")
    platform.mlflow.runs[0]["data"]["metrics"] = [{"key": "accuracy", "value": 0.95}]
    tags = [{"key": "mlops.id", "value": run.id}, {"key": "mlflow.parentRunId", "value": run.run}]
    fold = platform.mlflow.post("runs/create", tags=tags)["run"]
    fold["data"]["metrics"] = [{"key": "accuracy", "value": 0.6}, {"key": "fold", "value": 3}]
    assert client.reports([run])[0].metrics == {"accuracy": 0.95}


def test_a_report_and_the_page_have_the_values_of_each_training(platform, client):
    run = finished(platform, client, "true")
    first = platform.mlflow.runs[0]["data"]
    first["metrics"] = [{"key": "loss", "value": 1}]
    first["params"] = [{"key": "seed", "value": "1"}, {"key": "lr", "value": "0.1"}]
    for number, metric in (("2", "loss"), ("3", "accuracy")):
        tags = {"mlops.id": run.id, "mlflow.parentRunId": run.run, "mlops.training": number}
        later = platform.mlflow.post("runs/create", tags=[{"key": key, "value": tags[key]} for key in tags])["run"]
        later["data"]["metrics"] = [{"key": metric, "value": int(number)}]
        later["data"]["params"] = [{"key": "seed", "value": number}, {"key": "lr", "value": "0.1"}]
    (report,) = client.reports([run])
    assert report.metrics == {"loss": 1, "loss (training 2)": 2, "accuracy": 3}
    assert report.parameters == {"lr": "0.1", "seed": "1", "seed (training 2)": "2", "seed (training 3)": "3"}
    for _ in range(25):  # These folds are newer than the trainings.
        tags = {"mlops.id": run.id, "mlflow.parentRunId": run.run}
        platform.mlflow.post("runs/create", tags=[{"key": key, "value": tags[key]} for key in tags])
    page = list_metrics(client.session.tracking, [], run)
    assert page["parameters"] == report.parameters
    assert sorted((one["key"], one["last"][2]) for one in page["metrics"]) == [
        ("accuracy", 3),
        ("loss", 1),
        ("loss", 2),
    ]


def test_the_page_for_agents_is_short_and_becomes_a_skill(tmp_path):
    page = (ROOT / "docs/how-to/agents.md").read_text()
    assert len(page.split()) < 800
    words = ["docs", "agents", "--install", str(tmp_path)]
    assert main.run(words) == main.run(words) == 0
    skill = tmp_path / "mlops/SKILL.md"
    assert skill.read_text().startswith("---\nname: mlops\n") and skill.read_text().endswith(page)
    skill.write_text("my own")
    assert main.run(words) == 1 and skill.read_text() == "my own"


@pytest.mark.parametrize(
    "question",
    ["rev-parse HEAD", "rev-parse --verify --short HEAD", "rev-parse --short=10 HEAD", "rev-parse --abbrev-ref HEAD",
     "diff --quiet", "log -n 1 --pretty=format:%H", "-C . rev-parse HEAD", "status --porcelain"],
)  # fmt: skip
def test_git_in_a_run_answers_as_in_the_repository(write, git, tmp_path, monkeypatch, question):
    project = write({"train.py": ""})
    for words in (["init", "-b", "it's"], ["add", "."], ["commit", "-m", "first"]):
        git(project, *words)
    expected = git(project, *question.split())
    monkeypatch.setattr(git_answers, "CODE", write({}, "code"))
    monkeypatch.setattr(git_answers, "CONTROL", tmp_path)
    git_answers.answer_for_git(read_tree(project).origin())
    asked = [tmp_path / "git/git", *question.split()]
    assert subprocess.check_output(asked, cwd=git_answers.CODE, text=True).strip() == expected.strip()


@pytest.mark.parametrize("ignored", ["", "/data"])
@pytest.mark.parametrize("named", ["data", "data/x.csv"])
def test_a_link_to_data_is_named_once_with_the_option(client, write, git, ignored, named):
    sets = write({"x.csv": ""}, "sets")
    git(write({"data": sets, ".gitignore": ignored, "train.py": f"open('{named}')"}), "init")
    client.run(["python", "train.py"], PLAIN)
    (notice,) = (text for text in client.said if "data" in text)
    assert "--data" in notice and ".mlopsignore" not in notice


@pytest.mark.parametrize(
    ("line", "said"),
    [("core @ git+ssh://git@git.test/core.git", "--secret GIT_TOKEN"), ("-e ../lib", "outside the project")],
)
def test_a_dependency_that_only_this_machine_reaches_is_named(client, write, line, said):
    write({"requirements.txt": f"{line}\n"})
    client.run(["true"], Options(python="3.12"))
    assert any(said in text for text in client.said)


@pytest.mark.parametrize(("member", "folder"), [("apps/trainer", "apps/trainer"), ("apps/old", ".")])
def test_a_script_gets_the_packages_of_its_member_of_a_workspace(client, write, member, folder):
    top = '[project]\nname = "top"\n[tool.uv.workspace]\nmembers = ["apps/*"]\nexclude = ["apps/old"]\n'
    own = '[project]\nname = "trainer"\ndependencies = ["core"]\n'
    write({"pyproject.toml": top, f"{member}/pyproject.toml": own, f"{member}/train.py": ""})
    submission = client.prepare_run(["python", f"{member}/train.py"], Options(python="3.12"), again="", resume="")
    assert submission.recipe.needs.folder == folder
    of_the_top = ["python", "top.py", "--config", f"{member}/train.py"]
    assert client.prepare_run(of_the_top, Options(python="3.12"), again="", resume="").recipe.needs.folder == "."
