"""What a program writes to its home folder is a result, except its secrets. The store is a stand-in."""

import gzip
import json
import os
from pathlib import Path

import pytest
from stand_in_store import ARTIFACTS, FULL, keep

from mlops_infra.client.project.env_files import EnvFiles
from mlops_infra.pod.contract.recipe import Earlier, Recipe
from mlops_infra.pod.saving import withheld
from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.snapshots.history import last_snapshots

MIB = 2**20
TOKEN = "hf_0123456789abcdef"
KEY = f"-----BEGIN OPENSSH PRIVATE KEY-----\n{'A' * 70}\n"
RESULTS = {"~/ray_results/trial/model.pt": "weights", "~/ray_results/trial/.metadata": "1", "~/score.txt": "0.9"}
EXCLUDED = (
    ".tokens/hub",
    ".netrc",
    ".cache/torch/a",
    "environment/lib/a.py",
    "nltk_data/a",
    "venv/pyvenv.cfg",
    "clone/.git/config",
    "clone/.env",
    "clone/.npmrc",
    "clone/.hub_token",
    "clone/.docker/config.json",
)


def write_home(pod, files):
    pod.write({name.replace("~/", "../"): content for name, content in files.items()})


def end(pod, store, how):
    if how == "the pod":
        pod.finish()
        pod.spool.close()
    elif how == "the keeper":
        pod.hand_over()
    else:
        pod.spool.close()
    assert not keep(pod.node, store)


@pytest.mark.parametrize("how", ["the pod", "the keeper", "a power cut"])
def test_a_restart_gets_the_results_back_and_nothing_else(pod, new_pod, store, how):
    write_home(pod, RESULTS | {f"~/{name}": "private" for name in EXCLUDED})
    if how == "a power cut":
        pod.wait(20)
    end(pod, store, how)
    restarted = new_pod()
    assert restarted.home_files() == RESULTS and restarted.files() == {}
    assert not any(b"private" in content for content in store.values())


def test_a_resumed_run_gets_them_and_a_release_does_not(pod, new_pod):
    write_home(pod, RESULTS)
    pod.write({"outputs/a": "1"})
    pod.finish()
    earlier = Earlier("a1", ARTIFACTS, "outputs")
    resumed = new_pod(artifacts="2/next/artifacts", earlier=earlier)
    resumed.finish()
    assert resumed.home_files() == new_pod(artifacts="2/next/artifacts").home_files() == RESULTS
    release = new_pod(artifacts="3/release/artifacts", earlier=earlier, kind="release")
    assert release.home_files() == {} and release.restored.files == {"outputs/a"}


def test_a_program_that_writes_only_hidden_files_has_no_snapshot(pod, store):
    write_home(pod, {"~/.config/a": "1"})
    pod.wait(20)
    pod.finish()
    assert not store


def test_they_wait_on_the_node_while_hidden_files_are_freed(pod, new_pod, store):
    write_home(pod, RESULTS | {"~/.cache/a": "1"})
    pod.hand_over()
    store.fail(FULL, "PUT")
    keep(pod.node, store)
    assert pod.home_files() == RESULTS


def test_a_restart_on_the_same_node_downloads_none_of_them(pod, new_pod, store):
    write_home(pod, RESULTS)
    pod.hand_over(Ending.INTERRUPTED)
    keep(pod.node, store)
    asked = []
    store.before = lambda _, path: asked.append(path)
    assert new_pod(node=pod.node).home_files() == RESULTS and not [path for path in asked if "/packs-0/" in path]


