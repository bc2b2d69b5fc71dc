"""Which files are sent, with real git."""

import os
from pathlib import Path

import pytest

from mlops_infra.client.project.code import Code
from mlops_infra.client.project.tree import LARGEST, read_tree
from mlops_infra.client.project.unsent import ignored_among, notices_about
from mlops_infra.errors import InfraError


@pytest.fixture
def commit(git):
    def run(root):
        for words in (["init"], ["add", "."], ["commit", "-m", "Start"]):
            git(root, *words)
        return root

    return run


@pytest.mark.parametrize("is_repository", [True, False])
def test_ignored_and_generated_files_stay_here(write, commit, is_repository):
    root = write({".gitignore": "*.log\r\n.mlopsignore\r\n", "größe 1.py": "", "data/a": "", "lib/outputs/a": ""})
    if is_repository:
        commit(root)
    write(dict.fromkeys(("a.log", "__pycache__/a", "env/pyvenv.cfg", "env/a", "outputs/a"), ""))
    write({".mlopsignore": "data/\n"})
    assert set(read_tree(root).files) == {".gitignore", "größe 1.py", "lib/outputs/a"}
    assert "outputs/a" in read_tree(root, with_outputs=True).files
    assert (root / ".git").exists() == is_repository


def test_uncommitted_changes_are_sent_and_tagged(write, commit, git):
    root = commit(write({"sub/a": "old", "gone": ""}))
    git(root, "remote", "add", "origin", "https://ada:token@example.org/a.git")
    (write({"sub/a": "new", "b": ""}) / "gone").unlink()
    tree = read_tree(root / "sub")
    assert (tree.folder, tree.files) == ("sub", {"sub/a": b"new", "b": b""})
    commit = git(root, "rev-parse", "HEAD").strip()
    branch = git(root, "branch", "--show-current").strip()
    assert list(tree.origin().values()) == [commit, branch, "true", "https://example.org/a.git"]


def test_an_ignored_folder_is_its_own_project(write, commit):
    assert set(read_tree(commit(write({".gitignore": "try/", "try/a": ""})) / "try").files) == {"a"}


def test_even_committed_secrets_stay_here(write, commit):
    secrets = dict.fromkeys((".env", "a/.env.local", "ada.kubeconfig", "ada.kubeconfig.env", ".aws/credentials"), "")
    secrets |= {"id": "PRIVATE KEY-----\r\n" + "A" * 64, "account.json": "PRIVATE KEY-----\\n" + "A" * 64}
    secrets |= {"grant.txt": "client-key-data: " + "A" * 64, "a.sh": "MLFLOW_TRACKING_PASSWORD=" + "a" * 48}
    harmless = {".env.example": "", "env.py": "END = 'PRIVATE KEY-----'"}
    tree = read_tree(commit(write(secrets | harmless)))
    assert (set(tree.files), set(tree.left_out)) == (set(harmless), set(secrets))


def test_links_are_sent_only_with_their_target(write, tmp_path):
    bad = {"out": tmp_path, "broken": Path("none"), "loop": Path("loop"), "ignored": Path("big")}
    tree = read_tree(write({".gitignore": "big", "big": "", "a": "", "sub/link": tmp_path / "project/a", **bad}))
    assert set(tree.left_out) == set(bad)
    assert Code(tree).snapshot.entries["sub/link"].target == "../a"


def test_a_tracked_folder_that_became_a_link_is_not_followed(write, commit, tmp_path):
    root = commit(write({"data/a": ""}))
    tree = read_tree(write({"data": (root / "data").rename(tmp_path / "disk")}))
    assert (tree.files, list(tree.left_out)) == ({}, ["data"])


def test_submodules_and_inner_clones_have_their_own_ignores(write, commit, git):
    library, root = commit(write({".gitignore": "*.log"}, "library")), commit(write({"a": ""}))
    git(root, "submodule", "add", library, "sub")
    git(root, "clone", library, "clone")
    write({"sub/a.log": "", "sub/.env": ""})
    assert set(read_tree(root).files) == {"a", ".gitmodules", "sub/.gitignore", "clone/.gitignore"}
    assert set(read_tree(write({".mlopsignore": "sub/\nclone/\n.*"})).files) == {"a"}


