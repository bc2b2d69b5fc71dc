"""Checks of backups: bundles on the workstation, and the schedule on the masters."""

from __future__ import annotations

import subprocess
from datetime import timedelta
from pathlib import Path

from sick import NOW, Platform, cluster_of

from mlops_infra.doctor import scripts
from mlops_infra.doctor.checks.backup import newest_backup
from mlops_infra.doctor.view import KnownBackup, Local
from mlops_infra.phases.context import TEXTFILES

SUCCESS, FAILURE = "last_success_timestamp_seconds", "last_failure_timestamp_seconds"


def told(word: str, hours: float) -> str:
    return f"{word} {int((NOW - timedelta(hours=hours)).timestamp())}"


def scheduled(*, local: float | None = None, **told_by: tuple[str, ...]) -> Platform:
    """With a nightly schedule, these metrics of masters, and a bundle of that age (hours) on the workstation."""
    made = Platform(cluster=cluster_of(backup={"schedule": {"enabled": True}}))
    made.local = Local(backups=(KnownBackup("b", NOW - timedelta(hours=local)),) if local is not None else ())
    for host, lines in told_by.items():
        made.of_master(host, "backup", *lines)
    return made


def advice(made: Platform) -> set[str]:
    return {a.check for a in made.diagnosis().advice}


def test_a_working_schedule_needs_no_backup_on_the_workstation() -> None:
    made = scheduled(m2=(told(SUCCESS, 20),), m3=(told(SUCCESS, 44), told(FAILURE, 30)))
    assert made.findings == ()
    assert "backup.none" not in advice(made)
    newest = newest_backup(made.view)
    assert newest is not None
    assert newest.path == "/var/lib/mlops-infra/backups on m2"


def test_a_stopped_schedule_is_reported_with_its_last_failure() -> None:
    made = scheduled(m2=(told(SUCCESS, 60), told(FAILURE, 12)))
    made.of_master("m2", "backup-log", "backup: no snapshot was kept")
    finding = made.only.finding
    assert made.only.check == "backup.age"
    assert finding.brief.startswith(
        "scheduled backups do not work: the last one is 2 d old; the last run failed at 2026-11-23"
    )
    assert "no snapshot was kept" in finding.evidence
    assert finding.remedy == (
        "mlops-infra hosts exec --limit m2 -- /usr/local/lib/mlops-infra/mlops-infra-backup --now"
    )


def test_a_manual_backup_makes_up_for_a_failed_schedule() -> None:
    assert scheduled(local=3, m2=(told(SUCCESS, 60), told(FAILURE, 12))).findings == ()


def test_a_schedule_that_always_failed_is_a_finding_and_not_advice() -> None:
    made = scheduled(m1=(told(FAILURE, 2),))
    assert "there is none yet" in made.only.finding.brief
    assert "backup.none" not in advice(made)


def test_a_schedule_that_has_not_run_yet_is_skipped() -> None:
    made = scheduled()
    assert made.findings == ()
    assert "backup.none" in advice(made)


def test_only_missing_copies_of_the_last_backup_are_reported() -> None:
    lacking = (told(SUCCESS, 10), "missing_copies 2")
    assert "is missing 2 of its copies" in scheduled(m2=lacking).only.finding.brief
    assert scheduled(m2=lacking, m3=(told(SUCCESS, 2), "missing_copies 0")).findings == ()


def test_the_maximum_age_is_that_of_the_alert(sick: Platform) -> None:
    sick.local = Local(backups=(KnownBackup("b", NOW - timedelta(hours=40)),))
    assert (sick.only.check, sick.only.finding.brief) == ("backup.age", "the last backup is 40 h old")
    weekly = Platform(cluster=cluster_of(monitoring={"enabled": False, "backup_max_age": "8d"}))
    weekly.local = sick.local
    assert weekly.findings == ()


def test_backups_of_other_workstations_count_and_own_ones_have_a_path(sick: Platform) -> None:
    own = NOW - timedelta(hours=5)
    sick.local = Local(backups=(KnownBackup("b", own),))
    sick.of_master("m1", "backup", told(SUCCESS, 4.9))
    assert newest_backup(sick.view) == KnownBackup("b", own)
    sick.of_master("m1", "backup", told(SUCCESS, 2))
    assert newest_backup(sick.view) == KnownBackup("reported by m1", NOW - timedelta(hours=2))


def test_backups_in_one_place_are_advice(sick: Platform) -> None:
    (one,) = (a for a in sick.diagnosis().advice if a.check == "backup.local")
    assert one.finding.brief == "backups are only on the workstation"
    (one,) = (a for a in scheduled(local=1).diagnosis().advice if a.check == "backup.local")
    assert one.finding.brief == "backups are only on the masters and on the workstation"


def test_the_script_reads_the_metrics_of_the_timer(tmp_path: Path) -> None:
    for word, value in ((SUCCESS, 1795933694), ("missing_copies", 1)):
        text = f"# HELP mlops_infra_backup_{word} x\n# TYPE mlops_infra_backup_{word} gauge\n"
        (tmp_path / f"backup-{word}.prom").write_text(f"{text}mlops_infra_backup_{word} {value}\n")
    script = scripts.control_plane(cluster_of().hosts.masters[0]).replace(TEXTFILES, str(tmp_path))
    begin = script.index("b=$(sed")
    part = script[begin : script.index("cd /etc/kubernetes/manifests", begin)]
    done = subprocess.run(["sh", "-c", scripts._TAB + part], capture_output=True, text=True, check=False)
    assert done.stdout.splitlines()[:2] == [f"backup\t{SUCCESS} 1795933694", "backup\tmissing_copies 1"]
