"""Releases and rollbacks: the Python API and the release's pod, on a platform in memory."""

import base64
import json
import os
from collections import Counter
from copy import deepcopy
from dataclasses import replace

import pytest
from stand_in_platform import SETTINGS, enter

from mlops_infra.client.api import Client, EndpointOptions, InfraError, Options
from mlops_infra.client.cli import attached
from mlops_infra.client.main import run as mlops
from mlops_infra.client.runs.runs import run_of
from mlops_infra.client.serving import endpoint_keys, rollback
from mlops_infra.client.serving.masked_log import names_and_command
from mlops_infra.pod.common.job import Job, StoppedError
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.names import ABOUT
from mlops_infra.pod.contract.programs_release import PROGRAMS
from mlops_infra.pod.install.stored_environment import Base
from mlops_infra.pod.jobs import objects
from mlops_infra.pod.jobs.objects import manifest
from mlops_infra.pod.serving import release, replicas
from mlops_infra.pod.serving.counts import Counts
from mlops_infra.pod.serving.switching import version_of

SHOP = EndpointOptions(name="shop", port=8000)
DEPLOYMENT = "deployments/serve-shop"


@pytest.fixture(autouse=True)
def _gateways(monkeypatch, platform):
    """Stands in for the gateways, each of which has had 60 more requests whenever it is asked.

    The program's variables STATUS, MILLISECONDS and HANGS say what has become of them. Each wait counts as 5 s.
    """
    asked = Counter()

    def counts(pod):
        variables = platform.kubernetes.variables_of(pod["spec"]["containers"][0])
        asked[version := pod["metadata"]["labels"]["mlops/version"]] += 1
        if "HANGS" in variables:
            return Counts(waiting=Counter({5 * (asked[version] - 1): 1}), replicas=1)
        statuses = Counter({int(variables.get("STATUS", 200)): 60 * asked[version]})
        return Counts(statuses, Counter({int(variables.get("MILLISECONDS", 9)): statuses[200]}), replicas=1)

    def every(job, _, real=Job.every):
        return (5 * number for number, _ in enumerate(real(job, 0)))

    monkeypatch.setattr(replicas, "counts_of", counts)
    monkeypatch.setattr(Job, "every", every)
    monkeypatch.setattr(endpoint_keys.Keys, "_has_loaded", lambda *_: True)
    for module in (release, rollback):
        monkeypatch.setattr(module, "INGRESS_DELAY", 0)


def serve(client, endpoint=SHOP, **env):
    """Each call has another image, and so makes another version."""
    client.session.kubernetes.push("debian")
    return client.serve(["server"], endpoint, Options(image="debian", env=env))


def released(platform, client, endpoint=SHOP, **env):
    platform.run_pod(run := serve(client, endpoint, **env))
    return client.wait(run)


def variables_of(platform):
    program = platform.kubernetes[DEPLOYMENT]["spec"]["template"]["spec"]["containers"][0]
    return platform.kubernetes.variables_of(program)


def as_release_0_3_made_it(platform):
    """Gives the Deployment the gateway of that release, and takes its stored options away."""
    template = platform.kubernetes[DEPLOYMENT]["spec"]["template"]
    env = [{"name": "PORT", "value": "8000"}, {"name": "HEALTH", "value": "/up"}]
    template["spec"]["containers"][1:] = [{"name": "gateway", "env": env, "envFrom": [{"secretRef": {}}]}]
    del template["metadata"]["labels"][PROGRAMS]
    for name in ("options", "routing", "scale"):
        del template["metadata"]["annotations"][f"mlops/{name}"]
    platform.kubernetes("PATCH", DEPLOYMENT, {})


def endpoint_objects(platform):
    return sorted(name for name in platform.kubernetes if "/serve-" in name or "/canary-" in name)


def archives(platform):
    return sorted(path.split("/")[-1].removesuffix(".tar.gz") for path in platform.mlflow if "/versions/" in path)


def test_a_version_takes_over_after_its_canary_and_is_rolled_back(platform, client):
    first = released(platform, client)
    objects = endpoint_objects(platform)
    second = released(platform, client)
    assert "the canary has answered 60 requests" in str(client.logs(second))
    assert (client.endpoint("shop").version, endpoint_objects(platform)) == (second.id, objects)
    assert client.rollback("shop").version == first.id
    assert client.endpoint("shop").url == "https://shop.ml.test"


