"""A version is its content: repeated releases, rollbacks, failed starts, and what `--replace` fetches first."""

import os
from dataclasses import replace

import pytest
from test_releases import DEPLOYMENT, SHOP, _gateways, archives  # noqa: F401

from mlops_infra.client.api import Options
from mlops_infra.client.main import run as mlops
from mlops_infra.errors import ExitCode
from mlops_infra.pod.agent_steps import releasing
from mlops_infra.pod.serving.content import Content
from mlops_infra.pod.serving.switching import annotating, previous_of, switch

PLAIN = Options(image="debian:12")
WITH_DATA = replace(PLAIN, data=["s3://datasets/model:/model"], env={"AWS_ENDPOINT_URL": "http://127.0.0.1:1"})


@pytest.fixture
def release(platform, client):
    def release(command="server", options=PLAIN, **changes):
        run = client.serve([command], replace(SHOP, **changes), options)
        platform.run_pod(run)
        return client.wait(run)

    return release


def test_what_is_served_already_changes_nothing_and_keeps_the_way_back(platform, client, release, write):
    folder = write({"app.py": "1"})
    old = release("old")
    served = release()
    os.utime(folder / "app.py", (1, 1))
    again = release(keep=True, replace=True, canary="5s")
    assert again.state == "finished" and "nothing has changed" in str(client.logs(again))
    assert (client.endpoint("shop").version, archives(platform)) == (served.id, sorted([old.id, served.id]))
    restarted = release(allow_repeat=served.id)
    assert (client.endpoint("shop").version, archives(platform)) == (restarted.id, sorted([old.id, restarted.id]))
    assert client.rollback("shop").version == old.id


@pytest.mark.parametrize("what", ["nothing", "code", "secret", "data", "replicas", "memory", "archive"])
def test_each_part_of_the_content_makes_a_new_version(platform, client, release, write, monkeypatch, what):
    options = replace(WITH_DATA, secrets=["TOKEN"])
    monkeypatch.setattr(releasing, "digest_of_data", lambda *_: "objects")
    monkeypatch.setenv("TOKEN", "a")
    first = release(options=options)
    if what == "code":
        write({"app.py": "2"})
    elif what == "secret":
        monkeypatch.setenv("TOKEN", "b")
    elif what == "data":
        monkeypatch.setattr(releasing, "digest_of_data", lambda *_: "other objects")
    elif what == "memory":
        options = replace(options, memory="2G")
    elif what == "archive":
        del platform.mlflow[f"1/versions/{first.id}.tar.gz"]
    second = release(options=options, replicas=3 if what == "replicas" else 2)
    assert client.endpoint("shop").version == (first if what == "nothing" else second).id
    assert (f"secrets/version-{second.id}" in platform.kubernetes) == (what != "nothing")


def test_a_version_that_was_rolled_back_is_refused_until_it_is_named(client, release):
    release("good")
    bad = release("bad")
    client.rollback("shop")
    assert "was rolled back" in release("bad", keep=True).reason
    release("better")
    assert "was rolled back" in release("bad", allow_repeat="0123abcd").reason
    assert client.endpoint("shop").serves == "better"
    assert release("bad", allow_repeat=bad.id).id == client.endpoint("shop").version
    release("better")
    assert release("bad").state == "finished"


def test_newer_packages_bring_a_withdrawn_version_back_only_if_the_packages_were_the_difference():
    withdrawn = Content("b", "models:/m/2", "two", "monday", "models:/m/2")
    tonight = Content("c", "models:/m/2", "two", "tuesday", "models:/m/2")
    other_model = Content("a", "models:/m/1", "one", "sunday", "models:/m/1")
    of_0_4 = Content("z", "models:/m/2", program="models:/m/2")
    assert tonight.repeats(withdrawn, other_model) and tonight.repeats(of_0_4, other_model)
    assert not tonight.repeats(withdrawn, Content("a", "models:/m/2", "two", "sunday", "models:/m/2"))


def test_a_model_is_not_withdrawn_with_its_options():
    plain = Content("a", "models:/m/1", "plain", "monday", "models:/m/1")
    withdrawn = Content("b", "models:/m/1", "batches", "tuesday", "models:/m/1").withdrawn_for(plain)
    assert not plain.repeats(withdrawn, Content("c", "models:/m/2", "plain 2", "friday", "models:/m/2"))


def test_the_options_that_a_rollback_has_restored_do_not_bring_the_withdrawn_code_back(client, release):
    release("good")
    release("bad", replace(PLAIN, memory="2G"), keep=True)
    client.rollback("shop")
    assert "was rolled back" in release("bad", keep=True).reason
    assert release("bad", replace(PLAIN, memory="4G")).state == "finished"


