"""`kubelet.protect_platform`."""

import pytest

from mlops_infra.core import ABSENT, API, Facts, Phase, Step
from mlops_infra.phases.passes.liveness import with_patient_liveness
from mlops_infra.phases.passes.priorities import with_priorities
from mlops_infra.phases.programs import install_phases
from mlops_infra.resources import ApiObjects
from mlops_infra.resources.api_objects import probe_of
from sample_objects import daemon_set


@pytest.fixture
def declared(make, context):
    def objects(**kubelet):
        cluster = make(kubelet=kubelet, ingress={"controller": "traefik"})
        resources = (r for phase in install_phases(cluster, context) for step in phase.steps for r in step.resources)
        return {one.name: one for one in resources if isinstance(one, ApiObjects)}

    return objects


def classes(resources):
    workloads = (one for r in resources.values() for one in r.manifests if "template" in one.get("spec", {}))
    return {one["metadata"]["name"]: one["spec"]["template"]["spec"].get("priorityClassName") for one in workloads}


def test_every_workload_is_critical_but_only_with_the_setting(declared):
    before, after = classes(declared()), classes(declared(protect_platform=True))
    assert before["traefik"] is None and before["node-exporter"] == "system-node-critical"
    assert after == {name: given or "system-cluster-critical" for name, given in before.items()}


def test_only_containers_without_requests_get_some(make):
    pod = {"containers": [{"name": "a"}, {"name": "b", "resources": {"requests": {"cpu": "1"}}}]}
    phase = Phase("a", "A", (Step("a", API, (ApiObjects("a", (daemon_set("a", "a", pod),)),)),))
    (made,) = with_priorities(phase, make(kubelet={"protect_platform": True})).steps[0].resources[0].manifests
    assert [one["resources"]["requests"]["cpu"] for one in made["spec"]["template"]["spec"]["containers"]] == [
        "50m",
        "1",
    ]


@pytest.mark.parametrize(("is_protected", "timeout"), [(False, 1), (True, 3)])
def test_upstreams_liveness_probes_are_patient_only_with_the_setting(declared, is_protected, timeout):
    manifests = declared(protect_platform=is_protected)["MetalLB"].manifests
    (speaker,) = (manifest for manifest in manifests if manifest["kind"] == "DaemonSet")
    probe = speaker["spec"]["template"]["spec"]["containers"][0]["livenessProbe"]
    assert (probe["timeoutSeconds"], probe["httpGet"]) == (timeout, {"port": "monitoring"})


@pytest.mark.parametrize(
    ("probe", "changes"),
    [
        pytest.param({"periodSeconds": 30}, {"timeoutSeconds": 3, "failureThreshold": 4}, id="Flannel's"),
        pytest.param({"timeoutSeconds": 5}, {"failureThreshold": 9}, id="CloudNativePG's"),
        pytest.param({"periodSeconds": 15, "timeoutSeconds": 3, "failureThreshold": 6}, {}, id="ours"),
    ],
)
def test_a_pod_with_a_class_of_its_own_outlasts_a_stall_too(make, probe, changes):
    pod = {"priorityClassName": "system-node-critical", "containers": [{"name": "a", "livenessProbe": probe}]}
    phase = Phase("a", "A", (Step("a", API, (ApiObjects("a", (daemon_set("a", "a", pod),)),)),))
    (made,) = with_patient_liveness(phase, make(kubelet={"protect_platform": True})).steps[0].resources[0].manifests
    assert made["spec"]["template"]["spec"]["containers"][0]["livenessProbe"] == probe | changes


def test_the_class_leaves_with_the_setting(declared):
    before = declared(protect_platform=True)["Traefik"]
    running = Facts(dict.fromkeys(before.probes(), ABSENT) | {probe_of(one): one for one in before.manifests})
    assert "priorityClassName: system-cluster-critical → (none)" in declared()["Traefik"].diff(running).diff