def test_only_the_last_two_versions_are_stored_and_none_after_the_removal(platform, client):
    ids = [released(platform, client).id for _ in range(2)]
    client.end_probation("shop")
    ids.append(released(platform, client).id)
    assert archives(platform) == sorted(ids[1:])
    client.remove("shop")
    assert archives(platform) == endpoint_objects(platform) == []


@pytest.mark.parametrize(
    ("env", "reason"),
    [
        ({"CRASH": "1"}, "has ended with 3"),
        ({"STATUS": "500"}, "have failed"),
        ({"STATUS": "404"}, "has refused"),
        ({"STATUS": "499"}, "have given up"),
        ({"HANGS": "1"}, "1 have had no answer"),
        ({"MILLISECONDS": "120"}, "its median is 120 ms"),
    ],
)
@pytest.mark.parametrize("replaces", [False, True])
def test_a_bad_version_changes_nothing(platform, client, env, reason, replaces):
    good = released(platform, client)
    objects = endpoint_objects(platform)
    bad = released(platform, client, replace(SHOP, replace=replaces, canary="1s"), **env)
    assert bad.state == "failed" and reason in bad.reason and "last words of the replica" in str(client.logs(bad))
    assert (client.endpoint("shop").version, endpoint_objects(platform), archives(platform)) == (
        good.id,
        objects,
        [good.id],
    )


@pytest.mark.parametrize("replaces", [False, True])
@pytest.mark.parametrize("env", [{"STATUS": "500"}, {"STATUS": "404"}, {"MILLISECONDS": "120"}])
def test_a_version_that_its_answers_have_condemned_is_remembered(platform, client, monkeypatch, env, replaces):
    def release_again(**options):
        run = client.serve(["server"], replace(SHOP, replace=replaces, **options), Options(image="debian", env=env))
        platform.run_pod(run)
        return client.wait(run)

    good, bad = released(platform, client), release_again()
    monkeypatch.setattr(replicas, "counts_of", lambda _: Counts(replicas=1))
    at_night = release_again()
    assert f"This is version {bad.id} again, which was rejected: " in at_night.reason
    assert (client.endpoint("shop").version, archives(platform)) == (good.id, [good.id])
    is_slow = "MILLISECONDS" in env
    assert at_night.remedy.endswith("--allow-slower" if is_slow else f"--allow-repeat {bad.id}")
    assert release_again(allow_different=True).state == "failed"
    assert release_again(**{"allow_slower": True} if is_slow else {"allow_repeat": bad.id}).state == "finished"
    assert platform.kubernetes[DEPLOYMENT]["metadata"]["annotations"]["mlops/rejected"] == "[]"


def test_a_version_that_has_not_started_is_tried_again(platform, client):
    released(platform, client)
    for _ in range(2):
        platform.run_pod(run := client.serve(["server"], SHOP, Options(image="debian", env={"CRASH": "1"})))
        assert client.wait(run).reason.startswith("The new version is rejected: it has ended with 3")


def test_a_first_version_that_fails_leaves_nothing(platform, client):
    assert released(platform, client, CRASH="1").state == "failed"
    assert archives(platform) == endpoint_objects(platform) == []


@pytest.mark.parametrize("wait_number", [1, 2, 3])
def test_the_next_pod_finishes_a_release_whose_pod_was_evicted(platform, client, monkeypatch, wait_number):
    """The waits are those for the canary to start, for its trial, and for the replicas."""
    first, second = released(platform, client), serve(client)
    every, waits = Job.every, iter(range(100))

    def evicted_at_a_wait(job, seconds):
        if next(waits) == wait_number:
            job.stopping.set()
        return every(job, seconds)

    monkeypatch.setattr(Job, "every", evicted_at_a_wait)
    assert platform.run_pod(second) != 0 and not client.get(second).has_ended
    assert platform.run_pod(second) == 0
    assert (client.endpoint("shop").version, client.rollback("shop").version) == (second.id, first.id)


PACKAGES = "1/versions/env-key-digest.tar.gz"


