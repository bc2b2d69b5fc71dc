"""The versions with which `make test-init` has last passed."""

import json
from pathlib import Path

from mlops_infra.model.load import load_cluster

RECORD = Path(__file__).with_name("init_versions.json")


def versions_of(config):
    return load_cluster(config).cluster.versions.model_dump(mode="json")


def record_pass(config):
    RECORD.write_text(json.dumps(versions_of(config), indent=2) + "\n")
