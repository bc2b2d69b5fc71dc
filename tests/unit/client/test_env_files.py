"""`--env-file`, on a platform in memory."""

from dataclasses import replace

import pytest
from stand_in_platform import stored_recipe
from test_releases import SHOP, _gateways  # noqa: F401

from mlops_infra.client.api import InfraError, Options
from mlops_infra.client.main import run as mlops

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
    monkeypatch.setattr("mlops_infra.client.runs.notebook.listen", lambda _: None)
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
