"""What `up`, `doctor` and `access revoke` make of teams that begin and end, and of their endpoints."""

import json
import subprocess
from types import SimpleNamespace

import pytest

from ml_cluster import cluster
from mlops_infra.addons.ml import garage_nodes
from mlops_infra.addons.ml.archives import ENDPOINTS, archives_of, lost_endpoints
from mlops_infra.addons.ml.guards import _inheritances
from mlops_infra.addons.ml.new_instances import room_findings
from mlops_infra.addons.ml.restore import _not_in_dump, heirs_after
from mlops_infra.addons.ml.shared import STATE
from mlops_infra.addons.ml.tool import tool
from mlops_infra.addons.workbench import guards
from mlops_infra.addons.workbench.shared_secrets import Endpoint, Namespace
from mlops_infra.app.access import leftovers
from mlops_infra.app.guards.namespaces import access_findings
from mlops_infra.app.site.guards import format_findings
from mlops_infra.app.site.record import Record
from mlops_infra.app.site.truth import Truth
from mlops_infra.core import ABSENT, ApiObject, CommandFact, Facts, Unknown
from mlops_infra.kube.probes import NODES
from mlops_infra.phases.access import VIEWER, team_record, team_record_probe, team_role
from mlops_infra.phases.earlier_operators import IN_NAMESPACES, LABEL, EarlierOperators
from mlops_infra.phases.record import FORMAT
from mlops_infra.phases.user_pods import POLICY, user_pods_policy
from mlops_infra.pod.contract.endpoints import ENDPOINT, PREVIOUS, SERVES
from mlops_infra.pod.contract.names import ABOUT, ORDER, SERVING_LOGIN
from mlops_infra.pod.contract.store_needs import need_of_deployment
from mlops_infra.pod.serving.switching import STORED
from mlops_infra.resources import ENFORCE

VISION = [{"name": "vision"}]
ROLE = ApiObject("rbac.authorization.k8s.io/v1", "ClusterRole", VIEWER)


def item(namespace, name, labels=(), annotations=(), **content):
    metadata = {"namespace": namespace, "name": name, "labels": dict(labels), "annotations": dict(annotations)}
    return {"metadata": metadata, **content}


def endpoint(namespace, name="wine", serves="models:/wine@champion", kind="serve"):
    def template(version):
        return {"metadata": {"annotations": {STORED: f"1/versions/{version}.tar.gz", SERVES: serves}}}

    notes = {PREVIOUS: json.dumps(template("old"))}
    return item(namespace, f"{kind}-{name}", {ENDPOINT: name}, notes, spec={"template": template("new")})


def schedule(namespace, name, person):
    template = {"metadata": {"annotations": {ORDER: json.dumps({"person": person})}}}
    return item(namespace, name, {"mlops/schedule": name}, spec={"jobTemplate": {"spec": {"template": template}}})


def refused(namespace, was_team, deployments, schedules=(), runs=(), severity="refuse"):
    inventories = {
        "mlops-infra-workbench": f"v1 Secret {namespace}/{SERVING_LOGIN}",
        "mlops-infra-access": f"{ROLE.api_version} ClusterRole /{team_role(namespace)}" if was_team else "",
    }
    answers = {ENDPOINTS: deployments, guards.SCHEDULES: schedules, guards.RUNS: runs}
    answers |= {probe: {"data": {"objects": inventories[probe.name]}} for probe in guards.PROBES - answers.keys()}
    findings = guards.refusals(cluster(teams=VISION), Facts(answers))
    return [found.brief for found in findings if found.severity == severity]


def test_an_unread_inventory_is_refused_unless_no_api_answers():
    (found,) = guards.refusals(cluster(teams=VISION), Facts({ENDPOINTS: ()}))
    assert found.severity == "refuse" and "cannot be read" in found.brief
    assert not list(guards.refusals(cluster(teams=VISION), Facts()))


