"""The memory that runs with GPUs request, and what a log says about processes that were killed for memory."""

import json
import os
import subprocess
from dataclasses import replace

import pytest
from stand_in_platform import SETTINGS
from test_launching import NIGHTLY, _pods, end_runs_one_by_one, next_starter, run_starter, scheduled  # noqa: F401

from mlops_infra.addons.queue.kueue import QUOTA
from mlops_infra.addons.workbench.memory_kills import memory_kills_script
from mlops_infra.client.api import Options
from mlops_infra.common.sizes import bytes_of
from mlops_infra.kube.fit import requests_of
from mlops_infra.kube.objects import Object, quantity
from mlops_infra.pod.common.load_queries import counters_in
from mlops_infra.pod.common.program import shell_script
from mlops_infra.pod.contract.jobs import SCHEDULE_TAG
from mlops_infra.pod.contract.names import KILLS_VOLUME
from mlops_infra.pod.contract.oom_kills import fails_after_oom_kill, tags_below
from mlops_infra.pod.jobs import objects
from mlops_infra.pod.jobs.gpu_memory import MOST_PER_GPU
from mlops_infra.pod.jobs.objects import manifest
from mlops_infra.pod.measuring import memory_kills

GIB = 2**30
UID = "0a1b2c3d-1111-2222-3333-444455556666"
POD = f"/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{UID.replace('-', '_')}.slice"


def set_nodes(platform, *nodes, own=4):
    """Each node is its GiB, its GPUs and their type. The platform's pods request `own` GiB on each."""
    kubernetes = platform.kubernetes
    for name in [name for name in kubernetes if name.startswith("nodes/")]:
        del kubernetes[name]
    for number, (memory, gpus, kind) in enumerate(nodes):
        resource = "nvidia.com/gpu.shared" if kind == "shared" else "nvidia.com/gpu"
        room = {"cpu": "64", "memory": f"{memory * 2**20}Ki", "pods": "110", resource: str(gpus)}
        status = {"allocatable": room, "conditions": [{"type": "Ready", "status": "True"}]}
        node = manifest("Node", f"n{number}", {"nvidia.com/gpu.product": kind}, spec={}, status=status)
        kubernetes("POST", "nodes", node)
    if own:
        board = {"platform": {f"n{number}": {"memory": str(own * GIB)} for number in range(len(nodes))}}
        kubernetes["configmaps/mlops-queue"] = manifest("ConfigMap", "mlops-queue", data={"json": json.dumps(board)})
        platform.tell(replace(SETTINGS, has_queue=True).to_json())


def requested(job):
    """Returns the GiB of the whole pod."""
    return float(requests_of(Object(job["spec"]["template"]))["memory"] / GIB)


@pytest.mark.parametrize(
    ("nodes", "own", "gpus", "expected"),
    [
        ([(260, 4, "a100")], 4, 1, 32),
        ([(260, 4, "a100")], 4, 3, 96),
        ([(260, 4, "a100")], 4, 0, 1.0625),
        ([(260, 4, "a100"), (36, 2, "t4"), (8, 0, "")], 4, 1, 8),
        ([(260, 4, "a100"), (36, 2, "t4")], 4, "a100:1", 32),
        ([(260, 4, "a100"), (36, 2, "t4")], 4, 4, 128),
        ([(68, 16, "shared"), (260, 4, "a100")], 4, "shared:1", 2),
        ([(36, 64, "shared")], 4, 1, 0.483),
        ([(2052, 8, "h100")], 4, 2, 128),
        ([(15, 2, "t4")], 11, 1, 1.0625),
        ([(40, 2, "t4")], 0, 1, 8),
    ],
)
def test_the_request_follows_the_gpus_and_the_smallest_node(platform, client, nodes, own, gpus, expected):
    set_nodes(platform, *nodes, own=own)
    job = platform.kubernetes[f"jobs/{client.run(['true'], Options(image='a', gpus=gpus)).job}"]
    assert requested(job) == pytest.approx(expected, abs=0.002)
    assert "memory" not in job["spec"]["template"]["spec"]["containers"][1]["resources"]["limits"]


