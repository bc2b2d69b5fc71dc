"""The smoke test of monitoring: the metrics of the example's service, all targets, and the Watchdog alert."""

from __future__ import annotations

import base64
from functools import partial
from urllib.parse import quote as url_quote

from mlops_infra.addons.monitoring.login import asking_prelude
from mlops_infra.addons.monitoring.queries import ACTIVE_TARGETS, active_targets, samples
from mlops_infra.app.smoke.addons import Smoke
from mlops_infra.app.smoke.full_checks import json_or, parse_output
from mlops_infra.app.smoke.hosts import REMINDER, SmokeRun
from mlops_infra.app.smoke.result import Output, Result, SmokeCheck, failed
from mlops_infra.common.waiting import attempts
from mlops_infra.errors import InfraError
from mlops_infra.render import render

__all__ = ["metrics_test"]

SCRAPED = 130
"""Seconds until a new platform has all metrics and its Watchdog alert. If Prometheus starts before Alertmanager, the
first alert is lost, and it is sent again at the first evaluation after a minute."""


def metrics_test(smoke: Smoke) -> tuple[SmokeCheck, ...]:
    is_served = smoke.is_served.result()
    smoke.test.report("reading metrics and alerts")
    metrics = _platform(smoke.test, smoke.master, is_served=is_served)
    return check_scraped(metrics, is_served=is_served), check_targets(metrics), check_alerts(metrics)


def _platform(run: SmokeRun, master: str, *, is_served: bool) -> dict[str, list[str]]:
    """Repeats the queries while a new node or the service may not be scraped yet: this happens once per interval."""
    scraped = f'sum(http_requests_total{{namespace="{run.namespace}"}})'
    queries = [
        ("scraped", "prometheus-server:9090", f"/api/v1/query?query={url_quote(scraped)}"),
        ("targets", "prometheus-server:9090", ACTIVE_TARGETS),
        ("alerts", "alertmanager:9093", f"/api/v2/alerts?filter={url_quote('alertname=Watchdog')}"),
    ]
    script = asking_prelude() + render("monitoring/smoke.sh.j2", server=run.server(master), queries=queries)
    told = 0.0
    for now in attempts(run.here(SCRAPED), 3):
        try:
            metrics = parse_output(run.run_script(master, script, 90.0))
        except InfraError as error:
            return {"lost": [error.brief]}
        checks = (check_targets, check_alerts, partial(check_scraped, is_served=is_served))
        missing = [found.title for check in checks if (found := check(metrics)).result is Result.FAILED]
        if not missing:
            break
        if now - told >= REMINDER:
            told = now
            run.report(f"waiting until {'; '.join(missing)}")
    return metrics


def check_scraped(metrics: Output, *, is_served: bool) -> SmokeCheck:
    title = "Prometheus has the ML service's metrics"
    answer = _answer(metrics, "scraped")
    if answer is None or not is_served:
        why = "there is no Prometheus (`monitoring.enabled`)" if answer is None else "the ML service did not start"
        return SmokeCheck("ml-scraped", title, Result.SKIPPED, details=_why(metrics, why))
    series = samples(json_or(answer[1], None)) if answer[0] == 0 else None
    if series and series[0].value > 0:
        return SmokeCheck("ml-scraped", title, Result.OK, "Prometheus", f"{series[0].value:.0f} requests counted")
    cause = "Prometheus finds annotated pods once per interval; its job `pods` may not reach them."
    return failed("ml-scraped", title, _shown(answer), cause, "check Status → Targets in Prometheus")


def check_targets(metrics: Output) -> SmokeCheck:
    title = "every target of Prometheus is up"
    answer = _answer(metrics, "targets")
    if answer is None:
        return SmokeCheck(
            "targets", title, Result.SKIPPED, details=_why(metrics, "there is no Prometheus (`monitoring.enabled`)")
        )
    targets = active_targets(json_or(answer[1], None)) or ()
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
    names = [a.get("labels", {}).get("alertname") for a in json_or(text, [])] if rc == 0 else []
    if "Watchdog" in names:
        return SmokeCheck("watchdog", title, Result.OK, "Alertmanager")
    cause = "Prometheus does not reach Alertmanager, or does not evaluate its rules: no alert would be sent."
    return failed("watchdog", title, _shown(answer), cause, "kubectl -n monitoring get pods")


def _answer(metrics: Output, kind: str) -> tuple[int, str] | None:
    """Exit code and output; None where the platform lacks this part."""
    if not metrics.get(kind):
        return None
    rc, _, text = metrics[kind][-1].partition(" ")
    return int(rc), base64.b64decode(text).decode("utf-8", "replace")


def _why(metrics: Output, otherwise: str) -> str:
    lost = metrics.get("lost")
    return f"the master does not respond: {lost[-1]}" if lost else otherwise


def _shown(answer: tuple[int, str]) -> str:
    return answer[1].strip()[:400] or "(no output)"