@pytest.mark.parametrize(
    ("namespace", "was_team", "change"),
    [("vision", False, "become a team"), ("apps", True, "stop being a team"), ("speech", True, "leave cluster.yaml")],
)
def test_a_namespace_with_endpoints_keeps_its_team(namespace, was_team, change):
    assert refused(namespace, was_team, (endpoint(namespace),)) == [
        f"{namespace} would {change} while it has endpoints: wine"
    ]
    assert refused(namespace, was_team, (endpoint("other"),)) == []
    assert "has schedules: nightly" in refused(namespace, was_team, (), (schedule(namespace, "nightly", "ada"),))[0]
    ended = {"conditions": [{"type": "Complete", "status": "True"}]}
    runs = [item(namespace, "run", {"mlops/id": id_}, status=status) for id_, status in (("a1", {}), ("b2", ended))]
    assert refused(namespace, was_team, (), runs=runs[:1]) == [
        f"{namespace} would {change} while it has unfinished runs: a1"
    ]
    unfinished = [said for said in refused(namespace, was_team, (), runs=runs) if "unfinished" in said]
    assert unfinished == [f"{namespace} would {change} while it has unfinished runs: a1"]
    has_new_operators = change != "leave cluster.yaml"
    assert any("ended runs" in said for said in refused(namespace, was_team, (), runs=runs[1:])) == has_new_operators
    assert len(refused(namespace, was_team, (), severity="warn")) == (change == "become a team")
    assert "cannot be read" in refused(namespace, was_team, Unknown("timed out"))[0]


def test_endpoints_do_not_stop_an_up_that_leaves_their_team_alone():
    assert refused("vision", True, (endpoint("vision"),)) == refused("apps", False, (endpoint("apps"),)) == []


def test_only_grants_without_a_team_lose_the_namespace_of_a_team():
    def binding(namespace, name, **grant):
        return item(namespace, name, {LABEL: name}, {LABEL: json.dumps({"for": name, **grant})})

    kept = (binding("apps", "ada"), binding("vision", "sam", team="vision"), item("vision", "odd", {LABEL: "1"}))
    assert EarlierOperators(("vision",)).diff(Facts({IN_NAMESPACES: kept})) is None
    change = EarlierOperators(("vision",)).diff(Facts({IN_NAMESPACES: (*kept, binding("vision", "ada"))}))
    assert change.reason == "ada (ada) loses the namespace vision"
    assert change.actions[0].script.count("delete rolebinding") == 1


@pytest.mark.parametrize(
    ("labels", "record", "severities"),
    [
        ({}, ABSENT, ["refuse"]),
        ({ENFORCE: "privileged"}, {}, ["warn"]),
        ({ENFORCE: "restricted"}, ABSENT, []),
        ({"app.kubernetes.io/managed-by": "mlops-infra"}, ABSENT, []),
    ],
)
def test_a_team_needs_pod_security(labels, record, severities):
    namespace = item("", "vision", labels)
    api = Facts({ApiObject("v1", "Namespace", "vision"): namespace, team_record_probe("vision"): record})
    assert [found.severity for found in access_findings(cluster(teams=VISION), api)] == severities


@pytest.mark.parametrize(("setting", "is_created"), [(None, True), (True, True), (False, False)])
def test_a_running_platform_gets_the_policy_for_pods_unless_it_declines(setting, is_created):
    made = cluster(access={"confine_pods": setting})
    resource = user_pods_policy(made)
    api = Facts(dict.fromkeys(resource.probes(), ABSENT) | {ROLE: {}, POLICY: ABSENT})
    assert (resource.diff(api) is not None) == is_created
    assert not any(access_findings(made, api))


@pytest.mark.parametrize(
    ("present", "serves", "remedies"),
    [
        (["workspaces/vision/1/versions/new.tar.gz"], "", []),
        (["workspaces/vision/1/versions/old.tar.gz"], "", ["mlops rollback wine"]),
        (["1/versions/new.tar.gz"], "models:/wine/3", ["mlops serve --keep --name wine models:/wine/3"]),
        ([], "python app.py", ["mlops serve --keep --name wine -- python app.py"]),
    ],
)
def test_an_endpoint_without_its_archive_gets_the_command_that_mends_it(present, serves, remedies):
    deployments = [endpoint("vision", serves=serves), endpoint("vision", kind="canary"), endpoint("former")]
    needs = list(map(need_of_deployment, deployments))
    assert len(archives_of(cluster(teams=VISION), needs)) == 2
    assert [lost.remedy for lost in lost_endpoints(cluster(teams=VISION), needs, set(present))] == remedies


