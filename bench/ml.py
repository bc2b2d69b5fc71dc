"""The ML services: their first start, their cost at rest, a large artifact, a prediction, and the loss of a worker.

python bench/ml.py        exit 1: a bound is missed
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from statistics import median

import common  # noqa: F401 - it puts the tests' helpers on the path
from earlier_release import earlier_release
from failure_site import configure
from ml_site import User, ml_platform, primary, program_on_path, up, wait_until_healthy
from platform_lab import PlatformLab, wait_for
from results import Part, measured, publish
from webhook import PORT, Webhook

BRIDGE, GIB = "10.119.42.1", 2**30
CLIENT = (sys.executable, Path(__file__).with_name("ml_requests.py"))
RELEASE = "0561805f"
"""The last one with SeaweedFS."""
PARTS = ("tracking", "registry", "queue")


def seconds_of_up(lab: PlatformLab) -> float:
    times = []
    for _ in range(21):
        began = time.monotonic()
        assert lab.json("up")["plan"]["empty"]
        times.append(time.monotonic() - began)
    return median(times)


def seconds_to_ready(lab: PlatformLab) -> float:
    """From the first write of the phase `ml` until all its services work, in the lab's first `up`."""
    journal = (min(lab.runs()) / "journal.jsonl").read_text().splitlines()
    times = [one["at"] for one in map(json.loads, journal) if one.get("title", one.get("phase")) in ("ml", "ml-ready")]
    return times[-1] - times[0]


def first_up() -> Part:
    times = []
    for is_earlier in (True, False):
        with tempfile.TemporaryDirectory() as folder:
            program = partial(earlier_release, RELEASE, directory=Path(folder, "source")) if is_earlier else None
            with ml_platform(Path(folder), program, monitoring={"enabled": True}) as lab:
                times.append(seconds_to_ready(lab))
    before, now = times
    line = f"- in a first `up` they are ready after {now:.0f} s; with version 0.2 after {before:.0f} s"
    return [f"{line}: {now / before:.2f} of that time (bound 0.7)"], now <= 0.7 * before


def at_rest(lab: PlatformLab, without: float) -> Part:
    time.sleep(60)
    used = [line.split() for line in lab.kubectl("top pods -A --no-headers").splitlines()]
    memory = sum(
        int(one[3].removesuffix("Mi")) for one in used if one[0] in ("mlops-ml", "cnpg-system", "kueue-system")
    )
    more = seconds_of_up(lab) - without
    lines = [
        f"- working set of all its pods at rest: {memory} MiB (bound 1433)",
        f"- `up` without changes takes {more:.2f} s more than {without:.2f} s without it (bound 0.5; medians of 21)",
    ]
    return lines, memory <= 1433 and more <= 0.5


def direct(lab: PlatformLab, namespace: str, name: str) -> str:
    """The address of a pod, with a route to it from the lab's network."""
    fields = "'jsonpath={.items[0].status.podIP} {.items[0].status.hostIP}'"
    pod, node = lab.kubectl(f"-n {namespace} get pods -l app.kubernetes.io/name={name} -o {fields}").split()
    subprocess.run(["ip", "-n", f"lab{lab.instance}-net", "route", "replace", pod, "via", node], check=True)
    return pod


def client(user: User, *words: object) -> dict:
    done = user.run(*CLIENT, *words, timeout=1500)
    assert done.returncode == 0, done.stderr[-1500:]
    return json.loads(done.stdout)


def peak(lab: PlatformLab) -> int:
    """The sum of the peaks of resident memory of MLflow's processes, in MiB."""
    pods = lab.kubectl("-n mlops-ml get pods -l app.kubernetes.io/name=mlflow -o name").split()
    said = (lab.kubectl(f"-n mlops-ml exec -q {pod} -- sh -c 'grep -h VmHWM /proc/[0-9]*/status'") for pod in pods)
    return sum(int(line.split()[1]) for text in said for line in text.splitlines()) // 1024


def artifact(lab: PlatformLab, user: User) -> Part:
    before, times = peak(lab), client(user, "artifact", direct(lab, "mlops-ml", "garage"), 2 * GIB)
    grown = peak(lab) - before
    shares = {way: times[f"store {way}"] / times[f"mlflow {way}"] for way in ("up", "down")}
    lines = [
        f"- 2 GiB {way} through the ingress and MLflow: {times[f'mlflow {way}']:.1f} s; the store directly "
        f"{times[f'store {way}']:.1f} s: {share:.2f} of its speed (bound 0.5)"
        for way, share in shares.items()
    ]
    return [*lines, f"- the peak memory of both MLflow pods grew by {grown} MiB"], min(
        shares.values()
    ) >= 0.5 and grown < 512


def latency(lab: PlatformLab, user: User) -> Part:
    times = client(user, "latency", direct(lab, "apps", "wine"))
    more = times["ingress"] - times["pod"]
    line = (
        f"- a prediction: {times['ingress']:.2f} ms through HAProxy and the ingress, {times['pod']:.2f} ms at the pod: "
    )
    return [f"{line}{more:.2f} ms more (bound 2; medians of 1000, open connections)"], more <= 2


