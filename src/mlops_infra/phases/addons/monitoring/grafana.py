"""Grafana: data source and dashboards come from files, so that its pod stores nothing that may not be lost."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from mlops_infra.core import Secret
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.model.sections.logging import PYTHON
from mlops_infra.phases.addons.logging.shared import PORT, READER, store_host
from mlops_infra.phases.addons.monitoring.dashboard_json import LOG_SOURCE, board_json
from mlops_infra.phases.addons.monitoring.dashboards import DASHBOARDS, logs_board
from mlops_infra.phases.addons.monitoring.prometheus import NAMESPACE, anti_affinity
from mlops_infra.phases.addons.objects import (
    config_map,
    config_maps,
    container,
    deployment,
    digest,
    from_secret,
    pod_security,
    port,
    secret,
    service,
)
from mlops_infra.phases.addons.shared import evict_early, restricted_service
from mlops_infra.phases.host.proxy import proxy_of
from mlops_infra.render import plain_templates, to_yaml
from mlops_infra.render.catalogue import LOG_PLUGIN

__all__ = [
    "GRAFANA",
    "PASSWORD_KEY",
    "PASSWORD_SECRET",
    "PINNED_PLUGIN_FROM",
    "dashboards",
    "grafana_image",
    "grafana_objects",
    "provisioning",
]

GRAFANA = "grafana"
PASSWORD_SECRET = "grafana-admin"  # noqa: S105 - the name of an object
PASSWORD_KEY = "admin-password"  # noqa: S105 - of a key in it
PINNED_PLUGIN_FROM = "12.4"
"""Older releases of Grafana keep the pod that running platforms have, which installs the latest plugin for logs."""
_READER_KEY = "log-reader"
_LOGIN_KEY = "mirror-login"
_USER = 472
"""The user ID in Grafana's image."""
_SETTINGS = {
    "GF_AUTH_ANONYMOUS_ENABLED": "false",
    "GF_USERS_ALLOW_SIGN_UP": "false",
    "GF_SECURITY_DISABLE_GRAVATAR": "true",
    "GF_SECURITY_COOKIE_SAMESITE": "strict",
    "GF_ANALYTICS_REPORTING_ENABLED": "false",
    "GF_ANALYTICS_CHECK_FOR_UPDATES": "false",
    "GF_ANALYTICS_CHECK_FOR_PLUGIN_UPDATES": "false",
    "GF_NEWS_NEWS_FEED_ENABLED": "false",
}
_OFFLINE = {"GF_PLUGINS_PREINSTALL_DISABLED": "true", "GF_PLUGINS_PUBLIC_KEY_RETRIEVAL_DISABLED": "true"}
"""Without these, Grafana 12 downloads the latest release of several plugins, and signing keys, at every start."""
_PLUGINS = "/var/lib/grafana/plugins"
_WRITABLE = {"/var/lib/grafana": "data", "/tmp": "tmp"}  # noqa: S108 - in the container


def grafana_image(cluster: Cluster) -> str:
    return f"docker.io/grafana/grafana:{cluster.versions.grafana}"


def grafana_objects(
    cluster: Cluster,
    password: Secret,
    own: Mapping[str, str],
    *,
    mark: str,
    reader: Secret,
    mirror_login: Secret | None = None,
) -> tuple[dict[str, Any], ...]:
    """`own`: the user's dashboards by file name. `mark`: an annotation that changes with the password.
    `reader`: the password for searches in the log store. `mirror_login`: `USER:PASSWORD` for `mirrors.files`.

    Grafana reads the password variable only when it creates its database. The database is in the pod, so a new password
    needs a new pod.
    """
    settings = cluster.monitoring.grafana
    files = provisioning(cluster)
    shown, volume = config_maps("grafana-dashboards", NAMESPACE, dashboards(cluster, own), "dashboards")
    logs = {_READER_KEY: reader.reveal()} if _reads_logs(cluster) else {}
    config = digest(*files.values(), *logs.values())  # that password is random
    if mirror_login and _has_pinned_plugin(cluster):
        logs[_LOGIN_KEY] = mirror_login.reveal()
    notes = {"mlops-infra/password": mark, "mlops-infra/config": config}
    return (
        secret(PASSWORD_SECRET, NAMESPACE, {"admin-user": settings.user, PASSWORD_KEY: password.reveal(), **logs}),
        config_map("grafana-provisioning", NAMESPACE, files),
        *shown,
        _deployment(cluster, notes, volume, has_login=_LOGIN_KEY in logs),
        service(
            GRAFANA, NAMESPACE, GRAFANA, (port("web", 3000, nodePort=settings.node_port),), type="NodePort"
        ),
        restricted_service(
            cluster, "grafana-lb", GRAFANA, 3000, inside=NAMESPACE, allow_from=cluster.monitoring.allow_from
        ),
    )  # fmt: skip


def dashboards(cluster: Cluster, own: Mapping[str, str]) -> dict[str, str]:
    """The files of our dashboards and of the user's."""
    boards = (*DASHBOARDS, *([logs_board(with_lines=_reads_logs(cluster))] if cluster.logging.enabled else []))
    return {f"{board.name}.json": board_json(board) for board in boards} | {f"own-{n}": t for n, t in own.items()}


