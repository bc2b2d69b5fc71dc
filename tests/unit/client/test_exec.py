"""`mlops exec` with real files. The notebook is a folder, and a local shell takes the place of ssh."""

import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import closing
from dataclasses import asdict, replace
from types import SimpleNamespace

import pytest
from stand_in_store import ARTIFACTS, Pod, StandInApi

from mlops_infra.client.base.login import Login, current, home
from mlops_infra.client.project.code import Code
from mlops_infra.client.project.env_files import EnvFiles
from mlops_infra.client.project.tree import read_tree
from mlops_infra.client.runs import exec_channel, exec_setup, exec_sync, pull
from mlops_infra.client.runs.exec_channel import Connection, Receiver, remembered_connection, reopened
from mlops_infra.client.runs.exec_command import execute, run_line, shell_line
from mlops_infra.client.runs.exec_sync import Record, send_changes
from mlops_infra.errors import ConfigError, InfraError
from mlops_infra.pod.contract.recipe import Recipe

ID = "abcd1234"
SHELL = ["sh", "-c"]


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def texts(folder):
    return {path.relative_to(folder).as_posix(): path.read_text() for path in folder.rglob("*") if path.is_file()}


class Notebook:
    """A notebook that was started from `project`."""

    def __init__(self, folder):
        self.project = folder / "project"
        self.top = folder / "code"
        self.control = folder / "control"
        self.said = []
        write(self.project, {"train.py": "0", "lib/a.py": "0", "lib/b.py": "0", "requirements.txt": "six"})
        write(self.control, {"start": ""})
        code = Code(read_tree(self.project))
        code.write_to(self.top)
        self.recipe = Recipe(kind="notebook", command=[], code=code.path_in("1"))
        self.stored = {f"1/code/{pack}": code._read(pack) for pack in code.snapshot.packs}
        self.stored[self.recipe.code] = code.snapshot.to_bytes()

    def receiver(self):
        receiver = Receiver(SHELL, ID, self.top, self.control)
        assert receiver.is_ready()
        return closing(receiver)

    def send(self, project=None, *, overwrite=False, check=lambda names: None):
        tree = read_tree(project or self.project)
        session = SimpleNamespace(tracking=SimpleNamespace(download=self.stored.__getitem__))
        record = Record.load(ID, tree.root)
        record = record or exec_setup.first_record(session, ID, tree, self.said.append, overwrite=overwrite)
        with self.receiver() as receiver:
            send_changes(tree, record, receiver, self.said.append, check=check, overwrite=overwrite)

    def pull(self, name):
        write(home(), {f"pulled/{ID}": pull._mark(name, self.top / name)})


@pytest.fixture
def notebook(tmp_path, monkeypatch):
    monkeypatch.setenv("MLOPS_HOME", str(tmp_path / "home"))
    notebook = Notebook(tmp_path)
    monkeypatch.setattr(exec_setup, "find_run", lambda *_: None)
    monkeypatch.setattr(exec_setup, "recipe_of", lambda *_: notebook.recipe)
    return notebook


def test_edits_deletions_modes_links_and_odd_names_arrive(notebook):
    project, top = notebook.project, notebook.top
    notebook.send()
    odd = ["-rf", "a b/$(touch x)'\"", "line\nbreak", "é", os.fsdecode(b"\xff")]
    write(project, {"train.py": "1", "empty": "", "large": "x" * 3_000_000, **dict.fromkeys(odd, "odd")})
    shutil.rmtree(project / "lib")
    (project / "link").symlink_to("train.py")
    notebook.send()
    assert texts(top) == texts(project) and (top / "link").is_symlink() and not (top / "lib").exists()
    (project / "train.py").chmod(0o755)
    notebook.send()
    assert os.access(top / "train.py", os.X_OK) and notebook.said == []


