"""Grants on a platform with several instances of MLflow, the registry and the object store."""

import pytest
from ml_site import User, wait_until_healthy
from roles_site import client, rights

from role_table import column_without_teams

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers("addons/ml/programs/keeper/logins.py", "addons/ml/tracking.py"),
    pytest.mark.independent,
]


@pytest.fixture(scope="module")
def lab(three_workers):
    return three_workers


def test_every_instance_knows_a_grant_until_it_is_revoked(lab):
    wait_until_healthy(lab)
    owner = User.granted(lab, "owner")
    theirs = client(owner, "prepare")
    operator = User.granted(lab, "ci")
    assert rights(operator, theirs) == column_without_teams("operator")
    lab.json("access", "revoke", owner.id, operator.id, "--yes")
    assert rights(operator, theirs) == column_without_teams("revoked")
