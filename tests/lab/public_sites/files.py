"""Puts a mirror's release files at their URLs on GitHub."""

import gzip
import io
import tarfile

from mlops_infra.addons.monitoring.grafana import LOG_PLUGIN
from mlops_infra.mirror.cache import sha256_file
from mlops_infra.model.releases.addons import components
from mlops_infra.phases.addon.manifests import pinned_files
from public_sites.archives import link


def write_files(www, files):
    """Returns the checksum of each stand-in, by the pinned checksum of the file that it replaces."""
    for item in (*pinned_files(*components()), LOG_PLUGIN):
        if (files / item.mirror_path).is_file():
            link(www / item.url.removeprefix("https://"), files / item.mirror_path)
    plugin = www / LOG_PLUGIN.url.removeprefix("https://")
    if plugin.exists():
        return {}
    # A mirror that is built from source lacks Grafana's plugin.
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        tar.addfile(tarfile.TarInfo("victoriametrics-logs-datasource/stand-in"))
    plugin.parent.mkdir(parents=True)
    plugin.write_bytes(gzip.compress(archive.getvalue(), mtime=0))
    return {LOG_PLUGIN.sha256: sha256_file(plugin)}