def test_only_new_and_changed_files_are_checked_and_a_refusal_sends_nothing(notebook):
    def refuse(names):
        raise InfraError(" ".join(sorted(names)))

    notebook.send(check=refuse)
    before = texts(notebook.top)
    write(notebook.project, {"train.py": "changed", "new": "", "outputs/a": ""})
    shutil.rmtree(notebook.project / "lib")
    with pytest.raises(InfraError) as caught:
        notebook.send(check=refuse)
    assert caught.value.brief == "new train.py" and texts(notebook.top) == before


def test_an_edit_never_has_the_second_of_the_file_before(notebook):
    seconds = set()
    for text in "123":
        write(notebook.project, {"train.py": text})
        notebook.send()
        seconds.add(int((notebook.top / "train.py").stat().st_mtime))
    assert len(seconds) == 3


def test_secrets_results_and_ignored_files_stay_here(notebook):
    before = texts(notebook.top)
    notebook.recipe = replace(notebook.recipe, secrets=["WORD"])
    write(notebook.project, {".env": "A=1", "settings.txt": "WORD=hidden", "outputs/a": "", "data": ""})
    write(notebook.project, {".mlopsignore": "data\nlib/a.py\n.mlopsignore"})
    notebook.send()
    notebook.send()
    assert texts(notebook.top) == before
    assert sorted(line.split()[0] for line in notebook.said) == [".env", "settings.txt"]


def test_the_env_files_that_the_recipe_names_stay_here(notebook):
    tags = EnvFiles(frozenset({notebook.project / "lib/proxy.conf"})).paths_tag(notebook.project)
    notebook.recipe = replace(notebook.recipe, secrets=["WORD"], tags=tags)
    expected = texts(notebook.top) | {"example.txt": "WORD="}
    write(notebook.project, {"lib/proxy.conf": "HTTPS_PROXY=proxy.test", "example.txt": "WORD="})
    notebook.send()
    notebook.send()
    assert texts(notebook.top) == expected
    assert [line.split()[0] for line in notebook.said] == ["lib/proxy.conf"]


@pytest.mark.parametrize("name", ["train.py", "new.py"])
def test_a_change_on_both_sides_stops_everything(notebook, name):
    write(notebook.top, {name: "there"})
    write(notebook.project, {name: "here", "lib/a.py": "1"})
    before = texts(notebook.top)
    with pytest.raises(InfraError, match=f"both here and in {ID}: {name}"):
        notebook.send()
    assert texts(notebook.top) == before
    notebook.send(overwrite=True)
    assert texts(notebook.top) == texts(notebook.project)


def test_what_has_changed_only_there_stays(notebook):
    write(notebook.top, {"train.py": "there", "lib/a.py": "there", "made": "there"})
    (notebook.project / "lib/a.py").unlink()
    before = texts(notebook.top)
    notebook.send(overwrite=True)
    assert texts(notebook.top) == before
    assert notebook.said == ["deleted here, but kept in the notebook, where it has changed: lib/a.py"]


def test_a_pulled_version_is_no_conflict(notebook):
    write(notebook.top, {"train.py": "there"})
    notebook.pull("train.py")
    write(notebook.project, {"train.py": "merged"})
    notebook.send()
    assert texts(notebook.top)["train.py"] == "merged"
    write(notebook.top, {"train.py": "pulled"})
    notebook.pull("train.py")
    write(notebook.project, {"train.py": "pulled"})
    write(notebook.top, {"train.py": "later"})
    notebook.send()
    assert texts(notebook.top)["train.py"] == "later"


def test_going_back_to_a_pulled_version_conflicts_with_a_change_there(notebook):
    notebook.pull("train.py")
    write(notebook.project, {"train.py": "1"})
    notebook.send()
    write(notebook.top, {"train.py": "2"})
    write(notebook.project, {"train.py": "0"})
    with pytest.raises(InfraError, match=f"both here and in {ID}: train.py"):
        notebook.send()
    assert texts(notebook.top)["train.py"] == "2"


