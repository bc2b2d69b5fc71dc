"""Waits for pods, against a real API server. The test is the kubelet, and a stand-in for `date` skips the time."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest
from api_server import SERVER, needs_binaries, start_api_server
from sandbox import Sandbox

from mlops_infra.addons.storage.checks import volume_test
from mlops_infra.app.smoke import full
from mlops_infra.app.smoke.addons import Smoke
from mlops_infra.app.smoke.basic_checks import Deployed, parse_deployed
from mlops_infra.core import SCALE_VARIABLE, Change, Facts, Kind
from mlops_infra.engine.protocol.payload import BATCH_COMMAND, compile_batch, parse_batch, progress
from mlops_infra.model.sections.metallb import MetalLB
from mlops_infra.phases.ready import NodesReady
from mlops_infra.render import render
from mlops_infra.resources.api_ready import wait_action
from mlops_infra.resources.api_wait import TRANSIENT, WAITING

pytestmark = needs_binaries
ABSENT = 'Failed to pull image "x:1": rpc error: code = NotFound desc = failed to resolve reference: x:1: not found'
REFUSED = 'Failed to pull image "x:1": dial tcp 10.0.0.1:443: connect: connection refused'
PULLING = ("Normal", "Pulling", 'Pulling image "x:1"', 1)
# Each turn takes ten minutes. A log needs a kubelet.
LOOP = """
clock=0
date() { if [ "$1" = -u ]; then command date "$@"; else echo "$clock"; fi; }
k() { case $* in *' logs '*) cat /tmp/log ;; *) kubectl "$@" ;; esac; }
wait_begins 240
while clock=$((clock + 600)); goes_on 'c: 0 of 1 available' "default case=$case"; do :; done
echo "$clock: $verdict"
exit "$status"
"""


@pytest.fixture(scope="module")
def master():
    made = Sandbox("dash")
    try:
        made.kubectl = start_api_server(made)
        made.run(f"{made.kubectl} create serviceaccount default; mkdir -p /etc/kubernetes/manifests")
        endpoint = f"kube-apiserver.advertise-address.endpoint: {SERVER.removeprefix('https://')}"
        made.run(f"echo {endpoint} >/etc/kubernetes/manifests/kube-apiserver.yaml")
        yield made
    finally:
        made.close()


def pod(master, case, reason, *events, revision="a"):
    name = f"{case}-{revision}"
    meta = {"name": name, "labels": {"case": case, "pod-template-hash": revision}}
    made = [{"kind": "Pod", "metadata": meta, "spec": {"containers": [{"name": "c", "image": "x:1"}]}}]
    for n, event in enumerate(events):
        about = {"kind": "Pod", "name": name, "namespace": "default"}
        fields = dict(zip(("type", "reason", "message", "count", "lastTimestamp"), event, strict=False))
        made.append({"kind": "Event", "metadata": {"name": f"{name}.{n}"}, "involvedObject": about, **fields})
    state = {"name": "c", "image": "x:1", "imageID": "", "ready": False, "state": {"waiting": {"reason": reason}}}
    reply = master.exchange(
        f"{master.kubectl} create --validate=false -f - && {master.kubectl} patch pod {name} --subresource=status "
        f"-p '{json.dumps({'status': {'containerStatuses': [state]}})}'",
        "\n".join(json.dumps({"apiVersion": "v1", **one}) for one in made).encode(),
    )
    assert reply.rc == 0, reply.stderr


def wait(master, case, scale=1):
    """Exit status, output, and what the user saw meanwhile."""
    batch = master.batch(Change("c", "c", Kind.RUN, "", (wait_action("wait", f"case={case}{LOOP}"),)))
    reply = master.exchange(f"export {SCALE_VARIABLE}={scale}; {BATCH_COMMAND}", compile_batch(batch))
    (frame,) = parse_batch(reply, batch).frames
    return frame.rc, frame.output.strip(), {progress(line, batch) for line in reply.stdout.decode().splitlines()}


def test_a_wait_goes_on_while_an_image_is_pulled_and_says_so(master):
    pod(master, "pulls", "ContainerCreating", ("Warning", "FailedMount", "not yet", 1), PULLING)
    rc, output, seen = wait(master, "pulls")
    assert (rc, output) == (124, "1800: timed out after 1800 s: c: 0 of 1 available")
    assert "waiting: c: 0 of 1 available (pulls-a pulls x:1)" in seen


@pytest.mark.parametrize(
    ("case", "reason", "event"),
    [
        ("refused", "ImagePullBackOff", ("Warning", "Failed", REFUSED, 9)),
        ("absent-once", "ErrImagePull", ("Warning", "Failed", ABSENT, 1)),
        ("absent-earlier", "ImagePullBackOff", ("Warning", "Failed", ABSENT, 9, "2026-01-01T00:00:00Z")),
        ("no-network", "ContainerCreating", ("Warning", "FailedCreatePodSandBox", "no subnet.env", 9)),
    ],
)
def test_what_may_recover_is_waited_for_but_is_no_progress(master, case, reason, event):
    master.run("echo 'connection refused' >/tmp/log")
    pod(master, case, reason, event)
    assert wait(master, case)[:2] == (124, "1200: timed out after 240 s without progress: c: 0 of 1 available")


def test_a_crash_loop_is_waited_for_and_then_named_as_the_cause(master):
    master.run("echo 'panic: 100% of $HOME' >/tmp/log")
    pod(master, "crashes", "CrashLoopBackOff", ("Warning", "BackOff", "Back-off restarting failed container", 9))
    assert wait(master, "crashes")[:2] == (1, "1200: a container crashes: crashes-a c: panic: 100% of $HOME")


def test_the_time_scale_stretches_a_wait(master):
    assert wait(master, "none", scale=3)[1].startswith("1200: timed out after 720 s without progress")


@pytest.mark.parametrize(
    ("case", "reason", "events", "said"),
    [
        ("invalid", "InvalidImageName", (), "InvalidImageName"),
        ("absent", "ImagePullBackOff", (("Warning", "Failed", ABSENT, 3),), ABSENT),
        ("foreign", "CrashLoopBackOff", (), "exec /app: exec format error"),
    ],
)
def test_a_pod_that_cannot_start_ends_the_wait_at_once(master, case, reason, events, said):
    master.run("echo 'exec /app: exec format error' >/tmp/log")
    pod(master, case, reason, *events)
    assert wait(master, case)[:2] == (1, f"600: a pod cannot start: {case}-a: {said}")


def test_a_broken_pod_that_is_being_replaced_does_not_end_the_wait(master):
    pod(master, "fixed", "InvalidImageName")
    pod(master, "fixed", "ContainerCreating", revision="b")
    assert wait(master, "fixed")[1].startswith("1800: timed out")


def test_the_smoke_test_outlasts_a_busy_api_and_says_why_its_pods_are_missing(master):
    names = {"namespace": "smoke", "token": "t"}
    objects = render("smoke/objects.yaml.j2", **names, started=1, nodes=["w"])
    script = render(
        "smoke/deploy.sh.j2", server=SERVER, lock="/tmp/lock", label="a=b", started=1, namespace="smoke",
        objects=objects, patience=20, balancer="", ingress="",
    )  # fmt: skip
    for made in ("namespace smoke", "-n smoke serviceaccount default", "-n kube-system serviceaccount default"):
        master.run(f"{master.kubectl} create {made}")
    master.run(f"{master.kubectl} -n kube-system run dns --image=coredns:1 --labels=k8s-app=kube-dns")
    every_other_request_fails = """sleep() { :; }