@pytest.fixture
def during_upload(platform, monkeypatch, tmp_path):
    """Gives releases new packages. It returns a list of functions, one of which each upload of these calls first."""
    steps, roll_out, upload = [], release.Release.roll_out, platform.mlflow.upload

    def with_packages(self, installed, *arguments, **options):
        (archive := tmp_path / "packages").write_text("packages")
        roll_out(self, replace(installed, base=Base(PACKAGES, {}, archive)), *arguments, **options)

    def upload_after_step(path, content):
        if path == PACKAGES:
            steps.pop(0)()
        upload(path, content)

    monkeypatch.setattr(release.Release, "roll_out", with_packages)
    monkeypatch.setattr(platform.mlflow, "upload", upload_after_step)
    return steps


def test_a_version_starts_while_its_packages_are_stored_and_gets_requests_afterwards(platform, client, during_upload):
    seen = []
    during_upload += [lambda: seen.append(deepcopy(dict(platform.kubernetes)))] * 2
    first, second = released(platform, client), released(platform, client)
    assert seen[0][DEPLOYMENT]["metadata"]["ownerReferences"][0]["kind"] == "Job"
    assert "ingresses/serve-shop" not in seen[0]
    assert f"deployments/canary-{second.id}" in seen[1] and f"ingresses/canary-{second.id}" not in seen[1]
    assert seen[1][DEPLOYMENT]["spec"]["template"]["metadata"]["labels"]["mlops/version"] == first.id
    assert "ownerReferences" not in seen[1][DEPLOYMENT]["metadata"]
    assert client.endpoint("shop").version == second.id


def test_packages_that_cannot_be_stored_leave_no_endpoint(platform, client, during_upload):
    def refuse():
        raise RequestError("", 400, "refused")

    during_upload.append(refuse)
    assert released(platform, client).state == "failed"
    assert archives(platform) == endpoint_objects(platform) == []


def test_the_next_pod_starts_again_if_the_packages_were_not_stored(platform, client, during_upload, monkeypatch):
    jobs = []

    def note(job):
        jobs.append(job)

    def evict():
        jobs[0].stopping.set()
        raise StoppedError

    monkeypatch.setattr(Job, "wait_for_predecessors", note)
    during_upload += [evict, lambda: None]
    run = serve(client)
    platform.run_pod(run)
    assert DEPLOYMENT in platform.kubernetes and PACKAGES not in platform.mlflow
    assert platform.run_pod(run) == 0
    assert PACKAGES in platform.mlflow and "ownerReferences" not in platform.kubernetes[DEPLOYMENT]["metadata"]


OTHER_JOB = {"apiVersion": "batch/v1", "kind": "Job", "name": "other", "uid": "jobs/other"}


@pytest.mark.parametrize("owner", ["live", "unreadable", "ended", "gone", "replaced"])
def test_a_deployment_of_another_release_is_deleted_only_after_its_end(platform, client, owner):
    first, second = released(platform, client), serve(client)
    platform.kubernetes[DEPLOYMENT]["metadata"]["ownerReferences"] = [OTHER_JOB]
    ends = [{"type": "Failed", "status": "True", "reason": "DeadlineExceeded"}] if owner == "ended" else []
    if owner != "gone":
        platform.kubernetes("POST", "jobs", manifest("Job", "other", status={"conditions": ends}))
    if owner == "replaced":
        platform.kubernetes["jobs/other"]["metadata"]["uid"] = "another"

    def refuse(_, what):
        if (owner, what) == ("unreadable", "jobs/other"):
            raise RequestError("", 403, "forbidden")

    platform.kubernetes.before = refuse
    platform.run_pod(second)
    stays = owner in ("live", "unreadable")
    assert (f"DELETE {DEPLOYMENT}" not in platform.kubernetes.requests) == stays
    assert client.endpoint("shop").version == (first if stays else second).id
    if owner == "live":
        assert "Another release of this endpoint is in progress" in client.wait(second).reason


def test_a_release_does_not_take_the_owner_from_the_deployment_of_another(platform, client, during_upload):
    def replace_deployment():
        deployment = platform.kubernetes[DEPLOYMENT]
        deployment["metadata"]["ownerReferences"] = [OTHER_JOB]
        deployment["spec"]["template"]["metadata"]["labels"]["mlops/version"] = "other"

    during_upload.append(replace_deployment)
    assert "Another release has created" in released(platform, client).reason
    assert platform.kubernetes[DEPLOYMENT]["metadata"]["ownerReferences"] == [OTHER_JOB]


