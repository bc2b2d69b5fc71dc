"""What `plan` says about a platform that is too large for the CPUs, the memory or the disks of its hosts."""

from functools import cache
from pathlib import Path

import pytest

from mlops_infra.addons.ml.database import CLUSTER
from mlops_infra.addons.ml.disks import disk_findings
from mlops_infra.app.preflight_report import _size_findings
from mlops_infra.app.scope import Request
from mlops_infra.core import API, Command, CommandFact, Facts, Phase, Plan, Step, System
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.planner import plan_steps
from mlops_infra.model.load import load_cluster
from mlops_infra.phases.preflight.capacity import capacity_findings
from mlops_infra.phases.preflight.checks import probes
from mlops_infra.phases.preflight.file_systems import FileSystem
from mlops_infra.phases.preflight.report import HostReport
from mlops_infra.resources import ApiObjects
from small_platform import GIB, SERVER, machine, one_server, phases_of

ROOT = Path(__file__).parents[3]
BARE = HostReport(prepared=False, kubeadm=False)
WORKERS = [{"name": f"w{n}", "address": f"10.0.0.2{n}"} for n in range(3)]


@cache
def server(*, compact):
    cluster = one_server(compact=compact)
    return cluster, phases_of(cluster)


def judged(cluster, phases, system, report=BARE, **others):
    """All hosts are like `system`, except those in `others`."""
    facts = {host.name: Facts({System(): others.get(host.name, system)}) for host in cluster.nodes}
    return list(capacity_findings(cluster, phases, facts, dict.fromkeys(facts, report)))


def test_a_compact_server_with_two_cores_has_no_finding():
    assert judged(*server(compact=True), machine()) == []


def test_two_cores_are_refused_without_compact():
    (found,) = judged(*server(compact=False), machine())
    assert found.severity == "refuse"
    assert "request 2.015 CPUs on gpu-1, and the kubelet's reservations leave 1.8 CPUs" in found.brief
    assert "the control plane (0.65 CPUs)" in found.cause
    assert "`compact: true`" in found.remedy


@pytest.mark.parametrize(("gib", "severity", "words"), [(3, "refuse", "leave 1804 MiB"), (4, "warn", "1088 MiB")])
def test_too_little_memory_for_the_platform_or_for_a_run(gib, severity, words):
    (found,) = judged(*server(compact=True), machine(gib=gib))
    assert (found.severity, words in found.brief) == (severity, True)
    assert "give gpu-1 more memory" in found.remedy


def test_a_running_platform_is_not_judged():
    assert judged(*server(compact=False), machine(), HostReport(prepared=True, kubeadm=True)) == []


def test_an_unknown_size_is_said_and_not_refused():
    (found,) = judged(*server(compact=False), None)
    assert (found.severity, "the size of gpu-1 is not known" in found.brief) == ("note", True)


def test_a_large_master_does_not_help_the_pods_that_it_keeps_off():
    cluster = one_server(hosts={"masters": [SERVER], "workers": WORKERS[:1]})
    (found,) = judged(cluster, phases_of(cluster), machine(cpus=64, gib=512), w0=machine(cpus=1))
    assert (found.severity, " CPUs on w0, " in found.brief) == ("refuse", True)


def test_a_pod_that_fits_on_no_node_is_refused_although_the_sum_fits():
    cluster = one_server(hosts={"masters": [SERVER], "workers": WORKERS})
    pod = {"spec": {"containers": [{"resources": {"requests": {"cpu": "2"}}}]}}
    large = {"kind": "Deployment", "metadata": {"name": "large"}, "spec": {"template": pod}}
    phase = Phase("large", "Large", (Step("large", API, (ApiObjects("large", (large,)),)),))
    (found,) = judged(cluster, [phase], machine())
    assert (found.severity, "large (2 CPUs)" in found.cause) == ("refuse", True)


@pytest.mark.parametrize("name", ["tests/lab/ml_cluster.yaml", "examples/train-and-serve/cluster.yaml"])
def test_the_platforms_of_the_lab_fit_its_hosts(name):
    cluster = load_cluster(ROOT / name).cluster
    # Traefik needs no file of upstream, and requests as much as ingress-nginx.
    cluster = cluster.model_copy(update={"ingress": cluster.ingress.model_copy(update={"controller": "traefik"})})
    assert judged(cluster, phases_of(cluster), machine(cpus=2, gib=24)) == []


def disk(free, total):
    volumes = FileSystem("/dev/sdb", "/data", total * GIB, free * GIB)
    disks = {"/var/lib/mlops-infra/volumes": volumes, "/var/lib/kubelet": volumes}
    return {SERVER["name"]: HostReport(prepared=False, kubeadm=False, disks=disks)}


def test_the_size_that_is_suggested_for_the_store_fits():
    (found,) = disk_findings(one_server(), Facts(), disk(180, 200))
    assert found.severity == "warn"
    assert "room for 138.0 GiB" in found.brief
    parts = "100.0 GiB for `ml.volume`, 100.0 GiB for its copy for backups, 10.0 GiB for `ml.database_volume`"
    assert parts in found.brief
    size = int(found.remedy.removeprefix("set `ml.volume: ").partition("Gi`")[0])
    for gib, is_too_large in ((size, False), (size + 1, True)):
        cluster = one_server(ml={"tracking": True, "volume": f"{gib}Gi"})
        assert bool(list(disk_findings(cluster, Facts(), disk(180, 200)))) is is_too_large


@pytest.mark.parametrize(("threshold", "warns"), [("60%", True), ("10%", False)])
def test_the_store_stays_above_a_threshold_that_the_administrator_has_chosen(threshold, warns):
    cluster = one_server(kubelet={"config": {"evictionHard": {"nodefs.available": threshold}}})
    assert bool(list(disk_findings(cluster, Facts(), disk(500, 500)))) is warns


def test_what_running_stores_have_written_is_not_counted_twice():
    assert list(disk_findings(one_server(), Facts(), disk(150, 500)))
    assert not list(disk_findings(one_server(), Facts({CLUSTER: {"spec": {}}}), disk(150, 500)))


def test_a_disk_that_was_not_measured_is_said():
    (found,) = disk_findings(one_server(), Facts(), {SERVER["name"]: BARE})
    assert (found.severity, "could not be measured" in found.brief) == ("note", True)


def test_a_plan_judges_a_new_platform_but_not_the_bare_hosts_of_a_restore():
    cluster, phases = server(compact=False)
    (command,) = (one for one in probes(cluster, cluster.nodes[0]) if isinstance(one, Command) and "df " in one.script)
    volumes = f"disk-path {cluster.storage.path}\ndisk-device 1\ndisk-space /dev/sda 60000000 50000000 9 9 /\n"
    answer = CommandFact(0, f"prepared no\nkubeadm no\n{volumes}")
    seen = Observation({SERVER["name"]: Facts({System(): machine(), command: answer})})
    plan = plan_steps(phases, seen, cluster=cluster.name)

    def remedies(plan, **request):
        return [one.remedy for one in _size_findings(cluster, Request(ROOT, **request), phases, plan, seen)]

    for_cpus, for_disk = remedies(plan)
    assert "`compact: true`" in for_cpus and "`storage.path`" in for_disk
    assert remedies(Plan(cluster.name, ())) == [for_cpus]
    assert remedies(plan, restores=True) == []