@pytest.mark.parametrize("how", ["the pod", "the keeper", "a power cut"])
def test_keys_and_files_with_a_secret_are_withheld_and_named(new_pod, store, monkeypatch, how):
    monkeypatch.setattr(withheld, "_READ_AT_ONCE", MIB)
    pod = new_pod(secrets={"HF_TOKEN": TOKEN, "DEBUG": "1"})
    across_two_reads = os.urandom(MIB - 5) + TOKEN.encode() + os.urandom(MIB)
    write_home(pod, RESULTS | {"~/id_ed25519": KEY, "~/conf/a.json": f'"{TOKEN}"', "~/args.bin": across_two_reads})
    end(pod, store, how)
    assert not any(secret.encode() in content for content in store.values() for secret in (TOKEN, KEY))
    snapshot = last_snapshots(store, ARTIFACTS)[0].snapshot
    assert len(snapshot.left_out) == 3 and not snapshot.lost
    if how == "the pod":
        assert "not kept, because it has the value of HF_TOKEN: ~/args.bin, ~/conf/a.json" in pod.said
        assert new_pod().home_files() == RESULTS


def test_the_node_has_no_secret_and_the_project_is_not_searched_for_keys(new_pod):
    pod = new_pod(secrets={"HF_TOKEN": TOKEN})
    assert TOKEN.encode() not in gzip.decompress((pod.spool.place / "code").read_bytes())
    pod.write({"key": KEY})
    pod.finish()
    assert new_pod().files() == {"key": KEY}


def test_a_log_that_gets_a_secret_later_is_withheld_from_then_on(new_pod, store):
    pod = new_pod(secrets={"HF_TOKEN": TOKEN})
    with (pod.top.parent / "train.log").open("w", buffering=1) as log:
        log.write("step\n" * MIB)
        pod.wait(20)
        log.write(f"{TOKEN}\n")
        pod.wait(20)
    pod.finish()
    assert not any(TOKEN.encode() in content for content in store.values())


def test_the_settings_of_an_env_file_withhold_nothing():
    values = {"MODEL": "meta-llama/Llama-3-8B", "TOKENIZER": "bert-base-cased", "DATA": "/data/imagenet"}
    values |= {
        "AUTHOR": "Ada Lovelace",
        "KEYPOINT_MODEL": "hrnet-w32",
        "MODEL_REVISION": "a1" * 20,
        "PATCH": "16 by 16",
    }
    values |= {"ARCH": "AutoModelForSequenceClassification", "PATCH": "16 by 16"}
    secrets = {
        "DB_PASS": "correct4horse",
        "DB": "postgres://ada:horse@db/a",
        "HUB": "a1" * 16,
        "API_KEY": "sk-abcd1234efgh",
    }
    tags = EnvFiles(secrets=values | secrets).tags()
    recipe = Recipe(command=[], secrets=[*values, *secrets, "TYPED"], tags=tags)
    found = withheld.fingerprints_of(
        recipe, values | secrets | {"TYPED": "any words", "AWS_SECRET_ACCESS_KEY": "0" * 64}
    )
    assert {secret.name for secret in found} == {*secrets, "TYPED", "AWS_SECRET_ACCESS_KEY"}


def test_mlopsignore_names_paths_in_it_with_a_tilde(new_pod):
    pod = new_pod(ignored={".": "/~/data/\n"})
    write_home(pod, RESULTS | {"~/data/a": "1"})
    pod.write({"data/a": "2"})
    pod.finish()
    restarted = new_pod()
    assert restarted.home_files() == RESULTS and restarted.files() == {"data/a": "2"}
    assert "not kept, because .mlopsignore names it: ~/data" in pod.said


def test_a_link_within_it_is_relative(pod, new_pod):
    write_home(pod, {"~/runs/a": "1", "~/runs/last": pod.top.parent / "runs/a"})
    pod.finish()
    assert new_pod().home_files()["~/runs/last"] == Path("a")


def test_the_keeper_leaves_out_that_of_an_agent_which_has_noted_no_secrets(pod, store):
    """The agent of release 0.5 does not, so any file may have one."""
    file = pod.spool.place / "code"
    noted = json.loads(gzip.decompress(file.read_bytes()))
    del noted["secrets"], noted["code"][".mlops-home"]
    file.write_bytes(gzip.compress(json.dumps(noted).encode()))
    pod.write({"outputs/train.log": "1", "../token.txt": TOKEN})
    end(pod, store, "a power cut")
    assert "outputs/train.log" in last_snapshots(store, ARTIFACTS)[0].snapshot.entries
    assert not any(TOKEN.encode() in content for content in store.values())
