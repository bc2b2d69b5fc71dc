"""A run fills the cache of its node. The node and the object store recover without anybody's help."""

import json

import pytest
from host_disks import FILLER, fill_disk, require_own_disk
from ml_site import keeper, wait_until_healthy
from platform_lab import wait_for

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/workbench/checks.py",
        "addons/workbench/keeper.py",
        "addons/workbench/report.py",
        "addons/workbench/templates/manifests/node-keeper.yaml.j2",
        "pod/node_cache",
        "pod/node_keeper.py",
    ),
    pytest.mark.independent,
]

CACHE = "/var/lib/mlops-infra/cache/apps"
DOWNLOADS = """
    import mmap, os, shutil, sys, time
    with open("/cache/mapped", "w+b") as file:
        file.write(b"weights")
        file.flush()
        mapped = mmap.mmap(file.fileno(), 0)
    os.utime("/cache/mapped", (1, 1))
    os.makedirs("/cache/huggingface/hub/models--large", exist_ok=True)
    with open("/cache/huggingface/hub/models--large/blob", "wb") as file:
        disk = shutil.disk_usage("/cache")
        os.posix_fallocate(file.fileno(), 0, int(disk.free - disk.total * float(sys.argv[1])))
        print("filled")
        while not os.path.exists("/tmp/downloaded"):
            time.sleep(1)
    time.sleep(3600)
"""
"""Maps an old file, and then holds a download open that leaves this part of the disk free."""
UPLOADS = """
    import os, subprocess
    place = f"{os.environ['AWS_ENDPOINT_URL']}/datasets/after-a-full-cache"
    login = f"user = {os.environ['AWS_ACCESS_KEY_ID']}:{os.environ['AWS_SECRET_ACCESS_KEY']}"
    words = ["--cacert", os.environ["AWS_CA_BUNDLE"], "--aws-sigv4", "aws:amz:us-east-1:s3", "-K", "-"]
    words += ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-T", __file__, "-o", os.devnull, "-w", "%{http_code}"]
    subprocess.run(["curl", "-sS", *words, place], input=login, text=True, check=False)
"""


@pytest.fixture(scope="module")
def lab(three_workers):
    require_own_disk(three_workers, "worker-1")
    return three_workers


@pytest.fixture
def download(lab, ada):
    """Starts a run that leaves this part of its disk free. Returns its pod and its node."""
    ada.write("download.py", DOWNLOADS)

    def start(free):
        id_ = ada("run", "--detach", "python", "download.py", str(free)).stdout.strip()
        pods = f"-n apps get pods -l mlops/id={id_}"
        wait_for(lambda: lab.kubectl(f"{pods} -o jsonpath={{..spec.nodeName}}"))
        pod = json.loads(lab.kubectl(f"{pods} -o json"))["items"][0]
        return pod["metadata"]["name"], pod["spec"]["nodeName"]

    return start


def takes_uploads(ada):
    ada.write("upload.py", UPLOADS)
    return ada.shell("python upload.py") == "200"


def has(lab, node, name):
    return lab.on(node, f"test -e {CACHE}/{name} && echo yes || echo no").strip() == "yes"


def findings(lab, check):
    return json.loads(lab.run("--lab", "--json", "doctor", "--only", check).stdout)["findings"]


def test_the_store_recovers_when_a_download_has_ended_and_a_mapped_file_stays(lab, ada, download):
    assert takes_uploads(ada)
    pod, node = download(0.18)
    wait_for(lambda: keeper(lab, "garage.is_full(store.members())") and not takes_uploads(ada), 180, 3)
    wait_for(lambda: "apps holds" in json.dumps(findings(lab, "workbench.caches")), 60, 3)
    assert "models--large" in lab("--lab", "logs", "node-keeper", "--host", node)
    lab.kubectl(f"-n apps exec {pod} -c program -- touch /tmp/downloaded")
    wait_for(lambda: not has(lab, node, "huggingface/hub/models--large"), 90, 2)
    wait_for(lambda: takes_uploads(ada), 180, 3)
    assert has(lab, node, "mapped") and not findings(lab, "workbench")


def test_a_node_under_disk_pressure_recovers(lab, ada, download):
    def is_under_pressure():
        conditions = json.loads(lab.kubectl(f"get node {node} -o json"))["status"]["conditions"]
        return any(told["type"] == "DiskPressure" and told["status"] == "True" for told in conditions)

    def keepers():
        return lab.kubectl("-n mlops-ml get pods -l app.kubernetes.io/name=node-keeper -o jsonpath={..metadata.uid}")

    before = keepers()
    pod, node = download(0.07)
    wait_for(is_under_pressure, 180, 1)
    # Its pod stays, to be evicted. A second one would fill the next disk.
    lab.kubectl(f"-n apps delete job {pod.rsplit('-', 2)[0]} --cascade=orphan")
    wait_for(lambda: not has(lab, node, "huggingface/hub/models--large"), 600, 3)
    wait_for(lambda: not is_under_pressure(), 600, 5)
    wait_until_healthy(lab, 600)
    wait_for(lambda: takes_uploads(ada), 180, 3)
    assert keepers() == before and ada("run", "echo", "again").stdout == "again\n"


def test_a_run_that_is_evicted_for_the_fault_of_another_goes_on(lab, ada):
    script = "if [ -e runs/step ]; then echo again; else mkdir runs; echo 1 >runs/step; echo ready; sleep 900; fi"
    id_ = ada.json("run", "--detach", "sh", "-c", script)["id"]
    wait_for(lambda: ada.json("pull", id_, "--overwrite")["files"], 120, 3)
    (node,) = ada.nodes_of(f"mlops/id={id_}")
    # The kubelet evicts by priority, and then by use. So other pods without a priority may go before this one.
    fill_disk(lab, node, leave=1 / 12)
    try:
        wait_for(lambda: "Evicted" in lab.kubectl(f"-n apps get pods -l mlops/id={id_} -o json"), 600, 2)
    finally:
        lab.on(node, f"rm {FILLER}")
    assert "again\n" in ada("logs", "-f", id_).stdout
    wait_until_healthy(lab, 600)
