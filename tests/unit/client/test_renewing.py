"""`mlops renew` on a platform in memory.

earlier_endpoints.json has Deployments that the code of releases 0.3 and 0.4 has made, with their long texts cut off.
"""

import json
from copy import deepcopy
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest
from packaging.version import Version
from stand_in_platform import SETTINGS

from mlops_infra import __version__
from mlops_infra.client.main import run as mlops
from mlops_infra.client.serving import kept_options, renewal
from mlops_infra.client.serving.masked_log import names_and_command
from mlops_infra.client.serving.renewed_template import renewed_template
from mlops_infra.pod import shipping
from mlops_infra.pod.common import portable_python
from mlops_infra.pod.contract.model_inputs import LENIENT_INPUTS
from mlops_infra.pod.contract.order import Identity, Order
from mlops_infra.pod.contract.programs_release import PROGRAMS, RELEASE, has_older_programs
from mlops_infra.pod.contract.recipe import NO_SAVE_LIMIT, Recipe, StoredClient, Timetable
from mlops_infra.pod.jobs import objects, schedule
from mlops_infra.pod.saving.withheld import fingerprints_of

EARLIER = json.loads(Path(__file__).with_name("earlier_endpoints.json").read_text())


@pytest.fixture
def serve(platform, client, monkeypatch):
    """Creates the endpoint `wine` of a release, and returns its Deployment."""
    monkeypatch.setattr(renewal.time, "sleep", lambda _: None)
    monkeypatch.setattr(kept_options, "find_run", lambda *_: None)
    monkeypatch.setattr(kept_options, "recipe_of", lambda *_: Recipe(command=[], secrets=["TOKEN"], gpus=1))
    platform.mlflow.upload("1/versions/a1.tar.gz", b"an archive")

    def run(release):
        platform.kubernetes("POST", "deployments", EARLIER[release])
        return platform.kubernetes["deployments/serve-wine"]

    return run


def test_only_earlier_releases_count_as_older():
    assert Version(RELEASE) >= Version(__version__)
    labels = ("0.4.9", RELEASE, "0.100.0", "7.0.0rc1")
    assert [label for label in labels if has_older_programs({"metadata": {"labels": {PROGRAMS: label}}})] == ["0.4.9"]


@pytest.mark.parametrize("release", EARLIER)
def test_an_endpoint_keeps_all_but_its_programs(platform, client, serve, capsys, release):
    deployment = serve(release)
    deployment["metadata"]["annotations"]["mlops/previous"] = "{}"
    deployment["spec"]["template"]["metadata"]["annotations"]["site/own"] = "stays"
    old = deepcopy(deployment["spec"]["template"])
    assert mlops(["ps"]) == 0 and "mlops renew wine" in capsys.readouterr().err
    assert mlops(["renew"]) and deployment["spec"]["template"] == old, "nobody has agreed"
    assert mlops(["renew", "--yes"]) == 0 and not client.endpoint("wine").is_outdated
    spec = deployment["spec"]["template"]["spec"]
    annotations = deployment["spec"]["template"]["metadata"]["annotations"]
    assert deployment["metadata"]["annotations"] == {"mlops/previous": "{}"} and annotations["site/own"] == "stays"
    assert "status 401" in annotations["mlops/haproxy.cfg"] and "TOKEN" in annotations["mlops/options"]
    before = old["spec"]["containers"][0]
    after = spec["containers"][0]
    assert all(after[key] == before[key] for key in ("image", "envFrom", "resources", "workingDir"))
    # Today's model server is in the archive, and gets the same description of its model.
    masked, command = names_and_command(after)
    assert command == (before["command"] if release == "0.3" else objects.model_server(before["command"][-1]))
    assert "TOKEN" in masked and shipping.FOLDER in [mount["mountPath"] for mount in after["volumeMounts"]]
    assert all(variable in after["env"] for variable in before["env"]) and "livenessProbe" in after
    assert {mount["mountPath"] for mount in before["volumeMounts"]} <= {m["mountPath"] for m in after["volumeMounts"]}
    volumes = {volume["name"]: volume for volume in spec["volumes"]}
    assert all(mount["name"] in volumes for each in spec["containers"] for mount in each["volumeMounts"])
    assert f"configmaps/{volumes['programs']['configMap']['name']}" in platform.kubernetes
    assert "nvidia.com/gpu" in [toleration["key"] for toleration in spec["tolerations"]]
    arguments = spec["initContainers"][0]["command"][len(objects.own_program("fetch")) :]
    assert arguments[0] == "1/versions/a1.tar.gz" and len(arguments[-1]) == 64
    assert release == "0.3" or arguments == old["spec"]["initContainers"][0]["command"][3:]
    assert mlops(["renew", "wine"]) == 0 and capsys.readouterr().out.endswith("wine: current\n")


