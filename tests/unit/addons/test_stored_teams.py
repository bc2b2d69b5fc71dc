"""A team of release 0.3 keeps what its data and grants depend on. See tests/stored/README.md."""

import json
from pathlib import Path

from ml_cluster import cluster
from mlops_infra.addons.ml.login import Login, serving_logins
from mlops_infra.addons.ml.shared import ROOT, Stores
from mlops_infra.core import Secret
from mlops_infra.phases.access import team_record, team_role
from mlops_infra.phases.context import PhaseContext


def test_a_team_of_0_3_keeps_its_record_its_roles_and_its_login():
    stored = json.loads((Path(__file__).parents[2] / "stored/e7e25aec/team.json").read_text())
    stores = Stores(cluster(), PhaseContext(Secret(""), None, None, secrets={ROOT: Secret("root")}))
    assert team_record("vision") == stored["record"]
    assert [team_role("vision", role) for role in ("member", "viewer", "operator")] == stored["roles"]
    assert serving_logins(stores, "vision") == [Login.of(stored["login"])]
