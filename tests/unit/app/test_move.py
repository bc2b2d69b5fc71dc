"""`masters move`: what it says about a host that does not respond."""

import pytest

from mlops_infra.app.restore.move import MoveMaster
from mlops_infra.errors import UnreachableError

ONE_HOST = "name: site\nssh: {user: ops}\nhosts:\n  masters: [{name: m1, address: 192.0.2.11}]\n"


def test_a_dead_host_leads_to_its_new_address_and_not_to_its_removal(make_world):
    world = make_world(ONE_HOST)
    world.dies("m1")
    with pytest.raises(UnreachableError) as refused:
        world.plan(MoveMaster(steps=None))
    assert refused.value.brief == "m1 cannot be reached at 192.0.2.11"
    assert refused.value.details.startswith("m1: ")
    assert refused.value.remedy == "Write its new address into cluster.yaml, and run: mlops-infra hosts trust"
