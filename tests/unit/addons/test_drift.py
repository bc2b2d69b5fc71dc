"""Drift by the API's record of field managers."""

from mlops_infra.resources.api_drift import drift

APPLIED = {"spec": {"replicas": 1, "caBundle": "x", "containers": [{"name": "a", "image": "a:1", "cpu": 0.5}]}}
CONTAINER = {".": {}, "f:name": {}, "f:image": {}, "f:cpu": {}}


def found(container, *others, replicas=1, image="a:1"):
    ours = {"f:containers": {'k:{"name":"a"}': container}} | ({} if others else {"f:replicas": {}})
    managers = [{"manager": "helm", "fieldsV1": {"f:spec": ours}}]
    managers += [{"manager": name, "fieldsV1": {"f:spec": {"f:replicas": {}}}} for name in others]
    spec = {"replicas": replicas, "caBundle": "y", "containers": [{"name": "a", "image": image, "cpu": "500m"}]}
    return {"metadata": {"managedFields": managers}, "spec": spec}


def test_what_the_api_respells_or_an_autoscaler_sets_is_no_drift():
    assert drift(APPLIED, found(CONTAINER), "helm") == []
    assert drift(APPLIED, found(CONTAINER, "kube-controller-manager", replicas=5), "helm") == []


def test_what_a_person_has_changed_is():
    taken = {key: value for key, value in CONTAINER.items() if key != "f:image"}
    assert drift(APPLIED, found(taken, "kubectl", replicas=5, image="a:2"), "helm") == [
        "spec.replicas: 5 → 1",
        "spec.containers.[a].image: a:2 → a:1",
    ]
