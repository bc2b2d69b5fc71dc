"""What is deleted and what stays, with a real API server: the plan and the script must agree."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from typing import Any

import pytest
from api_server import SERVER, needs_binaries, start_api_server
from sandbox import NONCE, Sandbox

from mlops_infra.addons.logging.shared import NAMESPACE
from mlops_infra.addons.logging.store import _free_port
from mlops_infra.core import Change, Facts
from mlops_infra.engine.protocol.observe import ApiEndpoint, compile_observe
from mlops_infra.engine.protocol.parse import parse_answers
from mlops_infra.phases.addon.objects import config_map, namespace
from mlops_infra.resources import ApiObjects
from reference_platform import reference_cluster
from sample_objects import deployment, port, service

pytestmark = needs_binaries
KUBECTL = f"kubectl --kubeconfig /etc/kubernetes/admin.conf --server {SERVER}"


@pytest.fixture(scope="module")
def master() -> Iterator[Sandbox]:
    made = Sandbox("dash")
    try:
        start_api_server(made)
        made.run("sed -i 's/api.example.test/127.0.0.9/' /etc/kubernetes/admin.conf")
        yield made
    finally:
        made.close()


def look(master: Sandbox, probes: Any) -> Facts:
    reply = master.exchange("sh -s", compile_observe(probes, NONCE, ApiEndpoint(SERVER)))
    return parse_answers(reply.stdout, frozenset(probes), NONCE)


def converge(master: Sandbox, resource: ApiObjects, *, marks: bool = True) -> Change:
    """Returns the change as a plan shows it. Without `marks` it acts as releases did that adopted in silence."""
    facts = look(master, resource.probes())
    change = resource.diff(facts)
    assert change is not None
    shown = resource.diff(facts.merged(look(master, change.wants))) if change.wants else change
    assert shown is not None and (shown.actions, shown.reason) == (change.actions, change.reason), "same digest"
    for action in change.actions:
        if marks or "adopted" not in action.title:
            # No controller empties a namespace here.
            script = action.script.replace("delete -f -", "delete --wait=false -f -")
            reply = master.exchange(f"set -eu\n{script}", action.stdin)
            assert reply.rc == 0, (reply.stdout, reply.stderr)
    assert resource.diff(look(master, resource.probes())) is None
    return shown


def workload(name: str, inside: str, image: str) -> dict[str, Any]:
    return deployment(name, inside, {"containers": [{"name": name, "image": image}]})


def part(name: str) -> ApiObjects:
    objects = (namespace(name), config_map("ours", name, {"a": "b"}), workload("grafana", name, "grafana:11"))
    return ApiObjects(name, objects, inventory=name)


def switch_off(master: Sandbox, name: str) -> set[str]:
    """The kinds of the part's objects that are left."""
    shown = converge(master, ApiObjects(name, (), inventory=name))
    facts = look(master, part(name).probes())
    found = [one for probe in facts if (one := facts.value(probe)) and "deletionTimestamp" not in one["metadata"]]
    left = {one["kind"] for one in found}
    assert {title.split()[0] for title in shown.deletes} == {"Namespace", "ConfigMap", "Deployment"} - left
    return left


def by_hand(master: Sandbox, verb: str, *objects: dict[str, Any]) -> None:
    reply = master.exchange(f"{KUBECTL} {verb} -f -", "\n".join(map(json.dumps, objects)).encode())
    assert reply.rc == 0, reply.stderr


def test_our_own_objects_are_deleted(master: Sandbox) -> None:
    converge(master, part("own"))
    master.run(f"{KUBECTL} label namespace own team=a; {KUBECTL} -n own create configmap kube-root-ca.crt")
    master.run(f"{KUBECTL} -n own create secret generic ingress-nginx-admission")
    assert switch_off(master, "own") == set()


