"""The jobs of `monitoring.scrape` in Prometheus' configuration."""

from __future__ import annotations

from typing import Any

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import haproxy_hosts
from mlops_infra.model.sections.scrape import ScrapeJob
from mlops_infra.phases.context import PhaseContext

__all__ = ["HAPROXY_PASSWORD", "MOUNT", "scrape_config", "scrape_files", "scrape_secret"]

MOUNT = "/etc/prometheus/scrape"
"""Logins are files of a Secret: everybody who reaches Prometheus can read its configuration."""
HAPROXY_PASSWORD = "haproxy"  # noqa: S105 - the name of a file


def scrape_secret(job: ScrapeJob, what: str) -> str:
    """The name of a job's secret, and of its file. `what`: `password`, `token` or `ca`."""
    return f"scrape-{job.name}-{what}"


def scrape_files(cluster: Cluster, context: PhaseContext) -> dict[str, str]:
    """Returns the logins of these jobs and that of HAProxy, by the names of their files."""
    secrets = context.monitoring.secrets
    names = (scrape_secret(job, what) for job in cluster.monitoring.scrape for what in ("password", "token", "ca"))
    files = {name: secrets[name].reveal() for name in names if name in secrets}
    if haproxy_hosts(cluster):
        files[HAPROXY_PASSWORD] = context.scraper_password.reveal()
    return files


def scrape_config(job: ScrapeJob, *, is_strict: bool) -> dict[str, Any]:
    """`is_strict`: this Prometheus refuses targets that send no Content-Type, unless it is told their format."""
    password, token, ca = (f"{MOUNT}/{scrape_secret(job, what)}" for what in ("password", "token", "ca"))
    tls = {"ca_file": job.ca_file and ca, "insecure_skip_verify": not job.verify}
    config = {
        "job_name": job.name,
        "scheme": job.scheme,
        "metrics_path": job.path,
        "params": {name: [value] for name, value in job.params.items()},
        # Prometheus shortens the global timeout to the interval by itself.
        "scrape_interval": job.interval,
        "fallback_scrape_protocol": is_strict and "PrometheusText0.0.4",
        "basic_auth": job.password and {"username": job.user, "password_file": password},
        "authorization": job.token and {"credentials_file": token},
        "tls_config": {key: value for key, value in tls.items() if value},
        "static_configs": [{"targets": job.targets, "labels": job.labels}],
    }
    return {key: value for key, value in config.items() if value}
