"""NVIDIA's real toolkit and device plugin, with a stand-in for the driver and its cards.

Each test uses the platform as the last one left it.
"""

import json
from urllib.parse import quote

import pytest
from addon_site import small_platform
from failure_site import fetch
from platform_lab import wait_for
from ruamel.yaml import YAML

from mlops_infra.addons.gpu.addon import ADDON as GPU
from mlops_infra.addons.gpu.host import PERSISTENCE_UNIT, RESTART_PLUGIN
from mlops_infra.builds.recipes.gpu import DRIVER_PACKAGE, DRIVER_VERSIONS

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(1800), pytest.mark.covers("addons/gpu")]

LIBRARIES = "/usr/lib/x86_64-linux-gnu/nvidia/current"

HOST, UVM = "worker-2", "/dev/nvidia-uvm"
NOUVEAU = "mount -t tmpfs none /sys/module && mkdir /sys/module/nouveau && echo 9 >/run/nvidia-stand-in/error"
"""Lab hosts cannot load modules."""


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    with small_platform(tmp_path_factory.mktemp("gpu")) as made:
        yield made


def declare(lab, **gpus):
    document = (yaml := YAML()).load(lab.config)
    for host in document["hosts"]["workers"]:
        host["gpu"] = gpus.get(host["name"].replace("-", "_"))
    yaml.dump(document, lab.config)


def up(lab):
    lab.json("up", "--yes", "--no-smoke", timeout=900)
    assert lab.json("plan")["empty"]


def cards(lab):
    return json.loads(lab.run("--lab", "--json", "status").stdout)["gpu"][-1]


def findings(lab):
    return {
        one["check"]: one
        for one in json.loads(lab.run("--lab", "--json", "doctor", "--only", "gpu").stdout)["findings"]
    }


def series(lab, query):
    _, body = fetch(lab, f"http://10.119.31.11:30900/api/v1/query?query={quote(query)}")
    return json.loads(body or "{}").get("data", {}).get("result", [])


def gpu_labels(lab, node=HOST):
    labels = json.loads(lab.kubectl(f"get node {node} -o json"))["metadata"]["labels"]
    return labels.get("nvidia.com/gpu.product"), labels.get("nvidia.com/gpu.memory")


def run_pod(lab, name, resource=""):
    limits = {resource: 1} if resource else {}
    env = [{"name": "NVIDIA_VISIBLE_DEVICES", "value": "all"}]
    container = {"name": name, "image": "python:3.13-slim", "command": ["sleep", "3600"], "env": env}
    spec = {
        "nodeName": HOST,
        "terminationGracePeriodSeconds": 0,
        "containers": [container | {"resources": {"limits": limits}}],
    }
    lab.kubectl(f"run {name} --image=none --overrides='{json.dumps({'spec': spec})}'")
    lab.kubectl(f"wait --for=condition=Ready pod/{name} --timeout=90s")
    return devices(lab, name)


def devices(lab, pod):
    return [name for name in lab.kubectl(f"exec {pod} -- ls /dev").split() if name in ("nvidia0", "nvidia1")]


def test_a_host_without_the_driver_is_refused_with_the_commands(lab):
    declare(lab, worker_2="nvidia")
    lab("lab", "up", "--yes", timeout=3000)
    declare(lab, worker_1="nvidia", worker_2="nvidia")
    done = lab.run("--lab", "up", "--yes")
    assert done.returncode == 1 and "worker-1: NVIDIA's driver is not installed" in done.stderr
    assert "apt-get install -y curl linux-headers" in done.stderr


def test_a_pod_gets_the_card_that_it_asks_for_and_no_other(lab):
    declare(lab, worker_2="nvidia")
    up(lab)
    wait_for(lambda: cards(lab)["free"] == 2, 60)
    assert len(run_pod(lab, "trainer", "nvidia.com/gpu")) == 1
    assert run_pod(lab, "greedy") == []
    lab.on(HOST, "systemctl daemon-reload")
    assert len(devices(lab, "trainer")) == 1
    assert DRIVER_PACKAGE in lab.on(HOST, "apt-mark showhold")
    assert "enable_cdi" not in lab.on("worker-1", "cat /etc/containerd/config.toml")
    state = cards(lab)
    assert (state["driver"], state["free"], state["pods"]) == (DRIVER_VERSIONS[0], 1, ["default/trainer"])
    assert findings(lab) == {}


def test_the_node_has_the_labels_of_its_gpus(lab):
    assert gpu_labels(lab) == ("Stand-in-GPU", "24576")
    assert gpu_labels(lab, "worker-1") == (None, None)
    lab.on(HOST, "echo 'NVIDIA H100 80GB HBM3, 81559' >/etc/nvidia-stand-in")
    up(lab)
    assert gpu_labels(lab) == ("NVIDIA-H100-80GB-HBM3", "81559")
    lab.on(HOST, "echo 9 >/run/nvidia-stand-in/error")
    try:
        up(lab)
        assert gpu_labels(lab) == ("NVIDIA-H100-80GB-HBM3", "81559")
    finally:
        lab.on(HOST, "rm /run/nvidia-stand-in/error")


def test_persistence_is_on(lab):
    lab.on(HOST, f"systemctl is-active {PERSISTENCE_UNIT}")


def test_a_geforce_card_gets_no_hook_for_an_images_libcuda(lab):
    look = "cat /run/cdi/k8s.device-plugin.nvidia.com-gpu.json"
    for card, negation in (("GeForce RTX 4090, 24564", "!"), ("H100 80GB HBM3, 81559", "")):
        lab.on(HOST, f"echo 'NVIDIA {card}' >/etc/nvidia-stand-in; {RESTART_PLUGIN}")
        is_so = f"file=$({look}) && {negation} echo $file | grep -q enable-cuda-compat"
        lab.on(HOST, f"for _ in $(seq 50); do {is_so} && exit; sleep 1; done; exit 1")
    wait_for(lambda: findings(lab) == {}, 90, 3)


