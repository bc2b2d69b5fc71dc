"""A run's load in `mlops ps`, in MLflow and at the end of its log, and `mlops open`."""

import os
import signal
import time

import pytest
from platform_lab import wait_for
from workbench_site import Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.covers(
        "pod/measuring",
        "pod/contract/load.py",
        "pod/common/load_queries.py",
        "pod/common/metric_names.py",
        "client/runs/forwarding.py",
        "client/runs/open_port.py",
        "client/runs/pod_access.py",
        "client/runs/run_load.py",
    ),
    pytest.mark.independent,
]

# The stand-in GPU works, and has 2 GiB in use, while its device is open.
TRAIN = """
    import glob, http.server, os, threading, time

    devices = [open(name) for name in glob.glob("/dev/nvidia[0-9]")]
    weights = b"w" * 200 * 2**20
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 6006), http.server.SimpleHTTPRequestHandler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    while not os.path.exists("/tmp/end"):
        sum(range(10**6))
        time.sleep(0.1)
"""


@pytest.fixture(scope="module")
def lab(team_node):
    return team_node


@pytest.fixture(scope="module")
def logged_in(lab):
    return Member.logged_in(lab, "lou", "operator", "--team", "vision")


def start(member):
    member.write("train.py", TRAIN)
    member.write("page.txt", "from the run")
    return member.json("run", "--detach", "--gpus=1", "--cpus=0.1", "--memory=512M", "python", "train.py")


def test_a_run_shows_its_load(lab, ada):
    run = start(ada)
    wait_for(lambda: ada.listed(run["id"])["cpus_used"] is not None, 150, 3)
    second_sample = time.monotonic()
    listed = ada.listed(run["id"])
    assert (listed["node"], listed["gpu_load"], listed["gpu_memory"]) == ("master-1", 0.8, 2**31)
    assert (listed["gpu_memory_total"], listed["idle_seconds"], listed["is_idle"]) == (24 * 2**30, 0, False)
    assert 0 < listed["cpus_used"] < 1.5 and 200 * 2**20 < listed["memory_used"] < 512 * 2**20
    assert "80%" in ada("ps").stdout

    def metrics():
        return {metric["key"]: metric["value"] for metric in ada.tracked(run["run"])["data"].get("metrics", ())}

    wait_for(metrics, 60, 3)
    logged = metrics()
    assert logged["system/gpu_0_utilization_percentage"] == 80 and "system/gpu_1_utilization_percentage" not in logged
    assert logged["system/cpu_utilization_percentage"] > 0 and logged["system/system_memory_usage_megabytes"] > 200

    # The last line needs five samples, which are 15 s apart.
    time.sleep(max(second_sample + 60 - time.monotonic(), 0))
    pod = lab.kubectl(f"-n vision get pods -l mlops/id={run['id']} -o name").strip()
    lab.kubectl(f"-n vision exec {pod} -c program -- touch /tmp/end")
    last = ada("logs", "--follow", run["id"], timeout=120).stdout.splitlines()[-1]
    assert last.startswith("mlops: used: GPU ") and "at most 2.0 GiB of 24.0 GiB" in last
    assert "of 0.1 CPUs" in last and last.endswith("of 512.0 MiB of memory.")


def test_a_port_of_a_run_is_reached_also_in_its_next_pod(lab, ada):
    id_ = start(ada)["id"]

    def has_page():
        return ada.shell(f"curl -s --max-time 10 {url}/page.txt", rc=None) == "from the run"

    with ada.start("sh", "-c", f"echo $$; exec mlops open {id_} 6006 --no-browser") as client:
        process = int(client.stdout.readline())
        try:
            url = client.stdout.readline().strip()
            assert url.startswith("http://127.0.0.1:"), client.stderr.read()
            assert has_page()
            lab.kubectl(f"-n vision delete pods -l mlops/id={id_}")
            wait_for(has_page, 150, 2)
        finally:
            if client.poll() is None:
                os.kill(process, signal.SIGINT)
        assert client.wait(30) == 130
    with ada.start("mlops", "open", id_, "6007", "--no-browser") as client:
        try:
            assert any("nothing listens on port 6007" in line for line in client.stderr)
            ada("stop", id_)
            assert client.wait(30) == 1 and "has ended" in client.stderr.read()
        finally:
            client.kill()
