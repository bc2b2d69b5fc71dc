"""The queue for Jobs, on the example's platform."""

import json
import os
import time

import pytest
from failure_site import configure
from ml_site import ml_platform, up
from platform_lab import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(3600)]


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    with ml_platform(tmp_path_factory.mktemp("queue")) as made:
        yield made


def job(name, pods, cpu, seconds):
    step = {"name": "step", "image": "docker.io/library/python:3.13-slim", "command": ["sleep", str(seconds)]}
    pod = {"restartPolicy": "Never", "terminationGracePeriodSeconds": 0}
    pod["containers"] = [step | {"resources": {"requests": {"cpu": cpu}}}]
    spec = {"parallelism": pods, "completions": pods, "template": {"spec": pod}}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}


def submit(lab, namespace, made):
    lab.kubectl(f"-n {namespace} create -f - <<'END'\n{json.dumps(made)}\nEND")


def running(lab):
    return {one["name"] for one in lab.json("ml", "status")["jobs"] if not one["reason"]}


def test_a_job_starts_whole_and_teams_get_their_shares(lab):
    configure(lab.config, access={"operator_namespaces": ["apps", "research"]}, ml={"shares": {"research": 3}})
    up(lab)
    # More than half of a node, so that each has room for one such pod.
    cpu = f"{os.cpu_count() * 505}m"
    submit(lab, "apps", job("first", 2, cpu, 3600))
    wait_for(lambda: running(lab) == {"first"}, 60, 2)
    submit(lab, "apps", job("pair", 2, cpu, 3600))
    wait_for(lambda: "allows to fit only 1 out of 2" in lab("--lab", "ml", "status"), 60, 2)
    assert "pair" not in lab.kubectl("-n apps get pods")
    submit(lab, "research", job("short", 1, cpu, 3600))
    wait_for(lambda: running(lab) == {"first", "short"}, 60, 2)
    submit(lab, "apps", job("older", 1, cpu, 3600))
    time.sleep(2)
    submit(lab, "research", job("newer", 1, cpu, 3600))
    lab.kubectl("-n apps delete job pair")
    lab.kubectl("-n research delete job short")
    wait_for(lambda: len(running(lab)) == 2 and "short" not in running(lab), 60, 2)
    assert running(lab) == {"first", "newer"}
    lab.kubectl("delete jobs -A --field-selector metadata.namespace!=mlops-ml --cascade=foreground")
