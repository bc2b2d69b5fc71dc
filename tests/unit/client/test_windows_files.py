"""Scripts and lists of ignored files as Windows saves them, with real git and a real shell."""

import subprocess

import pytest

from mlops_infra.client.project import tree_files
from mlops_infra.client.project.code import Code
from mlops_infra.client.project.decoding import decode
from mlops_infra.client.project.tree import read_tree
from mlops_infra.client.project.unsent import notices_about
from mlops_infra.errors import ConfigError

in_each_encoding = pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])


@in_each_encoding
def test_scripts_start_and_the_users_files_stay_as_they_are(write, tmp_path, encoding):
    texts = {"train": "#!/usr/bin/env bash\r\nset -e\r\n./step.sh \\\r\n größe\r\n", "step.sh": 'echo "$1"\r\n'}
    root = write({name: text.encode(encoding) for name, text in texts.items()})
    (sent := tmp_path / "sent").mkdir()
    Code(read_tree(root)).write_to(sent)
    assert subprocess.check_output(["./train"], cwd=sent) == "größe\n".encode()
    assert (root / "train").read_bytes() == texts["train"].encode(encoding)


def test_other_files_keep_their_bytes(write):
    files = {"a.csv": b"a\r\n", "labels": b"a\r\n", "setup.sh": b"exit\r\n\0\r\n", "ask.sh": b"cat <<E\nGET /\r\nE\n"}
    assert read_tree(write(files)).files == files


def test_a_remembered_tree_has_the_same_scripts(write, tmp_path, monkeypatch):
    monkeypatch.setattr(tree_files, "_RECENT", -(10**10))
    root = write({"a.sh": "true\r\n", "tool": b"\x7fELF" + bytes(2**20)})
    first, second = (Code(read_tree(root, memory=tmp_path / "memory")) for _ in range(2))
    assert first.path_in("1") == second.path_in("1") and second.files["a.sh"] == b"true\n"
    assert second.snapshot.entries["tool"].mode == 0o755


@in_each_encoding
def test_what_mlopsignore_names_stays_here(write, encoding):
    texts = {".mlopsignore": "größe/\r\n*.log\r\n.*\r\n", "sub/.mlopsignore": "!a.log\r\n/deep/b\r\n"}
    write({name: text.encode(encoding) for name, text in texts.items()})
    tree = read_tree(write(dict.fromkeys(("größe/a", "a.log", "sub/deep/a.log", "sub/deep/b", "deep/b"), "")))
    assert set(tree.files) == {"sub/deep/a.log", "deep/b"}
    assert tree.ignore_files()["sub"] == "!a.log\n/deep/b\n"


def test_a_line_that_powershell_has_added(write):
    mixed = b"a\n" + "b\r\n".encode("utf-16-le")
    tree = read_tree(write({".mlopsignore": mixed, ".gitignore": mixed, "a": "", "b": ""}))
    assert set(tree.files) == {".mlopsignore", ".gitignore"}
    assert "git cannot read the lines of .gitignore" in next(notices_about(tree, [], with_outputs=False))
    with pytest.raises(ConfigError, match="save the file as UTF-8"):
        decode(mixed, "requirements.txt")


def test_a_pattern_in_an_unknown_encoding_is_refused(write):
    with pytest.raises(ConfigError, match="Line 2 of"):
        read_tree(write({".mlopsignore": "# Größe\ngröße/".encode("cp1252")}))


def test_a_key_in_utf_16_stays_here(write):
    assert not read_tree(write({"grant": f"client-key-data: {'A' * 64}".encode("utf-16")})).files


@in_each_encoding
@pytest.mark.parametrize("name", ["pyproject.toml", "libs/a/pyproject.toml", "uv.lock"])
def test_the_files_of_uv_are_sent_as_utf_8(write, encoding, name):
    assert read_tree(write({name: 'name = "größe"\n'.encode(encoding)})).files[name] == 'name = "größe"\n'.encode()