def test_only_a_model_that_had_lenient_conversions_has_them_after_renewals(platform, serve):
    def renewed(deployment):
        template = renewed_template(platform.session(), deployment, print)
        return deployment | {"spec": {"template": template}}

    def variables(deployment):
        return deployment["spec"]["template"]["spec"]["containers"][0]["env"]

    lenient = {"name": LENIENT_INPUTS, "value": "1"}
    deployment = serve("0.4")
    assert lenient in variables(renewed(deployment))
    assert variables(renewed(renewed(deployment))).count(lenient) == 1
    deployment["spec"]["template"]["metadata"]["labels"][PROGRAMS] = "0.5.0"
    assert lenient in variables(renewed(deployment))
    deployment["spec"]["template"]["metadata"]["labels"][PROGRAMS] = "0.6.0"
    assert lenient not in variables(renewed(deployment))


def test_a_second_renewal_keeps_the_command_and_another_image_gets_a_python_that_masks(platform, serve):
    def program_after_renewal(template):
        renewed = renewed_template(platform.session(), deployment | {"spec": {"template": template}}, print)
        return renewed, renewed["spec"]["containers"][0]

    deployment = serve("0.4")
    template = deployment["spec"]["template"]
    template["metadata"]["annotations"]["mlops/serves"] = "server"
    template["spec"]["containers"][0]["command"] = ["server"]
    template["metadata"]["annotations"]["mlops/options"] = json.dumps({"env": {"API_KEY": "k", "STAGE": "test"}})
    renewed, program = program_after_renewal(template)
    assert {"API_KEY", "STAGE"} & set(names_and_command(program)[0]) == {"API_KEY"}
    renewed["spec"]["initContainers"][0]["image"] = "uv:2-python3.12"
    assert program["command"] != ["server"] and names_and_command(program)[1] == ["server"]
    assert program_after_renewal(renewed)[1]["command"] == program["command"]
    assert portable_python.FOLDER not in json.dumps(renewed)
    template["metadata"]["annotations"]["mlops/options"] = json.dumps({"image": "own:1", "secrets": ["TOKEN"]})
    template["spec"]["containers"][0]["image"] = "own:1"
    renewed, program = program_after_renewal(template)
    names, command = names_and_command(program)
    assert "TOKEN" in names and command == ["server"] and program["command"][0].startswith(portable_python.FOLDER)
    for container in (program, renewed["spec"]["initContainers"][0]):
        assert [mount["mountPath"] for mount in container["volumeMounts"]].count(portable_python.FOLDER) == 1
    assert program_after_renewal(renewed)[1]["command"] == program["command"]


def test_without_room_it_is_undone_unless_it_may_pause(platform, client, serve, monkeypatch, capsys):
    deployment = serve("0.4")
    old = deepcopy(deployment["spec"])

    def control(name, real=platform.kubernetes._control):
        real(name)
        if deployment["spec"]["template"] != old["template"] and deployment["spec"]["strategy"] == old["strategy"]:
            full = {"type": "ReplicaFailure", "status": "True", "message": "exceeded quota"}
            deployment["status"] |= {"updatedReplicas": 0, "conditions": [full]}

    monkeypatch.setattr(platform.kubernetes, "_control", control)
    assert mlops(["renew", "wine"]) == 1 and "mlops renew wine --replace" in capsys.readouterr().err
    assert deployment["spec"] == old
    assert mlops(["renew", "wine", "--replace"]) == 0 and deployment["spec"]["strategy"] == old["strategy"]


