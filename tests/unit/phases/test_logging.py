"""The log store, its collectors, and the senders of journals."""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Callable
from dataclasses import replace
from fnmatch import fnmatch
from typing import Any

import pytest

from mlops_infra.addons.logging.addon import ADDON as LOGGING
from mlops_infra.addons.logging.journals import LOGIN, UNIT, addresses_of, journals_phase
from mlops_infra.addons.logging.store import log_loss_findings, logging_objects
from mlops_infra.addons.monitoring.objects import monitoring_objects
from mlops_infra.core import API, Facts, Phase, Plan, PlannedStep, Secret
from mlops_infra.model.checks.addons import check_addons
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import LoggingInputs, PhaseContext
from mlops_infra.phases.host.phase import hosts_phase
from mlops_infra.resources import ApiObjects, File, Sysctls
from mlops_infra.resources.api_inventory import Inventory

ON = {"store": "victorialogs"}


@pytest.fixture
def given(context: PhaseContext) -> PhaseContext:
    return replace(
        context,
        logging=LoggingInputs(Secret("for-%{ALL}"), Secret("only-to-read"), Secret('se"c\\ret'), ("filter {}",)),
    )


def objects(cluster: Cluster, context: PhaseContext) -> dict[tuple[str, str], dict[str, Any]]:
    return {(one["kind"], one["metadata"]["name"]): one for one in logging_objects(cluster, context)}


def args(workload: dict[str, Any]) -> dict[str, list[str]]:
    """The flags of the first container, each with all its values."""
    found: dict[str, list[str]] = {}
    for word in workload["spec"]["template"]["spec"]["containers"][0]["args"]:
        name, _, value = word.partition("=")
        found.setdefault(name, []).append(value)
    return found


def files(phase: Phase, host: str) -> dict[str, File]:
    (step,) = (step for step in phase.steps if step.host == host)
    return {one.path: one for one in step.resources if isinstance(one, File)}


def test_a_file_without_the_section_installs_nothing(cluster: Cluster, given: PhaseContext) -> None:
    (step,) = LOGGING.phase(cluster, given).steps
    (declared,) = step.resources
    assert isinstance(declared, ApiObjects) and declared.manifests == ()
    assert journals_phase(cluster, given).steps == ()


@pytest.mark.parametrize(("store", "causes"), [("victorialogs", []), ("opensearch", ["`logging.store` is opensearch"])])
def test_a_plan_that_deletes_the_store_is_refused(
    make: Callable[..., Cluster], given: PhaseContext, store: str, causes: list[str]
) -> None:
    cluster = make(logging={"store": store})
    api = Facts({Inventory("logging", ()).probe: {"data": {"objects": "apps/v1 Deployment logging/victoria-logs"}}})
    (step,) = LOGGING.phase(cluster, given).steps
    change = step.resources[0].diff(api)
    assert change is not None
    plan = Plan(cluster.name, (PlannedStep(step.id, (change,)),))
    assert [finding.cause for finding in log_loss_findings(cluster, plan, api)] == causes


def test_the_store_leaves_room_on_the_disk_and_in_memory(make: Callable[..., Cluster], given: PhaseContext) -> None:
    store = objects(make(logging=ON | {"volume": "1Gi", "retention": "3d"}), given)["Deployment", "victoria-logs"]
    flags = args(store)
    assert flags["-retentionPeriod"] == ["3d"]
    kept, free = (
        int(flags[name][0]) for name in ("-retention.maxDiskSpaceUsageBytes", "-storage.minFreeDiskSpaceBytes")
    )
    assert 10e6 < free < 2**30 - kept, "the store must not refuse lines before old ones are deleted"
    assert flags["-memory.allowedBytes"] == ["256MiB"]


@pytest.mark.parametrize("logging", [ON, {"store": "opensearch"}, {"store": "elasticsearch", "logstash": True}])
def test_passwords_are_in_secrets_only(make: Callable[..., Cluster], given: PhaseContext, logging: object) -> None:
    cluster = make(logging=logging)
    made = (*logging_objects(cluster, given), *monitoring_objects(cluster, given))
    told = json.dumps([one for one in made if one["kind"] != "Secret"])
    for password in (given.logging.admin, given.logging.reader, given.logging.writer):
        assert json.dumps(password.reveal())[1:-1] not in told


def test_containers_of_the_control_plane_are_read_once(make: Callable[..., Cluster], given: PhaseContext) -> None:
    flags = args(objects(make(logging=ON), given)["DaemonSet", "vlagent"])
    (excluded,) = flags["-kubernetesCollector.excludeFilter"]
    fields = [json.loads(text)["kubernetes.container_name"] for text in flags["-fileCollector.extraFields"]]
    assert len(fields) == len(flags["-fileCollector.glob"]) == 4
    for name, glob in zip(fields, flags["-fileCollector.glob"], strict=True):
        assert f'"{name}"' in excluded
        assert glob == f"/var/log/pods/kube-system_{name}-*/{name}/*.log"


