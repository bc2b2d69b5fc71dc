"""What the roles and the admission policies allow users to do, at a real API server.

tests/lab/test_ml_roles.py tries the same table with real grants, and also its rows for MLflow, S3 and the registry.
"""

import importlib
import json
import os
import re
import shlex
from collections import defaultdict
from dataclasses import replace
from datetime import timedelta
from urllib.parse import urlencode

import pytest
from api_server import SERVER, needs_binaries, start_api_server, start_controllers
from platform_lab import wait_for
from sandbox import Sandbox

from mlops_infra.addons.ingress.reserved import policy_objects
from mlops_infra.app.access.grant import GROUP, _roles, new_grant
from mlops_infra.app.access.listing import bindings
from mlops_infra.client.runs.credentials import _UNTIL as UNTIL
from mlops_infra.core import ABSENT, Facts
from mlops_infra.phases.access import AUDITOR, VIEWER, access_phase, team_role
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.grant_bindings import ReadersOfNamespaces
from reference_platform import reference_cluster
from role_table import column

pytestmark = [*needs_binaries, pytest.mark.long]

DOMAIN = "ml.example.test"
TEAMS = ("vision", "speech")
CLUSTER = reference_cluster(
    {
        "name": "ml",
        "ssh": {"user": "ubuntu"},
        "hosts": {
            "masters": [{"name": "master-1", "address": "10.0.0.11"}],
            "workers": [{"name": "worker-1", "address": "10.0.0.21"}],
        },
        "ingress": {"domain": DOMAIN},
        "ml": {"tracking": True, "registry": True, "queue": True},
        "teams": [{"name": name} for name in TEAMS],
    }
)
KUBECTL = "kubectl --kubeconfig /etc/kubernetes/admin.conf"
CA = "/etc/kubernetes/pki/ca.crt"
CA_KEY = "/etc/kubernetes/pki/ca.key"
CONTAINER = {"name": "main", "image": "python:3.13-slim"}
NEEDS_VOLUMES = "claim the cache volume of `vision`"
"""The controller of volumes decides this row, so only the lab tries it."""


def create(master, manifest, *options):
    """Returns what kubectl says, also where the API refuses."""
    reply = master.exchange(f"{KUBECTL} create {' '.join(options)} -f - 2>&1", json.dumps(manifest).encode())
    return reply.stdout.decode()


def create_all(master, objects):
    listed = {"apiVersion": "v1", "kind": "List", "items": list(objects)}
    reply = master.exchange(f"{KUBECTL} create -f -", json.dumps(listed).encode())
    assert reply.rc == 0, reply.stderr


def create_pod(master, namespace, spec):
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x"}, "spec": {"containers": [CONTAINER], **spec}}
    return create(master, pod, "--dry-run=server", "-n", namespace)


def apply_access_phase(master):
    """Runs the actions that `up` has for a new platform."""
    (step,) = access_phase(CLUSTER, PhaseContext(None, None, None)).steps
    for resource in step.resources:
        change = resource.diff(Facts(dict.fromkeys(resource.probes(), ABSENT)))
        if change is None:
            continue
        for action in change.actions:
            reply = master.exchange(f"set -eu\n{action.script}", action.stdin)
            assert reply.rc == 0, reply.stderr


@pytest.fixture(scope="module")
def master():
    made = Sandbox("dash")
    try:
        # As kubeadm starts it. Otherwise it would refuse a privileged pod in any namespace.
        start_api_server(made, "--allow-privileged")
        made.run("sed -i 's/api.example.test/127.0.0.9/' /etc/kubernetes/admin.conf")
        start_controllers(made, "clusterrole-aggregation", "serviceaccount", "resourcequota")
        apply_access_phase(made)
        made.run(f"{KUBECTL} create namespace mlops-ml")
        create_all(made, [*policy_objects(CLUSTER), *manifests("queue/teams", CLUSTER, gpu="nvidia.com/gpu")])
        for team in TEAMS:
            wait_for(lambda team=team: "created" in create_pod(made, team, {}), 60, 1)
            # A pod without a node has an empty log.
            made.run(f"{KUBECTL} -n {team} run roles --image=none")
        for role in (AUDITOR, "view", team_role("speech", "viewer"), team_role("speech", "operator"), "edit"):
            wait_for(lambda role=role: "pods/log" in made.run(f"{KUBECTL} get clusterrole {role} -o json"), 60, 1)
        # The API server reads new policies within a few seconds. This one is the last.
        wait_for(lambda: "denied request" in create_pod(made, "vision", {"priorityClassName": "mlops-queued"}), 60, 1)
        yield made
    finally:
        made.close()


def certificate_of(master, user):
    """Returns the options of kubectl for a new certificate of this user."""
    master.run(
        f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -CA {CA} -CAkey {CA_KEY} "
        f"-keyout /tmp/user.key -out /tmp/user.crt -subj /O={GROUP}/CN={user} -addext extendedKeyUsage=clientAuth"
    )
    return ["--client-certificate=/tmp/user.crt", "--client-key=/tmp/user.key"]


def cells(title):
    """The cells of a column that the API server decides alone."""
    places = column("Where")
    of_the_api = {row: cell for row, cell in column(title).items() if places[row] in ("API", "Ingress")}
    del of_the_api[NEEDS_VOLUMES]
    return of_the_api


