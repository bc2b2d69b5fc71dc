"""What `mlops` refuses on a platform that `up` has not upgraded, and what it still does there."""

import json
from pathlib import Path

import pytest
from stand_in_platform import SETTINGS

from mlops_infra.client.api import EndpointOptions, InfraError, Options
from mlops_infra.client.main import run as mlops
from mlops_infra.pod.contract.order import Identity, Order
from mlops_infra.pod.contract.programs_release import PROGRAMS
from mlops_infra.pod.contract.recipe import Recipe, Timetable
from mlops_infra.pod.jobs import schedule

EARLIER = json.loads(Path(__file__).with_name("earlier_endpoints.json").read_text())
OF_0_3 = {"image": "uv:1-python3.13", "domain": "ml.test", "cache_size": 2**30, "variables": {}}
FLAGS_OF_0_5 = {"has_node_keeper": True, "keeps_folders": True, "can_launch": True}
OF_0_5 = OF_0_3 | FLAGS_OF_0_5 | {"format": 1, "gateway_image": "haproxy"}
IN_IMAGE = Options(image="debian")


@pytest.fixture(params=[OF_0_3, OF_0_5], ids=["0.3", "0.5"])
def make_old(request, platform, client, monkeypatch, tmp_path_factory):
    monkeypatch.chdir(tmp_path_factory.mktemp("commands"))

    def make_old():
        platform.tell(json.dumps(request.param))
        # A session reads the settings once.
        vars(client.session).pop("settings", None)
        vars(client.session).pop("_settings_map", None)

    return make_old


def test_the_settings_have_the_flags_that_release_0_5_reads():
    assert json.loads(SETTINGS.to_json()).items() >= FLAGS_OF_0_5.items()


def test_nothing_is_started_or_removed(platform, client, make_old, capsys):
    run = client.run(["true"], IN_IMAGE)
    platform.run_pod(run)
    make_old()
    before = set(platform.kubernetes), set(platform.mlflow)
    for refused in (
        lambda: client.run(["true"], IN_IMAGE),
        lambda: client.run(again=run.id),
        lambda: client.sweep(["echo", "{n}"], {"n": [1]}, IN_IMAGE),
        lambda: client.schedule(["true"], "@daily", Options(image="debian", name="nightly")),
        lambda: client.serve(["server"], EndpointOptions(name="shop", port=8000), IN_IMAGE),
        lambda: client.remove_files(run),
        client.storage,
    ):
        with pytest.raises(InfraError, match="older than your `mlops`") as raised:
            refused()
        assert "`mlops-infra up`" in raised.value.remedy
    for words in (["run", "--image=debian", "true"], ["notebook"]):
        assert mlops(words) == 1 and "`mlops-infra up`" in capsys.readouterr().err
    assert (set(platform.kubernetes), set(platform.mlflow)) == before


def test_runs_are_still_read_and_stopped(platform, client, make_old, capsys):
    ended = client.run(["sh", "-c", "echo step | tee outputs/steps"], IN_IMAGE)
    platform.run_pod(ended)
    first = client.run(["true"], IN_IMAGE)
    second = client.run(["true"], IN_IMAGE)
    make_old()
    assert "step\n" in "".join(client.logs(ended).values())
    assert [file.read_text() for file in client.pull(ended).files] == ["step\n"]
    assert client.stop(first).state == "stopped"
    assert mlops(["logs", ended.id]) == 0 and "step\n" in capsys.readouterr().out
    assert mlops(["pull", ended.id, "--to=got"]) == 0 and Path("got/steps").read_text() == "step\n"
    assert mlops(["stop", second.id]) == 0 and f"jobs/{second.job}" not in platform.kubernetes
    assert mlops(["ps"]) == 0


def test_an_endpoint_is_renewed_at_once_and_a_schedule_after_up(platform, client, make_old, capsys):
    timetable = Timetable(cron="0 3 * * *", time_zone="UTC", deadline=60)
    recipe = Recipe(name="nightly", command=["true"], tags={"mlops.command": "true"}, timetable=timetable)
    cron_job = schedule.cron_job(Order(recipe=recipe, identity=Identity("a2", "bob"), cache_size=1), SETTINGS)
    del cron_job["spec"]["jobTemplate"]["spec"]["template"]["metadata"]["labels"][PROGRAMS]
    platform.kubernetes("POST", "cronjobs", cron_job)
    platform.kubernetes("POST", "deployments", EARLIER["0.4"])
    make_old()
    assert mlops(["renew", "--yes", "--json"]) == 0
    out, err = capsys.readouterr()
    assert json.loads(out) == {"nightly": "postponed", "wine": "renewed"} and "`mlops-infra up`" in err
    assert client.get_schedule("nightly").is_outdated
    platform.tell(SETTINGS.to_json())
    assert mlops(["renew", "nightly"]) == 0 and not client.get_schedule("nightly").is_outdated
