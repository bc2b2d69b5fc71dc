"""What the agent makes of its samples: idle time, MLflow's system metrics, and the line at a run's end."""

import os
from dataclasses import replace
from types import SimpleNamespace

import pytest
from stand_in_platform import StandInMlflow

from mlops_infra.pod.common.metric_names import programs_metrics
from mlops_infra.pod.contract.load import GpuLoad
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.measuring import samples, system_metrics
from mlops_infra.pod.measuring.idle_gpus import IdleGpus
from mlops_infra.pod.measuring.samples import Sample, Sampler
from mlops_infra.pod.measuring.summary import Summary
from mlops_infra.pod.measuring.system_metrics import SystemMetrics

GIB = 2**30
IDLE = GpuLoad("a", 0.0, 0, 80 * GIB)
BUSY = GpuLoad("a", 0.8, 7 * GIB, 80 * GIB)
RECIPE = Recipe(command=["true"], gpus=2)


def idle_until(end, said):
    idle = IdleGpus(RECIPE, said.append)
    for now in range(1000, 1000 + end + 1, 15):
        idle.add(Sample(now, (IDLE, IDLE)), 7200)
    return idle


def test_idle_gpus_get_one_warning_at_the_limit():
    said = []
    assert idle_until(7185, said).warned_seconds is None and not said
    idle = idle_until(7800, said)
    assert (idle.seconds, idle.warned_seconds) == (7800, 600)
    (warning,) = said
    assert "idle for 2h" in warning and "another 10m" in warning and "only if somebody waits" in warning


@pytest.mark.parametrize(
    "change",
    [
        {"gpus": (IDLE, replace(IDLE, load=0.01))},
        {"gpus": (IDLE, replace(IDLE, memory_used=2**20))},
        {"gpus": (IDLE, replace(IDLE, load=None))},
        {"gpus": ()},
        {"may_be_fetching": True},
        {"time": 9000},
    ],
)
def test_work_a_download_and_a_gap_begin_the_count_again(change):
    idle = idle_until(7200, [])
    idle.add(replace(Sample(8215, (IDLE, IDLE)), **change), 7200)
    assert (idle.seconds, idle.warned_seconds) == (0, None)


@pytest.mark.parametrize("limit", [0, 9000])
def test_a_changed_setting_withdraws_the_warning(limit):
    said = []
    idle = idle_until(7200, said)
    idle.add(Sample(8215, (IDLE, IDLE)), limit)
    assert (idle.seconds, idle.warned_seconds) == (7215, None) and "no longer applies" in said[-1]


@pytest.mark.parametrize(
    ("counters", "installs", "expected"),
    [
        ("eth0: 40000 0 0 0 0 0 0 0 9000", False, False),
        ("eth0:30000000 0 0 0 0 0 0 0 900000", False, True),
        ("eth0: 30000000 0 0 0 0 0 0 0 1000000000", False, False),
        ("lo: 30000000 0 0 0 0 0 0 0 30000000", False, False),
        ("unreadable", False, True),
        ("eth0: 0 0 0 0 0 0 0 0 0", True, True),
    ],
)
def test_downloads_and_installations_are_told_from_uploads(tmp_path, monkeypatch, counters, installs, expected):
    packages = tmp_path / "lib/python3.13/site-packages"
    packages.mkdir(parents=True)
    monkeypatch.setattr(samples, "ENVIRONMENT", tmp_path)
    monkeypatch.setattr(samples, "NETWORK", tmp_path / "dev")
    monkeypatch.setattr(samples, "time", SimpleNamespace(monotonic=iter((100, 115)).__next__))
    answers = iter(("cpu.stat usage_usec 1000000", "cpu.stat usage_usec 31000000"))
    sampler = Sampler(SimpleNamespace(query=lambda _: next(answers)), gpus=0)
    (tmp_path / "dev").write_text("\n\n")
    assert sampler.take().cpus is None
    (tmp_path / "dev").write_text(f"\n\n{counters}\n")
    if installs:
        os.utime(packages, (1, 1))
    assert sampler.take() == Sample(115, cpus=2, may_be_fetching=expected)


