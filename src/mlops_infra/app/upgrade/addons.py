"""The upgrade of add-ons to their supported releases: which ones, what stands in the way, and the new cluster.yaml."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping

from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.phase_inputs import phase_context
from mlops_infra.model.checks.addon_versions import enabled_addons
from mlops_infra.model.edit import set_value
from mlops_infra.model.releases.addons import addons
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.model.sections.versions import tested_with
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["prometheus_findings", "unsupported_parts", "write_addon_versions"]

Parts = Mapping[str, tuple[str, str]]
"""By name in `versions`: the running version and the new one."""
_WHOLE_BOUND = re.compile(r"""\b(le|quantile)\s*!?=\s*\\?["']\d+\\?["']""")


def unsupported_parts(context: SiteContext, running: Mapping[str, str], chosen: Collection[str]) -> Parts:
    """The chosen add-ons that run in their default version, although a newer one is supported.

    Any other version in cluster.yaml is pinned: it stays.
    """
    declared, defaults = context.declared, tested_with(context.declared.kubernetes)
    # Fluentd's version is not observed: `up` changes it with cluster.yaml.
    running = {"fluentd": declared.fluentd, **running}
    return {
        name: (defaults[name], supported)
        for name, supported in enabled_addons(context.cluster).items()
        if name in chosen and running.get(name) == getattr(declared, name) == defaults[name]
    }


def write_addon_versions(context: SiteContext, parts: Parts, note: Callable[[str], None]) -> None:
    """Names the new versions in cluster.yaml, so that the same command continues an interrupted upgrade."""
    file = context.site.overlay if context.site.lab else context.site.config
    for name, (_, version) in parts.items():
        if name in addons() and getattr(context.declared, name) != version:
            set_value(file, ("versions", name), version)
            note(f"cluster.yaml: versions.{name} is {version}")


def prometheus_findings(context: SiteContext, parts: Parts) -> Iterator[PreflightFinding]:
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
