"""Values for a site's own stores, and other values that are valid but cannot be meant."""

import json
from pathlib import Path

import pytest

from mlops_infra.model.load import load_text

S3 = {"endpoint": "https://s3.example.com", "bucket": "models", "access_key": "a", "secret_key": "s"}
DATABASE = {"address": "db.example.com", "name": "ml", "user": "ml", "password": "p"}


def warnings(**more):
    site = {"name": "a", "ssh": {"user": "a"}, "hosts": {"masters": [{"name": "m", "address": "10.0.0.3"}]}}
    return {one.path: one.message for one in load_text(json.dumps(site | more), Path("cluster.yaml")).warnings}


@pytest.mark.parametrize("name", ["postgres.project1", "mlflow@server1", "1st", "Données ML"])
def test_every_name_of_postgresql_is_valid(name):
    found = warnings(ml={"database": DATABASE | {"user": name, "name": name}})
    assert not found.keys() & {"ml.database.user", "ml.database.name"}


@pytest.mark.parametrize(
    ("key", "value", "is_doubted"),
    [
        ("bucket", "ml", True),
        ("bucket", "Legacy_Bucket", False),
        ("prefix", "team", True),
        ("prefix", "/team/", True),
        ("prefix", "a//b/", True),
        ("prefix", "a/b/", False),
        ("endpoint", "http://localhost:9000", True),
        ("endpoint", "https://s3.example.com/models", True),
        ("endpoint", "https://models.s3.eu-west-1.amazonaws.com", True),
        ("endpoint", "http://s3.example.com:443", True),
        ("endpoint", "https://models.example.com/", False),
    ],
)
def test_values_of_s3(key, value, is_doubted):
    assert (f"ml.s3.{key}" in warnings(ml={"s3": S3 | {key: value}})) == is_doubted


def test_a_database_on_the_loopback_address():
    assert "is that pod" in warnings(ml={"database": DATABASE | {"address": "127.0.0.1"}})["ml.database.address"]


def test_a_switch_where_a_number_belongs():
    found = warnings(backup={"keep": True}, ml={"shares": {"apps": True}})
    assert "is the number 1" in found["backup.keep"] and "is the number 1" in found["ml.shares.apps"]


def test_containerd_2_without_a_limit_of_open_files():
    new, key = {"versions": {"kubernetes": "1.36.7"}}, "containerd.max_open_files"
    assert "1024 files" in warnings(**new, containerd={"max_open_files": None})[key]
    assert key not in warnings(**new) | warnings(**new, containerd={"max_open_files": 65536})
