"""A website in the lab, and a steady load on it and on the API."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from typing import Any, Self

import common  # noqa: F401 - it puts the tests' helpers on the path
from own_lab import MASTERS, Lab, without_addons
from platform_lab import WEBSITE, website

from mlops_infra.lab.poll import READABLE

__all__ = ["KUBECTL", "Load", "deploy_website", "only_ingress"]

KUBECTL = "kubectl --kubeconfig /etc/kubernetes/admin.conf"


def only_ingress(document: Any) -> None:
    ingress = document["ingress"]
    without_addons(document)
    document["ingress"] = ingress


def deploy_website(lab: Lab) -> None:
    """Three replicas, of which one may be away."""
    budget = f"{KUBECTL} create poddisruptionbudget web --selector=app=web --min-available=2"
    apply = f"{KUBECTL} apply -f - <<'END'\n{website(replicas=3, grace=10)}\nEND\n"
    lab.root(MASTERS[0], f"{apply}{budget}\n{KUBECTL} rollout status deployment/web --timeout=300s\n")


class Load:
    """20 new connections a second to `address`, within `with`. Afterwards `failed` has time, step and target."""

    def __init__(self, lab: Lab, address: str) -> None:
        self.lab, self.address = lab, address

    def __enter__(self) -> Self:
        urls = (f"https://api:6443{READABLE}", f"http://{WEBSITE}/")
        poll = self.lab.inside(sys.executable, "-m", "mlops_infra.lab.poll", "36000", "20", "10", self.address, *urls)
        self.began, self.child = time.time(), subprocess.Popen(poll, stdout=subprocess.PIPE, text=True)
        return self

    def __exit__(self, *_: object) -> None:
        self.seconds = time.time() - self.began
        self.child.terminate()
        self.seen = json.loads(self.child.communicate()[0])
        wrong = sorted((*self.seen["failed"], *self.seen["unready"]))
        self.failed = [f"after {at} s, {step_at(self.lab, self.began + at)}: {why}" for at, _, why in wrong]

    def lines(self, title: str) -> list[str]:
        counts = f"{len(self.failed)} of {self.seen['requests']} requests failed, slowest {self.seen['slowest']:.1f} s"
        return [f"- {title}: {self.seconds:.0f} s; {counts}", *(f"  - {one}" for one in self.failed[:15])]


def step_at(lab: Lab, moment: float) -> str:
    """What mlops-infra was doing at this time: the step that ended next. Empty between two runs of the engine."""
    lines = (line for file in lab.directory.rglob("journal.jsonl") for line in file.read_text().splitlines())
    ended = (one for one in map(json.loads, lines) if one["what"] == "step_ended" and one["at"] >= moment)
    return next((f"{one['phase']} on {one['host']}" for one in sorted(ended, key=lambda one: one["at"])), "")