def power_cut(lab: PlatformLab, user: User) -> Part:
    victim = primary(lab)
    # A replica of the model on each worker, so that one dies.
    lab.kubectl("""-n apps patch hpa wine -p '{"spec": {"minReplicas": 3}}'""")
    wait_for(lambda: lab.kubectl("-n apps get deployment wine -o jsonpath={.status.readyReplicas}") == "3", 180, 2)
    assert victim in lab.kubectl("-n apps get pods -l app.kubernetes.io/name=wine -o jsonpath={..nodeName}")
    hook = Webhook.start(lab.config.with_name("alerts"), lab.environment, BRIDGE)
    loads = [
        user.start(sys.executable, Path(__file__).parents[1] / "tests/lab/ml_client.py", "load"),
        user.start(*CLIENT, "predictions"),
        user.start(*CLIENT, "objects"),
    ]
    try:
        time.sleep(20)
        # Without the cable the host would refuse connections, where a real one is silent.
        lab("lab", "fail", "cable", victim)
        cut = time.time()
        lab("lab", "fail", "power", victim)
        hook.wait("HostDown", 400)
        alerted = time.time() - cut
        time.sleep(max(cut + 180 - time.time(), 0))
    finally:
        hook.stop()
        for load in loads:
            load.terminate()
        writes, predictions, objects = (json.loads(load.communicate()[0]) for load in loads)
    (file := lab.config.with_name("written.json")).write_text(
        json.dumps(acknowledged := writes["acknowledged"] + objects["acknowledged"])
    )
    lost = user.does("lost", file)
    again = min(began for began, _, is_done in writes["attempts"] if is_done and began > cut) - cut
    late = [began - cut for began, _, is_done in writes["attempts"] if not is_done and began > cut + again]
    failed = [began - cut for began, is_done in predictions["attempts"] if not is_done]
    latest = max(failed, default=0)
    refused = [began - cut for began, is_done in objects["attempts"] if not is_done]
    lines = [
        "The worker with PostgreSQL's primary loses power. The lab keeps the page cache: this does not prove fsync.",
        "",
        f"- acknowledged runs, metrics, artifacts and objects: {len(acknowledged)}; lost: {len(lost)}",
        f"- MLflow took a run that began after {again:.0f} s (bound 60)",
        f"- later runs that failed, or had no answer within 10 s: {len(late)}, "
        f"the last began after {max(late, default=0):.0f} s (bound 60)",
        f"- S3 requests: {len(refused)} of {len(objects['attempts'])} failed, the last began after "
        f"{max(refused, default=0):.0f} s (bound 45)",
        f"- predictions: {len(failed)} of {len(predictions['attempts'])} failed, the last after {latest:.0f} s",
        f"- `HostDown` arrived after {alerted:.0f} s, with the shipped rules",
    ]
    return lines, not lost and max([again, *late]) <= 60 and max(refused, default=0) <= 45


def all_parts(lab: PlatformLab, without: float) -> tuple[list[str], list[str]]:
    lines, missed = measured({"rest": partial(at_rest, lab, without)})
    steps = ". ./lab.sh && ./pipeline.py build && for s in push train compare release; do in_lab ./pipeline.py $s; done"
    subprocess.run(
        ["bash", "-ec", steps],
        cwd=earlier_release(RELEASE, lab, lab.config.with_name("source")).example,
        env=program_on_path(lab),
        check=True,
    )
    user = User.granted(lab, "bench")
    more, others = measured({part.__name__: partial(part, lab, user) for part in (latency, artifact, power_cut)})
    return lines + more, missed + others


def main() -> int:
    receivers = [{"name": "hook", "webhook": {"url": f"http://{BRIDGE}:{PORT}/alerts"}}]
    settings = {
        "ml": dict.fromkeys(PARTS, False),
        "monitoring": {"enabled": True, "replicas": 2, "receivers": receivers},
    }
    started, late = measured({"first up": first_up})
    # The figures without the ingress need a route from the LAN to the pods.
    settings |= {"security": {"firewall": False}, "network": {"policies": False}}
    with tempfile.TemporaryDirectory() as folder, ml_platform(Path(folder), **settings) as lab:
        time.sleep(20)
        without = seconds_of_up(lab)
        configure(lab.config, ml=dict.fromkeys(PARTS, True))
        lab("lab", "up", "--yes", timeout=3000)
        up(lab)
        wait_until_healthy(lab)
        lines, missed = all_parts(lab, without)
    publish(
        "ml",
        "The ML services",
        ["The platform of tests/lab/ml_cluster.yaml: five hosts, three of them workers.", "", *started, *lines],
    )
    return int(bool(late + missed))


if __name__ == "__main__":
    sys.exit(main())
