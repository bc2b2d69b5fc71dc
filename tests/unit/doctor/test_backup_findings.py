"""What `doctor` and `status` say until ML data has a destination and its key a copy, or the file declares otherwise."""

from dataclasses import replace

import pytest
from sick import Platform, cluster_of
from test_overview import overview

from mlops_infra.app.doctor.diagnose import with_backup_choices_as_advice
from mlops_infra.doctor.catalogue import CHECKS
from mlops_infra.doctor.diagnosis import diagnose, wanted_checks
from mlops_infra.doctor.view import Local
from mlops_infra.model.checks.cluster import check_backup
from mlops_infra.model.checks.ml import check_stores_are_saved
from mlops_infra.terminal.console import Style
from mlops_infra.ui.status_screen import screen_text

NAS = [{"name": "nas", "folder": {"path": "/mnt/nas"}}]
NIGHTLY = {"copies": NAS, "schedule": {"enabled": True}, "volumes": {"enabled": True}}
LONE = Local(lone_key="/site/backup-key.txt")


def platform(backup, local=None, **more):
    settings = {"ml": {"tracking": True}, "storage": {"class": "local-path"}, "backup": backup}
    return Platform(cluster=cluster_of(**settings | more), local=local or Local())


def diagnosis(made):
    return diagnose(CHECKS, made.view, wanted_checks(CHECKS, ["backup"]))


def findings(made):
    return {one.check: one.finding for one in diagnosis(made).findings}


@pytest.mark.parametrize(
    ("backup", "more", "remedy"),
    [
        ({}, {}, "a destination below `backup.copies`"),
        (NIGHTLY | {"volumes": {"enabled": False}}, {}, "`backup.volumes.enabled: true`"),
        (NIGHTLY | {"schedule": {"enabled": False}}, {}, "`backup.schedule.enabled: true`"),
        (NIGHTLY, {"storage": {"class": "ceph"}}, "the class ceph"),
    ],
)
def test_ml_data_in_no_nightly_backup_is_a_finding_until_that_is_declared(backup, more, remedy):
    assert remedy in findings(platform(backup, **more))["backup.destination"].remedy
    assert findings(platform(backup | {"nowhere": True}, **more)) == {}


def test_a_destination_also_needs_a_copy_of_the_key():
    assert findings(platform(NIGHTLY)) == {}
    assert list(findings(platform(NIGHTLY, LONE))) == ["backup.keycopy"]
    assert list(findings(platform(NIGHTLY | {"nowhere": True}, LONE))) == ["backup.keycopy"]


@pytest.mark.parametrize(("backup", "ml"), [({"nowhere": True}, {"tracking": True}), ({}, {"queue": True})])
def test_a_trial_and_a_platform_without_ml_stores_only_get_advice(backup, ml):
    found = diagnosis(platform(backup, LONE, ml=ml))
    assert found.findings == () and "backup.key" in {one.check for one in found.advice}


def test_a_workstation_without_the_key_is_told_how_to_replace_a_lost_one():
    found = findings(platform(NIGHTLY, Local(absent_key="age1lost")))["backup.keycopy"]
    assert "not on this workstation" in found.brief and found.remedy.endswith("up --drop-recipient age1lost")


@pytest.mark.parametrize(("backup", "is_advised"), [({}, False), ({"nowhere": True}, False), (NIGHTLY, True)])
def test_a_bundle_is_advised_only_after_a_destination(backup, is_advised, tmp_path):
    made = platform(backup)
    assert any("backup etcd" in one.finding.remedy for one in diagnosis(made).advice) == is_advised
    screen = replace(overview(made, tmp_path, backup=False), backup_settings=made.cluster.backup)
    assert ("backup etcd" in screen_text(screen, Style())) == is_advised


def warnings(made):
    return [*check_stores_are_saved(made.cluster), *check_backup(made.cluster)]


def status(made, tmp_path):
    screen = replace(overview(made, tmp_path), diagnosis=diagnosis(made), backup_settings=made.cluster.backup)
    notes = tuple(warning.message for warning in warnings(made))
    return screen_text(replace(screen, status=replace(screen.status, notes=notes)), Style())


def test_status_does_not_call_unsaved_data_healthy(tmp_path):
    shown = status(platform({}), tmp_path)
    assert "healthy: no finding" not in shown and shown.count("are in no backup") == 1


@pytest.mark.parametrize("more", [{}, {"storage": {"class": "ceph"}}, {"ml": {"queue": True}}])
@pytest.mark.parametrize("has_schedule", [True, False])
def test_status_names_a_missing_destination_once(more, has_schedule, tmp_path):
    shown = status(platform({"schedule": {"enabled": has_schedule}}, **more), tmp_path)
    assert len([line for line in shown.splitlines() if "no destination" in line or "masters only" in line]) == 1


@pytest.mark.parametrize("ml", [{"tracking": True}, {"queue": True}])
def test_the_one_warning_about_a_missing_destination_names_the_declaration_that_ends_it(ml):
    nightly = NIGHTLY | {"copies": []}
    [warning] = warnings(platform(nightly, ml=ml))
    assert "`backup.nowhere: true`" in warning.hint
    assert warnings(platform(nightly | {"nowhere": True}, ml=ml)) == []


def test_neither_finding_fails_a_restore():
    found = diagnosis(platform({}, LONE))
    after = with_backup_choices_as_advice(found)
    assert found.exit_code == 2 and after.exit_code == 0
    assert after.advice[:2] == found.findings
