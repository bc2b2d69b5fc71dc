"""Whether a master has lost the data of its etcd member: the probe, and the status of its init and join."""

from __future__ import annotations

import pytest
from api_server import needs_binaries, start_api_server
from sandbox import Sandbox
from sick import cluster_of
from test_kubeadm_operations import Host

from mlops_infra.core import CommandFact, Facts, OperationState, Phase, Stat, StatFact, Step
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.planner import plan_steps
from mlops_infra.operations.evidence import DATA_GONE, ETCD_DATA, evidence, init_status, join_status, marker
from mlops_infra.operations.kubeadm import Joiner, kubeadm_join
from mlops_infra.phases.kubeadm.config import init_yaml, join_document

DB = "/var/lib/etcd/member/snap/db"
MASTER = ("/etc/kubernetes/kubelet.conf", "/etc/kubernetes/manifests/kube-apiserver.yaml")


@pytest.mark.parametrize(
    ("files", "database", "answer"),
    [
        (MASTER, None, "is missing"),
        (MASTER, "\0/registry/namespaces/default\0", "is a new database"),
        (MASTER, "\0/registry/configmaps/kube-system/kubeadm-config\0", ""),
        (MASTER[:1], None, ""),
        ((*MASTER, marker("kubeadm-join")), None, ""),
        ((*MASTER, marker("kubeadm-init")), "", ""),
    ],
)
def test_a_missing_or_new_database_on_a_complete_master_is_lost_data(tmp_path, files, database, answer):
    host = Host(tmp_path)
    host.touch(*files)
    if database is not None:
        host.touch(DB, text=database)
    done = host.run(f"set +e\n{ETCD_DATA.script}")
    assert (done.returncode, bool(done.stdout), answer in done.stdout) == (0, bool(answer), True)


def test_init_and_join_say_that_the_data_is_gone():
    there = StatFact("file", 0o600, "root", "root", 1)
    paths = (*MASTER, "/etc/kubernetes/admin.conf", "/var/lib/etcd/member")
    facts = Facts({**{Stat(path): there for path in paths}, ETCD_DATA: CommandFact(0, f"{DB} is missing\n")})
    seen = evidence(facts, "m2", "kubeadm-join")
    for status in (init_status(seen, "m2"), join_status(seen, "m2", "master")):
        assert (status.state, status.brief) == (OperationState.BROKEN, DATA_GONE)
        assert "mlops-infra masters replace m2 --allow-reset" in status.remedy
        assert "mlops-infra backup restore" in status.remedy
    join = kubeadm_join(Joiner("m2", "10.0.0.2", "master", "https://api", {}), seed="m1", kubernetes="1.31.4")
    plan = plan_steps([Phase("join", "Join", (Step("join", "m2", operations=(join,)),))], Observation({"m2": facts}))
    assert [problem.brief for problem in plan.problems] == [DATA_GONE]


def test_kubeadm_accepts_a_disk_with_lost_and_found_at_the_place_of_the_data():
    cluster = cluster_of()
    first, second, _ = cluster.hosts.masters
    assert "DirAvailable--var-lib-etcd" in init_yaml(cluster, first)
    assert "DirAvailable--var-lib-etcd" in join_document(cluster, second)["nodeRegistration"]["ignorePreflightErrors"]


@needs_binaries[0]
@needs_binaries[1]
def test_the_empty_cluster_of_a_real_etcd_is_told_from_one_that_kubeadm_made():
    made = Sandbox("dash")
    try:
        kubectl = start_api_server(made)
        made.run(f"mkdir -p /etc/kubernetes/manifests; touch {' '.join(MASTER)}; ln -sT /tmp/etcd /var/lib/etcd")
        probe = f"sleep 1; set +e\n{ETCD_DATA.script}"
        assert "is a new database" in made.run(probe)
        made.run(f"{kubectl} -n kube-system create configmap kubeadm-config")
        assert made.run(probe) == ""
    finally:
        made.close()