def test_an_interrupted_renewal_is_still_named(client, serve, monkeypatch):
    def interrupt(_):
        raise KeyboardInterrupt

    serve("0.4")
    with monkeypatch.context() as patch:
        patch.setattr(renewal, "is_rolled_out", interrupt)
        assert mlops(["renew", "wine"]) and client.endpoint("wine").is_outdated
    assert mlops(["renew", "wine"]) == 0 and not client.endpoint("wine").is_outdated


def test_a_colleagues_schedule_keeps_its_id_and_its_pause_and_gets_this_client(platform, client):
    recipe = Recipe(
        name="nightly",
        command=["true"],
        code="1/code/a.json.gz",
        secrets=["TOKEN"],
        save_limit=5 * 2**30,
        tags={"mlops.command": "true"},
        timetable=Timetable(cron="0 3 * * *", time_zone="UTC", deadline=60),
        client=StoredClient(path="1/clients/old.zip", packages=[], preferred=[], mlflow_url=""),
    )
    order = Order(recipe=recipe, identity=Identity("a1", "bob", experiment_id="1"), cache_size=1)
    old = schedule.cron_job(order, SETTINGS)
    del old["spec"]["jobTemplate"]["spec"]["template"]["metadata"]["labels"][PROGRAMS]
    platform.kubernetes("POST", "cronjobs", old)
    before = client.pause_schedule("nightly")
    assert before.is_outdated and mlops(["renew", "nightly"]) == 0
    assert client.get_schedule("nightly") == replace(before, is_outdated=False)
    new = schedule.order_in(platform.kubernetes["cronjobs/scheduled-nightly"])
    assert new.recipe == replace(recipe, client=new.recipe.client, save_limit=NO_SAVE_LIMIT, tags=new.recipe.tags)
    assert recipe.tags.items() <= new.recipe.tags.items()
    assert new.identity == order.identity and new.recipe.client.path in platform.mlflow
    assert f"configmaps/{objects.programs()['metadata']['name']}" in platform.kubernetes


def test_a_setting_from_the_env_file_of_release_0_6_withholds_no_result_after_the_renewal(platform, client):
    values = {"METRIC_KEY": "val_loss", "HF_TOKEN": "hf_0123456789abcdef", "PASSWORD": "correct horse"}
    timetable = Timetable(cron="0 3 * * *", time_zone="UTC", deadline=60)
    tags = {"mlops.command": "true"}
    recipe = Recipe(name="nightly", command=["true"], secrets=list(values), tags=tags, timetable=timetable)
    old = schedule.cron_job(Order(recipe=recipe, identity=Identity("a1", "bob"), cache_size=1), SETTINGS)
    old["spec"]["jobTemplate"]["spec"]["template"]["metadata"]["labels"][PROGRAMS] = "0.6.0"
    platform.kubernetes("POST", "cronjobs", old)
    assert mlops(["renew", "nightly"]) == 0
    found = fingerprints_of(schedule.order_in(platform.kubernetes["cronjobs/scheduled-nightly"]).recipe, values)
    assert {secret.name for secret in found if secret.is_certain} == {"HF_TOKEN"}
    assert "PASSWORD" in {secret.name for secret in found}


def test_a_failed_start_is_undone_after_an_interruption_too(serve, monkeypatch):
    deployment = serve("0.4")
    old = deepcopy(deployment["spec"])
    monkeypatch.setattr(renewal, "_wait", Mock(side_effect=[KeyboardInterrupt, renewal._NotStartedError("It fails")]))
    assert mlops(["renew", "wine"]) and deployment["spec"] != old
    assert mlops(["renew", "wine"]) == 1 and deployment["spec"] == old and not deployment["metadata"]["annotations"]