def test_the_canary_of_a_lost_pod_is_not_judged(platform, client, during_upload):
    during_upload += [lambda: None] * 2
    released(platform, client)
    run = serve(client)
    left = deepcopy(platform.kubernetes[DEPLOYMENT])
    left["metadata"]["name"] = f"canary-{run.id}"
    template = left["spec"]["template"]
    template["metadata"]["labels"] |= {"app.kubernetes.io/name": f"canary-{run.id}", "mlops/version": run.id}
    template["spec"]["containers"][0]["env"].append({"name": "CRASH", "value": "1"})
    platform.kubernetes("POST", "deployments", left)
    platform.kubernetes[f"jobs/{run.job}"]["status"]["failed"] = 1
    assert platform.run_pod(run) == 0
    assert client.endpoint("shop").version == run.id


def test_two_releases_of_one_endpoint_exclude_each_other(client):
    serve(client)
    with pytest.raises(InfraError, match="ada is releasing shop"):
        serve(client)


def test_the_host_of_another_ingress_is_not_taken(platform, client):
    platform.kubernetes("POST", "ingresses", manifest("Ingress", "own", spec={"rules": [{"host": "shop.ml.test"}]}))
    with pytest.raises(InfraError, match=r"apps/own has shop\.ml\.test"):
        serve(client)


def test_served_models_borrow_no_gpus(platform, client):
    status = {"hard": {"requests.nvidia.com/gpu": "2"}, "used": {"requests.nvidia.com/gpu": "1"}}
    platform.kubernetes("POST", "resourcequotas", manifest("ResourceQuota", "guaranteed-gpus", status=status))
    with pytest.raises(InfraError, match="needs 2 of the team's 2 guaranteed GPUs, and its other models leave 1"):
        client.serve(["server"], SHOP, Options(gpus=1))


def test_the_gpus_of_an_endpoint_that_was_just_stopped_count_as_free(platform, client):
    status = {"hard": {"requests.nvidia.com/gpu": "2"}, "used": {"requests.nvidia.com/gpu": "2"}}
    platform.kubernetes("POST", "resourcequotas", manifest("ResourceQuota", "guaranteed-gpus", status=status))
    container = {"name": "program", "resources": {"requests": {"nvidia.com/gpu": "1"}}}
    pod = manifest("Pod", "serve-old", spec={"containers": [container]}, status={"phase": "Running"})
    pod["metadata"] |= {"labels": {"mlops/endpoint": "old"}, "deletionTimestamp": "2026-01-01T00:00:00Z"}
    platform.kubernetes("POST", "pods", pod)
    with pytest.raises(InfraError, match="its other models leave 1"):
        client.serve(["server"], SHOP, Options(gpus=1))


def test_a_slower_version_takes_over_if_that_is_allowed(platform, client):
    released(platform, client)
    assert released(platform, client, replace(SHOP, allow_slower=True), MILLISECONDS="900").state == "finished"


def test_a_repeated_rollback_stays_and_a_version_can_be_named(platform, client):
    first, second = released(platform, client), released(platform, client)
    assert [client.rollback("shop").version for _ in range(2)] == [first.id] * 2
    assert [client.rollback("shop", to=second.id).version for _ in range(2)] == [second.id] * 2
    with pytest.raises(InfraError, match="is not kept"):
        client.rollback("shop", to="abc")
    released(platform, client)
    assert client.rollback("shop").version == second.id


def test_a_rollback_that_has_stopped_a_release_goes_no_further_when_it_is_repeated(platform, client):
    _, second, _ = released(platform, client), released(platform, client), serve(client)
    assert [client.rollback("shop").version for _ in range(2)] == [second.id] * 2