def test_objects_that_have_only_a_name_are_ours_too(master):
    kinds = ("ServiceAccount", "Secret", "ConfigMap")
    inside = [{"apiVersion": "v1", "kind": kind, "metadata": {"name": "x", "namespace": "bare"}} for kind in kinds]
    around = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "bare", "labels": {}}, "spec": {}}
    converge(master, ApiObjects("bare", (around, *inside), inventory="bare"))
    converge(master, ApiObjects("bare", (), inventory="bare"))
    assert master.run(f"{KUBECTL} -n bare get {','.join(kinds)} -o name") == ""
    assert master.run(f"{KUBECTL} get namespace bare -o jsonpath={{.status.phase}}") == "Terminating"


def test_so_are_those_that_we_applied_before_their_inventory(master: Sandbox) -> None:
    converge(master, ApiObjects("early", (namespace("early"),)))
    time.sleep(1.1)
    assert not part("early").foreign(look(master, part("early").probes()))
    converge(master, part("early"))
    assert switch_off(master, "early") == set()


def test_adopted_objects_stay_also_the_second_time(master: Sandbox) -> None:
    converge(master, ApiObjects("taken", (config_map("first", "default", {"a": "b"}),), inventory="taken"))
    by_hand(master, "create", namespace("taken"), workload("grafana", "taken", "grafana:12"))
    foreign = part("taken").foreign(look(master, part("taken").probes()))
    assert [one.title for one in foreign] == ["Namespace taken", "Deployment taken/grafana"]
    for _ in range(2):
        converge(master, part("taken"))
        assert switch_off(master, "taken") == {"Namespace", "Deployment"}
        assert not part("taken").foreign(look(master, part("taken").probes()))


@pytest.mark.parametrize(("name", "verb"), [("a", "create"), ("b", "apply"), ("c", "apply --server-side")])
def test_what_an_earlier_release_took_over_stays(master: Sandbox, name: str, verb: str) -> None:
    bare = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
    by_hand(master, verb, bare, workload("grafana", name, "grafana:12"))
    time.sleep(1.1)
    converge(master, part(name), marks=False)
    assert switch_off(master, name) == {"Namespace", "Deployment"}


CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
OTHERS = {
    "claim": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": CLAIM},
    "workload": workload("loki", "workload", "loki"),
    "secret": {"apiVersion": "v1", "kind": "Secret"},
    "settings": {"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "b"}},
    "ingress": {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "spec": {"defaultBackend": {"service": {"name": "loki", "port": {"number": 80}}}},
    },
}


@pytest.mark.parametrize("name", OTHERS)
def test_our_namespace_stays_with_what_others_have_put_there(master: Sandbox, name: str) -> None:
    converge(master, part(name))
    by_hand(master, "create", {**OTHERS[name], "metadata": {"name": "loki", "namespace": name}})
    assert switch_off(master, name) == {"Namespace"}


def test_only_our_earlier_log_store_gives_up_its_node_port(master: Sandbox) -> None:
    def store(name: str, number: int) -> dict[str, Any]:
        return service(name, NAMESPACE, name, (port("web", 80, nodePort=number),), type="NodePort")

    converge(master, ApiObjects("logs", (namespace(NAMESPACE), store("opensearch", 30428)), inventory="logging"))
    by_hand(master, "create", store("elasticsearch", 30429))
    hosts = {"masters": [{"name": "m", "address": "10.0.0.1"}]}
    cluster = reference_cluster(
        {"name": "site", "ssh": {"user": "ops"}, "hosts": hosts, "logging": {"store": "victorialogs"}}
    )
    objects = (namespace(NAMESPACE), store("victoria-logs", 30428))
    converge(master, ApiObjects("logs", objects, inventory="logging", before=(_free_port(cluster),)))
    ports = master.run(f"{KUBECTL} -n {NAMESPACE} get services -o 'jsonpath={{.items[*].spec.ports[0].nodePort}}'")
    assert ports == "30429 30428"
