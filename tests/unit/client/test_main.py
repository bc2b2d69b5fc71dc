"""Options and errors of `mlops`, without a login."""

import json
import subprocess
import sys

import pytest

from mlops_infra.client.base.run_options import Options
from mlops_infra.client.cli import options
from mlops_infra.client.main import run
from mlops_infra.pod.common.web import RequestError


@pytest.mark.parametrize(
    ("text", "size"), [("16G", "16Gi"), ("1.5 gb", "1536Mi"), ("512Mi", "512Mi"), ("1T", "1024Gi")]
)
def test_sizes(text, size):
    assert Options(gpus=0, memory=text, time="1d1h30m").limits() == {
        "gpus": 0,
        "gpu_type": "",
        "memory": size,
        "seconds": 91800,
    }


def test_a_variable_may_have_any_value():
    assert options.variables(["A=b=c", "B="]) == {"A": "b=c", "B": ""}


@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("rnu", 64, "rnu"),
        ("run", 64, "no command"),
        *((f"run --gpus {gpus} a", 64, "--gpus") for gpus in ("-1", "1.5", "h100:0", "h100:", ":1", "a:b")),
        *((f"run --name {name} a", 64, "not a valid run name") for name in ("a/b", "abcdef12", "run-abcdef12", "é")),
        ("run --nodes 0 a", 64, "--nodes"),
        ("run --cpus nan a", 64, "--cpus"),
        *((f"run --memory {size} a", 64, "not a size") for size in ("16", "1M", "1,5G", "9999999999G")),
        *((f"run --time {span} a", 64, "not a duration") for span in ("90", "0s", "1.5s", "1:30")),
        ("run --env A a", 64, "NAME=VALUE"),
        ("run --secret A=hidden a", 64, "only the name"),
        ("run --image a --with b a", 64, "nothing is installed"),
        ("run --again a1 a", 64, "cannot be combined with a new command"),
        ("notebook a1 --gpus 1", 64, "cannot be changed"),
        ("serve a", 64, "--port"),
        ("serve models:/a/1 --replicas 2 --max-replicas 1", 64, "below"),
        ("login no-such-file", 5, "cannot be read"),
        ("ps", 5, "not logged in"),
        ("run -- a --json", 5, "not logged in"),
    ],
)
def test_wrong_input_as_text_and_as_json(capsys, line, code, message):
    assert run(line.split()) == code
    out, err = capsys.readouterr()
    assert (out, message in err, "hidden" in err) == ("", True, False)
    assert run(["--json", *line.split()]) == code
    error = json.loads(capsys.readouterr().out)["error"]
    assert (error["exit_code"], message in error["brief"]) == (code, True)


@pytest.mark.parametrize(
    ("status", "text", "code", "remedy"),
    [(401, "", 1, "mlops login"), (503, "", 4, "Try again"), (0, "CERTIFICATE_VERIFY_FAILED", 1, "--ca")],
)
def test_failures_of_mlflow_have_a_remedy(monkeypatch, capsys, status, text, code, remedy):
    def stand_in_session():
        raise RequestError("https://mlflow.invalid", status, text)

    monkeypatch.setattr(options, "session", stand_in_session)
    assert run(["ps", "--json"]) == code
    assert remedy in json.loads(capsys.readouterr().out)["error"]["remedy"]


def test_the_help_imports_no_client_library():
    command = [sys.executable, "-Ximporttime", "-c", "from mlops_infra.client.main import main; main()", "--help"]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert "notebook" in done.stdout
    assert {"typer", "urllib3", "httpx", "cryptography"} & set(done.stderr.split()) == {"typer"}


def test_ps_imports_only_what_it_needs(tmp_path, monkeypatch):
    monkeypatch.setenv("MLOPS_HOME", str(tmp_path))
    command = [sys.executable, "-Ximporttime", "-m", "mlops_infra.client", "ps"]
    imported = set(subprocess.run(command, capture_output=True, text=True, check=False).stderr.split())
    assert "mlops_infra.client.cli.listing" in imported
    assert not imported & {"pydantic", "httpx", "asyncio", "mlops_infra.client.project.plan"}


def test_the_commands_need_no_module_that_windows_lacks():
    modules = ", ".join(f"mlops_infra.client.{name}" for name in ("api", "cli.attached", "runs.ssh"))
    subprocess.run([sys.executable, "-c", f"import sys; sys.modules['fcntl'] = None; import {modules}"], check=True)


@pytest.mark.parametrize(
    ("module", "unneeded"),
    [
        ("client.cli.listing", ["mlops_infra.core", "mlops_infra.client.serving.gateway", "httpx", "asyncio"]),
        ("client.runs.exec_channel", ["urllib3"]),
        ("pod.agent", ["mlops_infra.pod.serving.release", "mlops_infra.pod.jobs.sweep"]),
    ],
)
def test_what_people_wait_for_imports_only_what_it_needs(module, unneeded):
    script = f"import sys, mlops_infra.{module}; print(*sys.modules)"
    assert not set(unneeded) & set(subprocess.check_output([sys.executable, "-c", script], text=True).split())