@pytest.mark.parametrize("has_them", [True, False])
def test_a_restore_names_the_endpoints_schedules_and_runs_whose_files_the_dump_lacks(has_them):
    pod = {"metadata": {"annotations": {ORDER: json.dumps({"artifacts": f"1/{'a' * 32}/artifacts"})}}}
    nightly = item(
        "vision", "nightly", {"mlops/schedule": "nightly"}, spec={"jobTemplate": {"spec": {"template": pod}}}
    )
    run = item("vision", "run-a1", {"mlops/id": "a1"}, spec={"template": pod}, status={})
    objects = {"deployments": [endpoint("vision")], "cronjobs": [nightly], "jobs": [run]}
    admin = SimpleNamespace(
        platform=SimpleNamespace(cluster=cluster(teams=VISION, workbench={"enabled": True})),
        items=lambda kind, *_: objects.get(kind, []),
        tool=lambda *words: "\n".join(word for word in words if has_them and word.startswith("workspaces/vision/")),
    )
    lost, unmet = _not_in_dump(admin)
    named = [one.name for one in (*lost, *unmet)]
    assert named == ([] if has_them else ["vision/wine", "a1", "nightly"])


@pytest.mark.parametrize(
    ("emptied", "shared", "record", "gets"),
    [
        ("vision", None, ABSENT, []),
        ("", None, ABSENT, ["bucket"]),
        ("vision", {"path": "/mnt/ml"}, ABSENT, ["/shared"]),
        ("", {"path": "/mnt/ml"}, {}, []),
    ],
)
def test_a_new_team_gets_nothing_of_a_deleted_one_unasked(emptied, shared, record, gets):
    api = Facts({STATE: {"data": {"salts": "vision=3f9c", "emptied": emptied}}, team_record_probe("vision"): record})
    findings = _inheritances(cluster(teams=VISION, ml={"shared": shared}), api)
    assert [finding.brief.split()[7] for finding in findings] == gets


@pytest.mark.parametrize(
    ("saved", "heirs"), [("2030-01-31 02:59:59 UTC", ("vision",)), ("2030-01-31 03:00:01 UTC", ())]
)
def test_ml_restore_names_a_team_that_is_younger_than_the_dump_and_had_a_predecessor(saved, heirs):
    teams = ("vision", "speech")
    admin = SimpleNamespace(
        platform=SimpleNamespace(cluster=SimpleNamespace(team_names=teams)),
        state=lambda: SimpleNamespace(noted={"emptied": "vision gone"}),
        items=lambda *_: [
            {"metadata": {"name": team_record(team), "creationTimestamp": "2030-01-31T03:00:00Z"}} for team in teams
        ],
    )
    assert heirs_after(admin, saved) == heirs


def test_an_endpoint_that_does_not_get_ready_goes_back_and_lets_the_rotation_go_on():
    failed = {"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded"}
    spec = {
        "replicas": 1,
        "progressDeadlineSeconds": 9,
        "strategy": {"type": "RollingUpdate"},
        "template": item("", ""),
    }
    deployment, patches = item("vision", "serve-wine", spec=spec, status={"conditions": [failed]}), []
    deployment["metadata"]["generation"] = 2
    admin = SimpleNamespace(items=lambda *words: [deployment] if "deployments" in words else [], run=patches.append)
    assert Namespace(admin, "vision").restart(Endpoint("vision", "wine", (), True, True)) is False
    assert 'restartedAt": null' in patches[-1]