@pytest.mark.parametrize("memory", [8, 15, 64, 500, 4000])
@pytest.mark.parametrize("gpus", [1, 3, 8, 24])
def test_all_gpus_stay_usable_beside_a_run_without_any(platform, client, memory, gpus):
    set_nodes(platform, (memory, gpus, "a100"))
    one, plain = (client.run(["true"], Options(image="a", gpus=count)).job for count in (1, 0))
    jobs = platform.kubernetes
    assert gpus * requested(jobs[f"jobs/{one}"]) + requested(jobs[f"jobs/{plain}"]) <= memory - 4


def test_own_memory_counts_and_again_asks_anew(platform, client):
    set_nodes(platform, (260, 4, "a100"))
    assert requested(platform.kubernetes[f"jobs/{client.run(['a'], Options(image='a', gpus=1, memory='2G')).job}"]) < 3
    run = client.run(["true"], Options(image="a", gpus=1))
    assert requested(platform.kubernetes[f"jobs/{client.run(options=Options(gpus=2), again=run.id).job}"]) == 64


def test_sweeps_and_schedules_go_by_the_nodes_at_each_start(platform, client):
    set_nodes(platform, (260, 4, "a100"))
    scheduled(platform, client, options=replace(NIGHTLY, gpus=1))
    sweep = client.sweep(["exit", "{code}"], {"code": [0]}, Options(image="a", gpus=2))
    assert requested(platform.kubernetes[f"jobs/{sweep.job}"]) < 0.1
    set_nodes(platform, (36, 2, "t4"))
    end_runs_one_by_one(platform)
    assert run_starter(platform, next_starter(platform)) == platform.run_pod(sweep) == 0
    assert [requested(job) for name, job in platform.kubernetes.items() if name.startswith("jobs/run-")] == [8, 16]


def test_memory_never_outweighs_the_gpus_in_the_queue():
    assert {name: quantity(QUOTA["memory"]) / quantity(QUOTA[name]) for name in MOST_PER_GPU} == MOST_PER_GPU


@pytest.mark.parametrize("size", ["24680448Ki", "1500M", "2k", "12345", "123456789500m", "1.5Gi", "1.2E+9", "many"])
def test_sizes_are_read_as_kubernetes_does(size):
    assert bytes_of(size) == quantity(size)


def kernel_lines(process, name, pod=POD, *, is_own_limit=True):
    """Returns what mm/oom_kill.c prints."""
    where = f"oom_memcg={pod}/cri-containerd-ab.scope" if is_own_limit else "global_oom"
    return (
        f"oom-kill:constraint=CONSTRAINT_MEMCG,nodemask=(null),cpuset=/,mems_allowed=0,{where},"
        f"task_memcg={pod}/cri-containerd-ab.scope,task={name},pid={process},uid=1000\n"
        f"Memory cgroup out of memory: Killed process {process} ({name}) total-vm:900000kB, anon-rss:204800kB, "
        "file-rss:4kB, shmem-rss:0kB, UID:1000 pgtables:500kB oom_score_adj:990\n"
    )


@pytest.fixture
def noted(tmp_path, monkeypatch):
    """Runs the node's script over a kernel's log, and returns the pod's folder."""
    folder = tmp_path / "pods" / UID / "volumes/kubernetes.io~empty-dir" / KILLS_VOLUME
    folder.mkdir(parents=True)
    monkeypatch.setattr(memory_kills, "FOLDER", folder)
    monkeypatch.setattr(memory_kills, "_LONGEST_WAIT", 0)
    (tmp_path / "dmesg").write_text("#!/bin/sh\nexec cat\n")
    (tmp_path / "dmesg").chmod(0o755)

    def note(log):
        script, path = memory_kills_script(str(tmp_path)), f"{tmp_path}:{os.defpath}"
        subprocess.run(["sh", "-c", script], input=log, text=True, env={"PATH": path}, check=False, capture_output=True)
        return folder

    return note


