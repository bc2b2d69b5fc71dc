"""What a running platform keeps of its images and buckets, and what its plan says about that."""

import json

import pytest

from ml_cluster import cluster
from mlops_infra.addons.ml.addon import ADDON
from mlops_infra.addons.ml.image_rules import notes_on_images, owners, shared_patterns
from mlops_infra.addons.ml.object_store import STORE_PROBES
from mlops_infra.addons.ml.registry import REGISTRY, catalogue_probes
from mlops_infra.addons.ml.shared import STATE
from mlops_infra.app.guards.unread import unread_findings
from mlops_infra.app.preflight_report import preflight_probes
from mlops_infra.core import ABSENT, CommandFact, Facts
from mlops_infra.engine.observation import Observation
from mlops_infra.migrations.wide_rights import wide_rights
from mlops_infra.model.checks.ml import check_ml
from mlops_infra.model.omitted import mark_omitted

TEAMS = [{"name": "vision"}, {"name": "speech"}]
CATALOGUE = json.dumps({"repositories": ["train", "vision/a.b", "visions/a"]})


def running(noted=None, catalogue=None, teams=TEAMS, **ml):
    """Without a catalogue the platform has no registry yet."""
    made = cluster(ml=ml, teams=teams)
    facts = dict.fromkeys((*STORE_PROBES, REGISTRY), ABSENT) | {STATE: {"data": noted or {}}}
    if catalogue is not None:
        facts[REGISTRY] = {"spec": {}}
        facts |= dict.fromkeys(catalogue_probes(made), CommandFact(0, catalogue))
    return ADDON.as_running(made, Facts(facts), is_new=False)


def remedies(made):
    return " ".join(finding.remedy for finding in wide_rights(made))


def test_a_new_platform_shares_nothing_and_has_nothing_to_narrow():
    made = running()
    assert made == cluster(teams=TEAMS)
    assert shared_patterns(made) == [] and remedies(made) == ""
    assert running(notes_on_images(made), catalogue="") == made


def test_only_the_images_that_existed_stay_shared_until_the_file_names_others():
    first = running(catalogue=CATALOGUE)
    assert shared_patterns(first) == ["vision/a[.]b"] and "shared_images: []" in remedies(first)
    assert running(notes_on_images(first), catalogue="") == first
    narrowed = running(notes_on_images(first), catalogue="", shared_images=[])
    assert shared_patterns(narrowed) == [] and remedies(narrowed) == ""


@pytest.mark.parametrize("catalogue", ["", "<html>", "{}", json.dumps({"repositories": ["a"] * 1000})])
def test_without_a_complete_list_nothing_is_closed_or_noted_and_the_next_plan_asks_again(catalogue):
    first = running(catalogue=catalogue)
    assert first.ml.running.earlier_images == ("vision", "vision/*", "speech", "speech/*")
    assert "`mlops-infra up` again" in remedies(first)
    assert shared_patterns(running(notes_on_images(first), catalogue=CATALOGUE)) == ["vision/a[.]b"]
    decided = running(catalogue=catalogue, shared_images=[])
    assert notes_on_images(decided) == {"earlier_images": "", "image_owners": "speech vision"}


def test_the_probe_for_the_catalogue_does_not_make_an_api_that_is_down_seem_to_answer():
    made = cluster(teams=TEAMS)
    assert not list(unread_findings(made, preflight_probes(made), Observation({}), Facts()))


def test_the_images_of_a_team_that_leaves_do_not_become_common():
    assert owners(running(notes_on_images(running()), catalogue="", teams=[])) == ["speech", "vision"]


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("image_writers", ["vision", "speech"]),
        ("bucket_writers", {"datasets": ["vision", "speech"]}),
        ("team_reserve", 0),
    ],
)
def test_the_plan_says_how_to_narrow_what_an_earlier_release_allowed(key, value):
    made = running(**{key: value})
    assert remedies(made) == "", "the file names it"
    mark_omitted(made, [f"ml.{key}"])
    assert f"`ml.{key}: " in remedies(made)


def test_the_advice_for_one_bucket_does_not_drop_the_writers_of_another():
    made = running(buckets=["datasets", "raw"], bucket_writers={"datasets": ["vision", "speech"], "raw": ["speech"]})
    mark_omitted(made, ["ml.bucket_writers"])
    assert "`ml.bucket_writers: {datasets: [TEAM], raw: [TEAM]}`" in remedies(made)


def test_unknown_writers_and_buckets_are_named():
    made = cluster(ml={"image_writers": ["vison"], "bucket_writers": {"data": ["speech"]}}, teams=TEAMS)
    said = str(list(check_ml(made)))
    assert "vison is not in `teams`" in said and "data is not in `ml.buckets`" in said and "speech is not" not in said


@pytest.mark.parametrize(
    ("ml", "meant"),
    [
        ({"image_writers": ["vison"]}, "vision"),
        ({"bucket_writers": {"datasets": ["speach"]}}, "speech"),
        ({"bucket_writers": {"dataset": ["speech"]}}, "datasets"),
        ({"shared_images": ["*", "speech/*", "vison/base"]}, "vision"),
        ({"shares": {"vison": 2}}, "vision"),
    ],
)
def test_a_misspelt_team_or_bucket_gets_a_suggestion(ml, meant):
    made = cluster(ml=ml, teams=TEAMS, lb={"on_master": True})
    assert [finding.hint for finding in check_ml(made)] == [f"did you mean `{meant}`?"]


def test_kept_names_of_teams_and_buckets_that_have_left_are_no_mistake_of_the_file():
    made = cluster(ml={"image_writers": ["former"], "bucket_writers": {"gone": ["former"]}}, lb={"on_master": True})
    mark_omitted(made, ["ml.image_writers", "ml.bucket_writers"])
    assert not list(check_ml(made))
