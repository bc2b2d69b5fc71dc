"""Rule files for Prometheus: our alerts for which this cluster has metrics, and the user's files."""

from __future__ import annotations

import re
from collections.abc import Mapping

from mlops_infra.addons.catalogue import ADDONS, enabled
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.units import seconds_of
from mlops_infra.render import plain_templates

__all__ = ["alert_rules", "shipped_rules", "with_delay"]

_FOR = re.compile(r"^(\s+for: )(\S+)$", re.MULTILINE)
_ALWAYS = ("nodes", "workloads", "control-plane", "platform")


def shipped_rules() -> dict[str, str]:
    """All our rule files, by name."""
    return plain_templates("monitoring/rules", ".yaml") | {one.name: one.alerts for one in ADDONS if one.alerts}


def alert_rules(cluster: Cluster, own: Mapping[str, str]) -> dict[str, str]:
    """Texts by file name. `own`: the user's files, which are not changed."""
    shipped = shipped_rules()
    wanted = [*_ALWAYS]
    wanted += ["etcd", "exposed"] if cluster.security.expose_metrics else []
    wanted += ["haproxy"] if cluster.hosts.lb else []
    wanted += {"nginx": ["ingress"], "traefik": ["ingress-traefik"], "none": []}[cluster.ingress.controller]
    wanted += ["metallb"] if cluster.metallb.enabled else []
    wanted += [addon.name for addon in enabled(cluster) if addon.alerts]
    wanted += ["ingress-certificate"] if cluster.ingress.domain else []
    wanted += ["volume-backups"] if cluster.backup.saves_volumes else []
    delay = cluster.monitoring.alert_delay
    files = {f"{name}.yaml": with_delay(shipped[name], delay) for name in wanted}
    files["settings.yaml"] = _settings(cluster)
    return files | {f"own-{name}": text for name, text in own.items()}


def with_delay(text: str, share: float) -> str:
    """The rules with each `for:` multiplied by `share`."""
    if share == 1:
        return text
    return _FOR.sub(lambda found: f"{found[1]}{max(round(seconds_of(found[2]) * share), 1)}s", text)


def _settings(cluster: Cluster) -> str:
    """Values of cluster.yaml as time series, so that rules do not depend on them."""
    seconds = seconds_of(cluster.monitoring.backup_max_age)
    return (
        "# Settings of cluster.yaml that rules compare with.\n"
        "groups:\n  - name: settings\n    rules:\n"
        f"      - record: mlops_infra:backup_max_age:seconds\n        expr: vector({seconds})\n"
    )
