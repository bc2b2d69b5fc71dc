"""Mistakes in a first cluster.yaml, and what `init` and `validate` make of them."""

import pytest

from mlops_infra.cli.main import run


def init(folder, *words):
    return run(["-c", str(folder / "cluster.yaml"), "init", "--user", "ops", "--master", "m1=192.0.2.11", *words])


def test_the_state_is_kept_out_of_git_although_the_file_needs_a_correction(tmp_path, capsys):
    assert init(tmp_path, "--master", "m2=192.0.2.11") != 0
    assert "not complete" in capsys.readouterr().err
    assert ".mlops-infra/" in (tmp_path / ".gitignore").read_text().splitlines()


@pytest.mark.parametrize(
    ("domain", "said"),
    [("https://ml.example.com:443/a", "did you mean `ml.example.com`?"), ("192.0.2.10", "is an IP address")],
)
def test_what_is_no_domain_is_named(tmp_path, capsys, domain, said):
    init(tmp_path, "--ml", domain)
    assert said in capsys.readouterr().err


@pytest.mark.parametrize("value", ["true", "false", "4"])
def test_a_switch_or_a_count_of_gpus_leads_to_the_vendor(tmp_path, capsys, value):
    assert init(tmp_path, "--gpu", "m1") == 0
    file = tmp_path / "cluster.yaml"
    file.write_text(file.read_text().replace("gpu: nvidia", f"gpu: {value}"))
    assert run(["-c", str(file), "validate"]) != 0
    assert "write `gpu: nvidia`" in capsys.readouterr().err
