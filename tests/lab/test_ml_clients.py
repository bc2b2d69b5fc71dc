"""Today's `mlops` on a platform of release 0.3, before and after `up`.

Each test uses the platform as the last one left it.
"""

from dataclasses import replace
from functools import partial

import pytest
from earlier_release import earlier_release
from ml_site import HOSTS, ml_platform, up
from platform_lab import PlatformLab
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


@pytest.fixture(scope="module")
def first(old):
    """The id of a run of that release."""
    assert "--resume" not in old("run", "--help").stdout
    return old.json("run", *COUNT)["id"]


def test_before_up_it_starts_nothing_and_still_reads(first, old, new):
    serve(old, "old")
    assert "`mlops-infra up`" in new("run", "--resume", first, rc=1).stderr
    assert pulled(new, first) == "step\n" and new("logs", first).stdout.endswith("step\n")


def test_after_up_it_continues_the_run_and_the_renewed_endpoint(first, new):
    up(new.lab)
    assert new("run", "--resume", first).stdout.endswith("step\nstep\n")
    assert new("run", "--again", first).stdout.endswith("step\n")
    assert new.call("shop", "/version") == (200, "old")
    assert "mlops renew shop" in new("serve", *SHOP, "--", "python", "-m", "http.server", rc=1).stderr
    assert new.json("renew", "shop") == {"shop": "renewed"}
    serve(new, "new")
    new("stop", "shop", "--yes")
