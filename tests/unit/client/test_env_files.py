"""`--env-file`, on a platform in memory."""

import json
from contextlib import nullcontext
from dataclasses import replace

import pytest
from stand_in_platform import stored_recipe
from test_releases import SHOP, _gateways  # noqa: F401

from mlops_infra.client.api import InfraError, Options
from mlops_infra.client.main import run as mlops
from mlops_infra.client.project.env_files import PATHS_TAG, read_env_files
from mlops_infra.client.project.tree import git
from mlops_infra.client.runs.prepare import submission_of_tree
from mlops_infra.pod.saving.withheld import fingerprints_of

WITH_FILE = Options(image="debian:12", env_files=[".env"])


def secrets_of(platform, run):
    values = platform.kubernetes[f"secrets/{run.job}"]["stringData"]
    return {name: values[name] for name in stored_recipe(platform, run)["secrets"]}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_its_values_are_only_in_the_secret(platform, client, write, encoding):
    write({".env": 'export A=s3cr3t # why\r\nB="${A}\r\nü"\r\nC=\r\nD\r\n'.encode(encoding)})
    run = client.run(["true"], WITH_FILE)
    assert secrets_of(platform, run) == {"A": "s3cr3t", "B": "s3cr3t\nü", "C": ""}
    del platform.kubernetes[f"secrets/{run.job}"]
    assert "s3cr3t" not in f"{platform.kubernetes}{platform.mlflow}" and ".env" not in str(client.said)


def test_a_setting_withholds_nothing_when_a_run_of_release_0_6_is_repeated(platform, client, write):
    write({".env": "METRIC_KEY=val_loss"})
    run = client.run(["true"], WITH_FILE)
    stored = stored_recipe(platform, run)
    del stored["tags"]["mlops.guessed_secrets"]
    platform.mlflow[f"{run.artifacts}/mlops.json"] = json.dumps(stored).encode()
    recipe = client.prepare_run([], Options(env_files=[".env"]), again=run.id, resume="").recipe
    assert fingerprints_of(recipe, {"METRIC_KEY": "val_loss"}) == []


def test_it_goes_after_what_is_typed_and_before_the_defaults(platform, client, write, monkeypatch):
    write({".env": "A=1\nB=1\nC=1\nD=1", "b.env": "D=${D}2", "pyproject.toml": '[tool.mlops]\nenv = {C = "default"}'})
    for name in "BC":
        monkeypatch.setenv(name, "shell")
    run = client.run(["true"], replace(WITH_FILE, env_files=[".env", "b.env"], env={"A": "typed"}, secrets=["B"]))
    assert secrets_of(platform, run) == {"B": "shell", "C": "1", "D": "12"}
    assert stored_recipe(platform, run)["env"] == {"A": "typed"}


def test_the_laptops_settings_do_not_cut_a_run_off(platform, client, write):
    lines = "MLFLOW_TRACKING_URI=mlruns PATH=/a AWS_ACCESS_KEY_ID= MLFLOW_EXPERIMENT_NAME=wine DB=db://s3cr3t@localhost"
    write({".env": lines.replace(" ", "\n")})
    run = client.run(["sh", "-c", ". ./.env"], WITH_FILE)
    assert list(secrets_of(platform, run)) == ["DB"] and stored_recipe(platform, run)["experiment"] == "wine"
    said = str(client.said)
    assert "not pass MLFLOW_TRACKING_URI, PATH" in said and "--env DB=VALUE" in said and "reads ./.env" in said
    assert "s3cr3t" not in said


@pytest.mark.parametrize("line", ['B="s3cr3t', "B: s3cr3t", "$env:B=s3cr3t", "set B=s3cr3t"])
def test_a_wrong_line_is_refused_by_its_number(client, write, line):
    write({".env": f"A=1\n\n{line}\n"})
    with pytest.raises(InfraError, match=r"^Line 3 of \.env is not NAME=VALUE$"):
        client.run(["true"], WITH_FILE)


@pytest.mark.parametrize("command", ["run {} true", "notebook {}", "serve --name a --port 8000 {} true"])
def test_a_missing_file_is_refused(client, write, monkeypatch, capsys, command):
    monkeypatch.setattr("mlops_infra.client.runs.notebook.listen", lambda _: nullcontext())
    monkeypatch.chdir(write({}))
    assert mlops(command.format("--env-file none").split()) == 64
    assert "--env-file none cannot be read" in capsys.readouterr().err


