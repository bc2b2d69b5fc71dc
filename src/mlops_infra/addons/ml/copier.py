"""The pod of `ml migrate`, in which rclone copies all objects from one store to another."""

from __future__ import annotations

from mlops_infra.addons.ml.shared import NAMESPACE, REGION, S3_PORT, Stores
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.render import render

__all__ = ["COPIER", "copier_pod", "copy_script"]

COPIER = "copier"
_COPY = """\
refuse_odd_keys old: /tmp/keys
rclone sync --metadata --no-update-modtime old: new:
RCLONE_CONFIG_OLD_SERVER_SIDE_ENCRYPTION=aws:kms \\
  rclone copy --metadata --no-update-modtime --update --use-server-modtime old: new:"""
"""Setting the time of an object would drop its headers. `copy` takes what was uploaded after its copy, because `sync`
misses new metadata of the same bytes. The setting encrypts nothing: it keeps rclone from going by equal ETags."""
_CHECK = "rclone check --download old: new:"
_COMPARE = f"""\
{_CHECK} --differ /tmp/differ && exit
rclone copy --metadata --ignore-times --files-from-raw /tmp/differ old: new:
{_CHECK}
"""
"""Compares every byte. `sync` goes by size and time, so it can miss an object that was replaced."""


def copy_script(*, compares: bool) -> str:
    return f"{render('ml/listing.sh.j2')}{_COPY}\n{_COMPARE * compares}"


def copier_pod(stores: Stores, source: str, target: str, *, compares: bool) -> Manifest:
    """It has no secrets, and succeeds only if rclone does."""
    settings = {"CONFIG": "/dev/null", "STATS": "30s", "STATS_ONE_LINE": "true", "STATS_LOG_LEVEL": "NOTICE"}
    for remote, name in (("OLD", source), ("NEW", target)):
        own = {"TYPE": "s3", "PROVIDER": "Other", "ENV_AUTH": "true", "REGION": REGION, "LIST_VERSION": "2"}
        own |= {"LIST_URL_ENCODE": "true", "CHUNK_SIZE": "16Mi", "ENDPOINT": f"http://{name}.{NAMESPACE}:{S3_PORT}"}
        settings |= {f"CONFIG_{remote}_{key}": value for key, value in own.items()}
    return manifests("ml/copier", stores.cluster, script=copy_script(compares=compares), settings=settings)[0]