def test_the_smoke_test_uses_a_card(lab):
    checks = json.loads(lab.run("--lab", "--json", "smoke", "--full", timeout=900).stdout)["checks"]
    assert [one["result"] for one in checks if one["id"] == "gpu-1"] == ["ok"], checks


def test_an_xid_is_found_and_alerts_fire(lab):
    lab("lab", "fail", "gpu-xid", HOST)
    for alert in ("GpuHeldButIdle", "GpuNeedsReset", "GpuLost"):
        wait_for(lambda a=alert: series(lab, f'ALERTS{{alertname="{a}",alertstate="firing",node="{HOST}"}}'), 150, 3)
    assert not [
        query
        for graph in GPU.all_dashboards()[0]["graphs"]
        for query in graph["queries"].values()
        if not series(lab, query)
    ]
    assert [one["check"] for one in findings(lab)["gpu.xid"]["follows"]] == ["gpu.plugin"]


def test_the_driver_is_updated_between_drain_and_reboot(lab):
    lab.kubectl("delete pod trainer greedy")
    done = lab.json("hosts", "patch", HOST, "--yes", "--reboot", "never", rc=3, timeout=900)
    assert DRIVER_PACKAGE in done["not_updated"][HOST][0]
    assert cards(lab)["driver"] == DRIVER_VERSIONS[0]
    lab.json("hosts", "patch", HOST, "--yes", timeout=900)
    wait_for(lambda: cards(lab)["free"] == 2, 90)
    assert cards(lab)["driver"] == DRIVER_VERSIONS[1]
    assert DRIVER_PACKAGE in lab.on(HOST, "apt-mark showhold")
    assert findings(lab) == {}


@pytest.mark.parametrize(
    ("fault", "repair", "check", "words"),
    [
        ("echo 9 >/run/nvidia-stand-in/error", "rm /run/nvidia-stand-in/error", "gpu.driver", "does not work"),
        ("echo 18 >/run/nvidia-stand-in/error", "rm /run/nvidia-stand-in/error", "gpu.driver", "different versions"),
        (f"rm {UVM}; mknod {UVM} c 5 0", f"rm {UVM}; mknod {UVM} c 1 3", "gpu.cdi", "out of date"),
        (f"mv {LIBRARIES}/libcuda.so.580* /root", f"mv /root/libcuda* {LIBRARIES}", "gpu.cdi", "out of date"),
        (NOUVEAU, "umount /sys/module; rm /run/nvidia-stand-in/error", "gpu.nouveau", "nouveau holds the GPUs"),
    ],
)  # fmt: skip
def test_doctor_finds_faults_of_the_driver(lab, fault, repair, check, words):
    lab.on(HOST, fault)
    try:
        assert words in findings(lab)[check]["brief"]
    finally:
        lab.on(HOST, repair)


def test_doctor_finds_a_plugin_that_has_started_before_the_device_of_cuda(lab):
    lab.on(HOST, f"rm {UVM}; {RESTART_PLUGIN}")
    try:
        wait_for(lambda: "CUDA does not" in findings(lab).get("gpu.uvm", {}).get("brief", ""), 90, 3)
    finally:
        lab.on(HOST, f"mknod {UVM} c 1 3; {RESTART_PLUGIN}")
    wait_for(lambda: findings(lab) == {}, 120, 3)


def test_no_kernel_without_the_module_is_booted(lab):
    """With stand-ins for two kernels in /boot, on a host that does not say that it is a container."""
    files = "/boot/vmlinuz-$r /boot/vmlinuz-$new /boot/initrd.img-$new /lib/modules/$new/modules.dep"
    start = "r=$(uname -r); new=99.0.0-${r##*-}; "
    lab.on(HOST, f"{start}mkdir -p /boot /lib/modules/$new; echo x | tee {files}; mv /run/systemd/container /run")
    try:
        assert "has no module nvidia" in findings(lab)["gpu.kernel"]["brief"]
        boot = lab.on(HOST, "stat -c %Y /proc/1")
        done = lab.run("--lab", "hosts", "patch", HOST, "--yes")
        assert done.returncode != 0 and "has no module nvidia, which the node needs" in done.stdout + done.stderr
        assert lab.on(HOST, "stat -c %Y /proc/1") == boot
    finally:
        lab.on(HOST, f"{start}rm {files}; mv /run/container /run/systemd")


def test_cards_are_shared(lab):
    declare(lab, worker_2={"vendor": "nvidia", "share": 4})
    assert "share the memory" in lab.run("validate").stderr
    up(lab)
    wait_for(lambda: cards(lab)["free"] == 8, 90)
    assert [len(run_pod(lab, f"part-{n}", "nvidia.com/gpu.shared")) for n in range(3)] == [1, 1, 1]
    lab.kubectl("delete pod part-0 part-1 part-2")


def test_the_host_is_left_to_the_operator(lab):
    declare(lab, worker_2={"vendor": "nvidia", "operator": True})
    up(lab)
    assert "nvidia" not in lab.kubectl("-n kube-system get daemonsets -o name")
    assert gpu_labels(lab) == (None, None)
    assert (
        lab.on(HOST, "ls /run/nri/nri.sock /var/lib/prometheus/node-exporter/gpu.prom", check=False)
        == "/run/nri/nri.sock\n"
    )
