"""The platform of `init --ml`, with three masters and a backup destination: an ordinary week, and its loss.

Each test uses the platform as the last one left it. Without the public registries, Kubernetes is compiled first.
"""

import json
import subprocess
import sys
import time
from pathlib import Path

import pytest
from failure_site import configure, vault
from ml_site import DOMAIN, EXAMPLES, LB, WORKERS, User, ml_platform, program_on_path, series, up, wait_until_healthy
from platform_lab import wait_for
from workbench_site import serves_wine

from init_versions import record_pass
from mlops_infra.kube.objects import quantity

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(7200),
    pytest.mark.covers("app/init", "app/restore", "app/addon_data.py"),
]

MASTERS = ("master-1", "master-2", "master-3")
CLIENT = (sys.executable, Path(__file__).with_name("ml_client.py"))
FILL_DISK = """
import itertools, os, shutil, time
for number in itertools.count():
    with open(f"/scratch/{number}", "wb") as file:
        os.posix_fallocate(file.fileno(), 0, 2**27)
    disk = shutil.disk_usage("/scratch")
    time.sleep(1 if disk.free < disk.total / 5 else 0)
"""
"""The last fifth at 128 MiB a second, as in a download. The blocks are only reserved, to spare the machine's disk."""
FILL_MEMORY = """
import time
held = []
while True:
    held.append(b"x" * 2**24)
    time.sleep(0.2)
"""


def by_init(lab):
    hosts = [f"--master={name}=10.119.42.1{name[-1]}" for name in MASTERS]
    hosts += [f"--worker={name}=10.119.42.2{name[-1]}" for name in WORKERS]
    pool = "10.119.42.100-10.119.42.110"
    # The destination is a host of the lab, whose key does not exist yet.
    options = ("--ml", DOMAIN, "--pool", pool, "--backup-to", "nowhere")
    lab("init", "--name", "new", "--user", "ubuntu", *options, f"--lb=lb-1={LB}", *hosts)


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    with ml_platform(tmp_path_factory.mktemp("init"), write=by_init) as made:
        configure(made.config, backup={"copies": [vault(made.on, address=LB)], "volumes": {"enabled": True}})
        made("lab", "up", "--yes", timeout=900)  # the mirror gets rclone
        up(made)
        made("--lab", "backup", "key", "export")  # A printed key counts as its second copy.
        yield made


@pytest.fixture(scope="module")
def ada(lab):
    return User.granted(lab, "ada")


@pytest.fixture
def load(lab, ada, tmp_path, request, record_testsuite_property):
    """Logs runs during a test. Afterwards the services work, and have every write that they acknowledged."""
    client = ada.start(*CLIENT, "load", 2)
    time.sleep(5)
    yield
    client.terminate()
    done = json.loads(client.communicate()[0])
    acknowledged, failed = done["acknowledged"], sum(not is_ok for *_, is_ok in done["attempts"])
    record_testsuite_property(f"failed runs in {request.node.name}", f"{failed} of {len(done['attempts'])}")
    wait_until_healthy(lab, 900)
    wait_for(lambda: ada.run(*CLIENT, "write", "later").returncode == 0, 180, 3)
    (tmp_path / "written.json").write_text(json.dumps(acknowledged + ada.does("write", "later")))
    assert acknowledged and ada.does("lost", tmp_path / "written.json") == []


def nothing_is_wrong(lab):
    for _ in range(60):
        if not (findings := json.loads(lab.run("--lab", "--json", "doctor").stdout)["findings"]):
            break
        time.sleep(10)
    assert findings == []
    plan = json.loads(lab.run("--lab", "--json", "plan").stdout)
    assert plan["empty"], lab.changes(plan)


def has_routes(lab, nodes):
    others = len(lab.nodes()) - 1
    return all(lab.on(node, "ip route show root 10.244.0.0/16").count(" via ") == others for node in nodes)


def containers(lab, node="", without=""):
    """By the name of each running pod that is no Job's, the ids of its containers. `without`: a namespace."""
    pods = json.loads(lab.kubectl("get pods -A --field-selector=status.phase=Running -o json"))["items"]
    return {
        pod["metadata"]["name"]: [one.get("containerID") for one in pod["status"]["containerStatuses"]]
        for pod in pods
        if "job-name" not in pod["metadata"].get("labels", {}) and node in ("", pod["spec"]["nodeName"])
        if "deletionTimestamp" not in pod["metadata"] and pod["metadata"]["namespace"] != without
    }


def greedy_job(lab, name, node, program, requests=None, **more):
    """Runs a Job without limits until an alert names it. Returns its pod's status; the platform's pods stay."""
    mounts = [{"name": one["name"], "mountPath": "/scratch"} for one in more.get("volumes", ())]
    main = {"name": "main", "image": "python:3.13-slim", "command": ["python3", "-c", program]}
    main |= {"workingDir": "/scratch", "volumeMounts": mounts, "resources": {"requests": requests}}
    pod = {"restartPolicy": "Never", "nodeSelector": {"kubernetes.io/hostname": node}, "containers": [main], **more}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}}
    job["spec"] = {"backoffLimit": 0, "template": {"spec": pod}}
    without = "apps" if requests else ""  # a kubelet evicts applications before a Job that stays within its request
    before = containers(lab, node, without)
    lab.kubectl(f"-n apps create -f - <<'END'\n{json.dumps(job)}\nEND")
    wait_for(lambda: lab.kubectl(f"-n apps get job {name} -o jsonpath={{.status.failed}}"), 600, 5)
    alert = f'ALERTS{{alertname=~"KubePodEvicted|KubeJobOutOfMemory", created_by_name="{name}"}}'
    time.sleep(30)  # a kubelet evicts one pod after the other
    wait_for(lambda: series(lab, alert), 180, 5)
    assert containers(lab, node, without) == before
    return json.loads(lab.kubectl(f"-n apps get pods -l job-name={name} -o json"))["items"][0]["status"]


