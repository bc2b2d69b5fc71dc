"""The labels of GPU nodes. The scripts run in sh, with a kubectl that applies their patches to Nodes in memory."""

import json
import os
import subprocess

import pytest

from mlops_infra.addons.gpu.addon import ADDON
from mlops_infra.addons.gpu.labels import OWNED, GpuLabels, StaleGpuLabels, labels_phase
from mlops_infra.addons.gpu.report import REPORT, status_line
from mlops_infra.core import (
    ABSENT,
    API,
    UNKNOWN,
    CommandFact,
    Facts,
    Operation,
    OperationState,
    OperationStatus,
    Phase,
    Script,
    StatFact,
    Step,
    StepId,
)
from mlops_infra.engine.connect import Master
from mlops_infra.engine.run import Engine, Settings
from mlops_infra.kube.node import GPU_MEMORY, GPU_PRODUCT
from mlops_infra.kube.probes import NODES
from mlops_infra.phases.host.running_node import JOINED
from mlops_infra.phases.programs import install_phases
from mlops_infra.testing.platform import FakePlatform, FakeWire

H100, T4, GB10 = "NVIDIA H100 80GB HBM3, 81559", "Tesla T4, 15360", "NVIDIA GB10, [N/A]"
OF_H100, OF_T4 = (
    {GPU_PRODUCT: "NVIDIA-H100-80GB-HBM3", GPU_MEMORY: "81559"},
    {GPU_PRODUCT: "Tesla-T4", GPU_MEMORY: "15360"},
)
LABELS, THERE = GpuLabels("w"), StatFact("file", 0o600, "root", "root", 1)


def report(*gpus):
    return CommandFact(0, "".join(f"card {gpu}, 580.95.05\n" for gpu in gpus))


def node(labels=(), owned=""):
    return {"metadata": {"name": "w", "labels": dict(labels), "annotations": {OWNED: owned} if owned else {}}}


def labelled(labels):
    return node(labels, ",".join(labels))


def facts(gpus, of_node):
    read = CommandFact(0, json.dumps(of_node))
    return Facts({REPORT: gpus, JOINED: THERE, LABELS.node_probe: read, NODES: (of_node,)})


@pytest.fixture
def site(make):
    def with_worker(**worker):
        workers = [{"name": "w", "address": "10.0.0.2", **worker}, {"name": "cpu", "address": "10.0.0.3"}]
        return make(hosts={"masters": [{"name": "m", "address": "10.0.0.1"}], "workers": workers})

    return with_worker