def test_a_second_copy_undoes_nothing(notebook, tmp_path):
    second = shutil.copytree(notebook.project, tmp_path / "second")
    write(notebook.project, {"train.py": "first"})
    notebook.send()
    write(second, {"lib/a.py": "second"})
    notebook.send(second)
    assert texts(notebook.top) == texts(notebook.project) | {"lib/a.py": "second"}
    write(second, {"train.py": "second"})
    with pytest.raises(InfraError, match=r"train\.py"):
        notebook.send(second)


@pytest.mark.parametrize("tags", [{}, {"mlflow.source.git.commit": "1" * 40}])
def test_another_project_is_refused(notebook, tmp_path, tags):
    notebook.recipe = replace(notebook.recipe, tags=tags)
    write(tmp_path / "other", {"train.py": "other"})
    with pytest.raises(InfraError, match="does not seem to be the project"):
        notebook.send(tmp_path / "other")


def test_a_restart_with_older_files_gets_the_changes_again(notebook):
    write(notebook.project, {"train.py": "1"})
    notebook.send()
    saved = texts(notebook.top)
    write(notebook.project, {"train.py": "2", "new.py": "2"})
    (notebook.project / "lib/a.py").unlink()
    notebook.send()
    shutil.rmtree(notebook.top)
    write(notebook.top, saved)
    os.utime(notebook.control / "start", (1, 1))
    notebook.send()
    assert texts(notebook.top) == texts(notebook.project)


def test_an_interrupted_transfer_changes_nothing(notebook, monkeypatch):
    def half(*_):
        yield b"1"
        raise KeyboardInterrupt

    before = texts(notebook.top)
    write(notebook.project, {"train.py": "11", "lib/a.py": "1"})
    with monkeypatch.context() as patch:
        patch.setattr(exec_sync, "_chunks", half)
        with pytest.raises(KeyboardInterrupt):
            notebook.send()
    assert texts(notebook.top) == before
    notebook.send()
    assert texts(notebook.top) == texts(notebook.project)


def test_a_lost_answer_causes_no_conflict(notebook, monkeypatch):
    def without_answer(*arguments):
        transfer(*arguments)
        raise KeyboardInterrupt

    transfer = exec_sync._transfer
    write(notebook.project, {"train.py": "1"})
    with monkeypatch.context() as patch:
        patch.setattr(exec_sync, "_transfer", without_answer)
        with pytest.raises(KeyboardInterrupt):
            notebook.send()
    write(notebook.project, {"train.py": "2"})
    notebook.send()
    assert texts(notebook.top)["train.py"] == "2"


def test_a_file_that_is_saved_there_during_the_transfer_stays(notebook, monkeypatch):
    def meanwhile(*_):
        write(notebook.top, {"train.py": "there"})
        yield b"1"

    write(notebook.project, {"train.py": "1"})
    monkeypatch.setattr(exec_sync, "_chunks", meanwhile)
    with pytest.raises(InfraError, match="during the transfer"):
        notebook.send()
    assert texts(notebook.top)["train.py"] == "there"


@pytest.mark.parametrize("name", ["folder", "link/a", "file/a"])
def test_nothing_is_written_through_a_link_or_over_a_folder(notebook, tmp_path, name):
    write(notebook.top, {"folder/work": "there", "file": "there"})
    write(tmp_path, {"shared/a": "there"})
    (notebook.top / "link").symlink_to(tmp_path / "shared")
    write(notebook.project, {name: "here"})
    before = texts(notebook.top)
    with pytest.raises(InfraError, match=f"in the way: {name.partition('/')[0]}"):
        notebook.send(overwrite=True)
    assert texts(notebook.top) == before and texts(tmp_path / "shared") == {"a": "there"}


def test_a_folder_and_a_file_may_change_places(notebook):
    shutil.rmtree(notebook.project / "lib")
    (notebook.project / "train.py").unlink()
    write(notebook.project, {"lib": "file", "train.py/a": "inside"})
    notebook.send(overwrite=True)
    assert texts(notebook.top) == texts(notebook.project)


def test_changed_packages_are_named(notebook):
    write(notebook.project, {"requirements.txt": "torch"})
    notebook.send()
    assert "keeps its packages, although requirements.txt changed" in notebook.said[0]


