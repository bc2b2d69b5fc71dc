"""The masters' dumps of the ML database, with the real PostgreSQL and age. kubectl is a stand-in."""

import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from sandbox import Sandbox, needs_root

from ml_cluster import cluster
from mlops_infra.addons.ml.dump import client_objects
from mlops_infra.addons.ml.dump_state import DUMPS, dump_state
from mlops_infra.addons.ml.dump_timer import FAILURE, dump_script
from mlops_infra.addons.ml.shared import ROOT, Stores
from mlops_infra.core import Secret
from mlops_infra.phases.backup import DIRECTORY, DUMP_RECIPIENTS
from mlops_infra.phases.context import PhaseContext

PROGRAMS = max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)
pytestmark = [needs_root, pytest.mark.skipif(not (PROGRAMS and shutil.which("age")), reason="needs PostgreSQL and age")]

SITE = cluster(backup={"keep": 3})
LOGIN = f"export PATH={PROGRAMS}:$PATH PGHOST=/tmp PGUSER=ml PGDATABASE=ml"
SETUP = f"""
set -e
cd /tmp
as_postgres() {{ setpriv --reuid=postgres --regid=postgres --clear-groups "$@"; }}
as_postgres {PROGRAMS}/initdb --no-sync --auth=trust -D /tmp/pg
as_postgres {PROGRAMS}/pg_ctl start -D /tmp/pg -l /tmp/pg/log -o '-c listen_addresses= -c fsync=off -k /tmp'
{PROGRAMS}/psql -h /tmp -U postgres -c 'CREATE ROLE ml LOGIN' -c 'CREATE DATABASE ml OWNER ml'
mkdir -p /tools /etc/dump {Path(DUMP_RECIPIENTS).parent} {DIRECTORY}
mount -t tmpfs -o size=4g tmpfs {DIRECTORY}
age-keygen -o /tmp/key
age-keygen -y /tmp/key >{DUMP_RECIPIENTS}
echo mirror.test:5000/mlflow/mlflow:v3.17.0-full@sha256:00 >/tmp/image
: >/tmp/noted
cat >/usr/local/bin/kubectl <<'END'
#!/bin/sh
{LOGIN}
case "$*" in
*'get pods'*) echo database-client-1 ;;
*'get deployment'*) cat /tmp/image ;;
*'get configmap'*) cat /tmp/noted ;;
*apply*) sed 's/.*"mlflow":"\\([^"]*\\)".*/\\1/' >/tmp/noted ;;
*exec*)
  while [ "$1" != -- ]; do shift; done
  shift
  # A stream that ends early, with success.
  if [ -e /tmp/cut ]; then "$@" >/tmp/whole; head -c 2000 /tmp/whole; else exec "$@"; fi ;;
esac
END
chmod 755 /usr/local/bin/kubectl
"""
TABLES = """
CREATE TABLE runs (id serial PRIMARY KEY, name text);
CREATE TABLE metrics (run int REFERENCES runs, id int GENERATED ALWAYS AS IDENTITY);
CREATE FUNCTION guard() RETURNS trigger AS 'BEGIN RETURN NEW; END' LANGUAGE plpgsql;
CREATE TRIGGER guard BEFORE UPDATE ON runs FOR EACH ROW EXECUTE FUNCTION guard();
CREATE TABLE filemeta (name text);
INSERT INTO runs (name) VALUES ('top secret'), (E'two\\nlines \\\\.');
"""


@pytest.fixture
def master():
    box = Sandbox("dash")
    try:
        box.run(SETUP)
        context = PhaseContext(Secret(""), lambda _: b"", lambda _: b"", secrets={ROOT: Secret("root")})
        box.exchange("cat >/etc/dump/dump.sh", client_objects(Stores(SITE, context))[0]["data"]["dump.sh"].encode())
        box.exchange("cat >/tmp/script", dump_script(SITE).encode())
        sql(box, TABLES)
        yield box
    finally:
        box.exchange(f"cd /tmp; setpriv --reuid=postgres {PROGRAMS}/pg_ctl stop -m immediate -D /tmp/pg")
        box.close()


def sql(box, text):
    reply = box.exchange(f"{LOGIN}; psql -qAt -v ON_ERROR_STOP=1", text.encode())
    assert reply.rc == 0, reply.stderr
    return reply.stdout.decode().strip()


def script(box, words, rc=0):
    reply = box.exchange(f"sh /tmp/script {words}")
    assert reply.rc == rc, reply.stderr
    return reply.stderr if rc else reply.stdout.decode().strip()


def files(box):
    return sorted(box.run(f"ls -A {DIRECTORY}").split())


def earlier(box, days, reason="nightly", runs=7):
    time = datetime.now(UTC) - timedelta(days=days)
    name = f"site-{time:%Y%m%dT%H%M%SZ}-{reason}-mlflow-3.17.0-{runs}-runs.dump.age"
    box.run(f"echo old >{DIRECTORY}/{name}")
    return name


def load(box, name, through="cat", rc=0):
    box.run(f"age -d -i /tmp/key {DIRECTORY}/{name} | {through} >/tmp/plain")
    return script(box, "load /tmp/plain $(sha256sum </tmp/plain | cut -d ' ' -f 1)", rc)


