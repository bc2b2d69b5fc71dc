"""The queue for Jobs.

Jobs compete for a resource that the queue does not know and nothing else uses, so the room is the same on any machine.
"""

import json
import shlex
import time

import pytest
from failure_site import configure
from ml_site import WORKERS, up, wait_until_healthy
from platform_lab import wait_for

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers("addons/queue", "kube/queue.py"),
    pytest.mark.independent,
]

DONGLE, HOST = "example.com/dongle", "kubernetes.io/hostname"
MARK = {"test": "queue"}
STEP = {"name": "step", "image": "docker.io/library/python:3.13-slim", "command": ["sleep", "1"]}
HOLDS_A_NODE = {"command": ["sleep", "3600"], "resources": {"limits": {DONGLE: 2, "cpu": "50m"}}}
"""Each worker has three dongles, and so room for one such pod. Their sum would be enough for four."""


def give_dongles(lab, count):
    for name in WORKERS:
        patch = json.dumps({"status": {"capacity": {DONGLE: count}, "allocatable": {DONGLE: count}}})
        lab.kubectl(f"patch node {name} --subresource=status --type=merge -p {shlex.quote(patch)}")


@pytest.fixture(scope="module")
def with_dongles(three_workers):
    wait_until_healthy(three_workers)
    give_dongles(three_workers, "3")
    yield three_workers
    give_dongles(three_workers, None)


@pytest.fixture
def lab(with_dongles):
    """The platform, which afterwards has its earlier cluster.yaml and none of the test's objects."""
    before = with_dongles.config.read_text()
    yield with_dongles
    clean(with_dongles)
    if with_dongles.config.read_text() != before:
        with_dongles.config.write_text(before)
        up(with_dongles)


def clean(lab):
    lab.kubectl("delete cronjobs,jobs,pods,pvc -A -l test=queue --cascade=foreground")


def made(kind, name, spec, api="batch/v1"):
    return {"apiVersion": api, "kind": kind, "metadata": {"name": name, "labels": MARK}, "spec": spec}


def pod_spec(step=(), **more):
    return {"restartPolicy": "Never", "terminationGracePeriodSeconds": 0, "containers": [STEP | dict(step)], **more}


def job(name, step=(), pods=1, spec=(), **more):
    template = {"metadata": {"labels": {"row": name}}, "spec": pod_spec(step, **more)}
    return made(
        "Job", name, {"parallelism": pods, "completions": pods, "backoffLimit": 0, "template": template, **dict(spec)}
    )


def claim(name):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    return made("PersistentVolumeClaim", name, spec, "v1")


def mounting(name):
    return {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]}


def submit(lab, *objects, namespace="apps"):
    listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    lab.kubectl(f"-n {namespace} create -f - <<'END'\n{listed}\nEND")


def bind(lab, *nodes):
    """Creates the claim `on-NODE` on each node."""
    for node in nodes:
        filler = pod_spec(nodeSelector={HOST: node}, **mounting(f"on-{node}"))
        submit(lab, claim(f"on-{node}"), made("Pod", f"fill-{node}", filler, "v1"))
    lab.kubectl("-n apps wait pods -l test=queue --for=jsonpath={.status.phase}=Succeeded --timeout=180s")


def pods_of(lab, row=""):
    return json.loads(lab.kubectl(f"get pods -A -l row{row and '='}{row} -o json"))["items"]


def reasons(lab):
    return {one["name"]: one["reason"] for one in lab.json("ml", "status")["jobs"]}


def until(lab, **expected):
    """Waits until `ml status` gives these reasons; an empty one means that the Job runs."""
    wait_for(lambda: expected.items() <= reasons(lab).items(), 120, 3)


