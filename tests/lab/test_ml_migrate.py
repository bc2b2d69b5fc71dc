"""A platform of the last release with SeaweedFS: today's code carries it on, and migrates it to Garage.

Each test uses the platform as the last one left it.
"""

import json
import shutil
import signal
import subprocess
from functools import partial
from pathlib import Path

import pytest
from earlier_release import earlier_release
from failure_site import configure, vault
from ml_site import (
    LB,
    User,
    ml_platform,
    program_on_path,
    running_lab,
    up,
    wait_until_healthy,
    whole_instances,
)
from platform_lab import PlatformLab, wait_for

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/ml/copier.py",
        "addons/ml/migrate.py",
        "addons/ml/seaweedfs.py",
        "addons/ml/templates/manifests/copier.yaml.j2",
        "addons/ml/templates/manifests/seaweedfs-pod.yaml.j2",
        "addons/ml/templates/seaweedfs.sh.j2",
        "migrations/seaweedfs.py",
    ),
]

RELEASE = "0561805f"


@pytest.fixture(scope="module")
def earlier(tmp_path_factory, can_have_a_lab):
    directory = tmp_path_factory.mktemp("ml")
    release = partial(earlier_release, RELEASE, directory=directory / "source")
    if running := running_lab():
        yield release(running)
        return
    with ml_platform(directory, release) as made:
        subprocess.run([made.example / "demo.sh"], env=program_on_path(made), check=True)
        yield made


@pytest.fixture(scope="module")
def lab(earlier):
    return PlatformLab(earlier.config, earlier.instance)


def has_all(lab, user, name):
    """Asserts that the user can write, and read all that was written, and that the example's models are there."""
    file = lab.config.with_name("written.json")
    file.write_text(json.dumps([*(json.loads(file.read_text()) if file.exists() else ()), *user.does("write", name)]))
    assert user.does("lost", file) == [] and user.does("has_image", "wine")
    assert user.does("model_files", "wine") == [True] * 3


def selected(lab):
    return lab.kubectl(r"-n mlops-ml get service s3 -o 'jsonpath={.spec.selector.app\.kubernetes\.io/name}'")


def test_the_release_stores_data_and_backs_it_up(earlier):
    user = User.granted(earlier, "early")
    earlier.config.with_name("early.json").write_text(json.dumps([user.id, str(user.variables)]))
    has_all(earlier, user, "early")
    configure(earlier.config, backup={"copies": [vault(earlier.on, address=LB)], "volumes": {"enabled": True}})
    up(earlier)
    assert "mlops-ml/dump" in {one["claim"] for one in earlier.json("backup", "volumes")["saved"]}
    shutil.copyfile(earlier.config.with_name("written.json"), earlier.config.with_name("saved.json"))


@pytest.fixture(scope="module")
def early(lab):
    """The user whom the release has granted access."""
    id_, variables = json.loads(lab.config.with_name("early.json").read_text())
    return User(lab, id_, Path(variables))


def test_up_keeps_seaweedfs_and_names_its_faults(lab, early):
    assert "aws s3 sync --delete" in lab.run("--lab", "validate").stderr
    lab("lab", "up", "--yes", timeout=3000)
    up(lab)
    wait_until_healthy(lab)
    assert selected(lab) == "objects" and "garage" not in lab.kubectl("-n mlops-ml get statefulsets")
    assert [one["check"] for one in lab.json("doctor", "--only", "ml", rc=2)["findings"]] == ["ml.store"]
    assert "ml migrate" in lab.run("--lab", "secrets", "rotate", "ml-stores", "--yes").stderr
    has_all(lab, early, "carried-on")
    has_all(lab, User.granted(lab, "today"), "today")


def test_a_migration_is_given_up(lab, early):
    def of_garage():
        return [name for name in lab.kubectl("-n mlops-ml get statefulsets,pvc -o name").split() if "garage" in name]

    assert "No migration is unfinished" in lab.run("--lab", "ml", "migrate", "--abort", "--yes").stderr
    interrupted = lab.start("--lab", "ml", "migrate", "--yes")
    wait_for(lambda: len(of_garage()) == 4, 300, 2)
    interrupted.send_signal(signal.SIGINT)
    interrupted.communicate(timeout=300)
    lab("--lab", "ml", "migrate", "--abort", "--yes", timeout=900)
    assert of_garage() == [] and selected(lab) == "objects" and lab.json("plan")["empty"]
    has_all(lab, early, "given-up")


