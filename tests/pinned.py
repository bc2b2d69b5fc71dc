"""The files and images of all add-ons, in every version that a release.toml knows."""

from dataclasses import replace

from mlops_infra.addons.monitoring.grafana import LOG_PLUGIN
from mlops_infra.mirror.versions import Versions
from mlops_infra.model.releases.addons import components
from mlops_infra.phases.addon.manifests import pinned_files
from mlops_infra.phases.addon.registry import addons

ARTIFACTS = (*pinned_files(*components()), LOG_PLUGIN)


def all_images():
    parts = frozenset(part for addon in addons() for part in addon.release["images"])
    known = ({name: version} for name, one in components().items() for version in (*one.seen, *one.named, *one.files))
    return sorted({image for one in known for image in replace(Versions(), **one).images(parts)})
