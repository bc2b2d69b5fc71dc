"""`security.encrypt_secrets`: all masters read before any writes, and no key is taken away or made twice."""

import pytest

from kubeadm_manifests import manifest
from mlops_infra.app.init.answers import Answers, NewHost
from mlops_infra.app.init.new_config import compose
from mlops_infra.app.restore.restore_key import key_for_restore
from mlops_infra.core import API, CommandFact, Facts, Secret, StepId, closure_of
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import ENCRYPTION_FILE, ENCRYPTION_FLAG
from mlops_infra.model.load import load_text
from mlops_infra.operations.encryption import key_operation, key_probe, write_operation
from mlops_infra.phases.host.declared import DECLARED, declared_file
from mlops_infra.phases.kubeadm.config import init_yaml
from mlops_infra.phases.kubeadm.manifests import manifest_probe
from mlops_infra.phases.kubeadm.node_settings import node_settings
from mlops_infra.phases.preflight.checks import judge
from mlops_infra.phases.programs import install_phases

ON = {"security": {"encrypt_secrets": True}}
OWN_FILE = "/etc/kubernetes/pki/own.yaml"
OWN = {"kubeadm": {"api_server_args": {ENCRYPTION_FLAG: OWN_FILE}}}
SERVER = manifest_probe("kube-apiserver")
MASTERS = ("master-1", "master-2", "master-3")


def running(path, before=None):
    text = manifest("kube-apiserver", f"{ENCRYPTION_FLAG}={path}")
    record = declared_file(*node_settings(before, before.hosts.masters[0])).data.decode() if before else "{}"
    return Facts({SERVER: text, DECLARED: record})


def refusals(cluster, **facts):
    found = judge(cluster, {name.replace("_", "-"): known for name, known in facts.items()})
    return [one.brief for one in found if one.severity == "refuse"]


def test_it_is_off_by_default_and_on_in_new_files(cluster, context, tmp_path):
    assert not any(phase.steps for phase in install_phases(cluster, context) if "encryption" in phase.name)
    assert ENCRYPTION_FLAG not in init_yaml(cluster, cluster.hosts.masters[0])
    text = compose(Answers("new", "ops", [NewHost("m", "10.0.0.1")]))
    assert load_text(text, tmp_path / "cluster.yaml").cluster.encrypts_secrets


def test_keys_come_before_restarts_and_those_before_any_writing(make, context):
    steps = {step.id: step for phase in install_phases(make(**ON), context) for step in phase.steps}
    for name in MASTERS:
        needed = closure_of({StepId("runtime", name)}, lambda one: steps[one].needs)
        assert {StepId("encryption-key", name), StepId("encryption-key", "master-1")} <= needed
        assert {StepId("runtime", other) for other in MASTERS} <= steps[StepId("encryption", name)].after
        assert StepId("encryption", name) in steps[StepId("encryption", API)].after


@pytest.mark.parametrize("third", [{}, {"master-3.reads": Secret("other")}])
def test_no_master_writes_while_another_cannot_read(third):
    write, two = write_operation("master-1", MASTERS), {f"{name}.reads": Secret("one") for name in MASTERS[:2]}
    assert [one.host for one in write.inputs] == [*MASTERS]
    with pytest.raises(InfraError, match="master-3 could not read"):
        write.script(two | third)


def test_a_key_is_made_only_where_there_never_was_one():
    seed = key_operation("master-1", MASTERS, may_create=True)
    assert not seed.script({}).files
    (copy,) = seed.script({"master-3.file": Secret("a2V5")}).files
    assert (copy.content, copy.sensitive) == (b"key", True)
    with pytest.raises(InfraError, match="no new one is made"):
        seed.script({"master-2.flag": Secret("yes")})
    with pytest.raises(InfraError, match="no new one is made"):
        key_operation("master-2", MASTERS[:1], may_create=False).script({})


@pytest.mark.parametrize("settings", [{}, OWN, ON | OWN])
def test_it_cannot_be_switched_off(make, settings):
    (brief,) = refusals(make(**settings), master_1=running(ENCRYPTION_FILE))
    assert "cannot be switched off" in brief


def test_the_flag_stays_whatever_the_file_says(make, cluster):
    pod = next(one for one in node_settings(cluster, cluster.hosts.masters[0]) if "apiserver" in one.id)
    assert pod.diff(running(ENCRYPTION_FILE, before=make(**ON))) is None


def test_a_configuration_made_by_hand_is_kept(make, cluster):
    assert OWN_FILE in refusals(make(**ON), master_1=running(OWN_FILE))[0]
    assert OWN_FILE in refusals(cluster, master_1=running(OWN_FILE, before=make(**OWN)))[0]
    both = make(**ON, **OWN)
    assert refusals(both, master_1=running(OWN_FILE)) == []
    assert ENCRYPTION_FILE not in init_yaml(both, both.hosts.masters[0])


def test_different_keys_are_refused(make):
    one, other = (Facts({key_probe(): CommandFact(0, f"{key} writes\n")}) for key in ("aa", "bb"))
    assert refusals(make(**ON), master_1=one, master_2=one) == []
    assert "different keys" in refusals(make(**ON), master_1=one, master_2=other)[0]


def test_a_restore_needs_masters_that_can_read_the_bundle(make, cluster):
    key, other = b'secret: "a2V5"', b'secret: "b3RoZXI="'
    bundle = {SERVER.path: running(ENCRYPTION_FILE)[SERVER].encode(), ENCRYPTION_FILE: key}
    assert key_for_restore(make(**ON), bundle, dict, rebuilds=True) == key
    assert key_for_restore(make(**ON), {}, dict, rebuilds=True) == b""
    assert key_for_restore(make(**ON), {}, lambda: {"master-1": key}, rebuilds=True) == key
    with pytest.raises(InfraError, match="master-1 could not read"):
        key_for_restore(make(**ON), bundle, lambda: {"master-1": other}, rebuilds=False)
    for path in (ENCRYPTION_FILE, OWN_FILE):
        with pytest.raises(InfraError, match="bare masters could not read"):
            key_for_restore(cluster, {SERVER.path: running(path)[SERVER].encode()}, dict, rebuilds=True)