def test_a_replacement_changes_the_replicas_and_the_protocol_and_so_does_its_rollback(platform, client):
    def state():
        spec, ingress = platform.kubernetes[DEPLOYMENT]["spec"], platform.kubernetes["ingresses/serve-shop"]
        least = platform.kubernetes["horizontalpodautoscalers/serve-shop"]["spec"]["minReplicas"]
        return spec["strategy"]["type"], spec["replicas"], least, "GRPC" in ingress["metadata"]["annotations"].values()

    released(platform, client)
    key, grpc = client.key("shop"), replace(SHOP, grpc=True, replicas=1)
    with pytest.raises(InfraError, match="Only one of the two versions has --grpc"):
        serve(client, grpc)
    done = released(platform, client, replace(grpc, replace=True))
    assert "does not answer until" in str(client.logs(done)) and "canary" not in str(client.logs(done))
    assert (state(), client.key("shop")) == (("RollingUpdate", 1, 1, True), key)
    assert released(platform, client, grpc, CRASH="1").state == "failed"
    client.rollback("shop")
    assert state() == ("RollingUpdate", 2, 2, False)


def test_a_model_that_fills_the_gpus_is_told_to_use_replace(platform, client):
    whole = Options(gpus=1, image="debian")
    platform.run_pod(client.serve(["server"], SHOP, whole))
    with pytest.raises(InfraError) as refusal:
        client.serve(["server"], SHOP, whole)
    assert "--replace" in refusal.value.remedy
    assert platform.run_pod(client.serve(["server"], replace(SHOP, replace=True), whole)) == 0


def test_omitted_options_are_shown_and_reset_unless_they_are_kept(platform, client, monkeypatch, tmp_path):
    said, first = [], Options(image="debian", memory="1G", env={"A": "1", "B": "1"}, secrets=["TOKEN"])
    client = Client(client._folder, say=said.append)
    monkeypatch.setenv("TOKEN", "first")
    platform.run_pod(client.serve(["server"], replace(SHOP, replicas=3, public=True), first))
    monkeypatch.setenv("TOKEN", "that of another project")
    kept = client.serve(["server"], EndpointOptions(name="shop", keep=True, replicas=2), Options(env={"B": "2"}))
    platform.run_pod(kept)
    assert said[0] == "this changes: --replicas from 3 to 2; --env B has a different value"
    assert variables_of(platform).items() >= {"A": "1", "B": "2", "PORT": "8000"}.items()
    assert base64.b64decode(platform.kubernetes[f"secrets/version-{kept.id}"]["data"]["TOKEN"]) == b"first"
    said.clear()
    serve(client)
    assert said[0].startswith("this changes: without --public; --memory from 1G to the default; without --env A;")
    assert "--keep" in said[1]


def test_the_gateway_of_release_0_3_needs_a_renewal_which_keeps_the_options(platform, client, capsys):
    old = released(platform, client, replace(SHOP, replicas=3), A="1")
    as_release_0_3_made_it(platform)
    key = client.key("shop")
    for refused in (
        lambda: client.add_key("shop", "app"),
        lambda: client.replace_key("shop", "default"),
        lambda: client.withdraw_key("shop", "default"),
        lambda: client.callers("shop"),
        lambda: client.serve(["server"], EndpointOptions(name="shop", keep=True)),
    ):
        with pytest.raises(InfraError, match="gateway of an earlier") as raised:
            refused()
        assert raised.value.remedy == "mlops renew shop"
    assert client.key("shop") == key and mlops(["logs", "shop"]) == 0
    assert mlops(["renew", "shop"]) == 0, capsys.readouterr().err
    platform.run_pod(client.serve(["server"], EndpointOptions(name="shop", keep=True)))
    options = json.loads(
        platform.kubernetes[DEPLOYMENT]["spec"]["template"]["metadata"]["annotations"]["mlops/options"]
    )
    assert options.pop("image").startswith("debian")
    assert options == {"replicas": 3, "port": 8000, "health": "/up", "env_names": ["A"], "secrets": ["A"]}
    assert variables_of(platform)["A"] == "1"
    client.add_key("shop", "app")
    assert client.rollback("shop").version == old.id


def test_a_rollback_to_the_gateway_of_release_0_3_loses_no_keys_and_can_be_stopped(platform, client):
    old = released(platform, client)
    as_release_0_3_made_it(platform)
    previous = json.dumps(platform.kubernetes[DEPLOYMENT]["spec"]["template"])
    assert mlops(["renew", "shop"]) == 0
    released(platform, client, A="2")
    platform.kubernetes[DEPLOYMENT]["metadata"]["annotations"]["mlops/previous"] = previous
    client.add_key("shop", "app")
    with pytest.raises(InfraError, match="would refuse keys of app"):
        client.rollback("shop")
    client.withdraw_key("shop", "app")
    assert client.rollback("shop").version == old.id
    assert mlops(["stop", "shop", "--yes"]) == 0 and not endpoint_objects(platform)