def provisioning(cluster: Cluster) -> dict[str, str]:
    """Provisioning files: https://grafana.com/docs/grafana/latest/administration/provisioning/"""
    source = {
        "name": "Prometheus",
        "uid": "prometheus",
        "type": "prometheus",
        "access": "proxy",
        "url": f"http://prometheus-server.{NAMESPACE}:9090",
        "isDefault": True,
        "editable": False,
        "jsonData": {"httpMethod": "POST", "timeInterval": "30s"},
    }
    provider = {
        "name": "mlops-infra",
        "orgId": 1,
        "folder": "Platform",
        "type": "file",
        "disableDeletion": True,
        "allowUiUpdates": False,
        "updateIntervalSeconds": 30,
        "options": {"path": "/etc/grafana/dashboards", "foldersFromFilesStructure": False},
    }
    return {
        "datasources.yaml": to_yaml({"apiVersion": 1, "datasources": [source, *_log_source(cluster)]}),
        "dashboards.yaml": to_yaml({"apiVersion": 1, "providers": [provider]}),
    }


def _reads_logs(cluster: Cluster) -> bool:
    """The other stores have Dashboards or Kibana."""
    return cluster.logging.store == "victorialogs"


def _downloads_nothing(cluster: Cluster) -> bool:
    return not is_older(cluster.versions.grafana, PINNED_PLUGIN_FROM)


def _has_pinned_plugin(cluster: Cluster) -> bool:
    """Whether Grafana's pod downloads LOG_PLUGIN."""
    return _reads_logs(cluster) and _downloads_nothing(cluster)


def _log_source(cluster: Cluster) -> Iterator[dict[str, Any]]:
    if _reads_logs(cluster):
        yield {
            **LOG_SOURCE,
            "name": "Logs",
            "access": "proxy",
            "url": f"http://{store_host(cluster)}:{PORT}",
            "editable": False,
            "basicAuth": True,
            "basicAuthUser": READER,
            "secureJsonData": {"basicAuthPassword": "$LOG_READER"},
        }


def _pinned_plugin(cluster: Cluster, *, has_login: bool) -> dict[str, Any]:
    """Installs the plugin for logs from the mirror, or else from its project through the site's proxy."""
    mirror = cluster.mirrors.files
    url = f"{mirror.rstrip('/')}/{LOG_PLUGIN.mirror_path}" if mirror else LOG_PLUGIN.url
    env: list[dict[str, Any]] = [from_secret("MIRROR_LOGIN", PASSWORD_SECRET, _LOGIN_KEY)] if has_login else []
    if not mirror and (proxy := proxy_of(cluster, url)):
        env.append({"name": "https_proxy", "value": proxy})
    arguments = ("-c", plain_templates("monitoring", ".py")["log_plugin"], url, LOG_PLUGIN.sha256, _PLUGINS)
    made = container(
        "log-plugin", f"docker.io/{PYTHON}", arguments, command=["python3"], ports={}, cpu="10m", memory="64Mi",
        mounts=_WRITABLE,
    )  # fmt: skip
    return {**made, "env": env} if env else made


def _latest_plugin(cluster: Cluster) -> dict[str, Any]:
    """Not GF_INSTALL_PLUGINS: with it Grafana does not start where grafana.com cannot be reached."""
    install = f"timeout 60 grafana cli --pluginsDir {_PLUGINS} plugins install {LOG_SOURCE['type']}"
    script = f"{install} || echo 'Grafana starts without the plugin for logs'"
    return container(
        "log-plugin", grafana_image(cluster), ("-c", script), command=["/bin/sh"], ports={}, cpu="10m", memory="64Mi",
        mounts=_WRITABLE,
    )  # fmt: skip


def _deployment(
    cluster: Cluster, notes: Mapping[str, str], boards: dict[str, Any], *, has_login: bool
) -> dict[str, Any]:
    secrets = {"GF_SECURITY_ADMIN_USER": "admin-user", "GF_SECURITY_ADMIN_PASSWORD": PASSWORD_KEY}
    env: list[dict[str, Any]] = [{"name": name, "value": value} for name, value in _SETTINGS.items()]
    env += [from_secret(name, PASSWORD_SECRET, key) for name, key in secrets.items()]
    pod: dict[str, Any] = {
        "automountServiceAccountToken": False,
        "securityContext": pod_security(_USER, owns_volumes=True),
        "affinity": anti_affinity(GRAFANA, ("prometheus",)),
        "containers": [
            container(
                GRAFANA,
                grafana_image(cluster),
                (),
                ports={"web": 3000},
                cpu="50m",
                memory="128Mi",
                mounts={
                    **_WRITABLE,
                    "/etc/grafana/dashboards": boards["name"],
                    "/etc/grafana/provisioning/datasources": "datasources",
                    "/etc/grafana/provisioning/dashboards": "providers",
                },
                ready=("/api/health", "web"),
                alive=("/api/health", "web"),
                env=env,
            )
        ],
        "volumes": [
            {"name": "data", "emptyDir": {}},
            {"name": "tmp", "emptyDir": {}},
            boards,
            _provided("datasources"),
            _provided("dashboards", "providers"),
        ],
    }  # fmt: skip
    if _reads_logs(cluster):
        env.append(from_secret("LOG_READER", PASSWORD_SECRET, _READER_KEY))
        is_pinned = _has_pinned_plugin(cluster)
        pod["initContainers"] = [_pinned_plugin(cluster, has_login=has_login) if is_pinned else _latest_plugin(cluster)]
    if _downloads_nothing(cluster):
        env += [{"name": name, "value": value} for name, value in _OFFLINE.items()]
        # Every pod creates its database, with hundreds of migrations: minutes on a slow disk.
        (grafana,) = pod["containers"]
        grafana["startupProbe"] = {**grafana["readinessProbe"], "failureThreshold": 120}
    evict_early(pod)
    return deployment(GRAFANA, NAMESPACE, pod, notes=notes)


def _provided(file: str, volume: str = "") -> dict[str, Any]:
    items = [{"key": f"{file}.yaml", "path": f"{file}.yaml"}]
    return {"name": volume or file, "configMap": {"name": "grafana-provisioning", "items": items}}
