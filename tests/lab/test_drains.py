"""Drains beside what real sites run: training Jobs, budgets of operators, and a policy engine that is down."""

import json
import signal

import pytest
from platform_lab import wait_for

from mlops_infra.model.sections.timeouts import without_timeouts

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.covers("app/outage", "phases/lifecycle", "templates/operations"),
    pytest.mark.independent,
]

ON, OFF = (("hosts", "maintenance", word, "worker-1", "--yes") for word in ("on", "off"))
HERE = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["worker-1"]}
POD = {
    "terminationGracePeriodSeconds": 1,
    "affinity": {
        "nodeAffinity": {
            "preferredDuringSchedulingIgnoredDuringExecution": [
                {"weight": 100, "preference": {"matchExpressions": [HERE]}}
            ]
        }
    },
    "volumes": [{"name": "scratch", "emptyDir": {}}],
    "containers": [
        {
            "name": "main",
            "image": "docker.io/library/busybox:1.36.1",
            "command": ["sh", "-c", "until [ -e /scratch/end ]; do sleep 1; done"],
            "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}],
        }
    ],
}


def apply(platform, version, kind, name, **body):
    document = json.dumps({"apiVersion": version, "kind": kind, "metadata": {"name": name}, **body})
    platform.on(
        "master-1", f"kubectl --kubeconfig /etc/kubernetes/admin.conf -n shop apply -f - <<'END'\n{document}\nEND\n"
    )


def is_cordoned(platform):
    return platform.kubectl("get node worker-1 -o jsonpath={.spec.unschedulable}") == "true"


def in_haproxy(platform):
    backends = platform.json("lb", "status")["lb"][0]["backends"]
    return {one["status"] for one in backends if one["server"] == "worker-1"} != {"MAINT"}


@pytest.fixture
def shop(platform):
    """The Deployment `front`, with one pod on worker-1."""
    before, labels = platform.config.read_text(), {"app": "front"}
    platform.kubectl("create namespace shop")
    template = {"metadata": {"labels": labels}, "spec": POD}
    apply(platform, "apps/v1", "Deployment", "front", spec={"selector": {"matchLabels": labels}, "template": template})
    platform.kubectl("-n shop rollout status deployment/front --timeout=120s")
    assert "worker-1" in platform.kubectl("-n shop get pods -o wide")
    yield platform
    platform.config.write_text(before)
    platform.kubectl("delete validatingwebhookconfiguration policy --ignore-not-found")
    platform.kubectl("delete namespace shop")
    platform.json(*OFF)


def limit(platform, seconds):
    platform.config.write_text(without_timeouts(platform.config.read_text()) + f"\ntimeouts: {{drain: {seconds}s}}\n")


def test_a_job_is_waited_for_and_ctrl_c_gives_the_node_back(shop):
    apply(
        shop,
        "batch/v1",
        "Job",
        "train",
        spec={"backoffLimit": 0, "template": {"spec": {**POD, "restartPolicy": "Never"}}},
    )
    wait_for(lambda: "Running" in shop.kubectl("-n shop get pods -l job-name=train"))
    for interrupts in (True, False):
        with shop.start("--lab", *ON) as run:
            next(line for line in run.stderr if "waiting for Jobs on worker-1: shop/train" in line)
            assert is_cordoned(shop) and in_haproxy(shop)
            if interrupts:
                run.send_signal(signal.SIGINT)
            else:
                shop.kubectl("-n shop exec job/train -- touch /scratch/end")
            output, _ = run.communicate(timeout=300)
        assert (run.returncode, is_cordoned(shop)) == ((130, False) if interrupts else (0, True))
    assert "running Jobs are waited for" in output and "emptyDir" in output
    assert shop.kubectl("-n shop get job train -o jsonpath={.status.succeeded}") == "1"
    assert shop.kubectl("-n shop get deployment front -o jsonpath={.status.readyReplicas}") == "1"


def test_a_budget_may_open_after_the_cordon_and_else_the_node_returns(shop):
    shop.kubectl("-n shop create poddisruptionbudget front --selector app=front --min-available 1")
    operator = "kubectl wait node/worker-1 --for=jsonpath={.spec.unschedulable}=true --timeout=300s"
    operator += " && kubectl -n shop delete pdb front"
    shop.on("master-1", f"systemd-run --collect -E KUBECONFIG=/etc/kubernetes/admin.conf sh -c '{operator}'")
    assert shop.json(*ON)["maintenance"]
    shop.json(*OFF)
    shop.kubectl("-n shop delete pods --all")
    shop.kubectl("-n shop rollout status deployment/front --timeout=120s")
    shop.kubectl("-n shop create poddisruptionbudget front --selector app=front --min-available 1")
    limit(shop, 5)
    done = shop.run("--lab", *ON)
    assert done.returncode == 3 and "disruption budget" in done.stdout
    assert not is_cordoned(shop) and in_haproxy(shop)


@pytest.mark.parametrize(
    ("resource", "words"), [("pods", "could not start again"), ("pods/eviction", "could not be evicted")]
)
def test_no_node_is_drained_while_a_webhook_is_dead(shop, resource, words):
    hook = {
        "name": "pods.policy.example.test",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "shop"}},
        "clientConfig": {"service": {"namespace": "policy", "name": "engine"}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": [resource]}],
    }
    pods = shop.kubectl("get pods -A -o name")
    apply(shop, "admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "policy", webhooks=[hook])
    done = shop.run("--lab", *ON)
    assert done.returncode == 1 and f"pods of shop/front {words}" in done.stderr
    assert not is_cordoned(shop)
    assert shop.kubectl("get pods -A -o name") == pods, "the dry run has evicted and created nothing"


def test_a_workload_that_does_not_come_back_stops_the_command(shop):
    shop.kubectl("-n shop create quota none --hard=pods=0")
    limit(shop, 15)
    done = shop.run("--lab", *ON)
    assert done.returncode == 1 and "shop/front has 0 of 1 ready pods" in done.stderr and "quota" in done.stderr
    assert not is_cordoned(shop) and in_haproxy(shop)
