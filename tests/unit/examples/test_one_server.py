"""The decisions of prove.py. No test here changes the machine: tests/lab/test_one_server.py runs the whole script."""

import ast
import importlib.util
import io
import sys
from pathlib import Path

import pytest
import yaml

SCRIPT = Path(__file__).parents[3] / "examples/one-server/prove.py"
_spec = importlib.util.spec_from_file_location("prove", SCRIPT)
prove = sys.modules["prove"] = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(prove)

ADDRESS = "192.0.2.10"
CHANGING_STEPS = ("prepare", "install", "allow_ssh", "configure", "trust", "map_names")


@pytest.fixture(autouse=True)
def _a_fit_machine_without_gpus(monkeypatch):
    monkeypatch.setattr(prove, "check_machine", lambda options: None)
    monkeypatch.setattr(prove, "output_of", lambda *command: None)
    monkeypatch.setattr(prove.socket, "gethostname", lambda: "GPU-1.example.com")
    for name in ("https_proxy", "HTTPS_PROXY", "no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)


@pytest.fixture
def run_with(monkeypatch, tmp_path):
    """Returns a function that runs the script with a shell script as the tool, and with no step that changes things."""
    for name in CHANGING_STEPS:
        monkeypatch.setattr(prove.Proof, name, lambda self: None)
    monkeypatch.setattr(prove, "DOCTOR_SECONDS", 0)

    def run(script, *words):
        tool = tmp_path / "venv/bin/mlops-infra"
        tool.parent.mkdir(parents=True)
        tool.write_text(f"#!/bin/sh\n{script}\n")
        tool.chmod(0o755)
        return prove.main([f"--address={ADDRESS}", f"--folder={tmp_path}", *words])

    return run


def results(folder):
    rows = [line.split(" | ") for line in (folder / "report.md").read_text().splitlines() if line.startswith("| ")]
    return {row[0].removeprefix("| "): row[1] for row in rows[1:] if row[1] != "passed"}


def test_it_has_the_syntax_of_ubuntu_22_04_and_imports_only_the_standard_library():
    nodes = list(ast.walk(ast.parse(SCRIPT.read_text(), feature_version=(3, 10))))
    modules = {node.module for node in nodes if isinstance(node, ast.ImportFrom)}
    modules |= {name.name for node in nodes if isinstance(node, ast.Import) for name in node.names}
    assert {module.partition(".")[0] for module in modules} <= sys.stdlib_module_names - {"tomllib"}


@pytest.mark.parametrize(("is_terminal", "message"), [(False, "add --yes"), (True, "Nothing was changed")])
def test_nothing_runs_without_consent(run_with, tmp_path, monkeypatch, capsys, is_terminal, message):
    answer = io.StringIO("\n")
    answer.isatty = lambda: is_terminal
    monkeypatch.setattr(sys, "stdin", answer)
    assert run_with("touch ran") == 1
    assert message in capsys.readouterr().err and not (tmp_path / "ran").exists()


def test_the_exit_code_is_0_when_all_steps_pass(run_with, tmp_path):
    assert run_with("true", "--yes") == 0 and results(tmp_path) == {}


@pytest.mark.parametrize(("words", "command"), [((), "smoke --ml --vllm"), (("--no-vllm",), "smoke --ml")])
def test_vllm_is_tried_unless_it_is_left_out(run_with, tmp_path, words, command):
    run_with("true", "--yes", *words)
    assert f"$ mlops-infra {command}\n" in (tmp_path / "report.md").read_text()


def test_a_failed_check_does_not_stop_the_others(run_with, tmp_path):
    assert run_with('case "$*" in "smoke --full" | plan) exit 2 ;; esac', "--yes") == 1
    assert results(tmp_path) == {"smoke --full": "FAILED", "an empty plan": "FAILED"}


def test_nothing_is_checked_after_a_failed_up(run_with, tmp_path):
    assert run_with("echo refused; exit 1", "--yes") == 1
    assert list(results(tmp_path).values()) == ["FAILED", *["not run"] * 5]
    assert "$ mlops-infra up --yes\nrefused\n" in (tmp_path / "report.md").read_text()


def test_the_report_has_no_secrets(run_with, tmp_path, monkeypatch):
    (tmp_path / ".mlops-infra/site/secrets").mkdir(parents=True)
    (tmp_path / ".mlops-infra/site/secrets/grafana").write_text("generated-password\n")
    (tmp_path / "cluster.yaml").write_text("secret_key: {env: CLOUD_KEY}\n")
    monkeypatch.setenv("CLOUD_KEY", "key-of-the-cloud")
    run_with("echo generated-password $CLOUD_KEY https://ada:word@index.example.com", "--yes")
    assert "\n*** *** https://***@index.example.com\n" in (tmp_path / "report.md").read_text()


def test_another_cluster_of_the_user_is_never_the_target(run_with, monkeypatch):
    monkeypatch.setenv("MLOPS_INFRA_CONFIG", "/production/cluster.yaml")
    assert run_with('[ -z "$MLOPS_INFRA_CONFIG" ]', "--yes") == 0


def test_the_tool_accepts_the_file_with_a_gpu_a_proxy_and_settings(tmp_path, monkeypatch):
    monkeypatch.setattr(prove, "output_of", lambda *command: "NVIDIA L4, 580.95.05\n")
    (tmp_path / "venv").symlink_to(sys.prefix)
    words = [f"--folder={tmp_path}", "--proxy=http://proxy.example.com:3128", "--set=ingress={replicas: 1}"]
    proof = prove.Proof(prove.parse_options(words), ADDRESS)
    proof.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "id_ed25519")
    proof.configure()
    written = yaml.safe_load((tmp_path / "cluster.yaml").read_text())
    (master,) = written["hosts"]["masters"]
    assert master.items() >= {"name": "gpu-1", "address": ADDRESS, "gpu": "nvidia"}.items()
    assert written["host"]["http_proxy"] == "http://proxy.example.com:3128"
    assert written["ingress"] == {"domain": "ml.example.test", "replicas": 1}
    assert proof.environment()["no_proxy"].endswith(f"{ADDRESS},.ml.example.test")


def test_a_second_run_replaces_its_line_in_the_hosts_file():
    first = prove.with_names("127.0.0.1 localhost", "192.0.2.9", "old.test")
    own, added = prove.with_names(first, ADDRESS, "new.test").splitlines()
    assert own == "127.0.0.1 localhost" and added.startswith(f"{ADDRESS} mlflow.new.test ")


@pytest.mark.parametrize(
    ("word", "message"),
    [
        ("--proxy=http://ada:word@proxy.example.com", "needs a login"),
        ("--proxy=proxy.example.com:3128", "write it as a URL"),
        ("--set=network", "KEY=VALUE"),
        ("--wheel=missing.whl", "is not a file"),
    ],
)
def test_a_wrong_option_is_explained(capsys, word, message):
    with pytest.raises(SystemExit):
        prove.parse_options([word])
    said = capsys.readouterr().err
    assert message in said and "word" not in said
