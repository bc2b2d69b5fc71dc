"""A platform of release 0.4 with three instances of PostgreSQL is carried on, and leaves CloudNativePG 1.30.2.

Each test uses the platform as the last one left it.
"""

import json
from functools import partial

import pytest
from earlier_release import earlier_release
from ml_site import User, ml_platform, primary, up, wait_until_healthy
from platform_lab import PlatformLab, wait_for

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers("addons/ml/database.py", "addons/ml/release.toml"),
]

RELEASE = "3498d24c"
STEP = "mlops-infra upgrade apply cloudnative-pg"


@pytest.fixture(scope="module")
def earlier(tmp_path_factory, can_have_a_lab):
    directory = tmp_path_factory.mktemp("operator")
    changes = {"ml": {"registry": False, "queue": False}, "metrics": {"enabled": False}}
    with ml_platform(directory, partial(earlier_release, RELEASE, directory=directory / "source"), **changes) as lab:
        yield lab


@pytest.fixture(scope="module")
def lab(earlier):
    return PlatformLab(earlier.config, earlier.instance)


@pytest.fixture(scope="module")
def ada(earlier):
    """Somebody with a grant of that release, who has written to all stores."""
    user = User.granted(earlier, "ada")
    earlier.config.with_name("written.json").write_text(json.dumps(user.does("write", "before")))
    return user


def instances(lab):
    """The uid of each pod of PostgreSQL, and the image of the operator that has started it."""
    fields = "{.metadata.uid} {.spec.initContainers[0].image}"
    listed = lab.kubectl(
        f"-n mlops-ml get pods -l cnpg.io/podRole=instance -o jsonpath='{{range .items[*]}}{fields};{{end}}'"
    )
    return dict(pod.split() for pod in listed.split(";") if pod)


def has_lost_nothing(lab, ada):
    return ada.does("lost", lab.config.with_name("written.json")) == []


def test_up_leaves_the_database_running_and_names_the_step(lab, ada):
    before = instances(lab)
    up(lab)
    assert instances(lab) == before and len(before) == 3
    assert STEP in lab.run("--lab", "validate").stderr
    assert has_lost_nothing(lab, ada)


def test_the_step_restarts_all_instances_with_the_new_operator(lab, ada):
    lab("--lab", "mirror", "build", "--addons", timeout=3000)
    lab("--lab", *STEP.split()[1:], "--yes", timeout=1500)
    assert [image.rpartition(":")[2] for image in instances(lab).values()] == ["1.31.0"] * 3
    assert STEP not in lab.run("--lab", "validate").stderr
    assert lab.json("plan")["empty"]
    assert has_lost_nothing(lab, ada)


def test_the_new_operator_replaces_a_dead_primary(lab, ada):
    node = primary(lab)
    lab("lab", "fail", "power", node)
    try:
        wait_for(lambda: set(primary(lab).split()) - {node}, 300, 3)
    finally:
        lab("lab", "heal", node)
    wait_until_healthy(lab, 600)
    assert has_lost_nothing(lab, ada)
    assert ada.does("write", "after")
