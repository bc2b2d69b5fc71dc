"""Grafana: data sources and dashboards come from files, so that a pod without its database is of use too."""

from __future__ import annotations

import json
from collections.abc import Iterator
from urllib.parse import urlsplit

from mlops_infra.addons.ingress.names import web_url
from mlops_infra.addons.logging.shared import PORT, store_host
from mlops_infra.addons.monitoring.dashboard_json import LOG_SOURCE, Board, board_json
from mlops_infra.addons.monitoring.login import GRAFANA_PASSWORD, NAMESPACE
from mlops_infra.addons.monitoring.standby import entry_services, instances
from mlops_infra.core import Shell
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import PYTHON, addon_images
from mlops_infra.model.releases.data import addon_files
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.phases.addon.capabilities import IsMonitored
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest, config_map, config_maps, digest, secret, volume_claim
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.proxy import proxy_of
from mlops_infra.pod import shipping
from mlops_infra.render import render, to_yaml
from mlops_infra.render.catalogue import Artifact
from mlops_infra.resources import kubectl_prelude
from mlops_infra.resources.api_apply import APPLY

__all__ = [
    "CLAIMS",
    "GRAFANA",
    "LOG_PLUGIN",
    "PINNED_PLUGIN_FROM",
    "database_copies",
    "grafana_objects",
    "provisioning",
    "shipped_boards",
]

GRAFANA = "grafana"
CLAIMS = (GRAFANA, f"{GRAFANA}-2")
"""The claims of Grafana and of its standby, which have the names of their Deployments."""
PINNED_PLUGIN_FROM = "12.4"
"""Older releases of Grafana keep the pod that running platforms have, which installs the latest plugin for logs."""
_HOME = "/var/lib/grafana"
_PLUGINS = f"{_HOME}/plugins"
_PLUGIN_INSTALLER = "mlops_infra.addons.monitoring.programs.log_plugin"
_PROVISIONING = "grafana-provisioning"
_SITE_CA = "site-ca.crt"


LOG_PLUGIN = Artifact("grafana_logs_plugin", **addon_files()["monitoring"]["downloads"]["grafana_logs_plugin"])


def grafana_objects(cluster: Cluster, context: PhaseContext, mark: str) -> tuple[Manifest, ...]:
    """Grafana's objects. `mark` changes with its password, which only a new pod sets."""
    settings, files, url = cluster.monitoring.grafana, provisioning(cluster), web_url(cluster, GRAFANA)
    boards = {f"{board['name']}.json": board_json(board) for board in shipped_boards(cluster)}
    boards |= {f"own-{name}": text for name, text in context.monitoring.dashboards.items()}
    shown, volume = config_maps("grafana-dashboards", NAMESPACE, boards, "dashboards")
    logins = {"log-reader": context.logging.reader.reveal()} if _reads_logs(cluster) else {}
    is_pinned = not is_older(cluster.versions.grafana, PINNED_PLUGIN_FROM)
    programs_volume = None
    archive = {}
    site_ca = context.texts.get("workbench.ca_file", "")
    if is_pinned and _reads_logs(cluster):
        programs = shipping.Programs(_PLUGIN_INSTALLER)
        files |= programs.files
        archive = {"binaryData": programs.binary_data()}
        programs_volume = shipping.volume(_PROVISIONING)
        if site_ca:
            files[_SITE_CA] = site_ca
    # That password is random. A variable that leaves the pod would not count as a change.
    config = digest(*files.values(), *logins.values(), *filter(None, [url]))
    mirror_login = context.mirror_logins.get(urlsplit(cluster.mirrors.files or "").netloc)
    if mirror_login and is_pinned and _reads_logs(cluster):
        logins["mirror-login"] = mirror_login.reveal()
    logins |= {"admin-user": settings.user, "admin-password": context.monitoring.grafana_password.reveal()}
    if is_pinned:
        plugin = _pinned_plugin(cluster, has_login="mirror-login" in logins, has_site_ca=bool(site_ca))
    else:
        plugin = _latest_plugin(cluster)
    # The standby's claim stays while there is only one node.
    names = CLAIMS[: cluster.monitoring.replicas]
    claims = [claim for name in names for claim in volume_claim(cluster, name, NAMESPACE, settings.volume)]
    values = {
        "annotations": {"mlops-infra/password": mark, "mlops-infra/config": config},
        "instances": instances(cluster, GRAFANA, ["prometheus"]),
        "plugin": _reads_logs(cluster) and plugin,
        "programs": programs_volume,
        "programs_folder": shipping.FOLDER,
    }
    return (
        secret(GRAFANA_PASSWORD, NAMESPACE, logins),
        {**config_map(_PROVISIONING, NAMESPACE, files), **archive},
        *shown,
        *claims,
        *manifests("monitoring/grafana", cluster, url=url, dashboards=volume, downloads_nothing=is_pinned, **values),
        *entry_services(cluster, GRAFANA, GRAFANA, 3000, settings.node_port),
    )