def test_the_life_of_a_callers_key(platform, client):
    def callers():
        return {caller.name: caller.has_old_key for caller in client.callers("shop")}

    released(platform, client)
    default, first = client.key("shop"), client.add_key("shop", "app")
    second = client.replace_key("shop", "app")
    assert (client.key("shop", "app"), callers()) == (second, {"app": True, "default": False}) and first != second
    for refused in (client.add_key, client.replace_key):
        with pytest.raises(InfraError, match="already"):
            refused("shop", "app")
    client.withdraw_key("shop", "app", only_old=True)
    assert (client.key("shop", "app"), callers()["app"], client.key("shop")) == (second, False, default)
    for name in ("app", "default"):
        client.withdraw_key("shop", name)
    # Without its entry a gateway of release 0.3 would let everybody in.
    assert callers() == {"default": False} and client.key("shop") != default


def test_kept_keys_outlive_a_removal_and_a_first_version_that_fails(platform, client):
    released(platform, client)
    key = client.add_key("shop", "app")
    client.remove("shop", keep_keys=True)
    assert released(platform, client, CRASH="1").state == "failed"
    assert (endpoint_objects(platform), client.key("shop", "app")) == (["secrets/serve-shop"], key)
    client.remove("shop")
    assert endpoint_objects(platform) == []


def test_a_replica_masks_its_secrets_and_logins_also_with_another_image(client, write, monkeypatch):
    def program_of(options):
        rollout = client.prepare_version(["python", "api.py"], SHOP, options, resume="").plan()
        return rollout.serving["deployments"]["spec"]["template"]["spec"]["containers"][0]

    write({"api.py": ""})
    monkeypatch.setenv("DATABASE", "postgres://a:b@db")
    options = Options(secrets=["DATABASE"], env={"SHOP_API_KEY": "k" * 20, "COLOUR": "dark-green"})
    names, command = names_and_command(program_of(options))
    assert {"DATABASE", "SHOP_API_KEY", "MLFLOW_TRACKING_PASSWORD", "AWS_SECRET_ACCESS_KEY"} <= set(names)
    assert "COLOUR" not in names and command == ["python", "api.py"]
    other = program_of(replace(options, image="debian"))
    assert names_and_command(other) == (names, command)
    assert any(other["command"][0].startswith(f"{mount['mountPath']}/") for mount in other["volumeMounts"])


def test_the_settings_of_an_env_file_stay_readable_also_with_keep(platform, client, write):
    def planned(endpoint, options):
        rollout = client.prepare_version(["python", "api.py"], endpoint, options, resume="").plan()
        return rollout.serving["deployments"]

    def masked_by(deployment):
        names, _ = names_and_command(deployment["spec"]["template"]["spec"]["containers"][0])
        return {"STAGE", "API_TOKEN"} & set(names)

    write({"api.py": "", ".env": "STAGE=production\nAPI_TOKEN=0123456789"})
    first = planned(SHOP, Options(env_files=[".env"]))
    platform.kubernetes("POST", "deployments", first)
    secret = objects.manifest("Secret", f"version-{version_of(first['spec']['template'])}")
    platform.kubernetes("POST", "secrets", secret | {"stringData": {"STAGE": "production", "API_TOKEN": "0123456789"}})
    assert masked_by(first) == masked_by(planned(replace(SHOP, keep=True), Options())) == {"API_TOKEN"}


def test_a_replica_gets_data_and_the_shared_folder(platform, client):
    platform.tell(replace(SETTINGS, claims={"mlops-shared": "/shared"}).to_json())
    options = Options(image="debian", data=["s3://sets/a:/data"], env={"AWS_ENDPOINT_URL": "https://s3.test"})
    pod = client.prepare_version(["server"], SHOP, options, resume="").plan().serving["deployments"]["spec"]["template"]
    assert {"/data", "/shared"} <= {mount["mountPath"] for mount in pod["spec"]["containers"][0]["volumeMounts"]}
    assert pod["spec"]["initContainers"][0]["command"][-1] == "s3://sets/a"