def test_a_new_platform_is_healthy(lab):
    assert "failed" not in {one["result"] for one in lab.json("smoke", "--full", timeout=900)["checks"]}
    nothing_is_wrong(lab)


def test_the_example_trains_and_serves(lab):
    subprocess.run([EXAMPLES / "train-and-serve/demo.sh"], env=program_on_path(lab), check=True)


@pytest.mark.parametrize("unit", ["systemd-networkd", "systemd-resolved", "systemd-journald", "containerd"])
def test_a_service_restarts_on_all_nodes(lab, load, unit):
    before, nodes = containers(lab), lab.nodes()
    for node in nodes:
        lab.on(node, f"! systemctl -q is-active {unit} || systemctl restart {unit}")
    wait_for(lambda: has_routes(lab, nodes), 60)
    assert containers(lab) == before
    if unit == "systemd-networkd":
        assert "restored the route" in lab.on("worker-1", "journalctl -u mlops-infra-routes")


def test_a_cable_is_out_for_five_seconds(lab, load):
    lab("lab", "fail", "cable", "worker-1")
    time.sleep(5)
    lab("lab", "heal", "worker-1")
    wait_for(lambda: has_routes(lab, ["worker-1"]), 60)


@pytest.mark.parametrize(
    ("name", "node", "pod"),
    [
        ("container", "worker-1", {}),
        # A Job that stays within its request is the last that a kubelet evicts.
        (
            "empty-dir",
            "worker-2",
            {"volumes": [{"name": "scratch", "emptyDir": {}}], "requests": {"ephemeral-storage": "31Gi"}},
        ),
    ],
)
def test_a_job_fills_a_disk(lab, load, name, node, pod):
    assert greedy_job(lab, name, node, FILL_DISK, **pod)["reason"] == "Evicted"


def test_a_job_fills_the_memory(lab, load):
    """All hosts share the machine's memory, so this kubelet is told to leave only 4 GiB of it to pods."""
    total = int(lab.on("worker-3", "awk '/^MemTotal/ { print $2 }' /proc/meminfo"))
    unit = "/run/systemd/system/kubelet.service.d"
    flag = f"--system-reserved=memory={total - 4 * 2**20}Ki"
    smaller = f"mkdir -p {unit}; systemctl cat kubelet | grep '^ExecStart=.' | tail -n 1 | "
    smaller += f"sed 's/.*/[Service]\\nExecStart=\\n& {flag}/' >{unit}/small.conf"
    allocatable = "get node worker-3 -o jsonpath={.status.allocatable.memory}"
    restart = "systemctl daemon-reload; systemctl restart kubelet"
    lab.on("worker-3", f"{smaller}; {restart}")
    try:
        wait_for(lambda: quantity(lab.kubectl(allocatable)) < 4 * 2**30, 60)
        wait_until_healthy(lab)
        status = str(greedy_job(lab, "memory", "worker-3", FILL_MEMORY))
        assert "Evicted" in status or "OOMKilled" in status
    finally:
        lab.on("worker-3", f"rm -r {unit}; {restart}")


def test_all_hosts_reboot_at_once(lab, load):
    """In new network namespaces: a reboot inside the lab would keep the interfaces and the firewall rules."""
    hosts = ("lb-1", *lab.nodes())
    for host in hosts:
        lab.on(host, "systemd-run --quiet --on-active=5 --timer-property=AccuracySec=1 systemctl poweroff")
    wait_for(lambda: lab.run("--json", "lab", "status").stdout.count('"off"') == len(hosts), 300, 5)
    for host in hosts:
        subprocess.run(["ip", "netns", "delete", f"lab{lab.instance}-{host}"], check=True)
    lab("lab", "up", "--yes", timeout=900)


def test_the_week_has_left_no_trace(lab):
    lab.kubectl("-n apps delete jobs container empty-dir memory --ignore-not-found")
    nothing_is_wrong(lab)


def test_a_backup_brings_all_back_to_bare_hosts(lab, ada, tmp_path):
    (tmp_path / "written.json").write_text(json.dumps(ada.does("write", "saved")))
    lab.json("backup", "volumes")
    lab.json("backup", "etcd")
    lab("lab", "reset", *lab.nodes(), "--yes")
    done = json.loads(lab.run("--lab", "--json", "backup", "restore", "--yes", timeout=2400).stdout)
    assert done["exit_code"] == (2 if done["doctor"]["findings"] else 0), "only pods that still start may be found"
    assert done["smoke"]["ok"] and "mlops-ml" not in str(done["empty_volumes"]), done
    wait_until_healthy(lab)
    assert ada.does("lost", tmp_path / "written.json") == []
    wait_for(lambda: serves_wine(lab), 420, 5)
    nothing_is_wrong(lab)


def test_the_pass_is_recorded(lab, request):
    ours = [one for one in request.session.items if one.module is request.module]
    if {one.originalname for one in ours} != {name for name in globals() if name.startswith("test_")}:
        pytest.skip("only a whole run is recorded")
    assert not request.session.testsfailed
    record_pass(lab.config)
