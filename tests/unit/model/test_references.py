"""All files and variables that cluster.yaml refers to are found."""

from __future__ import annotations

import re
from pathlib import Path

import mlops_infra.app
from mlops_infra.model.load import load_text
from mlops_infra.model.loading.tree import spell
from mlops_infra.model.references import reference_type, references_in
from mlops_infra.model.schema import _all_sections, _attribute_docs
from mlops_infra.model.sections.base import FileName, Section, VariableName

FILE = """
name: demo
ssh:
  identity: keys/login
  user: ops
  sudo_password: {file: secrets/sudo}
  bastion: {address: 10.0.1.1, identity: keys/jump}
hosts:
  masters: [{name: m1, address: 10.0.0.1, ssh: {identity: ~/.ssh/m1}}]
lb: {external: 10.0.0.20, stats: {password: {env: STATS}}}
monitoring:
  receivers: [{name: team, slack: {url: {file: secrets/slack}}}]
  rules: [rules/own.yaml]
  dashboards: [/srv/boards/own.json, ../shared/board.json]
mirrors:
  apt: [{url: "http://a", key_file: keys/site.asc}]
  credentials: {a: {user: robot, password: {file: secrets/mirror}}}
"""
ELSEWHERE = {
    "ExtraVolume.path",  # on masters
    "BackupSettings.directory",  # written to
    "SshDestination.directory",  # on another host
    "FolderDestination.path",  # on nodes
    "Folder.path",  # on workers
    "Shared.path",  # on workers
    "Storage.path",  # on workers
    "Mirrors.files",  # a URL
    "ScrapeJob.path",  # of a URL
    "Versions.local_path",  # a component's name
}
"""Fields that are not references to local files."""


def test_all_references_are_found() -> None:
    found = list(references_in(load_text(FILE, Path("cluster.yaml")).cluster))
    names = {spell(one.keys): one.name for one in found}
    assert names == {
        "ssh.identity": "keys/login", "ssh.sudo_password.file": "secrets/sudo", "ssh.bastion.identity": "keys/jump",
        "hosts.masters[0].ssh.identity": "~/.ssh/m1", "lb.stats.password.env": "STATS",
        "monitoring.receivers[0].slack.url.file": "secrets/slack", "monitoring.rules[0]": "rules/own.yaml",
        "monitoring.dashboards[0]": "/srv/boards/own.json", "monitoring.dashboards[1]": "../shared/board.json",
        "mirrors.apt[0].key_file": "keys/site.asc", "mirrors.credentials.a.password.file": "secrets/mirror",
    }  # fmt: skip
    assert {one.name for one in found if one.is_login} == {"keys/login", "secrets/sudo", "keys/jump", "~/.ssh/m1"}
    local = {one.name for one in found if one.is_below_config and not one.is_login}
    assert local == {"secrets/slack", "rules/own.yaml", "keys/site.asc", "secrets/mirror"}


def test_fields_for_files_and_variables_have_a_type() -> None:
    words = re.compile(r"relative to|environment variable|\ba file\b|^files\b", re.IGNORECASE)
    names = re.compile(r"file|path|identity|directory")
    suspects = set()
    for section in _all_sections(Section):
        docs = _attribute_docs(section) if section.__module__.startswith("mlops_infra.") else {}
        for key, info in section.file_keys().items():
            is_text = "str" in str(info.annotation) and reference_type(info.annotation) is None
            if is_text and (names.search(key) or words.search(" ".join(docs.get(key, "").split()))):
                suspects.add(f"{section.__name__}.{key}")
    assert suspects - ELSEWHERE == set(), "FileName or VariableName, so that bundles and recovery know of it"


def test_only_one_function_expands_paths() -> None:
    """`referenced_path` accepts only a FileName, which mypy checks."""
    found = {p.name for p in Path(mlops_infra.app.__path__[0]).rglob("*.py") if "expanduser" in p.read_text("utf-8")}
    assert found == set()


def test_types_are_found_in_options_and_collections() -> None:
    assert reference_type(FileName | None) is FileName
    assert reference_type(tuple[VariableName, ...]) is VariableName
    assert reference_type(dict[str, FileName]) is FileName
    assert reference_type(str | None) is None