def test_another_training_with_the_same_files_is_the_same_version(platform, client):
    def night(model):
        training = client.run(["sh", "-c", f"echo {model} >model"], PLAIN)
        platform.run_pod(training)
        run = client.serve(["server"], replace(SHOP, keep=True), PLAIN, resume=training.id)
        platform.run_pod(run)
        return client.wait(run)

    good = night("good")
    night("bad")
    client.rollback("shop")
    assert "was rolled back" in night("bad").reason
    assert "nothing has changed" in str(client.logs(night("good")))
    assert client.endpoint("shop").version == good.id


def test_a_rollback_says_that_it_cannot_restore_overwritten_data(release, monkeypatch, capsys):
    for objects in ("good", "bad"):
        monkeypatch.setattr(releasing, "digest_of_data", lambda *_, objects=objects: objects)
        release(options=WITH_DATA)
    assert mlops(["rollback", "shop"]) == 0
    assert "the objects of s3://datasets/model have changed" in " ".join(capsys.readouterr().err.split())


def test_a_rollback_restores_the_replicas_and_asks_before_it_drops_the_keys(platform, client, release, capsys):
    release(public=True, replicas=6)
    private = release()
    assert mlops(["rollback", "shop"]) == ExitCode.USAGE and client.endpoint("shop").version == private.id
    assert mlops(["rollback", "shop", "--public"]) == 0 and "--replicas from 2 to 6" in capsys.readouterr().err
    scale = platform.kubernetes["horizontalpodautoscalers/serve-shop"]["spec"]
    assert (scale["minReplicas"], scale["maxReplicas"], client.endpoint("shop").replicas) == (6, 12, 6)


def test_a_failed_start_has_the_whole_log_from_before_the_restart(platform, client, release):
    text = b"first line\n(Core) ValueError: too little memory\n" + b"  File\n" * 99
    text += b"RuntimeError: Engine core initialization failed. See root cause above.\n"
    platform.kubernetes.log = lambda *_, previous="", **__: text if previous == "true" else b""
    failed = release(options=replace(PLAIN, env={"CRASH": "1"}))
    assert "ValueError: too little memory" in failed.reason and "first line" in str(client.logs(failed))


def test_a_replacement_stops_nothing_for_an_image_that_cannot_be_pulled(platform, release):
    def before(*_):
        for name, pod in platform.kubernetes.items():
            if name.startswith("pods/fetch-"):
                assert "nvidia" not in str([container["resources"] for container in pod["spec"]["containers"]])
                pod["status"]["containerStatuses"][0] |= {
                    "image": "a",
                    "state": {"waiting": {"reason": "ImagePullBackOff"}},
                }

    release()
    platform.kubernetes.before = before
    platform.kubernetes.requests.clear()
    assert "cannot be pulled" in release("new", replace(PLAIN, gpus=1), replace=True).reason
    assert f"PATCH {DEPLOYMENT}" not in platform.kubernetes.requests
    assert not any("/fetch-" in name for name in platform.kubernetes)


def test_a_rollback_by_release_0_4_lasts_too(platform, release):
    good = release("good")
    release("bad")
    deployment = platform.kubernetes[DEPLOYMENT]
    steps = switch(previous_of(deployment), deployment["spec"]["template"], replaces=False)
    platform.kubernetes("PATCH", DEPLOYMENT, [*steps, annotating("mlops/rolled-back-to", good.id)])
    release("better")
    assert "was rolled back" in release("bad").reason


def test_a_repeated_release_restores_a_deleted_ingress(platform, release):
    release()
    del platform.kubernetes["ingresses/serve-shop"]
    release()
    assert "ingresses/serve-shop" in platform.kubernetes


def test_a_rollback_and_a_refusal_name_the_served_version_once(release, capsys):
    good = release("good")
    release("bad")
    assert mlops(["rollback", "shop"]) == 0 and f"serve version {good.id}" in capsys.readouterr().err
    refused = release("bad")
    # Only with --json does the log go to standard error too.
    for options in (["--json"], []):
        assert mlops(["logs", "-f", refused.id, *options]) == 1
        assert capsys.readouterr().err.count(f"keeps serving version {good.id}") == 1


def test_only_the_id_of_a_version_can_be_repeated(client, capsys):
    assert mlops(["serve", "models:/m/1", "--allow-repeat=zzz", "--dry-run"]) == ExitCode.USAGE
    assert "not the id of a version" in capsys.readouterr().err