@pytest.mark.parametrize(
    ("script", "sticky", "is_sticky"), [("page", None, True), ("page", False, False), ("api", None, False)]
)
def test_a_page_of_gradio_stays_with_its_replica(client, write, script, sticky, is_sticky):
    write({"page.py": "import gradio as gr", "api.py": "import fastapi"})
    version = client.prepare_version(
        ["python", f"{script}.py"], replace(SHOP, sticky=sticky), Options(image="a"), resume=""
    )
    assert ("cookie" in version.plan().serving["ingresses"]["metadata"]["annotations"].values()) == is_sticky


def test_a_canary_that_is_not_ready_any_more_does_not_take_over(platform, client):
    def lose_readiness(method, what):
        for name, pod in platform.kubernetes.items():
            if name.startswith("pods/canary-") and name.replace("pods/", "ingresses/") in platform.kubernetes:
                pod["status"]["conditions"] = []

    released(platform, client)
    platform.kubernetes.before = lose_readiness
    assert "is not ready any more" in released(platform, client).reason


@pytest.mark.parametrize(
    ("phase", "holding", "said"),
    [
        ("Pending", [], "1 of 2 new replicas are ready, and one is fetching its files"),
        ("Pending", ["Initialized"], "1 of 2 new replicas are ready, and one is pulling its images"),
        ("Running", ["Initialized"], "1 of 2 new replicas are ready, and the program of one does not answer yet"),
        ("Running", ["Initialized", "Ready"], "2 of 2 new replicas are ready, and old ones are terminating"),
    ],
)
def test_a_slow_release_says_what_it_waits_for(phase, holding, said):
    def pod(phase, holding):
        return {"status": {"phase": phase, "conditions": [{"type": kind, "status": "True"} for kind in holding]}}

    assert replicas.progress_of([pod("Running", ["Initialized", "Ready"]), pod(phase, holding)], 2) == said


def test_a_slow_release_without_a_new_pod_does_not_blame_the_old_ones():
    said = replicas.progress_of([], 2)
    assert said == "0 of 2 new replicas are ready, and Kubernetes has not created the next one yet"


def test_the_list_names_the_endpoint_and_the_training_of_a_release(platform, client, capsys):
    training = client.run(["sh", "-c", "echo 1 >model"], Options(image="debian"))
    platform.run_pod(training)
    started = client.serve(["server"], SHOP, Options(image="debian"), resume=training.id)
    assert mlops(["ps"]) == 0
    assert f"  serve shop from {training.id}: server" in capsys.readouterr().out
    del platform.kubernetes[f"jobs/{started.job}"]
    recorded = client.get(started.id)
    assert (recorded.endpoint, recorded.resumes) == ("shop", training.id)


@pytest.mark.parametrize("is_inside", [False, True])
def test_a_run_gets_no_curl_command_because_it_lacks_the_ca(platform, client, monkeypatch, capsys, is_inside):
    def follow(follower, _):
        platform.run_pod(follower.run)
        return client.wait(follower.run)

    monkeypatch.setattr(attached, "follow", follow)
    if is_inside:
        enter(monkeypatch, client.run(["./chain.sh"], Options(image="debian")), os.environ["MLOPS_HOME"])
    words = ["serve", "--name", "shop", "--port", "8000", "--image", "debian"]
    assert mlops([*words, "--json", "--", "first"]) == 0
    assert (json.loads(capsys.readouterr().out)["curl"] is None) == is_inside
    assert mlops([*words, "--", "second"]) == 0
    text = capsys.readouterr().out
    assert "https://shop.ml.test serves second." in text and ("curl" not in text) == is_inside


def test_the_job_of_a_later_release_of_mlops_is_listed(platform, client):
    started = serve(client)
    job = platform.kubernetes[f"jobs/{started.job}"]
    about = json.loads(job["metadata"]["annotations"][ABOUT]) | {"endpoint": "shop", "resumes": "a1", "unknown": 1}
    job["metadata"]["annotations"][ABOUT] = json.dumps(about)
    del job["spec"]["template"]["metadata"]["annotations"]
    assert run_of(job) == replace(started, resumes="a1")