def test_a_large_tree_is_refused_with_its_largest_folders(write):
    root = write({"a": "a", "weights": "", "data/notes": "", "data/raw/1": "", "data/raw/2": ""})
    for name, part in {"weights": 4, "data/raw/1": 2, "data/raw/2": 2}.items():
        os.truncate(root / name, LARGEST // part)
    with pytest.raises(InfraError, match=r"at most 2\.0 GiB") as refusal:
        read_tree(root)
    assert [line.split()[-1] for line in refusal.value.details.splitlines()] == ["data/raw/", "weights", "a"]


@pytest.mark.parametrize(("variable", "message"), [("HOME", "All of"), ("PATH", "git is not installed")])
def test_the_home_folder_and_a_missing_git_are_explained(write, monkeypatch, variable, message):
    monkeypatch.setenv(variable, str(root := write({})))
    with pytest.raises(InfraError, match=message):
        read_tree(root)


@pytest.mark.parametrize("is_repository", [True, False])
def test_an_exception_sends_what_git_ignores(write, commit, is_repository):
    root = write({".gitignore": "data/\n*.pt\n", "s[1]/.mlopsignore": "!*.pt\n"})
    if is_repository:
        commit(root)
    write({".mlopsignore": "!/data/small/\r\n/data/small/raw\r\n"})
    sent, others = ["data/small/a.pt", "s[1]/deep/b.pt"], ["data/large", "data/small/raw", "c.pt", "data/small/.env"]
    write(dict.fromkeys((*sent, *others, "data/small/__pycache__/a"), ""))
    assert {name for name in read_tree(root).files if "ignore" not in name} == set(sent)


def test_an_ignored_path_that_the_command_needs_is_named(write, commit):
    script = f'open("data/train.csv"); open("outputs/a"); open("none.csv"); "{"x" * 300}"'
    root = commit(write({".gitignore": "data/\n*.pt\noutputs/\n", "train.py": script}))
    write(dict.fromkeys(("data/train.csv", "start.pt", "other.pt", "outputs/a"), ""))
    assert ignored_among(read_tree(root), ["python", "train.py", "--from=start.pt"]) == ["data/train.csv", "start.pt"]


def test_what_a_run_will_not_find_is_named(write, git):
    pointer = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'0' * 64}\nsize 12345\n"
    files = {
        ".gitignore": "/data/\n*.pt\n*.log\noutputs/",
        ".gitattributes": "*.onnx filter=lfs",
        "model.onnx": pointer,
    }
    root = write(files | dict.fromkeys(("data/raw/a", "best.pt", "train.log", "outputs/b.pt"), "x"))
    git(root, "init")
    git(root, "update-index", "--add", "--cacheinfo", f"160000,{'1' * 40},vendor")
    (root / "vendor").mkdir()
    submodule, data, pointers = notices_about(read_tree(root), ["python"], with_outputs=False)
    assert "vendor is left out" in submodule and "git submodule update --init" in submodule
    assert data.startswith("git ignores best.pt, data/, so") and "model.onnx" in pointers
    write({".mlopsignore": "!/data/\n/best.pt\n"})
    _, outputs, _ = notices_about(read_tree(root, with_outputs=True), ["python"], with_outputs=True)
    assert outputs.startswith("outputs is not sent")


def test_ignored_data_in_an_untracked_folder_is_named_by_its_folder(write, git):
    root = write({".gitignore": "*.png", "set/list.txt": "", "set/images/a/1.png": "", "set/images/b/1.png": ""})
    git(root, "init")
    (notice,) = notices_about(read_tree(root), ["python"], with_outputs=False)
    assert notice.startswith("git ignores set/images/, so")


def test_an_ignored_file_beside_its_script_is_named(write, git):
    root = write({".gitignore": "input.txt", "data/input.txt": "", "data/prepare.py": "open(here / 'input.txt')"})
    git(root, "init")
    assert ignored_among(read_tree(root), ["python", "data/prepare.py"]) == ["data/input.txt"]