date() { echo 123456 >>/tmp/clock; wc -c </tmp/clock; }
kubectl() {
  case $* in *" wait "*) return ;; esac
  rm /tmp/failed 2>/dev/null || { touch /tmp/failed; echo 'etcdserver: leader changed' >&2; return 1; }
  command kubectl "$@"
}
"""
    reply = master.exchange("bash -s", (every_other_request_fails + TRANSIENT + WAITING + script).encode())
    deployed = parse_deployed(reply.stdout.decode())
    assert (reply.rc, deployed.problem) == (0, ""), reply.stderr
    assert deployed.service and deployed.verdict == "timed out after 20 s without progress: 1 of 1 pods are not ready"


HURRY = """date() { echo 123456789012345678901234567890123456789 >>/tmp/clock; wc -c </tmp/clock; }
sleep() { :; }
"""
"""Each look at the clock takes 40 s."""


def test_the_wait_for_nodes_names_those_that_are_late(master):
    status = {"conditions": [{"type": "Ready", "status": "False", "message": "cni plugin not initialized"}]}
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "w"}, "status": status}
    assert master.exchange(f"{master.kubectl} create -f -", json.dumps(node).encode()).rc == 0
    reply = master.exchange("sh -eus", (HURRY + NodesReady().diff(Facts()).actions[0].script).encode())
    assert reply.rc == 124, reply.stderr
    assert reply.stdout == b"timed out after 180 s without progress: not ready: w\nw: cni plugin not initialized\n"


def test_the_full_smoke_test_creates_its_objects_and_reports_while_it_waits(master):
    default = {"name": "disk", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    made = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": default, "provisioner": "a/b"}
    assert master.exchange(f"{master.kubectl} create -f -", json.dumps(made).encode()).rc == 0
    no_watch = 'kubectl() { case $* in *" wait "* | *" rollout "*) ;; *) command kubectl "$@" ;; esac; }\n'

    def run_at_api(name, script, deadline):
        reply = master.exchange("bash -s", (HURRY + no_watch + TRANSIENT + WAITING + script).encode())
        assert reply.rc == 0, reply.stderr
        return reply.stdout.decode()

    context = SimpleNamespace(cluster=SimpleNamespace(metallb=MetalLB()))
    run = SimpleNamespace(namespace="default", token="t", server=lambda _: SERVER, context=context)
    run.run_at_api = run_at_api
    service = full._deploy(run, Deployed(), "m")
    assert "W waiting: 0 of 2 pods of the ML service are ready\n" in service
    assert "= event timed out after 180 s without progress" in service
    waited = volume_test(Smoke(run, "m"))
    assert "timed out after 90 s without progress: volume-writer has not ended" in waited.details