@pytest.fixture
def run(tmp_path):
    """Runs a script, and applies its patch to a Node. The first calls of kubectl fail `refusals` times."""

    def apply(script, to_node, refusals=0):
        programs = {
            "kubectl": f"echo >>calls; [ $(wc -l <calls) -gt {refusals} ] && printf '%s\\n' \"$@\" >arguments",
            "sleep": ":",
        }
        for name, text in programs.items():
            (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
            (tmp_path / name).chmod(0o755)
        subprocess.run(["sh", "-euc", script], cwd=tmp_path, env={"PATH": f"{tmp_path}:{os.defpath}"}, check=True)
        *words, patch = (tmp_path / "arguments").read_text().splitlines()
        assert words[-6:] == ["patch", "node", "w", "--type", "merge", "--patch"]
        for field, changes in json.loads(patch)["metadata"].items():
            merged = to_node["metadata"][field] | changes
            to_node["metadata"][field] = {key: value for key, value in merged.items() if value is not None}

    return apply


@pytest.fixture
def converge(run):
    """Applies a resource to a Node, proves that nothing is left to do, and returns the Node's labels."""

    def apply(resource, of_node, gpus=UNKNOWN, refusals=0):
        change = resource.diff(facts(gpus, of_node))
        assert change.diff and not change.disruptive and not change.notifies
        run(change.actions[0].script, of_node, refusals)
        assert resource.diff(facts(gpus, of_node)) is None
        return of_node["metadata"]["labels"]

    return apply


@pytest.mark.parametrize(
    ("gpus", "expected"),
    [
        ([H100, H100], OF_H100),
        ([H100, T4, GB10], OF_T4),
        ([GB10], {GPU_PRODUCT: "NVIDIA-GB10"}),
        (["NVIDIA  RTX (TM) A/1_b.c, Max-Q, 8192"], {GPU_PRODUCT: "NVIDIA-RTX-TM-A1_b.c-Max-Q", GPU_MEMORY: "8192"}),
        (["A" * 62 + " long, 1"], {GPU_PRODUCT: "A" * 62, GPU_MEMORY: "1"}),
    ],
)
def test_a_node_gets_the_labels_of_its_smallest_gpu(converge, gpus, expected):
    assert converge(LABELS, node({"rack": "7"}), report(*gpus)) == {"rack": "7", **expected}


def test_a_replaced_gpu_gives_new_labels(converge):
    assert converge(LABELS, labelled(OF_T4), report(H100)) == OF_H100
    assert converge(LABELS, labelled(OF_T4), report(GB10)) == {GPU_PRODUCT: "NVIDIA-GB10"}


def test_the_patch_is_repeated_while_the_api_is_away(converge):
    assert converge(LABELS, node(), report(T4), refusals=2) == OF_T4


@pytest.mark.parametrize(
    "gpus",
    [
        UNKNOWN,
        report(),
        CommandFact(0, "error nvidia-smi does not respond\n"),
        report(H100, "Tesla T4, [Unknown Error]"),
        report("[GPU is lost], [N/A]"),
        report("ERR!, [N/A]"),
    ],
)
def test_labels_stay_while_the_gpus_cannot_be_read(gpus):
    assert LABELS.diff(facts(gpus, labelled(OF_T4))) is None


@pytest.mark.parametrize("answer", [UNKNOWN, CommandFact(1, ""), CommandFact(0, "")])
def test_a_node_that_cannot_be_read_stops_nothing(answer):
    assert LABELS.diff(Facts({REPORT: report(T4), JOINED: THERE, LABELS.node_probe: answer})) is None
    assert StaleGpuLabels((("w", ()),)).diff(Facts()) is None


def test_the_labels_of_the_file_win(converge, site, context):
    (step,) = labels_phase(site(gpu="nvidia", labels={GPU_PRODUCT: "mine"}), context).steps
    both = labelled({GPU_PRODUCT: "mine", GPU_MEMORY: "1"})
    assert converge(step.resources[0], both, report(T4)) == {GPU_PRODUCT: "mine", GPU_MEMORY: "15360"}
    assert converge(StaleGpuLabels.of(site()), both) == {GPU_PRODUCT: "mine"}
    assert converge(StaleGpuLabels.of(site(labels={GPU_MEMORY: "15360"})), labelled(OF_T4)) == {GPU_MEMORY: "15360"}


@pytest.mark.parametrize("gpu", [None, {"vendor": "nvidia", "operator": True}])
def test_only_our_own_labels_go_with_the_setting(converge, site, context, gpu):
    steps = {step.id: step for phase in install_phases(site(gpu=gpu), context) for step in phase.steps}
    assert StepId("gpu-labels", "w") not in steps
    stale = steps[StepId("gpu", API)].resources[0]
    ours = node({**OF_T4, "rack": "7"}, f"{GPU_PRODUCT},{GPU_MEMORY},rack")
    assert converge(stale, ours) == {"rack": "7"}
    assert ours["metadata"]["annotations"] == {}
    assert stale.diff(facts(UNKNOWN, node(OF_T4))) is None
    assert StaleGpuLabels.of(site(gpu="nvidia")).diff(facts(UNKNOWN, labelled(OF_T4))) is None


def test_different_gpus_get_a_warning(site):
    def findings(*gpus, **worker):
        cluster = site(gpu="nvidia", **worker)
        return list(ADDON.preflight(cluster, cluster.host_named("w"), Facts({REPORT: report(*gpus)})))

    (found,) = findings(H100, T4)
    assert found.severity == "warn" and found.brief.endswith("the smallest: Tesla T4 (15360 MiB)")
    assert findings(H100, H100) == findings(GB10) == findings(H100, T4, labels={GPU_PRODUCT: "mixed"}) == []


def test_the_status_shows_a_gpu_without_memory(site):
    assert "1 x NVIDIA GB10" in status_line(site(gpu="nvidia").host_named("w"), Facts({REPORT: report(GB10)}))[0]


def test_the_first_run_labels_a_bare_host_after_its_join_and_asks_no_other(site, context, run, tmp_path):
    platform, new_node = FakePlatform("m", "w", "cpu"), node()
    host = platform.hosts["w"]
    host.answers |= {REPORT: report(H100), JOINED: ABSENT}

    def join(_):
        host.answers |= facts(report(H100), new_node)

    def label(_):
        assert host.answers[JOINED] is THERE
        run(script, new_node)
        host.answers |= facts(report(H100), new_node)

    def status(seen):
        return OperationStatus(OperationState.DONE if seen.value(JOINED) else OperationState.PENDING)

    script = LABELS.diff(Facts(host.answers)).actions[0].script
    platform.scripts |= {"join": join, script: label}
    joining = Step(
        "workers", "w", operations=(Operation("join", "join", frozenset({JOINED}), status, lambda _: Script("join")),)
    )
    phases = (Phase("workers", "Workers", (joining,)), labels_phase(site(gpu="nvidia"), context))
    settings = Settings("site", (Master("m", "10.0.0.1"),), tmp_path / "runs")
    with Engine(platform, platform.targets(), phases, settings, wire=FakeWire(platform)) as engine:
        assert [step.id.phase for step in engine.plan().steps] == ["workers", "gpu-labels"]
        assert not engine.apply().exit_code
        assert engine.plan().is_empty
    assert new_node == labelled(OF_H100)
    assert {name for name, _ in platform.sent} == {"w"} and platform.channels["cpu"] == 0