def test_the_command_gets_its_words_and_its_folder(notebook, capfd):
    words = ["$HOME", "a b", "", "'; exit 3", "*"]
    script = "import os, sys; print(sys.argv[1:], os.environ['A'], os.getcwd()); sys.exit(255)"
    with notebook.receiver() as receiver:
        line = shell_line([sys.executable, "-c", script, *words], {"A": "$(b) c"}, "new 'folder'", receiver)
        assert run_line(SHELL, line, receiver, has_terminal=False) == 255
    assert capfd.readouterr().out == f"{words} $(b) c {notebook.top}/new 'folder'\n"


@pytest.mark.parametrize("is_interrupt", [True, False])
def test_the_command_ends_with_ctrl_c_and_with_mlops(notebook, is_interrupt):
    script = "import signal, time; signal.signal(2, signal.SIG_DFL); print(flush=True); time.sleep(60)"
    with notebook.receiver() as receiver:
        line = shell_line([sys.executable, "-c", script], {}, ".", receiver)
        # Tests that were started with nohup ignore SIGHUP, and child processes inherit that.
        words = ["env", "--default-signal=HUP", *SHELL, line]
        with subprocess.Popen(words, stdout=subprocess.PIPE, start_new_session=True) as command:
            command.stdout.readline()
            if is_interrupt:
                assert receiver.ask("signal", number=signal.SIGINT)
            else:
                receiver.close()
            assert command.wait(30) == (130 if is_interrupt else -signal.SIGHUP)


@pytest.mark.parametrize(("kind", "person", "text"), [("run", "ada", "not a notebook"), ("notebook", "sam", "of sam")])
def test_only_an_own_notebook_is_taken(kind, person, text):
    with pytest.raises(InfraError, match=text):
        exec_setup.refuse_other_runs(SimpleNamespace(id=ID, kind=kind, person=person), "ada")


def test_a_connection_serves_one_login(tmp_path, monkeypatch):
    monkeypatch.setenv("MLOPS_HOME", str(tmp_path))
    login = Login("ada", "lab", "team", "2999-01-01", {})
    monkeypatch.setattr(exec_channel, "current", lambda: login)
    (tmp_path / "sockets").mkdir(0o700)
    connection = Connection(ID, "true", "host", [], str(tmp_path / "sockets/one"))
    connection.remember("new")
    assert (remembered_connection("new"), remembered_connection("other")) == (connection, None)
    login = replace(login, person="sam")
    assert remembered_connection("new") is None


def test_an_open_connection_serves_neither_a_revoked_nor_an_expired_grant(notebook, tmp_path):
    login = Login("ada", "lab", "team", "2999-01-01T00:00:00+00:00", {})
    write(home(), {"login.json": json.dumps(asdict(login))})
    ssh = tmp_path / "ssh"
    ssh.write_text(f'#!/bin/sh\ncase "$*" in *"-O exit"*) touch {tmp_path}/closed ;; esac\n')
    ssh.chmod(0o700)
    (tmp_path / "sockets").mkdir(0o700)
    Connection(ID, str(ssh), "host", [], str(tmp_path / "sockets/one")).remember(ID)
    session = SimpleNamespace(login=current(), namespace="team", api=lambda *_, **__: {"status": {"allowed": False}})
    with pytest.raises(InfraError, match="no longer allows"), reopened(ID) as earlier:
        execute(ID, ["true"], notebook.project, session, print, earlier=earlier, overwrite=False)
    assert (tmp_path / "closed").exists()
    write(home(), {"login.json": json.dumps(asdict(replace(login, expires="2020-01-01T00:00:00+00:00")))})
    with pytest.raises(ConfigError, match="expired"), reopened(ID):
        pass


