"""A master loses its disk in the middle of an upgrade."""

import json

import pytest
from platform_lab import UPGRADES

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3000),
    pytest.mark.covers(
        "app/upgrade", "app/nodes/replace.py", "phases/lifecycle", "operations/upgrade.py", "templates/upgrade"
    ),
]


@pytest.fixture
def platform(minimal):
    overlay = minimal.state / "overlay.yaml"
    minimal("--lab", "mirror", "build", "--kubernetes", UPGRADES[0], timeout=3000)
    before = overlay.read_text()
    minimal.up()
    yield minimal
    overlay.write_text(before)
    minimal("lab", "reset", "--yes")


def test_it_is_replaced_and_the_upgrade_goes_on(platform):
    upgraded = []

    def at_second_master(lines):
        names = (line.get("operation", "") for line in lines if line["what"] == "operation_intent")
        upgraded.extend(
            n.split("-", 2)[2] for n in names if n.startswith("upgrade-kubeadm-") and n.split("-", 2)[2] not in upgraded
        )
        return len(upgraded) == 2

    platform.killed("upgrade", "apply", "--to", UPGRADES[0], when=at_second_master)
    first, lost = upgraded
    platform("lab", "fail", "power", lost)
    platform("lab", "reset", lost, "--yes")
    assert f"masters replace {lost}" in platform("--lab", "upgrade", "plan", rc=2)

    def kubelets():
        nodes = json.loads(platform.kubectl("get nodes -o json", first))["items"]
        return {node["metadata"]["name"]: node["status"]["nodeInfo"]["kubeletVersion"][1:] for node in nodes}

    before = kubelets()
    platform.json("masters", "replace", lost, "--yes", timeout=900)
    assert kubelets() == {**before, lost: UPGRADES[0]}, "it joins with the new version, and no other node changes"
    assert platform.json("upgrade", "apply", "--yes", timeout=1200)["smoke"]["ok"]
    assert set(kubelets().values()) == {UPGRADES[0]}
    assert platform.json("plan")["empty"]
    assert platform.json("doctor", "--only", "etcd,api,node")["findings"] == []
