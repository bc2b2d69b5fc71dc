"""What the first release has written on workstations and hosts still opens. See tests/stored/README.md."""

import gzip
from pathlib import Path

import pyrage

from mlops_infra.app.backup.resources import read_objects
from mlops_infra.app.site.runs import run_at
from mlops_infra.core import Facts
from mlops_infra.engine.manifest import MANIFEST, read_manifest
from mlops_infra.engine.plan_json import load_saved_plan

STORED = Path(__file__).parents[2] / "stored/4bd5f5e"


def test_a_file_of_objects_opens(tmp_path):
    key = pyrage.x25519.Identity.generate()
    path = tmp_path / "objects.tar.age"
    path.write_bytes(pyrage.encrypt(gzip.decompress((STORED / "objects.tar.gz").read_bytes()), [key.to_public()]))
    (saved,) = read_objects(path, [key], None)
    assert (saved.reference.namespace, saved.reference.kind, saved.reference.name) == ("apps", "ConfigMap", "kept")
    assert saved.content["data"] == {"word": "before"}


def test_a_saved_plan_and_its_journal_open():
    plan = load_saved_plan(STORED / "plan.json")
    run = run_at(STORED)
    assert [record["what"] for record in run.records] == ["run_started", "batch_sent", "run_ended"]
    assert (plan.cluster, plan.digest, run.outcome) == ("shop", run.records[0]["plan"], "done")


def test_the_record_of_a_host_opens():
    manifest = read_manifest(Facts({MANIFEST: (STORED / "manifest.json").read_text()}))
    assert (manifest.cluster, manifest.owned) == ("shop", {"file:/etc/motd"})
