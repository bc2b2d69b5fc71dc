"""No command deletes or strands the files that wait on a node, unless a flag names the loss."""

import json
import subprocess
import time
from dataclasses import asdict

import pytest
from world import CONFIG, Person, World

from ml_cluster import cluster
from mlops_infra.addons.workbench import guards
from mlops_infra.core import UNKNOWN, CommandFact, Facts
from mlops_infra.errors import InfraError
from mlops_infra.phases.addon.team_volumes import CACHE, RUN_FOLDERS
from mlops_infra.phases.addon.waiting_files import FOLDERS, NOTES, on_disk
from mlops_infra.pod.contract.names import NOTES_MAP, SERVING_LOGIN
from mlops_infra.pod.contract.notes import QUOTA_IS_USED_UP, Note, Origin

FOLDER = f"{RUN_FOLDERS}/apps/run-a1-0"


def notes(why, now, node="w1"):
    origin = Origin("a1", "run", "ada", "train", 1, "", "1", "", "", "run-a1-0", node, 0, 1, "")
    data = {origin.pod: json.dumps(asdict(Note(origin, why, now)) | {"until": now - 86400})}
    return ({"metadata": {"namespace": "apps", "name": NOTES_MAP}, "data": data},)


@pytest.fixture
def world(tmp_path, monkeypatch):
    more = "ingress: {domain: ml.example.org}\nml: {tracking: true}\nworkbench: {enabled: true}\n"
    return World(tmp_path, monkeypatch, CONFIG + more + "backup: {nowhere: true}\n")


def leave_files(world, why=QUOTA_IS_USED_UP, node="w1"):
    world.hosts[node].files[f"{FOLDER}/origin.json"] = b""
    world.objects["configmaps"] = notes(why, time.time(), node)


def refusal(world, *command):
    with pytest.raises(InfraError) as refused:
        world.do(*command)
    assert "--allow-result-loss" in refused.value.details
    assert not world.did("from the cluster", "reset", "uninstall") and not world.out_of_service
    return refused.value.details


@pytest.mark.parametrize(
    ("command", "node", "fate"),
    [("remove", "w1", ""), ("remove", "w1", "dies"), ("remove", "m2", ""), ("replace", "m2", "new_machine")],
)
def test_a_node_with_files_leaves_only_with_the_flag(world, command, node, fate):
    leave_files(world, node=node)
    if fate:
        getattr(world, fate)(node)
    assert f"apps/run-a1-0 on {node}" in refusal(world, command, node) and not world.log
    assert world.run(world.command(command, node), allow_result_loss=True).exit_code == 0


def test_a_reset_needs_no_note(world, monkeypatch):
    monkeypatch.setattr("mlops_infra.app.nodes.reset.new_dump", lambda *_: None)  # These hosts run no script.
    world.hosts["w1"].files[f"{FOLDER}/origin.json"] = b""
    assert "apps/run-a1-0 on w1" in refusal(world, "reset")
    assert world.run(world.command("reset"), allow_result_loss=True).exit_code == 0


def test_a_removal_waits_for_what_its_drain_has_left(world):
    def save_late():
        if world.now > 900:
            world.hosts["w1"].files[f"{FOLDER}/saved"] = b""

    world.after["drain w1"] = lambda: leave_files(world, "")
    world.each_pause = save_late
    person = Person()
    assert world.do("remove", "w1", person).exit_code == 0
    assert any("saved apps/run-a1-0" in note for note in person.notes)


@pytest.mark.parametrize("why", [QUOTA_IS_USED_UP, "MLflow does not answer"])
def test_the_node_returns_to_service_if_that_cannot_be_saved(world, why):
    world.after["drain w1"] = lambda: leave_files(world, why)
    assert why in refusal(world, "remove", "w1")


@pytest.mark.parametrize("command", [("remove", "w1"), ("reset",)])
def test_a_failed_read_is_refused_and_the_flag_covers_only_what_was_shown(world, command):
    world.hosts["w1"].answers[FOLDERS] = CommandFact(1, "")
    assert "cannot be read" in refusal(world, *command)
    del world.hosts["w1"].answers[FOLDERS]
    with pytest.raises(InfraError, match="than was confirmed"):
        world.run(world.command(*command), Person(lambda: leave_files(world)), allow_result_loss=True)


def test_the_script_finds_folders_and_the_spools_of_release_0_4(tmp_path):
    def found():
        script = FOLDERS.script.replace(CACHE, str(tmp_path))
        done = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False)
        return [one.name for one in on_disk("w1", Facts({FOLDERS: CommandFact(done.returncode, done.stdout)}))]

    assert found() == []
    for folder in (".runs/apps/a", ".runs/apps/a/work", ".runs/apps/b", "vision/unsaved/c", "vision/unsaved/.d"):
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / "origin.json").touch()
    (tmp_path / ".runs/apps/b/saved").touch()
    (tmp_path / ".runs/apps/a/work/saved").touch()
    assert found() == ["apps/a", "vision/c"]


@pytest.mark.parametrize("change", [{"workbench": {"enabled": False}}, {"access": {"operator_namespaces": ["other"]}}])
def test_up_strands_no_files(change):
    def severities(answer, settings, is_allowed=False):
        inventory = {"data": {"objects": f"v1 Secret apps/{SERVING_LOGIN}"}}
        api = Facts({**dict.fromkeys(guards.PROBES, inventory), NOTES: answer})
        wanted = cluster(**{"workbench": {"enabled": True}, **settings})
        return [found.severity for found in guards.stranded_files(wanted, api, is_allowed=is_allowed)]

    waiting = notes("", time.time())
    assert severities(waiting, change) == severities(UNKNOWN, change) == ["refuse"]
    assert severities(waiting, change, is_allowed=True) == ["warn"]
    assert severities((), change) == severities(waiting, {}) == []
    assert severities(notes("", 0), change) == ["refuse"], "however long they have waited"


@pytest.mark.parametrize("command", ["patch", "maintenance", "upgrade"])
@pytest.mark.parametrize("why", ["", QUOTA_IS_USED_UP])
def test_other_drains_wait_for_an_upload_and_warn_of_what_stays(world, command, why):
    def save():
        if world.log[-1].endswith("drain w1"):
            world.hosts["w1"].files[f"{FOLDER}/saved"] = b""

    leave_files(world, why)
    world.each_pause = save
    person = Person()
    assert world.do(command, "w1", person).exit_code == 0
    assert len(world.did("drain w1")) == 1
    assert (f"{FOLDER}/saved" in world.hosts["w1"].files) == (not why)
    assert any("stay on their node" in note for note in person.notes) == bool(why)
