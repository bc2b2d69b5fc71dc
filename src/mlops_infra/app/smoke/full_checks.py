"""Turns the output of the probes of `smoke --full` into checks, with the cause and next command of each failure."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from mlops_infra.addons.monitoring.queries import active_targets
from mlops_infra.app.smoke.basic_checks import ProbeResult, Result, SmokeCheck
from mlops_infra.phases.addon.smoke import Output, failed

__all__ = [
    "FAMILIES",
    "Golden",
    "GoldenCase",
    "check_alerts",
    "check_metrics",
    "check_predictions",
    "check_scraped",
    "check_service_starts",
    "check_targets",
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


def check_scraped(metrics: Output, *, is_served: bool) -> SmokeCheck:
    title = "Prometheus has the ML service's metrics"
    answer = _answer(metrics, "scraped")
    if answer is None or not is_served:
        why = "there is no Prometheus (`monitoring.enabled`)" if answer is None else "the ML service did not start"
        return SmokeCheck("ml-scraped", title, Result.SKIPPED, details=_why(metrics, why))
    value = _value(answer)
    if value is not None and value > 0:
        return SmokeCheck("ml-scraped", title, Result.OK, "Prometheus", f"{value:.0f} requests counted")
    cause = "Prometheus finds annotated pods once per interval; its job `pods` may not reach them."
    return failed("ml-scraped", title, _shown(answer), cause, "check Status → Targets in Prometheus")


def check_targets(metrics: Output) -> SmokeCheck:
    title = "every target of Prometheus is up"
    answer = _answer(metrics, "targets")
    if answer is None:
        return SmokeCheck(
            "targets", title, Result.SKIPPED, details=_why(metrics, "there is no Prometheus (`monitoring.enabled`)")
        )
    targets = active_targets(_json(answer[1], None)) or ()
    down = [f"{one.labels.get('job', '')} {one.labels.get('instance', '')}" for one in targets if not one.value]
    if targets and not down:
        return SmokeCheck("targets", title, Result.OK, "Prometheus", f"{len(targets)} targets")
    details = "\n".join(sorted(down)) or _shown(answer)
    return failed(
        "targets",
        title,
        details,
        "The listed targets do not respond, or a firewall blocks Prometheus.",
        "mlops-infra doctor",
    )


def check_alerts(metrics: Output) -> SmokeCheck:
    title = "the Watchdog alert reaches Alertmanager"
    answer = _answer(metrics, "alerts")
    if answer is None:
        return SmokeCheck(
            "watchdog", title, Result.SKIPPED, details=_why(metrics, "there is no Alertmanager (`monitoring.enabled`)")
        )
    rc, text = answer
    names = [a.get("labels", {}).get("alertname") for a in _json(text, [])] if rc == 0 else []
    if "Watchdog" in names:
        return SmokeCheck("watchdog", title, Result.OK, "Alertmanager")
    cause = "Prometheus does not reach Alertmanager, or does not evaluate its rules: no alert would be sent."
    return failed("watchdog", title, _shown(answer), cause, "kubectl -n monitoring get pods")


# --- helpers ----------------------------------------------------------------------------------------------------------


def _wrong(probe: ProbeResult | None, case: GoldenCase, tolerance: float) -> str:
    """What is wrong with a prediction; empty where it is right."""
    features = json.dumps(case.features)
    if probe is None:
        return f"{features}: no probe was sent"
    if not probe.ok:
        return f"{features}: {probe.text}"
    output = _json(probe.text, {})
    value = output.get("power_kw") if isinstance(output, dict) else None
    if not isinstance(value, int | float):
        return f"{features}: no prediction in {probe.text[:80]}"
    return "" if abs(value - case.output) <= tolerance else f"{features}: {value} instead of {case.output}"


def _answer(metrics: Output, kind: str) -> tuple[int, str] | None:
    """Exit code and output; None where the platform lacks this part."""
    if not metrics.get(kind):
        return None
    rc, _, text = metrics[kind][-1].partition(" ")
    return int(rc), base64.b64decode(text).decode("utf-8", "replace")


def _why(metrics: Output, otherwise: str) -> str:
    lost = metrics.get("lost")
    return f"the master does not respond: {lost[-1]}" if lost else otherwise


def _json(text: str, otherwise: Any) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        return otherwise


def _series(answer: tuple[int, str]) -> list[dict[str, Any]] | None:
    """The result of an instant query; None where there is none."""
    content = _json(answer[1], {}) if answer[0] == 0 else {}
    if not isinstance(content, dict) or content.get("status") != "success":
        return None
    found = content.get("data", {}).get("result")
    return found if isinstance(found, list) else None


def _value(answer: tuple[int, str]) -> float | None:
    series = _series(answer)
    return float(series[0]["value"][1]) if series else None


def _shown(answer: tuple[int, str]) -> str:
    return answer[1].strip()[:400] or "(no output)"