def database_copies(cluster: Cluster) -> Iterator[Shell]:
    """The actions that carry the database of each running Grafana over, before its pod is replaced to get a volume."""
    for name in instances(cluster, GRAFANA, []):
        claims = volume_claim(cluster, name, NAMESPACE, cluster.monitoring.grafana.volume)
        if not claims:
            continue
        job = f"{name}-copy"
        objects = (*claims, *manifests("monitoring/grafana-copy", cluster, name=name, job=job))
        script = kubectl_prelude() + render(
            "monitoring/copy-database.sh.j2", namespace=NAMESPACE, name=name, job=job, home=_HOME, apply=APPLY.split()
        )
        yield Shell(f"keep the database of {name}", script, 900, "\n".join(map(json.dumps, objects)).encode())


def shipped_boards(cluster: Cluster) -> list[Board]:
    return [board for addon in having(IsMonitored) for board in addon.dashboards(cluster)]


def provisioning(cluster: Cluster) -> dict[str, str]:
    """The files with Grafana's data sources and with the folder of its dashboards."""
    url = f"http://{store_host(cluster)}:{PORT}" if _reads_logs(cluster) else ""
    sources, providers = manifests("monitoring/grafana-provisioning", cluster, logs=LOG_SOURCE, logs_url=url)
    return {"datasources.yaml": to_yaml(sources), "dashboards.yaml": to_yaml(providers)}


def _reads_logs(cluster: Cluster) -> bool:
    """The other stores have Dashboards or Kibana."""
    return cluster.logging.store == "victorialogs"


def _pinned_plugin(cluster: Cluster, *, has_login: bool, has_site_ca: bool) -> Manifest:
    """Installs the plugin for logs from the mirror, or else from its project through the site's proxy."""
    mirror, login = cluster.mirrors.files, {"secretKeyRef": {"name": GRAFANA_PASSWORD, "key": "mirror-login"}}
    url = f"{mirror.rstrip('/')}/{LOG_PLUGIN.mirror_path}" if mirror else LOG_PLUGIN.url
    env: list[Manifest] = []
    if has_login:
        env.append({"name": "MIRROR_LOGIN", "valueFrom": login})
    if not mirror and (proxy := proxy_of(cluster, url)):
        env.append({"name": "https_proxy", "value": proxy})
    if has_site_ca:
        # The public CAs stay trusted, because OpenSSL also reads the image's folder of certificates.
        env.append({"name": "SSL_CERT_FILE", "value": f"{shipping.FOLDER}/{_SITE_CA}"})
    command, arguments = shipping.command(_PLUGIN_INSTALLER), [url, LOG_PLUGIN.sha256, _PLUGINS]
    container: Manifest = {"image": PYTHON, "command": command, "args": arguments}
    if env:
        container["env"] = env
    return container


def _latest_plugin(cluster: Cluster) -> Manifest:
    """Not GF_INSTALL_PLUGINS: with it Grafana does not start where grafana.com cannot be reached."""
    install = f"timeout 60 grafana cli --pluginsDir {_PLUGINS} plugins install {LOG_SOURCE['type']}"
    script = f"{install} || echo 'Grafana starts without the plugin for logs' | tee /dev/termination-log"
    return {
        "image": addon_images("monitoring", cluster.versions)[GRAFANA],
        "command": ["/bin/sh"],
        "args": ["-c", script],
    }
