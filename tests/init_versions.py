"""The versions that ran when a lab test of a file from `init` last passed."""

import json
from pathlib import Path

from mlops_infra.app.site.context import open_site
from mlops_infra.phases.adopted import managed_components

RECORD = Path(__file__).with_name("init_versions.json")
_SUBSTITUTED = ("grafana", "postgresql")
"""A mirror from source has a stand-in for Grafana, and Debian's release of PostgreSQL 17, under the wanted tags."""


def versions_of(cluster):
    """The versions of the components that are enabled, and whose own programs run in every lab."""
    enabled = managed_components(cluster).difference(_SUBSTITUTED)
    return {name: version for name, version in cluster.versions.model_dump(mode="json").items() if name in enabled}


def record_pass(config, only=None):
    """A component that this platform lacks, or that `only` omits, keeps the version with which it last passed."""
    ran = versions_of(open_site(config, lab=True).cluster)
    versions = json.loads(RECORD.read_text()) | {name: ran[name] for name in only or ran}
    RECORD.write_text(json.dumps(versions, indent=2) + "\n")
