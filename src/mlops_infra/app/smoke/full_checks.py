"""Turns the output of the probes of `smoke --full` into checks, with the cause and next command of each failure."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from mlops_infra.app.smoke.basic_checks import ProbeResult, Result, SmokeCheck
from mlops_infra.app.smoke.result import Output, failed

__all__ = [
    "FAMILIES",
    "Golden",
    "GoldenCase",
    "check_metrics",
    "check_predictions",
    "check_service_starts",
    "json_or",
    "parse_golden",
    "parse_output",
]

FAMILIES = ("http_requests_total", "http_request_errors_total", "http_request_duration_seconds")
_ENDPOINTS = {"ml-ingress": "the ML service gives known predictions, through the ingress",
           "ml-lb": "the ML service gives known predictions, at an address of MetalLB"}  # fmt: skip


@dataclass(frozen=True, slots=True)
class GoldenCase:
    """An input and the known prediction for it."""

    features: Mapping[str, Any]
    output: float


@dataclass(frozen=True, slots=True)
class Golden:
    tolerance: float
    cases: tuple[GoldenCase, ...]


def parse_golden(text: str) -> Golden:
    """The contract of the example's model, `golden.json`."""
    content = json.loads(text)
    cases = tuple(GoldenCase(case["input"], float(case["output"])) for case in content["cases"])
    return Golden(float(content["tolerance"]), cases)


def parse_output(text: str) -> dict[str, list[str]]:
    """Lines `= KIND REST`: every REST of a kind."""
    output: dict[str, list[str]] = {}
    for line in text.splitlines():
        if line.startswith("= "):
            kind, _, rest = line[2:].partition(" ")
            output.setdefault(kind, []).append(rest)
    return output


def check_service_starts(output: Output, replicas: int) -> SmokeCheck:
    title = "an ML service starts"
    if refused := output.get("refused"):
        return failed("ml-start", title, refused[-1], "The API refuses the example's objects.", "mlops-infra events")
    ready = int((output.get("ready") or ["0"])[-1])
    if ready >= replicas:
        return SmokeCheck("ml-start", title, Result.OK, "the API", f"{ready} pods")
    details = "\n".join([f"{ready} of {replicas} pods are ready", *output.get("event", ())])
    cause = "Its image (docker.io/library/python, slim) cannot be pulled, or no worker has room."
    return failed(
        "ml-start", title, details, cause, "name a mirror of docker.io in cluster.yaml (`mirrors.registries`)"
    )


def check_predictions(
    probes: Sequence[ProbeResult], golden: Golden, endpoints: Iterable[str]
) -> tuple[SmokeCheck, ...]:
    """One check for each endpoint; endpoints that the platform does not have are skipped."""
    existing, checks = set(endpoints), []
    for endpoint, title in _ENDPOINTS.items():
        if endpoint not in existing:
            what = "no IngressClass, or no load balancer" if endpoint == "ml-ingress" else "no address from a pool"
            checks.append(SmokeCheck(endpoint, title, Result.SKIPPED, details=f"there is {what}"))
            continue
        mine = {p.id.rpartition(":")[2]: p for p in probes if p.id.startswith(f"{endpoint}:")}
        wrong = [w for n, case in enumerate(golden.cases) if (w := _wrong(mine.get(str(n)), case, golden.tolerance))]
        slowest = max((p.seconds for p in mine.values()), default=0.0)
        source = next((p.source for p in mine.values()), "")
        if not wrong:
            output = f"{len(golden.cases)} predictions within {golden.tolerance}"
            checks.append(SmokeCheck(endpoint, title, Result.OK, source, output, seconds=slowest))
            continue
        cause = "The service cannot be reached there, or it serves another model than the one that was deployed."
        checks.append(failed(endpoint, title, "\n".join(wrong), cause, "mlops-infra smoke", source=source))
    return tuple(checks)


def check_metrics(probes: Sequence[ProbeResult]) -> SmokeCheck:
    title = "the ML service reports requests, errors and latency"
    results = [p for p in probes if p.id.endswith(":metrics")]
    if not results:
        return SmokeCheck("ml-metrics", title, Result.SKIPPED, details="the service had no endpoint to probe")
    for probe in results:
        missing = [name for name in FAMILIES if name not in probe.text]
        if probe.ok and not missing:
            return SmokeCheck("ml-metrics", title, Result.OK, probe.source, seconds=probe.seconds)
    lacking = ", ".join(missing) if probe.ok else probe.text
    return failed(
        "ml-metrics", title, f"{probe.id}: {lacking}", "It responds, but without its metrics.", "mlops-infra smoke"
    )


# --- helpers ----------------------------------------------------------------------------------------------------------


def _wrong(probe: ProbeResult | None, case: GoldenCase, tolerance: float) -> str:
    """What is wrong with a prediction; empty where it is right."""
    features = json.dumps(case.features)
    if probe is None:
        return f"{features}: no probe was sent"
    if not probe.ok:
        return f"{features}: {probe.text}"
    output = json_or(probe.text, {})
    value = output.get("power_kw") if isinstance(output, dict) else None
    if not isinstance(value, int | float):
        return f"{features}: no prediction in {probe.text[:80]}"
    return "" if abs(value - case.output) <= tolerance else f"{features}: {value} instead of {case.output}"


def json_or(text: str, otherwise: Any) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        return otherwise
