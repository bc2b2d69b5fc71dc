"""`smoke --full`: an ML service with known predictions, a volume that outlives its pod, metrics and alerts.

It runs in the namespace of the basic test, which deletes it. Parts that the platform does not have are skipped.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import Any

from mlops_infra.app.smoke.addons import Smoke
from mlops_infra.app.smoke.basic_checks import Deployed, ProbeResult, Result, SmokeCheck, parse_probes
from mlops_infra.app.smoke.from_workstation import families_at, prediction_at, repeat
from mlops_infra.app.smoke.full_checks import (
    FAMILIES,
    Golden,
    check_metrics,
    check_predictions,
    check_service_starts,
    parse_golden,
    parse_output,
)
from mlops_infra.app.smoke.hosts import PATIENCE, SmokeRun
from mlops_infra.common.threads import in_background
from mlops_infra.errors import InfraError
from mlops_infra.kube.objects import selector_text
from mlops_infra.phases.addon.registry import addons
from mlops_infra.render import parse_documents, render, to_yaml
from mlops_infra.render.examples import example_file
from mlops_infra.resources.api_wait import LONGEST_WAIT

__all__ = ["FullTest", "ml_documents"]

EXAMPLE = "ml-service"
START = 180
"""Seconds without progress while the image is pulled and the pods start."""
REPLICAS = 2


@dataclass(frozen=True, slots=True)
class Endpoint:
    """Where the service is probed: through the ingress, or at its own LoadBalancer address."""

    id: str
    address: str
    port: int
    host: str


class FullTest:
    """What only `--full` has. Its pods start together with those of the basic test: first `start`, then `checks`."""

    _master: str
    _service: Future[str]
    _smoke: Smoke
    _addons: list[Future[SmokeCheck | tuple[SmokeCheck, ...]]]

    def __init__(self, run: SmokeRun, report: Callable[[str], None]) -> None:
        self._run, self._report = run, report

    def start(self, master: str, created: Deployed) -> None:
        """Deploys in the background. `created`: the ingress class and whether there is a pool.

        After Ctrl-C nothing waits for this work: its scripts fail when the namespace is deleted.
        """
        self._report("the ML service of the examples, and a volume")
        self._master = master
        self._smoke = Smoke(self._run, master)
        # Also those that are off: the site may have another program for the same job.
        modules = (addon.checks for addon in addons() if hasattr(addon.checks, "smoke_tests"))
        tests = (test for module in modules for test in module.smoke_tests(self._smoke.cluster))
        self._addons = [in_background(partial(test, self._smoke)) for test in tests]
        self._service = in_background(partial(_deploy, self._run, created, master))

    def checks(self, deployed: Deployed, *, entrance: str, outside: str) -> tuple[SmokeCheck, ...]:
        """`outside`: the host that probes where this machine cannot; empty: it can."""
        try:
            return self._checks(deployed, entrance, outside)
        except InfraError as error:
            lost = (error.brief, "The master that runs the test no longer responds.", "mlops-infra status")
            return (SmokeCheck("full", "the other checks of --full", Result.FAILED, self._master, *lost),)

    def _checks(self, deployed: Deployed, entrance: str, outside: str) -> tuple[SmokeCheck, ...]:
        run, golden = self._run, parse_golden(example_file(f"{EXAMPLE}/app/golden.json"))
        self._smoke.pods.set_result(set(deployed.pods))
        output = parse_output(self._service.result())
        endpoints = _endpoints(run, deployed, output, entrance)
        starts = check_service_starts(output, REPLICAS)
        found: list[SmokeCheck] = [starts]
        if starts.is_ok:
            self._report("requesting predictions with known results")
            probes = _send_requests(run, endpoints, golden, outside)
            found += check_predictions(probes, golden, {p.id for p in endpoints})
            found.append(check_metrics(probes))
        self._smoke.is_served.set_result(starts.is_ok)
        for result in (test.result() for test in self._addons):
            found += result if isinstance(result, tuple) else [result]
        return tuple(found)


def ml_documents(
    namespace: str, host: str, *, ingress_class: str | None, has_pools: bool, asked_for: Mapping[str, str]
) -> list[dict[str, Any]]:
    """The documents of the example for this namespace, with a fixed number of pods, without what the platform lacks.

    `asked_for`: annotations of the LoadBalancer Service.
    """
    files = {name: example_file(f"{EXAMPLE}/app/{name}") for name in ("service.py", "model.json")}
    documents: list[dict[str, Any]] = [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "ml-service"}, "data": files}
    ]
    for name in ("deployment", "services", "ingress", "availability"):
        documents += parse_documents(example_file(f"{EXAMPLE}/deploy/{name}.yaml"))
    kept = []
    for document in documents:
        kind, spec = document["kind"], document.get("spec", {})
        if kind == "HorizontalPodAutoscaler" or (kind == "Ingress" and ingress_class is None):
            continue
        if kind == "Service" and spec.get("type") == "LoadBalancer":
            if not has_pools:
                continue
            document["metadata"].setdefault("annotations", {}).update(asked_for)
        document["metadata"]["namespace"] = namespace
        if kind == "Deployment":
            spec["replicas"] = REPLICAS
        if kind == "Ingress":
            spec["ingressClassName"] = ingress_class
            spec["rules"][0]["host"] = host
        kept.append(document)
    return kept


def _deploy(run: SmokeRun, deployed: Deployed, master: str) -> str:
    has_pools = deployed.balancer is not None
    documents = ml_documents(
        run.namespace, _host(run), ingress_class=deployed.ingress_class, has_pools=has_pools,
        asked_for=run.context.cluster.metallb.asked_for(),
    )  # fmt: skip
    labels = next(d["spec"]["selector"]["matchLabels"] for d in documents if d["kind"] == "Deployment")
    script = render(
        "smoke/full-deploy.sh.j2",
        selector=selector_text(labels),
        server=run.server(master), namespace=run.namespace, patience=START, replicas=REPLICAS,
        balancer="yes" if has_pools else "no", documents="---\n".join(map(to_yaml, documents)).rstrip(),
    )  # fmt: skip
    return run.run_at_api(master, script, LONGEST_WAIT + 300.0)


# --- probes -----------------------------------------------------------------------------------------------------------


def _host(run: SmokeRun) -> str:
    return f"ml-{run.token}.smoke.mlops-infra.invalid"


def _endpoints(run: SmokeRun, deployed: Deployed, output: dict[str, list[str]], entrance: str) -> list[Endpoint]:
    endpoints = []
    if deployed.ingress_class and entrance:
        endpoints.append(Endpoint("ml-ingress", entrance, run.context.cluster.lb.ingress.http_port, _host(run)))
    address = (output.get("lb") or ["none"])[-1]
    if address != "none":
        endpoints.append(Endpoint("ml-lb", address, 80, "ml-service"))
    return endpoints


def _send_requests(run: SmokeRun, endpoints: list[Endpoint], golden: Golden, outside: str) -> list[ProbeResult]:
    """Sends every case to every endpoint and reads its metrics. IDs are `ENDPOINT:NUMBER` and `ENDPOINT:metrics`."""
    if not endpoints:
        return []
    if outside:
        commands = [
            (f"{p.id}:{number}", ["predict", p.address, str(p.port), p.host, json.dumps(case.features)])
            for p in endpoints
            for number, case in enumerate(golden.cases)
        ]
        commands += [(f"{p.id}:metrics", ["families", p.address, str(p.port), p.host]) for p in endpoints]
        script = render("smoke/full-outside.sh.j2", token=run.token, patience=PATIENCE, commands=commands)
        return list(parse_probes(run.run_script(outside, script, PATIENCE + 30.0), outside))
    work: list[Callable[[], ProbeResult]] = []
    patience = run.here(PATIENCE)
    for p in endpoints:
        work += [
            partial(repeat, f"{p.id}:{n}", prediction_at(p.address, p.port, p.host, case.features), patience)
            for n, case in enumerate(golden.cases)
        ]
        work.append(partial(repeat, f"{p.id}:metrics", families_at(p.address, p.port, p.host, FAMILIES), patience))
    with ThreadPoolExecutor(min(16, len(work))) as pool:
        return list(pool.map(lambda job: job(), work))