@pytest.fixture
def save_and_pull(notebook, store, roomy_node, tmp_path_factory):
    """A function that saves the notebook's files now, and returns one that pulls this snapshot."""

    def save():
        store.clear()
        store.update(notebook.stored)
        store[f"{ARTIFACTS}/mlops.json"] = json.dumps({"command": [], "code": notebook.recipe.code}).encode()
        pod = Pod(tmp_path_factory.mktemp("pod"), store, saved=".")
        shutil.copytree(notebook.top, pod.top, dirs_exist_ok=True)
        pod.finish()
        run = SimpleNamespace(id=ID, kind="notebook", artifacts=ARTIFACTS, has_ended=True)
        session = SimpleNamespace(tracking=store, api=StandInApi())
        return lambda: pull.pull(session, run, None, notebook.project, overwrite=False)

    return save


def send_versions(notebook, *versions):
    for text in versions:
        write(notebook.project, {"train.py": text})
        notebook.send()


def edit_later(notebook, name, text):
    write(notebook.top, {name: text})


@pytest.mark.parametrize("later", [[], ["three"], ["three", "0"]], ids=["saved", "older snapshot", "reverted"])
@pytest.mark.parametrize("unsent", [None, "0", "not sent"])
def test_pull_brings_the_notebooks_edits_and_keeps_the_local_ones(notebook, save_and_pull, later, unsent):
    send_versions(notebook, "1", "two")
    edit_later(notebook, "lib/a.py", "there")
    fetch = save_and_pull()
    (notebook.project / "lib/b.py").unlink()
    send_versions(notebook, *later)
    if unsent:
        write(notebook.project, {"train.py": unsent})
    expected = texts(notebook.project) | {"lib/a.py": "there"}
    for _ in range(2):
        fetch()
        assert texts(notebook.project) == expected


def test_pull_brings_one_edit_after_another_between_calls_of_exec(notebook, save_and_pull):
    notebook.send()
    for version in ("there", "again", "and again"):
        edit_later(notebook, "train.py", version)
        save_and_pull()()
        assert texts(notebook.project)["train.py"] == version
        notebook.send()


def test_pull_keeps_a_sent_edit_that_an_open_tab_has_overwritten(notebook, save_and_pull):
    send_versions(notebook, "1")
    edit_later(notebook, "train.py", "0")
    assert "train.py" in save_and_pull()().notices[-1]
    assert texts(notebook.project)["train.py"] == "1"


def test_pull_puts_no_saved_journal_beside_a_newer_database(notebook, save_and_pull):
    notebook.send()
    write(notebook.top, {"study.db": "old", "study.db-wal": "old pages"})
    fetch = save_and_pull()
    fetch()
    write(notebook.project, {"study.db": "newer"})
    (notebook.project / "study.db-wal").unlink()
    fetch()
    assert texts(notebook.project)["study.db"] == "newer" and not (notebook.project / "study.db-wal").exists()


@pytest.mark.parametrize("local", ["edited", "0", "1"], ids=["edit", "revert", "sent edit"])
def test_pull_refuses_a_change_on_both_sides(notebook, save_and_pull, local):
    send_versions(notebook, "1")
    edit_later(notebook, "train.py", "there")
    write(notebook.project, {"train.py": local})
    with pytest.raises(InfraError, match="different content"):
        save_and_pull()()
    assert texts(notebook.project)["train.py"] == local


def test_pull_does_not_take_an_older_version_that_exec_never_saw_for_a_newer_one(notebook, save_and_pull):
    write(notebook.top, {"train.py": "tried"})
    fetch = save_and_pull()
    write(notebook.top, {"train.py": "0"})
    send_versions(notebook, "1")
    with pytest.raises(InfraError, match="different content"):
        fetch()
    assert texts(notebook.project)["train.py"] == "1"


def test_pull_keeps_an_edit_of_what_it_has_brought(notebook, save_and_pull):
    notebook.send()
    edit_later(notebook, "train.py", "there")
    fetch = save_and_pull()
    fetch()
    write(notebook.project, {"train.py": "edited"})
    assert "train.py" in fetch().notices[-1]
    notebook.send()
    fetch()
    assert texts(notebook.project)["train.py"] == "edited"