def test_the_old_store_serves_again_after_an_interruption(lab, early):
    interrupted = lab.start("--lab", "ml", "migrate", "--yes")
    wait_for(lambda: interrupted.poll() is not None or selected(lab) == "none", 900, 1)
    interrupted.send_signal(signal.SIGINT)
    said = interrupted.communicate(timeout=300)[1]
    assert interrupted.returncode == 130 and "Traceback" not in said, said
    assert selected(lab) == "objects"
    assert "unfinished" in lab.run("--lab", "ml", "migrate", "--delete-old-data", "--yes").stderr
    wait_until_healthy(lab)
    has_all(lab, early, "interrupted")


def test_the_migration_keeps_all_objects_and_the_grants(lab, early):
    user = User.granted(lab, "ada")
    said = lab("--lab", "ml", "migrate", "--yes", timeout=1500)
    assert selected(lab) == "garage" and whole_instances(lab) == 3 and lab.json("plan")["empty"]
    has_all(lab, user, "migrated")
    # conda-forge's Garage refuses the keys that the release has made.
    is_named = any("early" in line for line in said.splitlines() if "need a new grant" in line)
    refused = early.does("lost", lab.config.with_name("written.json"))
    assert {kind for kind, _ in refused} == ({"object"} if is_named else set())
    assert is_named == (":v2.2.0" in lab.kubectl("-n mlops-ml get statefulset garage -o wide"))
    assert lab.json("doctor", "--only", "ml")["findings"] == []
    assert "SeaweedFS" not in lab.run("--lab", "validate").stderr
    assert sum(one["claim"].startswith("data-objects-") for one in lab.json("ml", "status")["volumes"]) == 3


def test_the_release_refuses_the_migrated_platform(earlier, lab):
    overlay = (lab.state / "overlay.yaml").read_text()
    earlier.forget_later_keys()
    try:
        refused = earlier.run("--lab", "up", "--yes", "--no-smoke")
    finally:
        (lab.state / "overlay.yaml").write_text(overlay)
    assert refused.returncode and "needs-mlops-infra-0-4-or-later" in refused.stderr
    assert selected(lab) == "garage" and lab.json("plan")["empty"]


def test_a_backup_of_seaweedfs_is_restored_into_garage(lab):
    user = User.granted(lab, "bob")
    lab.json("backup", "volumes")
    snapshots = [one for one in lab.json("backup", "list")["volumes"] if one["claim"] == "mlops-ml/dump"]
    first = min(snapshots, key=lambda one: one["made"])["snapshot"]
    lab.json("backup", "restore-volume", "mlops-ml/dump", "--snapshot", first, "--yes")
    lab.kubectl("-n mlops-ml rollout status deployment/dump --timeout=120s")
    refused = lab.run("--lab", "backup", "volumes")
    assert refused.returncode and "was put back" in refused.stdout + refused.stderr
    lab.json("ml", "restore", "--yes", timeout=1500)
    saved = json.loads(lab.config.with_name("saved.json").read_text())
    later = [one for one in json.loads(lab.config.with_name("written.json").read_text()) if one not in saved]
    assert selected(lab) == "garage" and user.does("lost", lab.config.with_name("written.json")) == later
    shutil.copyfile(lab.config.with_name("saved.json"), lab.config.with_name("written.json"))
    has_all(lab, user, "restored")


def test_the_old_data_is_deleted_when_told(lab):
    old = [one for one in lab.json("ml", "status")["volumes"] if one["claim"].startswith("data-objects-")]
    assert lab.json("ml", "migrate", "--delete-old-data", "--yes")["deleted"] == [one["claim"] for one in old]
    wait_for(lambda: not any(lab.on(one["node"], f"ls -d {one['path']} 2>/dev/null || :") for one in old), 120, 3)
    assert lab.json("ml", "migrate", "--delete-old-data", "--yes")["deleted"] == [] and lab.json("plan")["empty"]
