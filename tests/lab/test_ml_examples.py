"""A platform with two workers and one instance of each ML store: the short examples, then its growth and an upgrade.

conda-forge's build of PyTorch stands in for PyPI's torch, with its gigabytes of CUDA.
"""

import json
from dataclasses import replace

import pytest
from conda_image import stand_in
from failure_site import configure
from ml_site import DOMAIN, EXAMPLES, HOSTS, User, ml_platform, up, wait_until_healthy, whole_instances
from platform_lab import wait_for
from site_stores import site_stores
from workbench_site import Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers("addons/ml/site_stores.py", "examples/two-workers"),
]

WORKERS = HOSTS["workers"]


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    changes = {"hosts": {"workers": WORKERS[:2]}, "versions": {"kubernetes": "1.32.3"}}
    changes["ingress"] = {"controller": "traefik"}  # what `init` writes; test_ml.py has the other one
    with ml_platform(tmp_path_factory.mktemp("ml"), workbench={"enabled": True}, **changes) as made:
        yield made


@pytest.fixture(scope="module")
def ada(lab):
    user = User.granted(lab, "ada")
    lab.config.with_name("written.json").write_text(json.dumps(user.does("write", "first")))
    return user


def test_validate_says_what_two_workers_mean(lab, ada):
    said = lab.run("validate").stderr
    assert "ML data has one copy" in said and "CloudNativePG 1.30 is supported on Kubernetes 1.34 to 1.36" in said
    assert {one["wanted"] for one in lab.json("ml", "status")["services"]} == {1}
    assert ada.does("lost", lab.config.with_name("written.json")) == []


def test_two_workers_train_together(lab):
    stand_in(image := "docker.io/pytorch/pytorch:cpu", "pytorch=*=cpu_generic*", "/usr/local/bin/torchrun")
    ada = replace(Member.logged_in(lab, "ada"), folder=EXAMPLES / "two-workers")
    said = ada("run", "--nodes", "2", "--image", image, "--", "torchrun", "train.py").stdout
    lines = [line for line in said.splitlines() if " of 2: " in line]
    (weights,) = {line.partition(": ")[2] for line in lines}
    assert len(lines) == 2 and list(map(float, weights.split())) == pytest.approx([2, -1, 0.5], abs=0.02)


def test_a_third_worker_brings_copies_after_a_migration(lab, ada):
    configure(lab.config, hosts={"workers": WORKERS})
    lab("--lab", "mirror", "build", "--with", "ml-backup", timeout=3000)  # A migration copies with rclone.
    lab("lab", "up", "--yes", timeout=900)
    up(lab)
    wait_until_healthy(lab)
    assert [one["wanted"] for one in lab.json("ml", "status")["services"]] == [2, 2, 1, 3, 1]
    assert "mlops-infra ml migrate" in lab("--lab", "plan")
    lab.json("ml", "migrate", "--yes", timeout=1500)
    assert lab.json("ml", "migrate", "--delete-old-data", "--yes")["deleted"] == ["data-garage-single-0"]
    assert whole_instances(lab) == 3
    assert ada.does("lost", lab.config.with_name("written.json")) == []


def test_an_upgrade_passes_all_nodes(lab, ada):
    """The step to 1.34 would pass 1.33.13, which must be compiled."""
    lab("--lab", "mirror", "build", "--kubernetes", "1.33.4", timeout=3000)
    lab.json("upgrade", "apply", "--to", "1.33.4", "--yes", timeout=3000)
    wait_until_healthy(lab)
    assert ada.does("write", "upgraded") and ada.does("lost", lab.config.with_name("written.json")) == []


def test_a_running_worker_hands_its_data_over(lab, ada):
    lab.json("workers", "remove", "worker-1", "--yes", timeout=1500)
    assert whole_instances(lab) == 2
    assert ada.does("write", "removed") and ada.does("lost", lab.config.with_name("written.json")) == []
    refused = lab.run("--lab", "workers", "remove", "worker-2", "--yes")
    assert refused.returncode == 5 and "no two of three instances" in refused.stderr


def test_a_grant_names_another_https_port(lab):
    configure(lab.config, lb={"ingress": {"https_port": 8443}})
    up(lab)
    user, file = User.granted(lab, "bob"), lab.config.with_name("other-port.json")
    assert user.variables.read_text().count(f".{DOMAIN}:8443") == 3
    file.write_text(json.dumps(user.does("write", "other-port")))
    assert len(json.loads(file.read_text())) == 5 and user.does("lost", file) == []


def test_the_site_has_its_own_stores_with_its_own_ca(lab, tmp_path):
    with site_stores(lab) as (settings, count_runs):
        wrong = {"database": settings["database"] | {"password": "no"}, "s3": settings["s3"] | {"bucket": "none"}}
        configure(lab.config, ml=wrong)
        refused = lab.run("--lab", "up", "--yes")
        assert refused.returncode == 1 and refused.stderr.count("cannot log in to") == 2
        configure(lab.config, ml=settings)
        up(lab)
        user = User.granted(lab, "eve")
        (tmp_path / "written.json").write_text(json.dumps(user.does("write", "outside")))
        assert user.does("lost", tmp_path / "written.json") == [] and count_runs() == 1
        wait_for(lambda: "postgres" not in (pods := lab.kubectl("-n mlops-ml get pods")) and "garage" not in pods)