@pytest.fixture
def rights(master, tmp_path, monkeypatch):
    """A function that tries the API's rows of the table with these options of kubectl, as the lab's client does."""

    def tried(login, team=""):
        options = shlex.join(["--kubeconfig=/dev/null", f"--server={SERVER}", f"--certificate-authority={CA}", *login])
        inside = master.argv(f'exec /usr/local/bin/kubectl {options} "$@"')
        (tmp_path / "kubectl").write_text(f'#!/bin/sh\nexec {shlex.join(inside)} sh "$@"\n')
        (tmp_path / "kubectl").chmod(0o755)
        # The client reads its variables when it is imported.
        monkeypatch.setenv("MLFLOW_WORKSPACE", team)
        client = importlib.reload(importlib.import_module("ml_rights"))
        no_data = defaultdict(str)
        actions = client.actions(DOMAIN, no_data)
        for name in TEAMS:
            actions |= client.team_actions(DOMAIN, name, no_data)
        return {row: " | ".join(sorted(set(map(client.outcome, actions[row])))) for row in cells("Where")}

    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("MLFLOW_TRACKING_URI", "http://127.0.0.1")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    return tried


@pytest.mark.parametrize(
    ("title", "role", "team"),
    [
        ("viewer", "viewer", ""),
        ("operator", "operator", ""),
        ("auditor", "auditor", ""),
        ("viewer of `speech`", "viewer", "speech"),
        ("operator of `speech`", "operator", "speech"),
    ],
)
def test_the_bindings_of_a_grant_give_the_rights_of_its_column(master, rights, title, role, team):
    grant = new_grant(CLUSTER, "ada", role, timedelta(days=1), team)
    create_all(master, bindings(grant, *_roles(grant)))
    assert rights(certificate_of(master, grant.user), team) == cells(title)


def test_up_gives_a_viewer_of_release_0_5_the_operators_namespaces(master, rights):
    grant = replace(new_grant(CLUSTER, "old", "viewer", timedelta(days=1)), namespaces=())
    create_all(master, bindings(grant, *_roles(grant)))

    def change_for(*namespaces):
        resource = ReadersOfNamespaces(VIEWER, namespaces)
        lists = {
            probe: json.loads(master.run(f"{KUBECTL} get {probe.resource} -A -l {probe.selector} -o json"))["items"]
            for probe in resource.probes()
        }
        return resource.diff(Facts({probe: tuple(items) for probe, items in lists.items()}))

    for namespaces in (("apps", "vision"), ("apps",)):
        for action in change_for(*namespaces).actions:
            reply = master.exchange(f"set -eu\n{action.script}", action.stdin)
            assert reply.rc == 0, reply.stderr
        assert change_for(*namespaces) is None
    assert rights(certificate_of(master, grant.user)) == cells("viewer")


def test_an_operator_deletes_expired_credentials_by_their_label(master):
    grant = new_grant(CLUSTER, "ada", "operator", timedelta(days=1))
    create_all(master, bindings(grant, *_roles(grant)))
    for name, labels in (("old", {UNTIL: "1799000000"}), ("new", {UNTIL: "1799000002"}), ("own", {})):
        metadata = {"name": name, "namespace": "apps", "labels": labels}
        create_all(master, [{"apiVersion": "v1", "kind": "Secret", "metadata": metadata}])
    path = "/api/v1/namespaces/apps/secrets?" + urlencode({"labelSelector": f"{UNTIL}<1799000001"})
    master.run(f"{KUBECTL} --as {grant.user} delete --raw '{path}'")
    assert master.run(f"{KUBECTL} -n apps get secrets -o name").split() == ["secret/new", "secret/own"]


def test_a_certificate_without_bindings_has_no_rights(master, rights):
    assert rights(certificate_of(master, "revoked")) == cells("revoked")


def test_the_account_of_a_pod_has_no_rights(master, rights):
    token = master.run(f"{KUBECTL} -n apps create token default").strip()
    assert rights([f"--token={token}"]) == cells("pod")


@pytest.mark.parametrize("namespace", ["apps", "speech"])
@pytest.mark.parametrize(
    ("spec", "is_refused"),
    [
        ({"tolerations": [{"operator": "Exists"}]}, True),
        ({"nodeName": "master-1"}, True),
        ({"priorityClassName": "system-cluster-critical"}, True),
        ({"nodeName": "worker-1", "tolerations": [{"key": "nvidia.com/gpu", "operator": "Exists"}]}, False),
    ],
)
def test_users_pods_stay_off_the_masters_and_get_no_system_priority(master, namespace, spec, is_refused):
    said = create_pod(master, namespace, spec)
    assert ("denied request" in said, "created" in said) == (is_refused, not is_refused), said


@pytest.mark.parametrize("name", ["system-node-critical", "mlops-queued"])
def test_a_pod_cannot_choose_a_class_that_takes_the_gpus_of_others(master, name):
    def set_action_of_confine_pods(action):
        patch = json.dumps({"spec": {"validationActions": [action]}})
        master.run(f"{KUBECTL} patch validatingadmissionpolicybinding mlops-infra-user-pods --type=merge -p '{patch}'")

    def answer():
        return create_pod(master, "vision", {"priorityClassName": name})

    # That policy also refuses a class of the system, and the API names only one. Not every platform has it.
    set_action_of_confine_pods("Audit")
    try:
        wait_for(lambda: re.search("team-priorities' denied request: .*priority class", answer()), 60, 1)
    finally:
        set_action_of_confine_pods("Deny")
        wait_for(lambda: "denied request" in create_pod(master, "vision", {"nodeName": "master-1"}), 60, 1)
