"""The first `up` of a platform with ML stores needs a decision about backups, and no other `up` does."""

from pathlib import Path

import pytest
from test_team import world  # noqa: F401 - a fixture

from mlops_infra.addons.ml.object_store import STORE_PROBES
from mlops_infra.addons.ml.shared import STATE
from mlops_infra.core import ABSENT, UNKNOWN
from mlops_infra.errors import InfraError
from mlops_infra.model.load import load_text

PLAIN = """\
name: site
ssh: {user: ops}
hosts:
  lb: [{name: lb, address: 192.0.2.2}]
  masters: [{name: m1, address: 192.0.2.11}, {name: m2, address: 192.0.2.12}, {name: m3, address: 192.0.2.13}]
  workers: [{name: w1, address: 192.0.2.21}]
"""
ML = PLAIN + "ingress: {domain: ml.example.org}\nml: {tracking: true}\n"
NOWHERE = "backup: {nowhere: true}\n"
NAS = "backup: {copies: [{name: nas, folder: {path: /mnt/nas}}]}\n"
REFUSAL = "does not say where the backups"


@pytest.fixture
def desk(world):  # noqa: F811
    world.api |= dict.fromkeys(STORE_PROBES, ABSENT)
    return world.desk("ada", ML)


@pytest.mark.parametrize("asked", [{}, {"phases": frozenset({"lb"})}, {"limit": ("lb",)}])
def test_nothing_of_a_new_platform_is_installed_without_a_decision(desk, asked):
    with pytest.raises(InfraError) as caught:
        desk.up(**asked)
    assert REFUSAL in caught.value.details and "backup.nowhere: true" in caught.value.details
    assert not any(desk.world.state().values())


@pytest.mark.parametrize("text", [PLAIN, ML + NOWHERE, ML + NAS])
def test_a_decision_or_a_file_without_ml_stores_passes(desk, text):
    assert REFUSAL not in desk.write(text).said()


def test_a_restore_needs_no_decision(desk):
    assert REFUSAL not in desk.said(restores=True)


@pytest.mark.parametrize("parts", [frozenset({"control-plane"}), None])
def test_a_first_up_that_has_ended_before_the_stores_still_needs_it(desk, parts):
    desk.write(ML + NOWHERE).up(phases=parts)
    assert REFUSAL in desk.write(ML).said()


@pytest.mark.parametrize("answer", [{"data": {"store": "garage"}}, UNKNOWN], ids=["stores", "no answer"])
def test_a_platform_that_may_have_stores_is_not_blocked(desk, answer):
    desk.write(ML + NOWHERE).up()
    desk.world.api[STATE] = answer
    assert REFUSAL not in desk.write(ML).said()


def test_a_running_platform_that_gains_ml_stores_is_not_blocked(desk):
    desk.write(PLAIN).up()
    assert REFUSAL not in desk.write(ML).said()
    desk.up()
    assert REFUSAL not in desk.said(), "also after an interruption"


def test_a_silent_master_may_have_the_platform(desk):
    desk.world.hosts["m2"].down = True
    assert REFUSAL not in desk.said()


def test_a_declaration_beside_a_destination_is_warned_about():
    warnings = load_text(ML + NAS.replace("{copies", "{nowhere: true, copies"), Path("cluster.yaml")).warnings
    assert [one.hint for one in warnings if one.path == "backup.nowhere"] == ["remove `backup.nowhere`"]