def test_sweeps_schedules_and_repetitions_get_it(platform, client, write):
    write({".env": "A=1"})
    first = client.run(["true"], WITH_FILE)
    sweep = client.sweep(["echo", "{a}"], {"a": [1]}, WITH_FILE)
    schedule = client.schedule(["true"], "@daily", replace(WITH_FILE, name="nightly"))
    assert secrets_of(platform, sweep) == secrets_of(platform, schedule) == {"A": "1"}
    write({".env": "A=2\nB=2"})
    assert secrets_of(platform, client.run(options=Options(env_files=[".env"]), again=first.id)) == {"A": "2"}
    assert "does not pass B" in str(client.said)


def test_an_endpoint_keeps_its_values_until_the_file_is_given_again(platform, client, write):
    def served(text, options):
        write({".env": text})
        platform.run_pod(client.serve(["server"], replace(SHOP, keep=text != "A=1"), options))
        return platform.kubernetes[f"secrets/version-{client.endpoint('shop').version}"]["stringData"]

    assert served("A=1", WITH_FILE) == served("A=2", Options(memory="1G")) == {"A": "1"}
    assert served("A=2", WITH_FILE) == {"A": "2"}


@pytest.mark.parametrize("given", ["env.prod", "link"])
def test_the_file_is_not_sent_whatever_its_name(client, write, given):
    root = write({"env.prod": "A=s3cr3t", "a.py": ""})
    (root / "link").symlink_to("env.prod")
    submission = client.prepare_run(["true"], replace(WITH_FILE, env_files=[given]), again="", resume="")
    assert "env.prod" not in submission.code.files


@pytest.mark.parametrize(("given", "tag"), [([], "[]"), (["proxy.conf", "../../outer.env"], '["sub/proxy.conf"]')])
def test_a_notebook_records_the_paths_in_its_project(client, write, given, tag):
    root = write({"sub/proxy.conf": "HTTPS_PROXY=http://ada:s3cr3t@proxy.test", "a.py": ""})
    git(root, "init", "-q")
    (root.parent / "outer.env").write_text("A=1")
    options = replace(WITH_FILE, env_files=given)
    passed = read_env_files(options, root / "sub", print)
    recipe = options.recipe("notebook", ["true"])
    submission = submission_of_tree(client.session, recipe, [], root / "sub", print, env_files=passed)
    assert submission.recipe.tags[PATHS_TAG] == tag


def said_of(client, command=("true",), options=WITH_FILE):
    client.prepare_run(list(command), options, again="", resume="")
    return str(client.said)


@pytest.mark.parametrize(
    ("text", "is_named"),
    [
        ('C = dotenv_values(".env")', True),
        ('from os import environ\nC = dotenv_values(".env")\nenviron["A"] = "1"  # for os.environ', True),
        ('C = dotenv_values()\nif "RANK" in os.environ: print(os.getenv("RANK"))', True),
        ('C = {**dotenv_values(".env"), **os.environ}', False),
        ('C = dotenv_values()\nrate = C.get("LR") or os.getenv("LR")', False),
        ('for line in open(".env"):\n    os.environ.setdefault(*line.split("="))', False),
    ],
)
def test_a_module_that_needs_the_file_is_named(client, write, text, is_named):
    write({".env": "LR=1", "a.py": "import settings", "settings.py": text, "unused.py": "dotenv_values()"})
    said = said_of(client, ["python", "a.py"])
    assert ("settings.py reads a .env file" in said) == is_named and "unused.py" not in said


def test_a_value_in_a_home_folder_is_named(client, write):
    write({".env": "DATA=~/data\nLOGS=/Users/bob/logs\nCACHE=~/.cache/a\nTOKEN=a~/b"})
    assert " DATA, LOGS, which" in said_of(client)


def test_a_region_alone_and_a_workspace_are_not_passed(platform, client, write):
    write({".env": "AWS_REGION=a\nAWS_DEFAULT_REGION=a\nAWS_ACCESS_KEY_ID=\nMLFLOW_WORKSPACE=b\nA=1"})
    assert secrets_of(platform, client.run(["true"], WITH_FILE)) == {"A": "1"}
    assert "not pass AWS_REGION, AWS_DEFAULT_REGION, MLFLOW_WORKSPACE" in str(client.said)


@pytest.mark.parametrize(("line", "env"), [("AWS_ACCESS_KEY_ID=b", {}), ("", {"AWS_ENDPOINT_URL": "https://s3.test"})])
def test_the_region_of_another_store_is_passed(platform, client, write, line, env):
    write({".env": f"AWS_REGION=a\n{line}"})
    first = client.run(["true"], replace(WITH_FILE, env=env))
    second = client.run(options=Options(env_files=[".env"]), again=first.id)
    assert secrets_of(platform, first)["AWS_REGION"] == secrets_of(platform, second)["AWS_REGION"] == "a"
