"""Grafana: data sources and dashboards come from files, so that a pod without its database is of use too."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from mlops_infra.addons.catalogue import enabled
from mlops_infra.addons.ingress.names import web_url
from mlops_infra.addons.logging.shared import PORT, READER, store_host
from mlops_infra.addons.monitoring.dashboard_json import LOG_SOURCE, Board, board_json
from mlops_infra.addons.monitoring.dashboards import DASHBOARDS
from mlops_infra.addons.monitoring.login import NAMESPACE
from mlops_infra.addons.monitoring.login import SECRET as LOGIN_SECRET
from mlops_infra.addons.monitoring.standby import anti_affinity, apart, entry_services, second
from mlops_infra.core import Secret
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.model.sections.logging import PYTHON
from mlops_infra.phases.addon.objects import (
    config_map,
    config_maps,
    container,
    deployment,
    digest,
    from_secret,
    pod_security,
    secret,
)
from mlops_infra.phases.addon.shared import evict_early, volume_claim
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
    "shipped_boards",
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
_RESET_ADMIN = """\
[ ! -e /var/lib/grafana/grafana.db ] ||
  printf '%s\\n' "$GF_SECURITY_ADMIN_PASSWORD" |
  grafana cli --homepath /usr/share/grafana admin reset-admin-password --password-from-stdin ||
  echo 'Grafana starts with the password that it had'
"""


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

    Grafana reads the password variable only when it creates its database. So a new password needs a new pod, which
    sets it in a database that it finds.
    """
    settings = cluster.monitoring.grafana
    files = provisioning(cluster)
    shown, volume = config_maps("grafana-dashboards", NAMESPACE, dashboards(cluster, own), "dashboards")
    logs = {_READER_KEY: reader.reveal()} if _reads_logs(cluster) else {}
    # That password is random. A variable that leaves the pod would not count as a change.
    config = digest(*files.values(), *logs.values(), *filter(None, [web_url(cluster, GRAFANA)]))
    if mirror_login and _has_pinned_plugin(cluster):
        logs[_LOGIN_KEY] = mirror_login.reveal()
    notes = {"mlops-infra/password": mark, "mlops-infra/config": config}
    return (
        secret(PASSWORD_SECRET, NAMESPACE, {"admin-user": settings.user, PASSWORD_KEY: password.reveal(), **logs}),
        config_map("grafana-provisioning", NAMESPACE, files),
        *shown,
        *(volume_claim(cluster, GRAFANA, NAMESPACE, settings.volume) if settings.volume else ()),
        *(
            _deployment(cluster, name, notes, volume, has_login=_LOGIN_KEY in logs)
            for name in (GRAFANA, second(GRAFANA))[: 1 + cluster.has_monitoring_standby]
        ),
        *entry_services(cluster, GRAFANA, GRAFANA, settings.node_port),
    )  # fmt: skip


def shipped_boards(cluster: Cluster) -> tuple[Board, ...]:
    return *DASHBOARDS, *(board for addon in enabled(cluster) for board in addon.boards(cluster))


def dashboards(cluster: Cluster, own: Mapping[str, str]) -> dict[str, str]:
    """The files of our dashboards and of the user's."""
    boards = shipped_boards(cluster)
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
    if cluster.has_monitoring_login:
        secure = {"basicAuthPassword": "$PROMETHEUS_LOGIN"}
        source |= {"basicAuth": True, "basicAuthUser": cluster.monitoring.login.user, "secureJsonData": secure}
    # It has the metrics of the time in which the first one was down.
    other = {"name": "Prometheus 2", "uid": "prometheus-2", "url": f"http://prometheus-2.{NAMESPACE}:9090"}
    sources = [source, *([source | other | {"isDefault": False}] if cluster.has_monitoring_standby else [])]
    provider = {
        "name": "mlops-infra",
        "orgId": 1,
        "folder": "Platform",
        "type": "file",
        "disableDeletion": False,
        "allowUiUpdates": False,
        "updateIntervalSeconds": 30,
        "options": {"path": "/etc/grafana/dashboards", "foldersFromFilesStructure": False},
    }
    return {
        "datasources.yaml": to_yaml({"apiVersion": 1, "prune": True, "datasources": [*sources, *_log_source(cluster)]}),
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
    script = f"{install} || echo 'Grafana starts without the plugin for logs' | tee /dev/termination-log"
    return container(
        "log-plugin", grafana_image(cluster), ("-c", script), command=["/bin/sh"], ports={}, cpu="10m", memory="64Mi",
        mounts=_WRITABLE,
    )  # fmt: skip


def _deployment(
    cluster: Cluster, name: str, notes: Mapping[str, str], boards: dict[str, Any], *, has_login: bool
) -> dict[str, Any]:
    secrets = {"GF_SECURITY_ADMIN_USER": "admin-user", "GF_SECURITY_ADMIN_PASSWORD": PASSWORD_KEY}
    env: list[dict[str, Any]] = [{"name": key, "value": value} for key, value in _SETTINGS.items()]
    env += [from_secret(variable, PASSWORD_SECRET, key) for variable, key in secrets.items()]
    if cluster.has_monitoring_login:
        env.append(from_secret("PROMETHEUS_LOGIN", LOGIN_SECRET, "password"))
    if url := web_url(cluster, GRAFANA):
        env.append({"name": "GF_SERVER_ROOT_URL", "value": f"{url}/"})
    pod: dict[str, Any] = {
        "automountServiceAccountToken": False,
        "securityContext": pod_security(_USER, owns_volumes=True),
        "affinity": apart(name) if cluster.has_monitoring_standby else anti_affinity(name, ("prometheus",)),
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
        env += [{"name": key, "value": value} for key, value in _OFFLINE.items()]
        # Every pod creates its database, with hundreds of migrations: minutes on a slow disk.
        (grafana,) = pod["containers"]
        grafana["startupProbe"] = {**grafana["readinessProbe"], "failureThreshold": 120}
    evict_early(pod)
    if name != GRAFANA or not _has_volume(cluster):
        return deployment(name, NAMESPACE, pod, notes=notes)
    _keep_database(cluster, pod)
    # The old pod has to release the volume first. The API refuses a change to `Recreate`.
    update = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}
    return deployment(name, NAMESPACE, pod, notes=notes, strategy=update)


def _has_volume(cluster: Cluster) -> bool:
    return bool(cluster.monitoring.grafana.volume and cluster.storage.claimed)


def _keep_database(cluster: Cluster, pod: dict[str, Any]) -> None:
    """Puts Grafana's data on its claim. Plugins stay in the pod, which installs them at every start."""
    password = container(
        "password", grafana_image(cluster), ("-c", _RESET_ADMIN), command=["/bin/sh"], ports={}, cpu="10m",
        memory="64Mi", mounts=_WRITABLE, env=[from_secret("GF_SECURITY_ADMIN_PASSWORD", PASSWORD_SECRET, PASSWORD_KEY)],
    )  # fmt: skip
    pod["initContainers"] = [*pod.get("initContainers", ()), password]
    pod["volumes"].append({"name": "database", "persistentVolumeClaim": {"claimName": GRAFANA}})
    for mounts in (one["volumeMounts"] for one in (*pod["initContainers"], *pod["containers"])):
        mounts[0]["name"] = "database"
        mounts.append({"name": "data", "mountPath": _PLUGINS})


def _provided(file: str, volume: str = "") -> dict[str, Any]:
    items = [{"key": f"{file}.yaml", "path": f"{file}.yaml"}]
    return {"name": volume or file, "configMap": {"name": "grafana-provisioning", "items": items}}
