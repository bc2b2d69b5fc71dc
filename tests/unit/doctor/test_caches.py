"""What `doctor` says about the node keeper, and the caches and archives of `mlops`."""

import json

import pytest
from sick import NOW, Platform, cluster_of, daemon
from test_checks import disk
from test_waiting_files import notes

from mlops_infra.addons.ml.archives import ENDPOINTS
from mlops_infra.addons.workbench.archive_check import archives
from mlops_infra.addons.workbench.guards import SCHEDULES
from mlops_infra.addons.workbench.keeper import NODE_KEEPER
from mlops_infra.addons.workbench.programs_check import programs
from mlops_infra.addons.workbench.report import REPORT
from mlops_infra.addons.workbench.store_checks import LAST_COLLECTION, UNMET, collection
from mlops_infra.core import ABSENT, CommandFact
from mlops_infra.doctor import probes as p
from mlops_infra.doctor.catalogue import CHECKS
from mlops_infra.doctor.check import OK, Skipped
from mlops_infra.phases.addon.waiting_files import NOTES
from mlops_infra.pod.contract.endpoints import ENDPOINT, SERVES
from mlops_infra.pod.serving.switching import STORED

GIB = 2**30
SUMMARY = "the caches of mlops take 41.0 GiB in /var/lib/mlops-infra/cache (vision 40.0 GiB, apps 1.0 GiB)"


def with_caches(free=60, vision=40, age=0, keeper=None) -> Platform:
    """With a disk of 100 GiB in w1, of which the team vision uses these."""
    made = Platform(
        cluster=cluster_of(workbench={"enabled": True}, ml={"tracking": True}, monitoring={"enabled": True})
    )
    caches = [
        {"namespace": "apps", "size": 0, "unsaved": GIB, "spared": []},
        {"namespace": "vision", "size": vision * GIB, "unsaved": 0, "spared": ["'llama': a program has it open"]},
    ]
    measured = {"free": free * GIB, "total": 100 * GIB, "missing": max(22 - free, 0) * GIB, "lacks_inodes": False}
    made.facts["w1"][REPORT] = json.dumps({"time": NOW.timestamp() - age, "disks": [measured | {"caches": caches}]})
    made.api[NODE_KEEPER] = daemon() if keeper is None else keeper
    return made


def with_waiting_files(why="the team's storage is full", age=0) -> Platform:
    made = with_caches()
    made.api[NOTES] = notes(why, NOW.timestamp() - age)
    return made


def test_files_that_wait_are_named_unless_their_upload_is_under_way():
    check = next(check for check in CHECKS if check.id == "workbench.unsaved")
    assert "on w1 (run a1 of ada: the team's storage is full)" in check.judge(with_waiting_files().view, "").brief
    assert check.judge(with_waiting_files("").view, "") == OK
    assert check.judge(with_waiting_files("", age=900).view, "") != OK


def without_archive(listing="1/versions/other.tar.gz\n", rc=0) -> Platform:
    """With an endpoint, and this answer to the question for the store's archives."""
    made = with_caches()
    template = {"metadata": {"annotations": {STORED: "1/versions/a.tar.gz", SERVES: "models:/wine/3"}}}
    metadata = {"namespace": "apps", "name": "serve-wine", "labels": {ENDPOINT: "wine"}}
    made.api[ENDPOINTS] = ({"metadata": metadata, "spec": {"template": template}},)
    master = made.cluster.hosts.masters[0]
    made.facts[master.name].update(dict.fromkeys(archives.needs(made.cluster, master), CommandFact(rc, listing)))
    return made


def test_an_archive_is_missing_only_if_the_store_was_listed():
    (found,) = archives.judge(without_archive().view, "")
    assert found.remedy.endswith("mlops serve --keep --name wine models:/wine/3")
    assert archives.judge(without_archive("1/versions/a.tar.gz\n").view, "") == OK
    assert isinstance(archives.judge(without_archive("", rc=1).view, ""), Skipped)


