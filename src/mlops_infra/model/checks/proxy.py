"""The warning that alerts and backups do not use the site's proxy."""

from __future__ import annotations

from collections.abc import Iterator

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster

__all__ = ["check_proxy"]


def check_proxy(cluster: Cluster) -> Iterator[ConfigFinding]:
    """Warns if the file has a proxy and servers that may be beyond it, and does not say how these are reached."""
    host = cluster.host
    if not (host.http_proxy or host.https_proxy) or "proxy_for" in host.model_fields_set:
        return
    if direct := _reached_directly(cluster):
        yield ConfigFinding(
            ("host", "http_proxy" if host.http_proxy else "https_proxy"),
            f"the proxy is not used for {', '.join(direct)}",
            "set `host.proxy_for: all`, and list your site's own servers in `host.no_proxy`; "
            "`host.proxy_for: downloads` keeps it as it is",
            warning=True,
        )


def _reached_directly(cluster: Cluster) -> list[str]:
    found = []
    receivers = cluster.monitoring.receivers if cluster.monitoring.enabled else ()
    if any(one.config or one.channels.keys() - {"email"} for one in receivers):
        found.append("alerts")
    hosts_send_backups = cluster.backup.schedule.enabled or cluster.backup.saves_volumes
    if hosts_send_backups and any(place.s3 for place in cluster.backup.copies):
        found.append("backups to S3")
    workbench = cluster.workbench
    if workbench.enabled and (workbench.package_index or workbench.conda_mirror or workbench.hf_endpoint):
        found.append("the workbench's mirrors")
    return found
