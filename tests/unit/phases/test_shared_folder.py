"""The settings, the order of the steps and the verdicts of the shared folder."""

import pytest
from pydantic import ValidationError

from mlops_infra.addons.shared.addon import ADDON
from mlops_infra.addons.shared.report import STATUS, fault_of, stamp
from mlops_infra.core import CommandFact, Facts, StepId
from mlops_infra.model.sections.ml import Shared
from mlops_infra.phases.programs import install_phases

PATH, NFS = {"shared": {"path": "/mnt/ml"}}, {"shared": {"nfs": "nas:/ml"}}


@pytest.mark.parametrize(
    "given",
    [
        {},
        {"nfs": "nas:/ml", "path": "/mnt/ml"},
        *({"nfs": text} for text in ("nas", "nas:", "nas:ml", "-o:/ml", "nfs://nas/ml", "nas:/a\nb", "nas:/%h")),
        *({"path": text} for text in ("/", "mnt", "/mnt/..", "/mnt/a b", "nas:/ml")),
    ],
)
def test_a_wrong_source_is_refused(given):
    with pytest.raises(ValidationError):
        Shared(**given)


@pytest.mark.parametrize("export", ["nas:/", "10.0.0.9:/volume1/ml/", "[fd00::9]:/ml"])
def test_exports_as_mount_takes_them(export):
    assert Shared(nfs=export).source == export


def test_a_failed_check_blocks_no_other_step(make, context):
    cluster = make(ml=NFS, security={"firewall": True})
    steps = {step.id: step for phase in install_phases(cluster, context) for step in phase.steps}
    for host in cluster.pod_nodes:
        check = steps[StepId("shared-ready", host.name)]
        assert check.after >= {one for one in steps if one.host == host.name} - {check.id}
        assert not any(check.id in step.needs for step in steps.values())


def test_only_a_report_about_these_settings_counts(make):
    cluster, earlier = make(ml=PATH), make(ml=NFS)
    assert fault_of(cluster, "w", Facts({STATUS: CommandFact(0, f"{stamp(cluster)} ok\n")})) is None
    for facts in ({}, {STATUS: CommandFact(1, "")}, {STATUS: CommandFact(0, f"{stamp(earlier)} ok\n")}):
        assert fault_of(cluster, "w", Facts(facts)).brief == "w has not checked /mnt/ml"


def test_a_new_source_changes_no_volume(make, context):
    (one,), (other,) = (ADDON.resources(make(ml=ml), context) for ml in (PATH, NFS))
    assert one.manifests == other.manifests
    assert [made["kind"] for made in one.manifests] == ["PersistentVolume", "PersistentVolumeClaim"]
