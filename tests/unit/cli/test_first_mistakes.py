"""Mistakes in a first cluster.yaml, and what `init` and `validate` make of them."""

import pytest

from mlops_infra.cli.main import run


def init(folder, *words):
    user = () if "--user" in words else ("--user", "ops")
    return run(["-c", str(folder / "cluster.yaml"), "init", *user, "--master", "m1=192.0.2.11", *words])


def test_the_state_is_kept_out_of_git_although_the_file_needs_a_correction(tmp_path, capsys):
    assert init(tmp_path, "--master", "m2=192.0.2.11") != 0
    assert "not complete" in capsys.readouterr().err
    assert ".mlops-infra/" in (tmp_path / ".gitignore").read_text().splitlines()


@pytest.mark.parametrize(
    ("option", "value"),
    [
        ("--master", "gpu-1=10.0.0.311"),
        ("--worker", "GPU_1=192.0.2.12"),
        ("--lb", "192.0.2.0/24"),
        ("--name", "My lab"),
        ("--user", "a b"),
        ("--port", "70000"),
        ("--external-lb", "192.0.2.444"),
        ("--endpoint", "https://api.example.com"),
        ("--pool", "192.0.2.100-300"),
        ("--kubernetes", "v1.31.4"),
        ("--ml", "ml example"),
        ("--pod-cidr", "172.20.0.0/33"),
        ("--service-cidr", "office"),
    ],
)
def test_an_invalid_value_is_refused_before_anything_is_written(tmp_path, capsys, option, value):
    assert init(tmp_path, option, value) == 5
    assert not list(tmp_path.iterdir())
    assert f"{option}: " in capsys.readouterr().err
    assert init(tmp_path) == 0


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ("--pod-cidr=", "--pod-cidr: the value is empty"),
        ("--service-cidr=", "--service-cidr: the value is empty"),
        ("--pod-cidr 172.20.0.0/16 --service-cidr 172.20.8.0/24", "overlaps --pod-cidr"),
        ("--pod-cidr 192.0.2.0/24", "the address of m1, 192.0.2.11, is inside --pod-cidr"),
        ("--service-cidr 192.0.2.0/24", "the address of m1, 192.0.2.11, is inside --service-cidr"),
        ("--service-cidr 192.0.2.128/25 --pool 192.0.2.200-210", "overlaps --service-cidr"),
        ("--pod-cidr 172.20.0.0/24 --worker w1=192.0.2.12", "is large enough for 1 nodes"),
        ("--service-cidr 172.20.0.0/29", "--service-cidr 172.20.0.0/29 is too small"),
        ("--service-cidr 172.20.0.0/28 --ml ml.example.com", "--service-cidr has no room"),
        ("--service-cidr 172.20.0.0/29 --master m2=192.0.2.12", "is too small"),
        ("--service-cidr 172.20.0.0/29 --worker w1=w1.example.com", "is too small"),
        ("--service-cidr 10.0.0.0/8", "is too large"),
    ],
)
def test_an_unusable_range_is_refused_before_anything_is_written(tmp_path, capsys, options, said):
    assert init(tmp_path, *options.split()) == 5
    assert not list(tmp_path.iterdir())
    assert said in capsys.readouterr().err


def test_a_good_range_does_not_keep_an_incomplete_file_from_being_written(tmp_path, capsys):
    assert init(tmp_path, "--pod-cidr", "172.20.0.0/16", "--master", "m2=192.0.2.12") == 5
    assert "is written, but not complete" in capsys.readouterr().err


@pytest.mark.parametrize("option", ["--pod-cidr", "--service-cidr"])
@pytest.mark.parametrize("cidr", ["172.32.0.0/16", "239.1.0.0/16"])
def test_a_public_or_multicast_range_is_refused(tmp_path, capsys, option, cidr):
    assert init(tmp_path, option, cidr) == 5
    assert not list(tmp_path.iterdir())
    assert f"{option}: {cidr} is not a private network" in capsys.readouterr().err


@pytest.mark.parametrize("host", [["--master", "m2=192.0.2.12"], ["--worker", "w1=w1.example.com"]])
def test_a_file_that_only_lacks_something_is_written(tmp_path, capsys, host):
    assert init(tmp_path, *host) == 5
    assert "is written, but not complete" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("domain", "said"),
    [("https://ml.example.com:443/a", "did you mean `ml.example.com`?"), ("192.0.2.10", "is an IP address")],
)
def test_what_is_no_domain_is_named(tmp_path, capsys, domain, said):
    init(tmp_path, "--ml", domain, "--backup-to", "nowhere")
    assert said in capsys.readouterr().err


@pytest.mark.parametrize("value", ["true", "false", "4"])
def test_a_switch_or_a_count_of_gpus_leads_to_the_vendor(tmp_path, capsys, value):
    assert init(tmp_path, "--gpu", "m1") == 0
    file = tmp_path / "cluster.yaml"
    file.write_text(file.read_text().replace("gpu: nvidia", f"gpu: {value}"))
    assert run(["-c", str(file), "validate"]) != 0
    assert "write `gpu: nvidia`" in capsys.readouterr().err
