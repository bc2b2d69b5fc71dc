"""A rollout stops at the first node that is less healthy than before. The GPUs are stand-ins.

Each test leaves the platform as it found it.
"""

import json

import pytest
from failure_site import configure
from instances import free_instance
from ml_site import running_lab, up
from platform_lab import PlatformLab, wait_for

from mlops_infra.addons.gpu.driver import PLUGIN_SETTINGS
from mlops_infra.phases.lifecycle.health import NOTED
from reference_platform import pinned_text

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.independent,
    pytest.mark.timeout(3000),
    pytest.mark.covers("app/outage", "addons/gpu"),
]

CONFIG = """\
name: health
ssh: {user: ubuntu}
hosts:
  masters: [{name: master-1, address: 10.119.57.11}]
  workers:
    - {name: worker-1, address: 10.119.57.12, gpu: nvidia}
    - {name: worker-2, address: 10.119.57.13, gpu: nvidia}
versions: {kubernetes: "1.34.3"}
metallb: {enabled: false}
ingress: {controller: none}
monitoring: {enabled: false}
"""
FIRST, OTHERS = "worker-1", ("master-1", "worker-2")
NODES = (FIRST, *OTHERS)
DEADLY = {
    "enforceNodeAllocatable": ["pods", "system-reserved"],
    "systemReserved": {"cpu": "10m"},
    "systemReservedCgroup": "/missing.slice",
}
"""The kubelet starts with these, and ends a moment later, when its container manager starts."""
STATIC = {"cpuManagerPolicy": "static", "kubeReserved": {"cpu": "100m"}}
NO_GPUS = "/etc/tmpfiles.d/no-gpus.conf"


@pytest.fixture(scope="module")
def platform(tmp_path_factory, can_have_a_lab):
    if running := running_lab():
        yield running
        return
    lab = PlatformLab(tmp_path_factory.mktemp("health") / "cluster.yaml", free_instance("h"))
    lab.config.write_text(pinned_text(CONFIG))
    try:
        lab("lab", "up", "--install", "--minimal-mirror", "--yes", timeout=2400)
        up(lab)
        yield lab
    finally:
        lab.run("lab", "down", "--yes")


@pytest.fixture
def lab(platform):
    wait_for(lambda: offered(platform, FIRST) == offered(platform, "worker-2") == "2", 180, 2)
    text = platform.config.read_text()
    yield platform
    platform.config.write_text(text)
    up(platform)
    assert not cordoned(platform)


def offered(lab, name):
    return json.loads(lab.kubectl(f"get node {name} -o json"))["status"]["allocatable"].get("nvidia.com/gpu")


def cordoned(lab):
    nodes = json.loads(lab.kubectl("get nodes -o json"))["items"]
    return {node["metadata"]["name"] for node in nodes if node["spec"].get("unschedulable")}


def kubelets(lab, names):
    """What changes with each start of their kubelets."""
    return [lab.on(name, "systemctl show --property InvocationID kubelet") for name in names]


def policies(lab):
    return {json.loads(lab.on(name, "cat /var/lib/kubelet/cpu_manager_state"))["policyName"] for name in NODES}


def failure_of(lab, *command):
    """The details of the one step that fails, which is on the first worker."""
    done = lab.run("--lab", "--json", *command, "--yes", timeout=1500)
    assert done.returncode in (1, 3), done.stdout[-3000:] + done.stderr[-3000:]
    failed = [result for result in json.loads(done.stdout)["results"] if result["outcome"] == "failed"]
    assert [result["host"] for result in failed] == [FIRST], failed
    return failed[0]["details"]


def test_a_setting_that_ends_the_kubelet_reaches_one_node_and_is_taken_back(lab):
    before = kubelets(lab, OTHERS)
    configure(lab.config, kubelet={"config": DEADLY})
    assert f"{FIRST} did not work with the new settings" in failure_of(lab, "up", "--no-smoke")
    assert kubelets(lab, OTHERS) == before
    for name in NODES:
        assert "missing.slice" not in lab.on(name, "cat /var/lib/kubelet/config.yaml")
    assert all(lab.nodes().values())
    assert offered(lab, FIRST) == "2"


def test_gpus_that_are_lost_at_a_reboot_stop_the_patch_until_they_are_back(lab):
    before = kubelets(lab, OTHERS)
    workers = (FIRST, "worker-2")
    fault = r"d /run/nvidia-stand-in\nf /run/nvidia-stand-in/error - - - - 9\n"
    try:
        for name in workers:
            lab.on(name, f"printf '{fault}' >{NO_GPUS}; touch /run/reboot-required")
        for _ in range(2):
            details = failure_of(lab, "hosts", "patch", *workers)
            assert f"{FIRST} is not healthy: it has 0 GPUs that the driver sees, and had 2" in details
            assert f"rm {NOTED.path}" in details
            assert cordoned(lab) == {FIRST}
            assert kubelets(lab, OTHERS) == before
    finally:
        for name in workers:
            lab.on(name, f"rm -f {NO_GPUS}")
        lab.on(FIRST, "touch /run/reboot-required")
        done = lab.json("hosts", "patch", *workers, "--yes", timeout=1500)
    assert tuple(done["rebooted"]) == workers
    assert [offered(lab, name) for name in workers] == ["2", "2"]


def test_a_device_plugin_that_does_not_return_stops_a_new_share_at_the_first_node(lab):
    error = "/run/nvidia-stand-in/error"
    lab.on(FIRST, f"mkdir -p /run/nvidia-stand-in; echo 9 >{error}")
    lab.config.write_text(lab.config.read_text().replace("gpu: nvidia", "gpu: {vendor: nvidia, share: 2}"))
    try:
        details = failure_of(lab, "up", "--no-smoke")
    finally:
        lab.on(FIRST, f"rm {error}")
    assert f"{FIRST} is not healthy since the change: it has 0 GPUs for pods, and had 2" in details
    assert "replicas" not in lab.on("worker-2", f"cat {PLUGIN_SETTINGS}")
    assert offered(lab, "worker-2") == "2"
    # The kubelet would wait for up to five minutes before it starts the plugin again.
    lab.kubectl(f"-n kube-system delete pod -l name=nvidia-device-plugin-ds --field-selector spec.nodeName={FIRST}")


def test_a_policy_of_the_cpu_manager_changes_with_drains_that_the_plan_names(lab):
    configure(lab.config, kubelet={"config": STATIC})
    planned = lab.changes(lab.json("plan", rc=2))
    assert {(name, f"drain-{name}") for name in NODES} <= planned.keys()
    up(lab)
    assert policies(lab) == {"static"}
    assert not cordoned(lab)

    # The kubelet writes a checkpoint for the new policy before it ends. The way back has to replace that.
    before = kubelets(lab, OTHERS)
    configure(lab.config, kubelet={"config": {**DEADLY, "cpuManagerPolicy": "none"}})
    details = failure_of(lab, "up", "--no-smoke")
    assert "has the old ones again" in details
    assert "not healthy with them either" not in details
    assert (policies(lab), cordoned(lab), kubelets(lab, OTHERS)) == ({"static"}, set(), before)


def test_a_kubelet_that_is_down_because_of_its_checkpoint_is_repaired(lab):
    lab.on(FIRST, "systemctl stop kubelet; sed -i s/none/static/ /var/lib/kubelet/cpu_manager_state")
    lab.on(FIRST, "systemctl start kubelet")
    wait_for(lambda: lab.on(FIRST, "systemctl show --value --property NRestarts kubelet").strip() != "0", 60)
    up(lab)
    assert policies(lab) == {"none"}
    assert all(lab.nodes().values())