def test_the_audit_log_is_read_without_its_older_parts(make: Callable[..., Cluster], given: PhaseContext) -> None:
    flags = args(objects(make(logging=ON, security={"audit": True}), given)["DaemonSet", "vlagent"])
    pattern = flags["-fileCollector.glob"][-1]
    assert fnmatch("/var/log/kubernetes/audit/audit.log", pattern)
    assert not fnmatch("/var/log/kubernetes/audit/audit-2026-12-24T10-00-00.000.log", pattern)
    assert json.loads(flags["-fileCollector.extraFields"][-1]) == {
        "host": "$(NODE)",
        "kubernetes.collector_ip": "$(POD_IP)",
        "SYSLOG_IDENTIFIER": "audit",
    }


def test_every_host_sends_its_journal_to_a_node_that_may_be_another(
    make: Callable[..., Cluster], given: PhaseContext
) -> None:
    cluster = make(logging=ON)
    phase = journals_phase(cluster, given)
    assert [step.host for step in phase.steps] == [host.name for host in cluster.all_hosts]
    assert all(step.host != API for step in phase.steps)
    workers = [f"{worker.node_address}:30428" for worker in cluster.hosts.workers]
    assert list(addresses_of(cluster, cluster.host_named("lb-1"))) == workers
    master = cluster.host_named("master-1")
    assert list(addresses_of(cluster, master)) == [f"{master.node_address}:30428", *workers]
    assert "extra_fields=host%3Dlb-1" in files(phase, "lb-1")["/usr/local/lib/mlops-infra/mlops-infra-journal"].content


def test_nodes_and_hosts_have_a_password_that_cannot_read_logs(
    make: Callable[..., Cluster], given: PhaseContext
) -> None:
    made = objects(make(logging=ON), given)
    agents = made["DaemonSet", "vlagent"]["spec"]["template"]["spec"]["volumes"]
    assert [volume["secret"]["secretName"] for volume in agents if "secret" in volume] == ["log-writers"]
    text = b64decode(made["Secret", "log-store"]["data"]["users.json"])
    admin, _, user = json.loads(text)["users"]
    assert admin["password"] == "for-%{ALL}" and b"%" not in text, "vmauth would look for a variable"
    assert [path["src_paths"] for path in user["url_map"]] == [["/insert/.*"]]
    phase = journals_phase(make(logging=ON), given)
    there = [file.content for host in ("lb-1", "master-1", "worker-1") for file in files(phase, host).values()]
    assert not [content for content in there if given.logging.admin.reveal() in content]


def test_the_password_on_hosts_is_for_root_and_quoted_for_curl(
    make: Callable[..., Cluster], given: PhaseContext
) -> None:
    login = files(journals_phase(make(logging=ON), given), "lb-1")[LOGIN]
    assert (login.mode, login.sensitive) == (0o600, True)
    assert login.content == 'user = "writer:se\\"c\\\\ret"\n'


def test_the_service_restarts_after_a_change_of_its_script(make: Callable[..., Cluster], given: PhaseContext) -> None:
    script = files(journals_phase(make(logging=ON), given), "lb-1")["/usr/local/lib/mlops-infra/mlops-infra-journal"]
    assert any(UNIT in handler.id for handler in script.notifies)


@pytest.mark.parametrize("store", ["opensearch", "elasticsearch"])
def test_fluentd_has_the_settings_that_lost_and_doubled_nothing(
    make: Callable[..., Cluster], given: PhaseContext, store: str
) -> None:
    text = objects(make(logging={"store": store}), given)["ConfigMap", "fluentd"]["data"]["fluent.conf"]
    before, output = ({line.strip() for line in part.splitlines()} for part in text.split("\n<match **>"))
    assert {"refresh_interval 2", "rotate_wait 60", f"@type {store}_genid", "hash_id_key _hash"} <= before
    assert {f"@type {store}", "write_operation create", "id_key _hash", "@type file", "retry_forever true"} <= output


def test_logstash_gets_the_users_filters_after_ours(make: Callable[..., Cluster], given: PhaseContext) -> None:
    made = objects(make(logging={"store": "opensearch", "logstash": True}), given)
    ours, theirs = (b64decode(text) for _, text in sorted(made["Secret", "logstash"]["data"].items()))
    assert b"http://opensearch.central-logs:9428/insert/logstash" in ours and theirs == b"filter {}"
    assert "endpoint http://logstash.central-logs:8080/" in made["ConfigMap", "fluentd"]["data"]["fluent.conf"]


@pytest.mark.parametrize(("store", "hosts"), [("opensearch", {"worker"}), ("victorialogs", set())])
def test_memory_maps_are_raised_where_opensearch_may_run(
    make: Callable[..., Cluster], given: PhaseContext, store: str, hosts: set[str]
) -> None:
    cluster = make(logging={"store": store})
    set_on = ((step.host, one) for step in hosts_phase(cluster, given).steps for one in step.resources)
    assert {cluster.role(h) for h, one in set_on if isinstance(one, Sysctls) and "max_map_count" in repr(one)} == hosts


@pytest.mark.parametrize(
    ("logging", "key"),
    [
        (ON | {"logstash": True}, "logstash"),
        ({"store": "opensearch", "pipelines": ["a.conf"]}, "pipelines"),
        ({"store": "opensearch", "memory": "512Mi"}, "memory"),
    ],
)
def test_settings_that_cannot_work_are_errors(make: Callable[..., Cluster], logging: object, key: str) -> None:
    assert [one.keys for one in check_addons(make(logging=logging)) if not one.warning] == [("logging", key)]
