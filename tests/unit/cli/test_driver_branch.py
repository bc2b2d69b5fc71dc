"""What `hosts patch --driver-branch` refuses before it connects to a host."""

import pytest

from mlops_infra.cli.main import run
from mlops_infra.errors import InfraError

CONFIG = """\
name: site
ssh: {user: ops}
hosts:
  masters: [{name: m1, address: 192.0.2.11}]
  workers: [{name: w1, address: 192.0.2.21, gpu: nvidia}]
"""


@pytest.fixture
def patch(tmp_path, monkeypatch, capsys):
    def open_platform(*_):
        raise InfraError("it would connect")

    def error_of(*words, config=CONFIG):
        (tmp_path / "cluster.yaml").write_text(config)
        assert run(["-c", str(tmp_path / "cluster.yaml"), "hosts", "patch", *words]) != 0
        return capsys.readouterr().err

    monkeypatch.setattr("mlops_infra.app.platform.open_platform", open_platform)
    return error_of


@pytest.mark.parametrize("value", ["", "latest", "59", "5950", "595.71.05", "595-server"])
def test_a_value_that_is_no_branch_is_refused(patch, value):
    error = patch("--driver-branch", value)
    assert f"'{value}' is not a branch" in error
    assert "such as 595" in error


@pytest.mark.parametrize(
    ("hosts", "error"),
    [
        (["w9"], "There is no host w9"),
        (["w1", "m1"], "m1 has no `gpu`"),
        (["--limit", "m1"], "m1 has no `gpu`"),
        (["w1"], "it would connect"),
        ([], "it would connect"),
    ],
)
def test_every_named_host_needs_gpu(patch, hosts, error):
    assert error in patch(*hosts, "--driver-branch", "595")


def test_only_a_branch_is_refused_on_a_platform_without_gpus(patch):
    config = CONFIG.replace(", gpu: nvidia", "")
    assert "no host has `gpu`" in patch("--driver-branch", "595", config=config)
    assert "it would connect" in patch(config=config)
