"""The bytes of each run's folder. They are in MLflow's database, so all replicas know them without a listing.

An upload is added at once, and a folder that has changed is counted again within seconds. A rare count of the whole
store finds what has changed behind the server's back.
"""

import json
import os
import re
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import cache
from typing import Any

from mlops_infra.addons.ml.programs.server.bucket import Bucket

Sql = Callable[..., Sequence[Any]]
"""Runs one statement with named values, and returns its rows."""
_TABLES = (
    """mlops_infra_sizes (
        folder TEXT PRIMARY KEY, workspace TEXT NOT NULL, name TEXT NOT NULL, bytes BIGINT NOT NULL,
        changed FLOAT NOT NULL, counted FLOAT NOT NULL DEFAULT 0, rests_until FLOAT NOT NULL DEFAULT 0
    )""",
    "mlops_infra_facts (name TEXT PRIMARY KEY, value TEXT NOT NULL)",
)
_INSERT = """
    INSERT INTO mlops_infra_sizes AS old (folder, workspace, name, bytes, changed)
    VALUES (:folder, :workspace, :name, :bytes, :changed) ON CONFLICT (folder) DO UPDATE
"""
_FOLDER = re.compile(r"(?:workspaces/([^/]+)/)?[^/]*(?:/(?:models/)?([^/]*))?")
_CLOCKS_DIFFER = 2
_REST = 8
"""Between two counts a folder rests for this many seconds, or this many times as long as its count has taken."""


class UnknownError(Exception):
    """A figure is not known at present. The text says why."""


def folder_of(path: str) -> dict[str, str]:
    """Returns the folder in which a path counts, its workspace, and its name, such as the id of a run or a model."""
    found = _FOLDER.match(path)
    assert found
    return {"folder": found[0], "workspace": found[1] or "default", "name": found[2] or ""}


class Sizes:
    """Paths are those of `Bucket`. All methods raise if the database or the store fails."""

    def __init__(self, sql: Sql) -> None:
        self.sql = sql

    def create_tables(self) -> None:
        for table in _TABLES:
            # PostgreSQL fails one of two replicas that create a table at the same moment.
            with suppress(Exception):
                self.sql(f"CREATE TABLE IF NOT EXISTS {table}")
            self.sql(f"CREATE TABLE IF NOT EXISTS {table}")

    def fact(self, name: str) -> Any:
        """Returns what `set_fact` has stored, or None."""
        rows = self.sql("SELECT value FROM mlops_infra_facts WHERE name = :name", name=name)
        return json.loads(rows[0][0]) if rows else None

    def set_fact(self, name: str, value: object) -> None:
        statement = "INSERT INTO mlops_infra_facts VALUES (:name, :value) ON CONFLICT (name) DO UPDATE SET value=:value"
        self.sql(statement, name=name, value=json.dumps(value))

    def by_workspace(self) -> Counter[str]:
        """Returns the bytes of each workspace. Raises UnknownError until the whole store has been counted once."""
        if not self.fact("is_counted"):
            raise UnknownError("MLflow is still counting its artifacts")
        rows = self.sql("SELECT workspace, sum(bytes) FROM mlops_infra_sizes GROUP BY workspace")
        return Counter({workspace: int(size) for workspace, size in rows})

    def note_upload(self, path: str, size: int, *, within: float = 0) -> None:
        """Adds an object that was stored, or that a signed URL may store `within` so many seconds."""
        later = "CASE WHEN old.changed > :changed THEN old.changed ELSE :changed END"
        statement = f"{_INSERT} SET bytes = old.bytes + :bytes, changed = {later}"
        self.sql(statement, **folder_of(path), bytes=size, changed=time.time() + within + _CLOCKS_DIFFER)

    def note_deletion(self, paths: Iterable[str]) -> None:
        """Has all folders counted again that these files or folders were in, or that were in them."""
        update = "UPDATE mlops_infra_sizes SET changed = :now WHERE changed < :now AND "
        now = time.time() + _CLOCKS_DIFFER
        for folder in {folder_of(path.strip("/"))["folder"] for path in paths}:
            self.sql(update + "folder = :folder", now=now, folder=folder)
            if folder_of(f"{folder}/file")["folder"] != folder:
                self.sql(update + "substr(folder, 1, length(:start)) = :start", now=now, start=f"{folder}/".lstrip("/"))

    def count_changed(self, bucket: Bucket) -> None:
        due = "SELECT folder FROM mlops_infra_sizes WHERE changed > counted AND rests_until < :now ORDER BY bytes DESC"
        for (folder,) in self.sql(due, now=time.time()):
            if self._claim(folder):
                self._count(bucket, folder)

    def count_all(self, bucket: Bucket) -> None:
        found: Counter[str] = Counter()
        for item in bucket.starting_with(""):
            found[folder_of(item.path)["folder"]] += item.size
        known = dict(self.sql("SELECT folder, bytes FROM mlops_infra_sizes"))
        for folder in found.keys() | known.keys():
            if folder not in known:
                self.sql(f"{_INSERT} SET bytes = old.bytes", **folder_of(folder), bytes=found[folder], changed=0)
            elif known[folder] != found[folder]:
                self._count(bucket, folder)  # It may have changed during the long listing.
        self.sql("DELETE FROM mlops_infra_sizes WHERE bytes = 0 AND changed < :old", old=time.time() - 86400)
        self.set_fact("is_counted", value=True)

    def _claim(self, folder: str) -> bool:
        """Keeps the other replica from counting a folder too. Returns whether this one was the first."""
        statement = """
            UPDATE mlops_infra_sizes SET rests_until = :now + 20
            WHERE folder = :folder AND changed > counted AND rests_until < :now RETURNING folder
        """
        return bool(self.sql(statement, folder=folder, now=time.time()))

    def _count(self, bucket: Bucket, folder: str) -> None:
        start = time.time()
        size = sum(item.size for item in bucket.starting_with(folder) if folder_of(item.path)["folder"] == folder)
        statement = """
            UPDATE mlops_infra_sizes SET bytes = :size, counted = :start, rests_until = :until WHERE folder = :folder
        """
        until = start + _REST * min(max(time.time() - start, 1), 15)
        self.sql(statement, folder=folder, size=size, start=start, until=until)


@cache
def stored_sizes() -> Sizes:
    """Returns those in the database of this pod's MLflow."""
    import sqlalchemy

    url = os.environ["MLFLOW_BACKEND_STORE_URI"]
    engine = sqlalchemy.create_engine(url, isolation_level="AUTOCOMMIT", pool_pre_ping=True, max_overflow=0)

    def sql(statement: str, **values: object) -> Sequence[Any]:
        with engine.connect() as database:
            result = database.execute(sqlalchemy.text(statement), values)
            return list(map(tuple, result)) if result.returns_rows else []

    return Sizes(sql)
