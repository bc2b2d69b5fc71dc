"""The versions and settings of the reference platform, for tests whose subject is not the defaults.

The lab gets these versions ready-made, and the tests' stand-ins for upstream's manifests are made for them.
tests/unit/model/test_defaults.py and tests/unit/app/test_running_values.py test the defaults themselves.
"""

from pathlib import Path

from mlops_infra.app.site.running_values import note_values
from mlops_infra.migrations.unrecorded_values import earlier_values
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.edit import changed_text
from mlops_infra.model.loading.tree import parse_tree
from mlops_infra.model.omitted import earlier_defaults, filled
from mlops_infra.model.sections.versions import Versions
from mlops_infra.model.site import Site

_SETTINGS = (
    "ingress.controller",
    "ingress.https_only",
    "lb.ingress.proxy_protocol",
    "network.backend",
    "security.encrypt_secrets",
    "logging.store",
    "monitoring.replicas",
    "monitoring.grafana.volume",
    "containerd.max_open_files",
    "containerd.drop_net_raw",
    "kubelet.protect_platform",
    "kubelet.config.systemReserved",
    "kubelet.config.kubeReserved",
    "kubelet.config.evictionHard",
    "kubelet.config.singleProcessOOMKill",
    "backup.schedule.enabled",
    "backup.volumes.enabled",
    "ml.idle_gpus",
    "ml.fair_between_people",
    "ml.quotas_count_artifacts",
)


def reference_versions(document):
    """The versions that this file omits, and whose default is newer than the reference platform's."""
    values = earlier_defaults(document)
    return {
        f"versions.{name}": values[f"versions.{name}"]
        for name, default in Versions()
        if values.get(f"versions.{name}", default) != default
    }


def reference_values(document):
    """The reference platform's values for the keys that this file omits."""
    earlier = earlier_defaults(document)
    values = reference_versions(document) | {key: earlier[key] for key in _SETTINGS if key in earlier}
    if "monitoring.login.enabled" in earlier and not (document.get("ingress") or {}).get("domain"):
        values["monitoring.login.enabled"] = False
    return values


def pinned(document):
    return filled(document, reference_values(document))


def reference_cluster(document):
    return Cluster.model_validate(pinned(document))


def pinned_text(text, values=reference_values):
    """The text of a cluster.yaml with these values. Its lines keep their numbers if new sections are enough."""
    path = Path("cluster.yaml")
    for key, value in values(parse_tree(text, path).data).items():
        text = changed_text(text, path, key.split("."), value)
    return text


def runs_as_reference(config):
    """Makes this file that of a running platform, which keeps the reference platform's values for omitted keys."""
    values = earlier_values(config.read_text())
    note_values(Site(config), {**earlier_defaults({}), **values})
