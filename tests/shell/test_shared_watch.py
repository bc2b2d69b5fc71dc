"""The proof that nodes have the same storage. Each node's service is run one look at a time, in its own folder."""

import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest

from mlops_infra.render import render


@dataclass
class Site:
    home: Path

    def look(self, node, storage, nodes, teams=("vision",), *, is_up=True):
        run, root = self.home / node, self.home / storage
        for folder in (run / "teams", root):
            folder.mkdir(parents=True, exist_ok=True)
        script = render(
            "shared/watch.sh.j2", run=run, links=run / "teams", unit="u", member=os.getuid(), metrics=run / "prom",
            stamp="s", nfs=None, root=root, records=".records", teams=teams, node=node,
            others=[one for one in nodes if one != node], majority=len(nodes) // 2 + 1,
        )  # fmt: skip
        (run / "watch").write_text(
            script.replace("set -u", 'set -u; mountpoint() { :; }; setpriv() { shift 3; "$@"; }')
        )
        (run / "watch").chmod(0o755)
        if is_up:
            (run / "create").touch()
        subprocess.run([run / "watch", "once"], check=False, timeout=30)
        (run / "create").unlink(missing_ok=True)
        return (run / "status").read_text().splitlines()[0].removeprefix("s ")

    def states(self, **storages):
        """Of the nodes that run, after three rounds. One whose storage is None is down."""
        running = {node: storage for node, storage in storages.items() if storage}
        return [[self.look(*one, storages) for one in running.items()] for _ in range(3)][-1]


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def test_two_halves_prove_nothing_and_get_no_folders(site):
    assert site.states(a="nas", b="nas", c="other", d="other") == ["apart"] * 4
    assert not list(site.home.rglob("vision"))


def test_a_node_joins_while_another_is_down_and_the_last_one_goes_on(site):
    assert site.states(a="nas", b="nas") == ["ok", "ok"]
    assert site.states(a=None, b="nas", c="nas") == ["ok", "ok"]
    assert site.states(a=None, b=None, c="nas") == ["ok"]


def test_a_new_node_with_a_copy_is_refused(site):
    site.states(a="nas", b="nas")
    shutil.copytree(site.home / "nas", site.home / "copy")
    assert site.states(new="copy", a="nas", b="nas") == ["apart", "ok", "ok"]


def test_a_new_majority_on_other_storage_is_reported(site):
    assert site.states(a="nas") == ["ok"]
    assert site.states(a="nas", b="other", c="other") == ["apart", "ok", "ok"]


def test_a_vanished_folder_is_not_replaced_and_stops_only_its_team(site):
    site.look("a", "nas", "a", ("vision", "speech", "former"))
    (site.home / "nas/vision").rmdir()
    assert site.look("a", "nas", "a", ("vision", "speech"), is_up=False) == "missing vision"
    assert [link.name for link in (site.home / "a/teams").iterdir() if link.is_dir()] == ["speech"]
    assert (site.home / "nas/former").is_dir()
