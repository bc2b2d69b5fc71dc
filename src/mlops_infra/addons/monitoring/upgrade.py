"""What a change of Prometheus' version means for the stored metrics and the user's files."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from mlops_infra.app.inputs.phase_inputs import phase_context
from mlops_infra.app.site.context import SiteContext
from mlops_infra.core import Facts
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.running_versions import running_versions

__all__ = ["lost_metrics", "prometheus_findings"]

_WHOLE_BOUND = re.compile(r"""\b(le|quantile)\s*!?=\s*\\?["']\d+\\?["']""")


def prometheus_findings(context: SiteContext, parts: Mapping[str, tuple[str, str]]) -> Iterator[PreflightFinding]:
    """What changes from Prometheus 2 to 3 for the user's data, rules and dashboards.

    Source: https://prometheus.io/docs/prometheus/latest/migration/
    """
    old, new = parts.get("prometheus", ("3", "3"))
    if not is_older(old, "3") or is_older(new, "3"):
        return
    yield PreflightFinding(
        "", "warn", f"Prometheus {new} keeps the stored metrics; releases before 2.55 cannot read them afterwards"
    )
    own = phase_context(context).monitoring
    for name, text in own.rules.items():
        if re.search(r"^[^#\n]*\bholt_winters\s*\(", text, re.MULTILINE):
            yield PreflightFinding(
                "",
                "refuse",
                f"Prometheus {new} does not start with the rules in {name}",
                "it has no function `holt_winters`",
                "rewrite these rules, for example with `predict_linear`",
            )
    for name, text in (*own.rules.items(), *own.dashboards.items()):
        if found := _WHOLE_BOUND.search(text):
            yield PreflightFinding(
                "",
                "warn",
                f"{name}: `{found[0]}` matches no new samples in Prometheus {new}",
                'it stores whole numbers in `le` and `quantile` as "1.0"',
                f'match both forms: {found[1]}=~"1|1.0"',
            )


def lost_metrics(cluster: Cluster, api: Facts) -> Iterator[PreflightFinding]:
    """Refuses a Prometheus that cannot read what the running one has stored, by its migration guide."""
    running, wanted = running_versions(api).get("prometheus"), cluster.versions.prometheus
    if cluster.monitoring.enabled and running and not is_older(running, "3") and is_older(wanted, "2.55"):
        yield PreflightFinding(
            "",
            "refuse",
            f"Prometheus {running} runs, and {wanted} cannot read its metrics",
            "releases before 2.55 do not know the data format of Prometheus 3",
            f'set `versions.prometheus: "{running}"` in cluster.yaml',
        )
