"""The values of --env and of NAME=VALUE reach the program, and are only in Secrets and in the stored recipe."""

import json
import os
import re
import shlex
import subprocess
from dataclasses import replace

import pytest
from stand_in_platform import stored_recipe
from test_launching import NIGHTLY, _pods, end_runs_one_by_one, next_starter, run_starter, scheduled  # noqa: F401
from test_releases import DEPLOYMENT, SHOP, _gateways, archives  # noqa: F401

from mlops_infra.client.api import InfraError, Options
from mlops_infra.client.main import run as mlops
from mlops_infra.client.project.assignments import Concealed, conceal_values, shown_command
from mlops_infra.client.runs import prepare
from mlops_infra.client.runs.credentials import with_credentials_tag
from mlops_infra.client.serving import identity
from mlops_infra.pod.contract.names import ORDER
from mlops_infra.pod.contract.programs_release import PROGRAMS
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.store_needs import read_needs
from mlops_infra.pod.jobs.variables import stored_things_in
from mlops_infra.pod.node_cache.weight_copies import names_copy
from mlops_infra.pod.saving.withheld import fingerprints_of

ENV = {"COLOUR": "marked-blue $(HOME)", "HF_TOKEN": "marked-token"}
WITH_ENV = Options(image="debian", env=ENV)
ID = "ab" * 16


def assert_hidden(platform):
    readable = [item for name, item in platform.kubernetes.items() if not name.startswith(("secrets/", "configmaps/"))]
    assert "marked-" not in json.dumps([readable, platform.mlflow.runs], default=str)
    assert not [path for path, content in platform.mlflow.items() if "mlops.json" in path and b"marked-t" in content]


def env_of(platform, run):
    program = platform.kubernetes[f"jobs/{run.job}"]["spec"]["template"]["spec"]["containers"][1]
    return {name: value for name, value in platform.kubernetes.variables_of(program).items() if name in ENV}


@pytest.mark.parametrize(
    "typed",
    ["A_TOKEN=marked-t1 printenv A_TOKEN", "env A_TOKEN=marked-t1 printenv A_TOKEN", "'A_TOKEN=marked-t1 printenv'"],
)
def test_a_value_in_front_of_a_command(platform, client, typed):
    run = client.run(shlex.split(typed), Options(image="debian"))
    assert "A_TOKEN=... printenv" in run.command
    assert platform.run_pod(run) == 0
    log = "".join(client.logs(run).values())
    assert re.search(r"^(A_TOKEN=)?\*{3}$", log, re.MULTILINE) and "marked-t1" not in log
    assert_hidden(platform)


def test_again_has_the_values_after_the_job_is_gone_and_else_asks_for_the_credential(platform, client):
    first = client.run(["true"], WITH_ENV)
    platform.run_pod(first)
    del platform.kubernetes[f"jobs/{first.job}"], platform.kubernetes[f"secrets/{first.job}"]
    assert env_of(platform, client.run(again=first.id)) == ENV
    assert_hidden(platform)
    (kept,) = (name for name in platform.kubernetes if name.startswith("secrets/credentials-"))
    del platform.kubernetes[kept]
    with pytest.raises(InfraError, match="HF_TOKEN is not set"):
        client.run(again=first.id)


def test_again_of_a_recipe_of_release_0_5_hides_its_credential(platform, client):
    first = client.run(["true"], Options(image="debian"))
    path = f"{first.artifacts}/mlops.json"
    platform.mlflow[path] = json.dumps(stored_recipe(platform, first) | {"env": ENV}).encode()
    assert env_of(platform, client.run(again=first.id)) == ENV
    del platform.mlflow[path]
    assert_hidden(platform)


def test_a_sweep_fills_its_placeholders_also_in_credentials(platform, client):
    options = replace(WITH_ENV, env={name: f"{value}{{n}}" for name, value in ENV.items()})
    sweep = client.sweep(["exit", "0"], {"n": [1, 2]}, options)
    end_runs_one_by_one(platform)
    assert platform.run_pod(sweep) == 0
    second = client.get(client.trials(sweep)[1].id)
    wanted = {name: f"{value}2" for name, value in ENV.items()}
    assert env_of(platform, second) == env_of(platform, client.run(again=second.id)) == wanted
    assert_hidden(platform)


@pytest.mark.parametrize("is_renewed", [False, True])
def test_a_schedule_passes_them_on_also_after_its_renewal(platform, client, is_renewed):
    scheduled(platform, client, options=replace(NIGHTLY, env={} if is_renewed else ENV))
    if is_renewed:
        pod = platform.kubernetes["cronjobs/scheduled-nightly"]["spec"]["jobTemplate"]["spec"]["template"]["metadata"]
        pod["annotations"][ORDER] = json.dumps(json.loads(pod["annotations"][ORDER]) | {"env": ENV})
        del pod["labels"][PROGRAMS]
        assert mlops(["renew", "nightly"]) == 0
    end_runs_one_by_one(platform)
    assert run_starter(platform, next_starter(platform)) == 0
    run = client.get("nightly")
    assert env_of(platform, run) == env_of(platform, client.run(again=run.id)) == ENV
    assert_hidden(platform)