def test_a_dump_is_encrypted_and_replaces_a_migrated_database(master):
    before = sql(master, "SELECT * FROM runs")
    name = script(master, "timer")
    assert files(master) == [name] and name.endswith("Z-nightly-mlflow-3.17.0-2-runs.dump.age")
    assert (
        master.run(f"head -c 21 {DIRECTORY}/{name}; stat -c ' %a' {DIRECTORY}/{name}") == "age-encryption.org/v1 600\n"
    )
    (listed,) = dump_state("m1", master.observe([DUMPS])).dumps
    assert (listed.name, listed.reason, listed.mlflow, listed.runs) == (name, "nightly", "3.17.0", 2)
    sql(master, "DELETE FROM runs; ALTER TABLE runs ADD later int; INSERT INTO filemeta VALUES ('an object')")
    sql(master, "CREATE TYPE mood AS ENUM ('ok'); CREATE TABLE added (run int REFERENCES runs, how mood)")
    load(master, name)
    assert sql(master, "SELECT * FROM runs") == before
    assert sql(master, "SELECT to_regclass('added'), to_regtype('mood'), name FROM filemeta") == "||an object"


def test_a_load_that_fails_leaves_the_database(master):
    sql(master, "INSERT INTO runs (name) SELECT md5(n::text) FROM generate_series(1, 20000) n")
    name = script(master, "manual")
    sql(master, "INSERT INTO runs (name) VALUES ('later')")
    for damage in ("head -c 200000", "head -c 0"):
        load(master, name, damage, rc=1)
        assert sql(master, "SELECT count(*) FROM runs") == "20003"


def test_the_timer_makes_up_for_a_missed_night_once(master):
    earlier(master, 1.1)
    earlier(master, -30)
    assert script(master, "timer")
    assert not script(master, "timer")


def test_old_dumps_go_but_empty_ones_push_out_none_with_runs(master):
    migration = earlier(master, 90, "before-migration")
    good = [earlier(master, days) for days in (23, 22, 21)]
    empty = [earlier(master, days, runs=0) for days in (4, 3, 2)]
    master.run(f"touch {DIRECTORY}/site-20200101T000000Z-ca0123456789ab.tar.age")
    others = set(files(master)) - {*good, *empty}
    sql(master, "DELETE FROM runs")
    new_empty = script(master, "timer")
    assert set(files(master)) == {*others, *good, *empty[1:], new_empty} and migration in others
    master.run(f"rm {DIRECTORY}/{new_empty}")
    sql(master, "INSERT INTO runs (name) VALUES ('new')")
    new = script(master, "timer")
    assert set(files(master)) == {*others, *good[1:], *empty[1:], new}


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        ("touch /tmp/cut", "the dump is incomplete"),
        (f"{LOGIN}; psql -U postgres -c 'CREATE TABLE closed ()'", "permission denied for table closed"),
        (f"echo nonsense >{DUMP_RECIPIENTS}", "age has not encrypted"),
        (f"mount -o remount,size=8m {DIRECTORY}; head -c 7M /dev/zero >{DIRECTORY}/.other", "would take the reserve"),
    ],
)
def test_a_failed_dump_removes_nothing_is_noted_and_stops_a_migration(master, fault, reason):
    for days in range(2, 8):
        earlier(master, days)
    master.run(fault)
    before = files(master)
    assert reason in script(master, "timer", rc=1)
    assert reason in dump_state("m1", master.observe([DUMPS])).failure
    assert "MLflow was not changed" in script(master, "before-migration 3.18.0", rc=1)
    assert files(master) == before and master.run("cat /tmp/noted") == ""


def test_a_dump_stops_where_the_reserve_begins(master):
    sql(master, "INSERT INTO runs (name) SELECT md5(n::text) FROM generate_series(1, 100000) n")
    # The disk has 1 MiB above its reserve, and the dump needs two.
    master.run("sed -i 's/ formula=.*/ formula=total-1048576/' /tmp/script")
    assert "would take the reserve" in script(master, "manual", rc=1)
    assert files(master) == []
    sql(master, "DELETE FROM runs WHERE id > 100")
    script(master, "manual")
    assert len(files(master)) == 1 and master.exchange(f"test -e {FAILURE}").rc == 1


def test_only_another_version_gets_a_dump_before_it_starts(master):
    assert not script(master, "before-migration 3.17.0")
    # MLflow is switched off, and later on again.
    master.run(": >/tmp/image")
    assert not script(master, "before-migration 3.17.0")
    assert "-before-migration-mlflow-3.17.0-2-runs" in script(master, "before-migration 3.18.0")
    master.run("rm /tmp/image")
    script(master, "before-migration 3.19.0", rc=1)


def test_a_new_database_needs_no_dump_and_one_of_unknown_version_does(master):
    master.run(": >/tmp/image")
    assert "-mlflow-unknown-" in script(master, "before-migration 3.18.0")
    sql(master, "DROP TABLE runs CASCADE")
    assert not script(master, "before-migration 3.19.0")


def test_the_dump_before_a_restore_names_the_mlflow_that_was_stopped(master):
    master.run("echo 3.16.0 >/tmp/noted")
    script(master, "note-version")
    master.run(": >/tmp/image")
    assert "-before-restore-mlflow-3.17.0-" in script(master, "before-restore")


def test_a_dump_for_a_restore_must_fit_above_the_reserve(master):
    script(master, "fits 1000")
    assert "would take the reserve" in script(master, f"fits {4 * 2**30}", rc=1)


def test_the_marks_of_the_stores_are_set_without_notices(master):
    for _ in range(2):
        reply = master.exchange(f"{LOGIN}; sh /etc/dump/dump.sh use && sh /etc/dump/dump.sh state")
        assert (reply.rc, reply.stderr) == (0, "") and b"database=used" in reply.stdout
