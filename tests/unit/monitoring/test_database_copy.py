"""The script that carries Grafana's database into its new volume, with real SQLite files. kubectl is a stand-in."""

import os
import shutil
import sqlite3
import subprocess
from contextlib import closing

import pytest

from mlops_infra.addons.monitoring.grafana import database_copies
from mlops_infra.addons.monitoring.objects import monitoring_resources

pytestmark = pytest.mark.skipif(not shutil.which("sha256sum"), reason="needs the tools of Grafana's image")

KUBECTL = """\
#!/bin/sh
echo "$*" | head -n 1 >>calls
case "$*" in *"${FAILING:-no call}"*) exit 1 ;; esac
inside() { folder=$1; shift; while [ "$1" != -- ]; do shift; done; "$2" "$3" "$4" sh "$folder"; }
case "$*" in
*' get deployment '*) printf %s "${CLAIMED:-}" ;;
*' get pods '*) printf %s "${PODS-old newer }" ;;
*' apply '*) cat >applied ;;
*' exec old '*) inside pod "$@" | head -c "${BYTES:-99999999}" ;;
*' exec -i job/grafana-copy '*) inside volume "$@" ;;
esac
"""


@pytest.fixture
def cluster(make):
    return make(monitoring={"replicas": 2, "grafana": {"volume": "1Gi"}})


@pytest.fixture
def copy(cluster, tmp_path):
    (tmp_path / "kubectl").write_text(KUBECTL)
    (tmp_path / "kubectl").chmod(0o755)
    (tmp_path / "pod").mkdir()
    (tmp_path / "volume").mkdir()
    execute(tmp_path / "pod", "CREATE TABLE dashboard AS SELECT 'mine' AS title")
    action = next(database_copies(cluster))

    def run(**variables):
        environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", **variables}
        command = ["sh", "-euc", action.script]
        return subprocess.run(
            command, input=action.stdin, cwd=tmp_path, env=environment, capture_output=True, check=False
        )

    return run


def execute(folder, statement="SELECT title FROM dashboard"):
    with closing(sqlite3.connect(folder / "grafana.db", isolation_level=None)) as database:
        return [row[0] for row in database.execute(statement)]


def test_the_copies_are_the_last_thing_before_the_apply(cluster, context, make):
    before = monitoring_resources(cluster, context)[0].before
    assert [action.title for action in before[-2:]] == [
        "keep the database of grafana",
        "keep the database of grafana-2",
    ]
    assert not list(database_copies(make(monitoring={"grafana": {"volume": None}})))


def test_a_run_after_an_interrupted_one_copies_again_and_keeps_the_earlier_copy(copy, tmp_path):
    assert copy().returncode == 0 and execute(tmp_path / "volume") == ["mine"]
    execute(tmp_path / "pod", "UPDATE dashboard SET title = 'later'")
    assert copy().returncode == 0 and execute(tmp_path / "volume") == ["later"]
    assert [execute(folder) for folder in (tmp_path / "volume").glob("earlier-*")] == [["mine"]]
    assert "delete job grafana-copy" in (tmp_path / "calls").read_text().splitlines()[-1]


def test_a_transaction_that_is_half_written_is_rolled_back_in_the_copy(copy, tmp_path):
    with closing(sqlite3.connect(tmp_path / "pod/grafana.db")) as database:
        database.execute("PRAGMA cache_size = 1")
        database.execute("UPDATE dashboard SET title = 'unfinished'")
        database.executemany("INSERT INTO dashboard VALUES (?)", [("x" * 4000,)] * 100)
        assert copy().returncode == 0
    assert (tmp_path / "volume/grafana.db-journal").exists() and execute(tmp_path / "volume") == ["mine"]


def test_a_database_that_changes_during_the_copy_is_copied_again(copy, tmp_path):
    (tmp_path / "later").mkdir()
    execute(tmp_path / "later", "CREATE TABLE dashboard AS SELECT 'later' AS title")
    (tmp_path / "cp").write_text(f'#!/bin/sh\n{shutil.which("cp")} "$@"\ncat ../later/grafana.db >grafana.db\n')
    (tmp_path / "cp").chmod(0o755)
    assert copy().returncode == 0 and execute(tmp_path / "volume") == ["later"]


@pytest.mark.parametrize(
    "fault",
    [
        *({"FAILING": call} for call in ("get deployment", "get pods", "apply", " wait ", "exec old", "exec -i")),
        {"BYTES": "6000"},
    ],
)
def test_any_failure_stops_the_apply_and_says_so(copy, tmp_path, fault):
    done = copy(**fault)
    assert done.returncode == 1 and b"its pod stays as it is" in done.stdout
    assert not (tmp_path / "volume/grafana.db").exists()


@pytest.mark.parametrize("state", [{"CLAIMED": "claimed"}, {"PODS": ""}])
def test_nothing_is_written_if_grafana_has_its_volume_or_has_never_run(copy, tmp_path, state):
    assert copy(**state).returncode == 0
    assert all(" get " in call for call in (tmp_path / "calls").read_text().splitlines())