def test_the_node_tells_a_pod_only_of_its_own_processes_and_follows_no_link(noted, tmp_path):
    (noted("") / "13").symlink_to(tmp_path / "of the host")
    others = kernel_lines(11, "secret", POD.replace("0a1b", "ffff")) + kernel_lines(12, "sshd", "/system.slice")
    without_summary = kernel_lines(15, "secret").splitlines(keepends=True)[1]
    with_cgroupfs = kernel_lines(16, "$(a) b", f"/kubepods/burstable/pod{UID}")
    folder = noted(others + kernel_lines(13, "a") + kernel_lines(14, "a") + without_summary + with_cgroupfs)
    assert sorted(file.name for file in folder.iterdir() if not file.is_symlink()) == ["14", "16"]
    assert not (tmp_path / "of the host").exists()


def test_each_kill_is_said_once_also_without_its_name(noted):
    said = []
    kills = memory_kills.MemoryKills("256Mi", said.append)
    noted(kernel_lines(14, "pt_data_worker"))
    kills.report(1)
    noted(kernel_lines(15, "python", is_own_limit=False))
    for count in (None, 4, 4):
        kills.report(count)
    assert said == [
        "the kernel has killed pt_data_worker (process 14 of its node, with 200.0 MiB), "
        "because the run has reached its --memory of 256Mi",
        "the kernel has killed python (process 15 of its node, with 200.0 MiB), because its node has run out of memory",
        "the kernel has killed 2 processes of this run for lack of memory; its node has not noted which",
    ]


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("memory.events", "low 0\nhigh 0\nmax 70\noom 5\noom_kill 2\noom_group_kill 0\n"),
        ("memory/memory.oom_control", "oom_kill_disable 0\nunder_oom 0\noom_kill 2\n"),
    ],
)
def test_a_short_run_names_its_killed_child(platform, client, noted, write, monkeypatch, file, text):
    cgroup = write({file: text}, "cgroup")
    monkeypatch.setattr(objects, "shell_script", lambda control, driver: shell_script(control, driver, cgroup))
    noted(kernel_lines(14, "worker"))
    run = client.run(["true"], Options(image="a", memory="256M"))
    assert platform.run_pod(run) == 137
    (log,) = client.logs(run).values()
    assert "has killed worker (process 14" in log and "has killed a process of this run" in log
    assert counters_in("").memory_kills is None


@pytest.fixture
def with_a_kill(noted, write, monkeypatch):
    cgroup = write({"memory.events": "oom 1\noom_kill 1\n"}, "cgroup")
    monkeypatch.setattr(objects, "shell_script", lambda control, driver: shell_script(control, driver, cgroup))


def test_a_run_that_has_lost_a_process_fails_with_its_files_unless_it_allows_that(platform, client, with_a_kill):
    run = client.run(["sh", "-c", "echo 1 >outputs/fold-1; echo 3 >outputs/fold-3"], Options(image="a"))
    platform.run_pod(run)
    run = client.get(run)
    assert (run.state, run.exit_code) == ("failed", 137) and "--allow-oom-kills" in run.remedy
    assert [file.path for file in client.files(run).files] == ["fold-1", "fold-3"]
    again = client.run(options=Options(allow_oom_kills=True), again=run.id)
    assert platform.run_pod(again) == 0


def test_a_failure_without_another_cause_is_put_down_to_the_kill(platform, client, with_a_kill):
    run = client.run(["false"], Options(image="a"))
    assert platform.run_pod(run) == 1
    assert "killed for lack of memory" in client.get(run).reason


def test_notebooks_and_the_schedules_of_earlier_releases_do_not_fail_for_a_kill():
    new = Options().recipe("run", ["true"])
    scheduled = replace(new, tags=new.tags | {SCHEDULE_TAG: "nightly"})
    stored = replace(new, tags={SCHEDULE_TAG: "nightly"})
    failing = [new, replace(new, tags={}), scheduled, replace(new, tags=tags_below(scheduled, new))]
    exempt = [Options().recipe("notebook", []), stored, replace(new, tags=tags_below(stored, new))]
    assert all(map(fails_after_oom_kill, failing))
    assert not any(map(fails_after_oom_kill, exempt))