@pytest.fixture
def logged(monkeypatch):
    """Lets a pod log for a range of seconds, and returns all points of the run."""
    mlflow = StandInMlflow()
    run = mlflow.post("runs/create", tags=[], start_time=0)["run"]
    points = run["data"]["metrics"] = []
    clock = SimpleNamespace(now=0, time=lambda: clock.now)
    monkeypatch.setattr(system_metrics, "time", clock)
    # MLflow answers with only the last point of each metric.
    monkeypatch.setattr(mlflow, "get", lambda *_, **__: {"run": run | {"data": {"metrics": points[:1]}}})

    def log(start, end, rank=None, gpus=(BUSY,)):
        clock.now = start
        metrics = SystemMetrics(mlflow, run["info"]["run_id"], rank)
        for clock.now in range(start, end, 15):
            metrics.add(Sample(clock.now, gpus, 1.5, 10**9))
        return points

    return log


def test_the_metrics_have_mlflows_names_and_are_not_taken_for_the_programs(logged):
    values = {point["key"]: point["value"] for point in logged(0, 30)}
    assert values == {
        "system/cpu_utilization_percentage": 150,
        "system/system_memory_usage_megabytes": 1000,
        "system/gpu_0_utilization_percentage": 80,
        "system/gpu_0_memory_usage_megabytes": 7516.2,
        "system/gpu_0_memory_usage_percentage": 8.8,
    }
    of_a_rank = {point["key"]: 1 for point in logged(0, 30, "1")[5:]}
    assert "system/rank_1/gpu_0_utilization_percentage" in of_a_rank
    assert programs_metrics(values | of_a_rank | {"loss": 1}) == {"loss": 1}
    own = values | {"system/disk_usage_percentage": 1}
    assert programs_metrics(own) == own


def test_the_steps_go_on_in_the_next_pod_and_weeks_have_few_points(logged):
    logged(0, 600, gpus=())
    steps = [point["step"] for point in logged(700, 28 * 86400, gpus=())[::2]]
    assert steps == sorted(set(steps)) and 3000 < len(steps) < 3300


def test_a_program_with_its_own_system_metrics_gets_no_others(logged):
    logged(0, 1).append({"key": "system/disk_usage_percentage", "timestamp": 10_000})
    assert len(logged(0, 100)) == 1
    assert len(logged(200, 300)) > 1


def line_of(sample, count=50, *, shares_gpu=False, has_failed=False, **options):
    summary = Summary(replace(RECIPE, **options), shares_gpu=shares_gpu)
    for _ in range(count):
        summary.add(sample)
    return summary.line(has_failed=has_failed)


def test_the_last_line_has_only_what_is_known():
    sample = Sample(0, (BUSY, BUSY), 3.5, 20 * GIB, 21 * GIB)
    assert line_of(sample, cpus=4, memory="32Gi") == (
        "used: 2 GPUs 80% busy, with at most 7.0 GiB of 80.0 GiB each; 3.5 of 4 CPUs; "
        "at most 20.0 GiB of 32.0 GiB of memory."
    )
    assert line_of(replace(sample, gpus=())) == "used: 3.5 CPUs; at most 20.0 GiB of memory."
    assert line_of(sample, 4) == line_of(Sample(0)) == ""


@pytest.mark.parametrize(
    ("sample", "advice"),
    [
        (Sample(0, (BUSY, IDLE, IDLE, IDLE)), "only 1 of its 4 GPUs"),
        (Sample(0, (IDLE,)), "No GPU was seen at work"),
        (Sample(0, (replace(BUSY, load=0.1),), 3.9), "more --cpus"),
        (Sample(0, (BUSY,), 1, GIB, 2 * GIB), "--memory 3G would"),
    ],
)
def test_only_a_long_run_that_has_not_failed_gets_advice(sample, advice):
    held = {"cpus": 4, "memory": "64Gi"}
    assert advice in line_of(sample, **held)
    for other in ({"count": 10}, {"has_failed": True}, {"kind": "notebook"}):
        assert advice not in line_of(sample, **held, **other)


def test_no_advice_goes_beyond_the_figures():
    waiting = replace(BUSY, load=0.1)
    lines = (
        line_of(Sample(0, (waiting,), 1), cpus=4),
        line_of(Sample(0, (waiting,), 4), cpus=4, shares_gpu=True),
        line_of(Sample(0, (BUSY, replace(BUSY, load=0.0)))),
        line_of(Sample(0, (BUSY,), 1, GIB, 60 * GIB), memory="64Gi"),
        line_of(Sample(0, (BUSY,), 1, GIB), memory="64Gi"),
    )
    assert not [line for line in lines if ". " in line]
