"""What the pods of earlier releases have stored still opens. tests/stored/README.md describes the files."""

import shutil
from pathlib import Path

import pytest
from stand_in_store import keep

from mlops_infra.pod.contract.recipe import Recipe, Weights
from mlops_infra.pod.serving import archives
from mlops_infra.pod.snapshots.restore import digest_of_file
from mlops_infra.pod.snapshots.spool import UNSAVED

STORED = Path(__file__).parents[2] / "stored"


def load(store, folder):
    store.update({str(file.relative_to(folder)): file.read_bytes() for file in folder.rglob("*") if file.is_file()})


def test_a_recipe_of_0_3_opens():
    recipe = Recipe.from_json((STORED / "e7e25aec/recipe.json").read_text())
    assert (recipe.command, recipe.saved, recipe.gpus) == (["python", "train.py"], "outputs", 1)
    assert recipe.data == {"data": "s3://sets/a"}


def test_the_keeper_saves_a_spool_of_0_4(store, new_pod, tmp_path, monkeypatch):
    shutil.copytree(STORED / "3498d24c/spool", tmp_path / "node/cache" / UNSAVED / "pod-0")
    # The stand-in takes every run for one with a proof. MLflow asks for none where the run has none, as in 0.4.
    monkeypatch.setattr("stand_in_store.run_to_prove", lambda *_: "")
    keep(tmp_path / "node", store)
    assert new_pod().files() == {"outputs/model": "trained"}


def test_a_recipe_of_0_4_names_its_weights():
    recipe = Recipe.from_json((STORED / "3498d24c/recipe.json").read_text())
    assert recipe.weights == Weights(
        name="org/model",
        commit="c" * 40,
        url="s3://models/org/model/" + "c" * 40,
        sizes={"model.safetensors": 7},
        digests={"model.safetensors": "d" * 64},
    )


def test_a_run_of_0_5_has_the_packs_that_it_shares(store, new_pod):
    load(store, STORED / "2ac697d4/resumed")
    files = new_pod(artifacts="1/next/artifacts", born=3).files()
    assert files == {"outputs/first": "of the first run", "outputs/second": "of the second run"}


# Debian 12's Python lacks the filters of tarfile, which that of the pods has.
@pytest.mark.tools
def test_a_version_of_0_5_starts_with_its_stored_environment(platform, store, monkeypatch, tmp_path):
    work = tmp_path / "work"
    platform._enter_pod(monkeypatch, "pod", work)
    load(store, STORED / "2ac697d4/version")
    archives.unpack(store, "version", digest_of_file(STORED / "2ac697d4/version/version"))
    assert (work / "code/model").read_text() == "stored"
    assert (work / "environment/lib/python3.12/site-packages/torch/__init__.py").read_text() == "stored"


def test_a_recipe_has_the_field_for_unsent_files_only_if_it_needs_it():
    assert "unsent" not in Recipe(command=[], unsent={".": ""}).to_json()
    recipe = Recipe(command=[], unsent={".": "/data/\n"})
    assert Recipe.from_json(recipe.to_json()) == recipe
