"""Laptops and platforms are upgraded separately: release 0.3 and today's code meet in both ways.

Each test uses the platform as the last one left it.
"""

from dataclasses import replace
from functools import partial

import pytest
from earlier_release import earlier_release
from ml_site import HOSTS, ml_platform, up
from platform_lab import PlatformLab, wait_for
from workbench_site import Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers("client/base/session.py", "pod/contract/names.py"),
]

RELEASE = "e7e25aec"
COUNT = ("--cpus=0.1", "sh", "-c", "echo step >>outputs/steps; cat outputs/steps")
SHOP = ("--name=shop", "--port=8000", "--replicas=1", "--max-replicas=1", "--cpus=0.05", "--canary=1s")


@pytest.fixture(scope="module")
def earlier(tmp_path_factory, can_have_a_lab):
    directory = tmp_path_factory.mktemp("clients")
    changes = {"hosts": {"workers": HOSTS["workers"][:1]}, "ml": {"registry": False}}
    release = partial(earlier_release, RELEASE, directory=directory / "source")
    with ml_platform(directory, release, workbench={"enabled": True}, **changes) as lab:
        yield lab


@pytest.fixture(scope="module")
def old(earlier):
    """Somebody with the `mlops` of that release."""
    return Member.logged_in(earlier, "ada")


@pytest.fixture(scope="module")
def new(old):
    """The same person, with the same stored login and project, after an upgrade of the laptop."""
    return replace(old, lab=PlatformLab(old.lab.config, old.lab.instance))


def pulled(member, id_):
    (file,) = member.json("pull", id_)["files"]
    return (member.folder / file).read_text()


def serve(member, version):
    member.write("version", version)
    member("serve", *SHOP, "--", "python", "-m", "http.server")
    assert member.call("shop", "/version") == (200, version)


def test_todays_client_on_the_older_platform_works_and_says_what_to_upgrade(old, new):
    assert "--resume" not in old("run", "--help").stdout
    first = old.json("run", *COUNT)["id"]
    serve(old, "old")
    done = new("run", "--resume", first)
    assert done.stdout.endswith("step\nstep\n") and "to upgrade mlops-infra" in done.stderr
    assert pulled(new, first) == "step\n" and new("run", "--again", first).stdout.endswith("step\n")
    serve(new, "new")


def test_the_released_client_works_on_todays_platform(old, new):
    up(new.lab)
    assert old.call("shop", "/version") == (200, "new")
    old("rollback", "shop")
    # That release's rollback returns before the ingress has dropped the withdrawn replica.
    wait_for(lambda: old.call("shop", "/version") == (200, "old"), 15, 1)
    serve(old, "old again")
    own = old.json("run", *COUNT)["id"]
    of_a_colleague = new.json("run", "--resume", own)["id"]
    assert (pulled(old, own), pulled(old, of_a_colleague)) == ("step\n", "step\nstep\n")
    assert old("logs", of_a_colleague).stdout.endswith("step\nstep\n") and old.listed(of_a_colleague)["exit_code"] == 0
    old("stop", "shop", "--yes")
