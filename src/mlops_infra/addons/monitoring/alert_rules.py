"""Rule files for Prometheus: our alerts for which this cluster has metrics, and the user's files."""

from __future__ import annotations

import re
from collections.abc import Mapping
from itertools import zip_longest

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import haproxy_hosts
from mlops_infra.model.sections.units import seconds_of
from mlops_infra.phases.addon.capabilities import IsMonitored
from mlops_infra.phases.addon.registry import addons, having

__all__ = ["alert_rules", "shipped_rules", "with_delay"]

_FOR = re.compile(r"^(\s+for: )(\S+)$", re.MULTILINE)


def shipped_rules() -> dict[str, str]:
    """All our rule files, by name."""
    return {path.stem: path.read_text("utf-8") for addon in addons() for path in addon.folder.glob("alerts/*.yaml")}


def alert_rules(cluster: Cluster, own: Mapping[str, str]) -> dict[str, str]:
    """Texts by file name. `own`: the user's files, which are not changed."""
    shipped = shipped_rules()
    wanted = ["nodes", "workloads", "control-plane", "platform"]
    wanted += ["etcd", "exposed"] if cluster.security.expose_metrics else []
    wanted += ["haproxy"] if haproxy_hosts(cluster) else []
    # The first file of each add-on, then the second: running platforms have this order in the digest of their pods.
    rounds = zip_longest(*(addon.alerts(cluster) for addon in having(IsMonitored, cluster)))
    wanted += [name for names in rounds for name in names if name]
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