def test_the_leftovers_of_a_leaver():
    def run(id_, person, **status):
        return item("vision", id_, {"mlops/id": id_}, {ABOUT: json.dumps({"person": person})}, status=status)

    listed = {
        "jobs": (
            run("a1", "ada"),
            run("b1", "bob"),
            run("a2", "ada", conditions=[{"type": "Complete", "status": "True"}]),
            item("vision", "own", spec={"template": {"metadata": {"annotations": {"mlops/person": "ada"}}}}),
        ),
        "cronjobs": (schedule("vision", "nightly", "ada"), schedule("vision", "weekly", "bob")),
        "secrets": (
            item("vision", "serve-wine", {ENDPOINT: "wine"}),
            item("speech", "serve-chat", {ENDPOINT: "chat"}),
            item("vision", SERVING_LOGIN),
        ),
        "rolebindings": (
            item("vision", "ci", subjects=[{"kind": "ServiceAccount", "name": "ci"}]),
            item("vision", "x"),
        ),
    }
    api = Facts({probe: listed[probe.resource] for probe in leftovers.PROBES})
    left = leftovers.leftovers_in(api, "vision", "vision", {"ada"})
    assert left == leftovers.Leftovers("vision", "vision", ("a1",), ("own",), ("wine",), True, ("ci",), ("nightly",))


@pytest.mark.parametrize(
    ("labelled", "found"), [(3, []), (2, [("w2", "refuse"), ("", "warn")])], ids=["all have the label", "one lacks it"]
)
def test_no_instance_of_garage_is_left_without_a_node(labelled, found):
    made = cluster(ml={"object_store_nodes": {"disk": "large"}})
    nodes = tuple(item("", f"w{number}", {"disk": "large" if number < labelled else "small"}) for number in range(3))
    claims = {
        probe: item("", "", annotations={"volume.kubernetes.io/selected-node": f"w{probe.name[-1]}"})
        for probe in garage_nodes.probes(made) - {NODES}
    }
    findings = garage_nodes.stranded_instances(made, Facts({NODES: nodes, **claims}))
    assert [(finding.host, finding.severity) for finding in findings] == found


def test_no_instance_of_garage_may_get_a_disk_that_is_too_small():
    made, free = cluster(), {"w0": 90, "w1": 30, "w2": None}

    def look(asked):
        def facts_of(node):
            said = f"disk 0 {free[node] * 2**20} {100 * 2**20}" if free[node] else ""
            return Facts(dict.fromkeys(asked[node], CommandFact(0, said)))

        return SimpleNamespace(of=facts_of)

    now = SimpleNamespace(cluster=made, nodes={}, places=lambda _: made.pod_nodes, platform=SimpleNamespace(look=look))
    small, unread = room_findings(now, 10 * 2**30, without=())
    assert (small.host, small.severity, unread.host, unread.severity) == ("w1", "refuse", "w2", "refuse")
    assert "room for only 8.0 GiB" in small.brief and not list(room_findings(now, 10 * 2**30, without=("w1", "w2")))


def test_a_platform_with_a_later_format_is_refused():
    assert not list(format_findings(FORMAT))
    (refusal,) = Truth.staleness(SimpleNamespace(), None, Record(format=FORMAT + 1), overwrite=True)
    assert refusal.severity == "refuse" and "upgrade mlops-infra" in refusal.remedy


STAND_INS = """
kubectl() {
  case "$*" in
  *'get nodes --selector=disk=large '*) printf xx ;;
  *'get nodes '*) printf xxx ;;
  *'get pods -l app.kubernetes.io/name=garage'*) printf 'garage-0\\ngarage-1\\n' ;;
  *'get pods '*) echo postgres-1 ;;
  esac
}
wait_begins() { :; }
goes_on() { verdict=$1 status=1; false; }
why() { :; }
left() { :; }
"""
"""Stand-ins for a cluster with three workers, of which two have the label and an instance. A wait ends at once."""


@pytest.mark.parametrize(("labels", "missing"), [({"disk": "large"}, ""), ({}, "garage: 2 of 3 ready\n")])
def test_no_instance_of_garage_is_awaited_on_a_node_without_its_labels(labels, missing):
    script = STAND_INS + tool(cluster(ml={"object_store_nodes": labels}), "restarted")
    done = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False)
    assert (done.stdout, done.stderr) == (missing, "")