def table():
    """Each Job, with the nodes of its pods; a number stands for any nodes."""
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    third = {"nodeSelectorTerms": [{"matchExpressions": [{"key": HOST, "operator": "In", "values": ["worker-3"]}]}]}
    apart = [{"topologyKey": HOST, "labelSelector": {"matchLabels": {"row": "apart"}}}]
    small = {"resources": {"requests": {"cpu": "10m", "memory": "16Mi"}}}
    # Until all pods have a node: those that have ended repel no other.
    lasting = small | {"command": ["sleep", "15"]}
    rows = [
        (job("no-requests"), 1),
        (
            job("limits-only", {"resources": {"limits": {"cpu": "50m", "memory": "64Mi", "ephemeral-storage": "1Mi"}}}),
            1,
        ),
        *((job(f"claim-{node}", small, **mounting(f"on-{node}")), [node]) for node in WORKERS),
        (job("unbound-claim", small, 2, **mounting("unbound")), 2),
        (job("init", small, initContainers=[STEP | small | {"name": "first"}]), 1),
        (job("selector", small, nodeSelector={HOST: "worker-2"}), ["worker-2"]),
        (job("node-name", small, nodeName="worker-1"), ["worker-1"]),
        (job("affinity", small, affinity={"nodeAffinity": {required: third}}), ["worker-3"]),
        (job("apart", lasting, 3, affinity={"podAntiAffinity": {required: apart}}), list(WORKERS)),
        (job("several", small, 2, {"completions": 3, "completionMode": "Indexed"}), 3),
        (job("unknown-resource", {"resources": {"limits": {DONGLE: 1}}}), 1),
    ]
    return [
        *rows,
        (made("CronJob", "cron", {"schedule": "* * * * *", "jobTemplate": {"spec": job("cron")["spec"]}}), 1),
    ]


@pytest.mark.parametrize("is_on", [False, True], ids=["off", "on"])
def test_the_same_jobs_run_with_the_queue_off_and_on(lab, is_on):
    if not is_on:
        configure(lab.config, ml={"queue": False})
        up(lab)
    bind(lab, *WORKERS)
    submit(lab, claim("unbound"), *(one for one, _ in table()))
    expected = {one["metadata"]["name"]: nodes for one, nodes in table()}

    def outcome():
        ended = [pod for pod in pods_of(lab) if pod["status"]["phase"] == "Succeeded"]
        nodes = {
            row: sorted(p["spec"]["nodeName"] for p in ended if p["metadata"]["labels"]["row"] == row)
            for row in expected
        }
        nodes["cron"] = nodes["cron"][:1]
        return {row: len(found) if isinstance(expected[row], int) else found for row, found in nodes.items()}

    end = time.monotonic() + 240
    while (seen := outcome()) != expected and time.monotonic() < end:
        time.sleep(5)
    assert seen == expected, reasons(lab)
    assert {"kueue.x-k8s.io/workload" in pod["metadata"].get("annotations", {}) for pod in pods_of(lab)} == {is_on}


def test_a_gang_waits_without_pods_and_holds_up_nobody(lab):
    submit(lab, job("first", HOLDS_A_NODE, 2))
    until(lab, first="")
    submit(lab, job("pair", HOLDS_A_NODE, 2), job("huge", {"resources": {"limits": {DONGLE: 4}}}))
    submit(lab, job("single", HOLDS_A_NODE), job("typo", {"image": "docker.io/library/python:no-such-tag"}))
    until(lab, single="", huge=f"needs 4 of {DONGLE}; no node has more than 3")
    lab.kubectl("-n apps delete job single --cascade=foreground")
    until(lab, pair=f"needs 2 pods at once, each with 0.05 CPUs (cpu), 2 of {DONGLE}; there is room for 1")
    assert pods_of(lab, "pair") == []
    wait_for(lambda: "python:no-such-tag cannot be pulled" in reasons(lab)["typo"], 120, 3)
    lab.kubectl("-n apps delete job first")
    until(lab, pair="")


def test_room_that_a_pod_outside_the_queue_frees_is_used(lab):
    """The Job's claim is on that pod's node, so the room on the others is of no use to it."""
    bind(lab, "worker-2")
    submit(lab, made("Pod", "served", pod_spec(HOLDS_A_NODE, nodeSelector={HOST: "worker-2"}), "v1"))
    lab.kubectl("-n apps wait pod/served --for=condition=Ready --timeout=120s")
    submit(lab, job("next", HOLDS_A_NODE, 4, **mounting("on-worker-2")))
    wait_for(lambda: "next" in reasons(lab), 60, 3)
    # Kueue writes the Workload of an edited Job anew.
    lab.kubectl("""-n apps patch job next -p '{"spec": {"parallelism": 1}}'""")
    until(lab, next=f"needs 2 of {DONGLE}; no node that it can use has more than 1 free")
    # Retries for earlier events must be over.
    time.sleep(15)
    assert pods_of(lab, "next") == []
    lab.kubectl("-n apps delete pod served")
    until(lab, next="")