def without_code_of_a_schedule() -> Platform:
    made = with_caches()
    need = {"kind": "schedule", "namespace": "apps", "name": "nightly", "files": ["1/code/a.json.gz"]}
    made.facts["m1"][UNMET] = CommandFact(0, json.dumps(need))
    return made


def with_failed_collection() -> Platform:
    made = with_caches()
    said = f"1/{'a' * 32}/artifacts/snapshots/0-1.json.gz: the list is damaged"
    made.facts["m1"][LAST_COLLECTION] = f"{NOW.timestamp() - 60:.0f} 1\n{said}\n"
    return made


def test_the_newest_collection_of_all_masters_counts():
    made = with_failed_collection()
    assert f"mlops rm {'a' * 32}" in collection.judge(made.view, "").remedy
    made.facts["m2"][LAST_COLLECTION] = f"{NOW.timestamp():.0f} 0\nFreed 0 B.\n"
    assert collection.judge(made.view, "") == OK


def verdict(check_id, made, host="w1"):
    check = next(check for check in CHECKS if check.id == check_id)
    asked = check.needs(made.cluster, made.cluster.host_named("w1"))
    assert check_id == "workbench.keeper" or REPORT in asked
    return check.judge(made.view, host)


def test_caches_in_use_that_take_the_reserve_are_named():
    (found,) = verdict("workbench.caches", with_caches(free=18))
    assert (
        "4.0 GiB below its reserve, and vision holds 40.0 GiB" in found.brief and "-n vision get pods" in found.remedy
    )
    assert found.evidence.splitlines() == [
        SUMMARY,
        "vision: 'llama': a program has it open",
        "apps: 1.0 GiB of results wait to be saved",
    ]


@pytest.mark.parametrize("made", [with_caches(), with_caches(free=23), with_caches(free=10, vision=0)])
def test_caches_that_do_not_take_the_reserve_are_no_finding(made):
    assert verdict("workbench.caches", made) == OK


@pytest.mark.parametrize("text", [ABSENT, "", "[]", '{"time": 1, "disks": [{"caches": [1]}]}'])
def test_a_report_that_cannot_be_read_is_no_good_news(text):
    made = with_caches()
    made.facts["w1"][REPORT] = text
    assert isinstance(verdict("workbench.caches", made), Skipped)


def test_a_keeper_that_is_stuck_or_deleted_is_found():
    assert "for 2 h" in verdict("workbench.caches", with_caches(age=7200)).brief
    assert verdict("workbench.keeper", with_caches(keeper=ABSENT), "").remedy == "mlops-infra up --only workbench"
    assert verdict("workbench.keeper", with_caches(), "") == OK


@pytest.mark.parametrize(("vision", "are_named"), [(40, True), (0, False)])
def test_a_full_disk_or_store_names_the_caches_if_they_matter(vision, are_named):
    made = with_caches(free=4, vision=vision)
    made.say("w1", p.MACHINE, "disk", disk(40000))
    alert = {"metric": {"alertname": "MlObjectStoreFilling", "node": "w1"}}
    made.of_kubelet("m1", "alerts", json.dumps({"status": "success", "data": {"result": [alert]}}))
    assert verdict("host.disk", made).evidence.splitlines()[1:] == ([SUMMARY] if are_named else [])
    assert verdict("ml.copies", made, "").evidence.splitlines()[1:] == ([f"w1: {SUMMARY}"] if are_named else [])


def with_older_programs() -> Platform:
    made = without_archive()
    made.api[SCHEDULES] = ()
    return made


def test_older_programs_are_named_and_later_ones_are_not():
    made = with_older_programs()
    assert programs.judge(made.view, "")[0].brief.endswith("in apps: the endpoint wine")
    made.api[ENDPOINTS][0]["spec"]["template"]["metadata"]["labels"] = {"mlops/programs": "99.0.0"}
    assert programs.judge(made.view, "") == OK
