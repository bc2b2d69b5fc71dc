"""The objects of the node keeper, its logins, and what these open."""

import base64
import json
from types import SimpleNamespace

import pytest

from ml_cluster import cluster
from mlops_infra.addons.ml.addon import ADDON as ML
from mlops_infra.addons.ml.login import Login, node_keeper_login, serving_logins
from mlops_infra.addons.ml.logins import grant_of, keys_of_seaweedfs
from mlops_infra.addons.ml.programs.keeper import logins
from mlops_infra.addons.ml.shared import Stores
from mlops_infra.addons.ml.tool import LOGIN_LABEL
from mlops_infra.addons.workbench.addon import ADDON as WORKBENCH
from mlops_infra.core import Secret
from mlops_infra.phases.context import PhaseContext
from mlops_infra.resources import ApiObjects
from mlops_infra.resources.api_leaves import differences
from shipped import files_in

KEEPER = ("DaemonSet", "mlops-ml", "node-keeper")


def stores(root="a", teams=("vision",), **more):
    made = cluster(workbench={"enabled": True}, teams=[{"name": name} for name in teams], **more)
    secrets = {name: Secret(f"{root}-secret-{name}") for name in ML.secrets(made)}
    return Stores(made, PhaseContext(Secret(""), None, None, secrets=secrets))


def objects(site, addon=WORKBENCH):
    applied = (resource for resource in addon.resources(site.cluster, site.context) if isinstance(resource, ApiObjects))
    manifests = (manifest for resource in applied for manifest in resource.manifests)
    return {(made["kind"], made["metadata"].get("namespace"), made["metadata"]["name"]): made for made in manifests}


def pod_of(site):
    return objects(site)[KEEPER]["spec"]["template"]


def test_it_mounts_the_cache_of_each_namespace_where_its_settings_say():
    site = stores(access={"operator_namespaces": ["a" * 63]})
    pod = pod_of(site)["spec"]
    on_host = {volume["name"]: volume["hostPath"]["path"] for volume in pod["volumes"] if "hostPath" in volume}
    mounted = {mount["mountPath"]: on_host.get(mount["name"]) for mount in pod["containers"][0]["volumeMounts"]}
    config_map = objects(site)["ConfigMap", "mlops-ml", "node-keeper"]
    caches = json.loads(config_map["data"]["settings.json"])["caches"]
    assert {name: mounted[folder] for name, folder in caches.items()} == {
        name: f"/var/lib/mlops-infra/cache/{name}" for name in ("a" * 63, "vision")
    }
    assert max(map(len, on_host)) <= 63 and "mlops_infra/pod/node_keeper.py" in files_in(config_map)


def test_only_other_logins_or_teams_replace_its_pods():
    assert pod_of(stores()) == pod_of(stores(workers=4))
    assert pod_of(stores(root="b")) != pod_of(stores()) != pod_of(stores(teams=()))


def test_it_runs_on_a_master_only_if_runs_can():
    def terms(site):
        (required,) = pod_of(site)["spec"]["affinity"]["nodeAffinity"].values()
        return [term["matchExpressions"][0].get("values") for term in required["nodeSelectorTerms"]]

    assert (terms(stores()), terms(stores(workers=0))) == ([None], [None, ["m1"]])


def test_each_namespace_gets_the_login_of_its_workspace_which_mlflow_learns():
    site = stores(ml={"database": {"address": "db.example.org", "name": "m", "user": "m", "password": {"env": "A"}}})
    stored = [made for made in objects(site, ML).values() if LOGIN_LABEL in made["metadata"].get("labels", {})]
    known = {login.user: login for login in map(Login.of, stored)}
    for namespace, team in (("apps", ""), ("vision", "vision")):
        variables = json.loads(base64.b64decode(objects(site)["Secret", "mlops-ml", "node-keeper"]["data"][namespace]))
        login = known[variables["MLFLOW_TRACKING_USERNAME"]]
        assert (login.team, login.role, login.password) == (team, "operator", variables["MLFLOW_TRACKING_PASSWORD"])
        assert logins.GRANTED.fullmatch(login.user), "the keeper would not delete it with its team"


def test_its_login_is_no_grant_of_a_person():
    stored = node_keeper_login(stores()).secret()
    stored["metadata"]["creationTimestamp"] = "2026-01-01T00:00:00Z"
    assert grant_of(stored) is None and keys_of_seaweedfs(SimpleNamespace(items=lambda *_: [stored])) == ()


def test_its_login_opens_neither_the_registry_nor_a_bucket(monkeypatch):
    served = serving_logins(stores(), "vision")[0]
    grants, allowed, written = [logins.Grant(*node_keeper_login(stores(), "vision")), logins.Grant(*served)], [], []

    def garage(*_, **__):
        return []

    garage.buckets, garage.members = dict, list
    monkeypatch.setenv("S3_KEYS", "[]")
    monkeypatch.setattr(logins, "working", lambda *_: garage)
    monkeypatch.setattr(logins, "allow", lambda _, key, *__, **___: allowed.append(key.name))
    logins.s3(None, {"buckets": ["data"], "writers": {}, "garage": ["garage"]}, grants)
    nodes = {"data": dict.fromkeys(("htpasswd", "login"), base64.b64encode(b"nodes:x").decode())}
    api = SimpleNamespace(call=lambda *_: nodes, get=str, patch=lambda _, body: written.append(body), items=garage)
    logins.registry(api, {}, grants)
    assert allowed == [served.user] and "node-keeper" not in written[0]["stringData"]["htpasswd"]


@pytest.mark.parametrize("namespace", ["apps", "vision"])
def test_runs_and_the_keeper_note_unsaved_results_and_up_leaves_these_alone(namespace):
    made = objects(stores())
    wanted = made["ConfigMap", namespace, "mlops-unsaved"]
    assert "data" not in wanted and differences(wanted, wanted | {"data": {"run-a-0": "{}"}}) == []
    (rule,) = made["Role", namespace, "mlops-node-keeper"]["rules"]
    assert (rule["resourceNames"], rule["verbs"]) == (["mlops-unsaved"], ["get", "patch"])
    assert rule in made["Role", namespace, "mlops-run"]["rules"]
    assert made["RoleBinding", namespace, "mlops-node-keeper"]["subjects"][0]["namespace"] == "mlops-ml"
    assert json.loads(made["ConfigMap", namespace, "mlops-workbench"]["data"]["settings.json"])["has_node_keeper"]