def test_a_waiting_job_follows_its_volume(lab):
    bind(lab, "worker-2")
    lab.kubectl("cordon worker-2")
    try:
        submit(lab, job("moved", {"command": ["sleep", "3600"]}, **mounting("on-worker-2")))
        wait_for(lambda: reasons(lab).get("moved"), 60, 3)
        lab.kubectl("-n apps delete pod/fill-worker-2 pvc/on-worker-2")
        filler = pod_spec(nodeSelector={HOST: "worker-3"}, **mounting("on-worker-2"))
        submit(lab, claim("on-worker-2"), made("Pod", "fill", filler, "v1"))
        until(lab, moved="")
    finally:
        lab.kubectl("uncordon worker-2")


def test_teams_get_their_shares(lab):
    configure(lab.config, access={"operator_namespaces": ["apps", "research"]}, ml={"shares": {"research": 3}})
    up(lab)
    submit(lab, job("ours", HOLDS_A_NODE), job("short", HOLDS_A_NODE))
    submit(lab, job("theirs", HOLDS_A_NODE), namespace="research")
    until(lab, ours="", short="", theirs="")
    submit(lab, job("older", HOLDS_A_NODE))
    time.sleep(2)
    submit(lab, job("newer", HOLDS_A_NODE), namespace="research")
    full = f"needs 2 of {DONGLE}; no node has more than 1 free"
    until(lab, older=full, newer=full)
    # Both teams then use the same, so the weight decides.
    lab.kubectl("-n apps delete job short")
    until(lab, older=full, newer="")


def test_a_job_that_is_never_ready_is_given_up_and_those_that_run_stay(lab):
    submit(lab, job("runs", HOLDS_A_NODE))
    until(lab, runs="")
    (before,) = pods_of(lab, "runs")
    configure(lab.config, ml={"job_start_timeout": "60s", "job_start_retries": 0})
    up(lab)
    # The first index fails before its pod was ever ready.
    first = STEP | {"name": "first", "command": ["sh", "-c", 'test "$JOB_COMPLETION_INDEX" = 1']}
    indexed = {"completionMode": "Indexed", "backoffLimitPerIndex": 0, "backoffLimit": None}
    submit(lab, job("sweep", HOLDS_A_NODE, 2, indexed, initContainers=[first]))
    wait_for(lambda: sorted(pod["status"]["phase"] for pod in pods_of(lab, "sweep")) == ["Failed", "Running"], 60, 3)
    submit(lab, job("large", HOLDS_A_NODE, 2))
    submit(lab, job("slow", initContainers=[STEP | {"name": "fetch", "command": ["sleep", "3600"]}]))
    wait_for(lambda: "not ready in time too often" in reasons(lab).get("slow", ""), 180, 5)
    assert pods_of(lab, "large") == [], "the restarted Kueue has forgotten the limits of a running Job"
    assert [pod["metadata"]["uid"] for pod in pods_of(lab, "runs")] == [before["metadata"]["uid"]]
    assert sorted(pod["status"]["phase"] for pod in pods_of(lab, "sweep")) == ["Failed", "Running"]


def test_jobs_from_before_the_sidecar_survive_a_restart_of_kueue(lab):
    hooks = "mutatingwebhookconfiguration kueue-mutating-webhook-configuration"
    without = [{"name": f"{kind}.queue.mlops-infra.local", "$patch": "delete"} for kind in ("jobs", "workloads")]
    lab.kubectl(f"patch {hooks} -p {shlex.quote(json.dumps({'webhooks': without}))}")
    time.sleep(3)
    submit(lab, job("old", HOLDS_A_NODE, 3))
    until(lab, old="")
    submit(lab, job("behind", HOLDS_A_NODE))
    until(lab, behind=f"needs 2 of {DONGLE}; no node has more than 1 free")
    before = {pod["metadata"]["uid"] for pod in pods_of(lab, "old")}
    configure(lab.config, ml={"job_start_retries": 9})
    up(lab)
    assert {pod["metadata"]["uid"] for pod in pods_of(lab, "old")} == before
    assert set(lab.kubectl("-n kueue-system get pods -o jsonpath={..restartCount}").split()) == {"0"}
    lab.kubectl("-n apps delete job old")
    until(lab, behind="")


def test_the_operators_outlast_a_silent_api_server(lab):
    restarts = "get pods -n {} -o jsonpath={{..restartCount}}"
    before = {name: lab.kubectl(restarts.format(name)) for name in ("kueue-system", "cnpg-system")}
    lab.on("master-1", "pid=$(pidof kube-apiserver); kill -STOP $pid; sleep 20; kill -CONT $pid")
    submit(lab, job("after", HOLDS_A_NODE))
    until(lab, after="")
    assert {name: lab.kubectl(restarts.format(name)) for name in before} == before