def test_an_endpoint_keeps_them_for_keep_and_for_a_rollback(platform, client):
    def served():
        program = platform.kubernetes[DEPLOYMENT]["spec"]["template"]["spec"]["containers"][0]
        return {name: value for name, value in platform.kubernetes.variables_of(program).items() if name in ENV}

    assert platform.run_pod(client.serve(["server"], SHOP, WITH_ENV)) == 0
    changed = Options(env={"COLOUR": "marked-red"})
    assert platform.run_pod(client.serve(["server"], replace(SHOP, keep=True), changed)) == 0
    assert served() == ENV | changed.env
    client.rollback("shop")
    assert served() == ENV
    assert_hidden(platform)


def test_an_endpoint_of_release_0_5_still_refuses_what_it_has_withdrawn(platform, client, monkeypatch):
    def release(line):
        run = client.serve([line], SHOP, replace(WITH_ENV, env={"MAX_TOKENS": "512"}))
        platform.run_pod(run)
        return client.wait(run)

    with monkeypatch.context() as as_before:
        as_before.setattr(prepare, "conceal_values", Concealed)
        as_before.setattr(identity, "credentials_of", lambda _: {})
        as_before.setattr(identity, "_HIDES_VALUES", "unknown")
        release("A=1 good server")
        release("A=1 bad server")
        client.rollback("shop")
    assert "was rolled back" in release("A=1 bad server").reason


def test_kept_credentials_belong_to_their_grant_and_expire_with_it(platform, client):
    client.run(["true"], WITH_ENV)
    (first,) = (name for name in platform.kubernetes if name.startswith("secrets/credentials-"))
    labels = platform.kubernetes[first]["metadata"]["labels"]
    assert platform.login.variables["MLFLOW_TRACKING_USERNAME"].endswith(labels["mlops/credentials"])
    client.run(["true"], replace(WITH_ENV, env={"A_KEY": "1"}))
    assert first in platform.kubernetes
    labels["mlops/credentials-until"] = "1"
    client.run(["true"], replace(WITH_ENV, env={"A_KEY": "1"}))
    assert first not in platform.kubernetes


def test_a_file_of_the_home_folder_is_withheld_for_a_credential_but_not_for_the_id_of_a_run(client):
    env = {"API_TOKEN": "0123456789abcdef", "FROM": f"runs:/{ID}/model"}
    recipe = with_credentials_tag(client.session, Recipe(command=[], env=env))
    (found,) = fingerprints_of(recipe, {})
    assert found.is_in(b"token: 0123456789abcdef")


def test_what_a_variable_names_in_the_store_stays_needed(platform, client):
    copy = f"s3://datasets/mlops-models/a/{'c' * 40}"
    options = Options(image="debian", env={"FROM": f"runs:/{ID}/outputs/model", "WEIGHTS": copy})
    platform.run_pod(client.serve(["server"], SHOP, options))
    run = client.run(["true"], options)
    needs = read_needs(
        lambda query: client.session.items(query.kind, query.labels) if query.kind in ("jobs", "deployments") else []
    )
    assert {need.kind for need in needs if ID in need.runs} == {"run", "endpoint"}
    assert all(names_copy(json.dumps(platform.kubernetes[name]), copy) for name in (DEPLOYMENT, f"jobs/{run.job}"))


@pytest.mark.parametrize(
    ("name", "value", "shown"),
    [
        ("API_KEY", ID, ""),
        ("MODEL_API_KEY", ID, ""),
        ("RUNPOD", ID, ""),
        ("DSN", f"https://{ID}@example.org/1", ""),
        ("RUN_ID", ID, ID),
        ("A", f"models:/m-{ID}", f"/m-{ID}"),
        ("A", f"https://ada:password@mlflow/api/1/{ID}/artifacts/model?key=1", f"/{ID}/artifacts/model"),
    ],
)
def test_of_a_value_only_addresses_in_the_store_are_shown(name, value, shown):
    assert stored_things_in(name, value) == shown


@pytest.mark.parametrize(
    ("line", "values"),
    [
        ("A=1 B='x y' printenv A B; printenv A || echo unset", ["1", "x y"]),
        ('cd / && export A="a;b" C=$HOME && printenv A C', ["a;b"]),
        ("A=1 >/dev/null true; echo A=2 'x; A=3' \"; A=4\"", ["1"]),
        ("A=~/x B=a\\ b printenv A B", []),
        ('echo "$(echo "x; A=1")"', []),
        ("cat <<END\nA=1\nEND", []),
        ("for A in 1 2; do B=3 printenv B; done", ["3"]),
    ],
)
def test_a_line_does_the_same_without_its_values(line, values):
    def output(arguments, variables):
        env = {"PATH": os.defpath, "HOME": "/home/ada", **variables}
        return subprocess.run(arguments, env=env, capture_output=True, check=True).stdout

    concealed = conceal_values(["sh", "-c", line])
    assert list(concealed.variables.values()) == values
    assert output(concealed.arguments, concealed.variables) == output(["sh", "-c", line], {})
    assert shown_command([line], concealed.assignments).count("=...") == len(values)
