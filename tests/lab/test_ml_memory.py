"""The memory that runs with GPUs request, and kills below a small --memory. The lab's hosts share the machine's."""

import json

import pytest

from mlops_infra.kube.objects import quantity

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.independent,
    pytest.mark.covers(
        "addons/workbench/memory_kills.py",
        "addons/workbench/templates/memory-kills.sh.j2",
        "pod/jobs/gpu_memory.py",
        "pod/measuring/memory_kills.py",
        "pod/watchdogs/idle.py",
    ),
]


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def test_all_gpus_and_a_run_without_any_work_at_once(lab, ada):
    ids = [ada.json("run", "-d", f"--gpus={gpus}", "--cpus=0.05", "sleep", "600")["id"] for gpus in (1, 1, 0)]
    for id_ in ids:
        ada.until_state(id_, "running")
    (pod,) = json.loads(lab.kubectl(f"get pods -A -l mlops/id={ids[0]} -o json"))["items"]
    resources = pod["spec"]["containers"][1]["resources"]
    (node,) = json.loads(lab.kubectl("get nodes -o json"))["items"]
    share = quantity(resources["requests"]["memory"]) / quantity(node["status"]["allocatable"]["memory"])
    assert 0.1 < share < 0.25 and "memory" not in resources["limits"]


def test_the_log_names_each_killed_process(ada):
    # The kernel goes by the name of the file that was started.
    ada.write(
        "both.sh",
        """for name in loader-1 loader-2; do
        ln -s "$(command -v python3)" /tmp/$name; /tmp/$name -c "b'x' * 2**28"; done; true""",
    )
    done = ada("run", "--memory=64M", "--cpus=0.05", "sh", "both.sh", rc=None)
    said = done.stdout + done.stderr
    assert "has killed loader-1 (" in said and "because the run has reached its --memory of 64Mi" in said
    # Without `singleProcessOOMKill`, cgroup v2 ends the whole container with the first.
    assert done.returncode == 137
    assert "It ran out of memory" in said or ("has killed loader-2 (" in said and "--allow-oom-kills" in said)
    assert "has not noted which" not in said


def test_without_the_nodes_service_a_kill_is_still_counted(lab, ada):
    lab.on("master-1", "systemctl stop mlops-infra-memory-kills")
    try:
        done = ada(
            "run", "--memory=64M", "--cpus=0.05", "--allow-oom-kills", """python3 -c "b'x' * 2**28"; true""", rc=None
        )
    finally:
        lab.on("master-1", "systemctl start mlops-infra-memory-kills")
    assert done.returncode == 137 or (not done.returncode and "has killed a process" in done.stdout + done.stderr)


def test_a_notebook_that_computes_is_not_idle(lab, ada):
    ada.write("requirements.txt", "")
    ada.mirror()
    id_ = ada.json("notebook", "--cpus=0.05", "--idle=30s", "--detach")["id"]
    ada.until_state(id_, "running", 300)
    pod = lab.kubectl(f"-n apps get pods -l mlops/id={id_} -o name").strip()
    lab.kubectl(f"-n apps exec {pod} -c program -- sh -c 'timeout 70 yes >/dev/null; true'")
    assert "is idle" not in ada("logs", id_).stdout
    ada.until_logged(id_, "is idle")
