"""Teams and their data when things change: a deleted Job, a leaver, a new team, an older tool, and a restore.

The platform has a master that takes no pods, and one worker. Each test uses it as the last one left it.
"""

import json
import shutil
from contextlib import contextmanager

import pytest
from earlier_release import earlier_release
from failure_site import configure, vault
from ml_site import DOMAIN, LB, ml_platform, up, wait_until_healthy
from platform_lab import wait_for
from workbench_site import WITH_GPUS, Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/ml/archives.py",
        "addons/ml/salts.py",
        "addons/queue/programs/orphans.py",
        "addons/workbench/addon.py",
        "addons/workbench/archive_check.py",
        "addons/workbench/guards.py",
        "addons/workbench/rotation.py",
        "addons/workbench/shared_secrets.py",
        "addons/workbench/templates/manifests/team.yaml.j2",
        "addons/workbench/templates/manifests/tokens.yaml.j2",
        "phases/earlier_operators.py",
    ),
]

TEAMS = [{"name": name, "gpus": 1} for name in ("vision", "speech")]
SERVER = ("--port=8000", "--cpus=0.05", "--replicas=1", "--max-replicas=1", "--canary=1s")
ANSWER = """
    from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.send_response(200)
            self.end_headers()
            self.wfile.write(open("version", "rb").read())

        do_POST = do_GET

    ThreadingHTTPServer(("", 8000), Handler).serve_forever()
"""
TRAIN = """
    import itertools, pathlib, time
    steps = pathlib.Path("outputs/steps")
    first = int(steps.read_text()) if steps.exists() else 0
    print("from step", first)
    for step in itertools.count(first):
        steps.write_text(str(step))
        time.sleep(20)
"""
CONTAINER = {"name": "main", "image": "python:3.13-slim", "command": ["sleep", "900"]}


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    changes = {"teams": TEAMS, "workbench": {"enabled": True}, "hosts": {"workers": WITH_GPUS[:1]}}
    changes["ml"] = {"registry": False}
    with ml_platform(tmp_path_factory.mktemp("changes"), **changes) as made:
        configure(made.config, backup={"copies": [vault(made.on, address=LB)], "volumes": {"enabled": True}})
        made("lab", "up", "--yes", timeout=900)  # The mirror gets rclone.
        up(made)
        yield made


@pytest.fixture(scope="module")
def ada(lab):
    member = Member.logged_in(lab, "ada", "operator", "--team", "vision")
    serve(member, "one")
    return member


@pytest.fixture(scope="module")
def olga(lab):
    """An operator outside the teams."""
    member = Member.logged_in(lab, "olga")
    serve(member, "outside")
    return member


def serve(member, version):
    member.write("version", version)
    member.write("server.py", ANSWER)
    member("serve", "--name=shop", *SERVER, "--", "python", "server.py")


def version_at(member, host, key=None):
    return member.call(host, "/version", key=key or member("key", "shop").stdout.strip())


def create(lab, namespace, manifest, *options):
    """Returns what kubectl says, also where the API refuses."""
    return lab.kubectl(f"-n {namespace} create {' '.join(options)} -f - 2>&1 <<'END' || :\n{json.dumps(manifest)}\nEND")


def serving_login(lab, namespace):
    fields = "{{.data.MLFLOW_TRACKING_USERNAME | base64decode}}:{{.data.MLFLOW_TRACKING_PASSWORD | base64decode}}"
    return lab.kubectl(f"-n {namespace} get secret mlops-serving -o 'go-template={fields}'")


def mlflow_status(member, login, route, body):
    member.write("../login", f'user = "{login}"')
    request = (
        f"-H 'Content-Type: application/json' -d '{json.dumps(body)}' https://mlflow.{DOMAIN}/api/2.0/mlflow/{route}"
    )
    return int(member.shell(f"curl -s -K ../login --cacert $AWS_CA_BUNDLE -o /dev/null -w %{{http_code}} {request}"))


def reads(member, login):
    return mlflow_status(member, login, "experiments/search", {"max_results": 1}) == 200


@contextmanager
def settings(lab, **changes):
    before = lab.config.read_text()
    configure(lab.config, **changes)
    try:
        yield
    finally:
        lab.config.write_text(before)


def test_a_job_that_is_deleted_without_its_pod_gives_its_gpus_back(lab):
    main = CONTAINER | {"resources": {"limits": {"nvidia.com/gpu": 1}}}
    pod = {"restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "containers": [main]}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "orphan"}, "spec": {"template": {"spec": pod}}}
    assert "created" in create(lab, "speech", job)
    wait_for(lambda: "Running" in lab.kubectl("-n speech get pods"), 90, 2)
    lab.kubectl("-n speech delete job orphan --cascade=orphan")
    wait_for(lambda: not lab.kubectl("-n speech get pods,workloads -o name"), 60, 2)


@pytest.mark.parametrize(("node", "is_refused"), [("master-1", True), ("worker-1", False)])
def test_users_pods_stay_off_the_masters(lab, node, is_refused):
    """tests/shell/test_user_rights.py has the other cases."""
    spec = {"nodeName": node}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x"}, "spec": {"containers": [CONTAINER], **spec}}
    said = create(lab, "speech", pod, "--dry-run=server")
    assert ("denied request" in said, "created" in said) == (is_refused, not is_refused), said


def test_the_login_of_served_models_only_reads(lab, olga):
    login = serving_login(lab, "apps")
    assert reads(olga, login) and mlflow_status(olga, login, "experiments/create", {"name": "mine"}) == 403


def test_what_a_leaver_knows_is_listed_and_replaced_without_a_failed_request(lab, ada):
    bob = Member.logged_in(lab, "bob", "operator", "--team", "vision")
    run = bob.json("run", "--detach", "--cpus=0.1", "sleep", "900")["id"]
    login, key = serving_login(lab, "vision"), bob("key", "shop").stdout.strip()
    assert "denied request" in lab.kubectl("-n vision create token mlops-release 2>&1 || :")
    metadata = {"name": "token", "annotations": {"kubernetes.io/service-account.name": "mlops-release"}}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": "kubernetes.io/service-account-token"}
    assert "denied request" in create(lab, "vision", secret)
    lab.kubectl("-n vision create serviceaccount script")
    lab.kubectl("-n vision create rolebinding script --clusterrole=view --serviceaccount=vision:script")
    lab.kubectl("-n vision create token script >/root/token")
    with_token = 'curl -sk -o /dev/null -w %{http_code} -H "Authorization: Bearer $(cat /root/token)" '
    with_token += "https://127.0.0.1:6443/api/v1/namespaces/vision/pods"
    assert lab.on("master-1", with_token) == "200"

    (left,) = lab.json("access", "revoke", "bob", "--yes")["leftovers"]
    assert (left["runs"], left["endpoints"], left["has_serving_login"]) == ([run], ["shop"], True)
    ada("stop", run, rc=None)
    lab.kubectl(f"-n vision delete jobs -l mlops/id={run} --cascade=foreground")
    with ada.traffic("shop", "shop-vision") as answers:
        lab.json("access", "rotate", "--team", "vision", "--yes", timeout=1500)
    assert answers.keys() == {"200 one"}, answers
    assert not reads(ada, login) and reads(ada, serving_login(lab, "vision"))
    assert lab.on("master-1", with_token) == "401" and lab.json("plan")["empty"]
    assert lab.json("doctor", "--only", "plan")["findings"] == []
    ada("key", "shop", "--withdraw-old", "default")
    assert version_at(ada, "shop-vision", key)[0] == 401 and version_at(ada, "shop-vision") == (200, "one")


def test_a_namespace_with_endpoints_neither_becomes_a_team_nor_leaves(lab, ada, olga):
    with settings(lab, teams=[*TEAMS, {"name": "apps"}], access={"operator_namespaces": []}):
        said = lab.run("--lab", "plan").stdout
        assert "apps would become a team while it has endpoints: shop" in said and "loses the namespace apps" in said
    with settings(lab, teams=TEAMS[1:]):
        assert "vision would leave cluster.yaml" in lab.run("--lab", "up", "--yes").stderr
    lab.kubectl("create namespace theirs")
    with settings(lab, teams=[*TEAMS, {"name": "theirs"}]):
        assert "does not enforce the Pod Security level" in lab.run("--lab", "up", "--yes").stderr
    assert lab.json("plan")["empty"]


def test_a_new_team_has_nothing_of_a_deleted_one_and_every_command_works_there(lab, ada):
    login = serving_login(lab, "speech")
    put = "import boto3; boto3.client('s3').put_object(Bucket='speech', Key='theirs', Body=b'')"
    Member.logged_in(lab, "sue", "operator", "--team", "speech").shell(f'python -c "{put}"')
    with settings(lab, teams=TEAMS[:1]):
        up(lab)
        lab.json("ml", "delete-team-data", "speech", "--yes")
    lab.json("up", "--yes", "--no-smoke", "--overwrite", timeout=1500)
    sam = Member.logged_in(lab, "sam", "operator", "--team", "speech")
    assert not reads(sam, login) and reads(sam, serving_login(lab, "speech"))
    for words in ("ps", "ps --all", "usage", "env"):
        sam(*words.split())
    for words in (
        "pull",
        "pull a1b2",
        "logs",
        "logs a1b2",
        "stop a1b2",
        "key shop",
        "rollback shop",
        "run --again a1b2",
    ):
        done = sam(*words.split(), rc=None)
        assert done.returncode and "Traceback" not in done.stderr and "KeyError" not in done.stderr, words
    assert "has no objects" in sam("run", "--cpus=0.1", "--data=s3://speech:/data", "true", rc=1).stderr
    assert sam("run", "--cpus=0.1", "echo", "the first run").stdout.endswith("the first run\n")


def test_the_last_release_refuses_the_platform(lab, tmp_path):
    earlier, overlay = earlier_release("e7e25aec", lab, tmp_path), (lab.state / "overlay.yaml").read_text()
    earlier.forget_later_keys()
    try:
        refused = earlier.run("--lab", "up", "--yes", "--no-smoke")
    finally:
        (lab.state / "overlay.yaml").write_text(overlay)
    assert refused.returncode and "needs-mlops-infra-0-4-or-later" in refused.stderr
    assert lab.json("plan")["empty"]


def test_a_store_that_has_gone_back_does_not_replace_its_dump(lab, ada, olga):
    lab.json("backup", "volumes")
    go_back = "COMMENT ON TABLE mlops_infra_in_use IS '2020-01-01 00:00:00 UTC'"
    lab.kubectl(f'-n mlops-ml exec -q deployment/dump -- psql -c "{go_back}"')
    refused = lab.run("--lab", "backup", "volumes")
    assert refused.returncode and "is older than its dump" in refused.stdout + refused.stderr


def test_ml_restore_names_the_endpoint_that_its_dump_lacks(lab, ada, olga):
    lab.json("backup", "etcd")
    serve(ada, "two")
    assert lab.json("backup", "drill", timeout=900)["ml"]["later_endpoints"] == ["vision/shop"]
    said = lab("--lab", "ml", "restore", "--yes", timeout=1500)
    assert "endpoint vision/shop" in said and "mlops rollback shop" in said and "apps/shop" not in said
    assert "older than the team" not in said
    (finding,) = lab.json("doctor", "--only", "workbench.archives", rc=2)["findings"]
    assert "vision/shop" in finding["brief"]
    ada("rollback", "shop")
    assert version_at(ada, "shop-vision") == (200, "one") and lab.json("doctor", "--only", "workbench.archives")


def test_bare_hosts_get_the_endpoints_and_the_training_back_but_no_revoked_grant(lab, ada, olga):
    eve = Member.logged_in(lab, "eve", "operator", "--team", "vision")
    ada.write("train.py", TRAIN)
    run = ada.json("run", "--detach", "--cpus=0.1", "--gpus=1", "python", "train.py")["id"]
    ada("run", "--every", "0 3 1 1 *", "--name=yearly", "--cpus=0.1", "echo", "a new year")
    steps = ada.folder / "pulled"

    def has_saved_a_later_step():
        shutil.rmtree(steps, ignore_errors=True)
        ada("pull", run, "--to", steps, rc=None)
        return any(file.read_text() not in ("", "0") for file in steps.rglob("steps"))

    wait_for(has_saved_a_later_step, 420, 10)
    lab.json("backup", "volumes")
    lab.json("backup", "etcd")
    (revoked,) = lab.json("access", "revoke", "eve", "--yes")["revoked"]
    shutil.rmtree(lab.state / "revoked")  # As on another workstation.
    lab("lab", "reset", "master-1", "worker-1", "--yes", timeout=600)
    lab("lab", "up", "--yes", timeout=900)  # It installs NVIDIA's driver.
    done = json.loads(lab.run("--lab", "--json", "backup", "restore", "--yes", timeout=2400).stdout)
    assert (done["endpoints"], done["revoked_again"]) == (["apps/shop", "vision/shop"], [revoked["id"]]), done
    assert "default" in done["callers"]["vision/shop"]
    assert eve("ps", rc=None).returncode
    assert done["paused_schedules"] == ["vision/yearly"] and ada.json("schedule", "yearly")["is_paused"]
    wait_until_healthy(lab)
    wait_for(lambda: version_at(ada, "shop-vision") == (200, "one"), 420, 5)
    wait_for(lambda: version_at(olga, "shop") == (200, "outside"), 420, 5)
    resumed = lambda line: line.startswith("from step") and line != "from step 0"  # noqa: E731
    wait_for(lambda: any(map(resumed, ada("logs", run).stdout.splitlines())), 600, 10)
    assert ada("schedule", "yearly", "--now").stdout.endswith("a new year\n")


def test_a_namespace_that_becomes_a_team_loses_its_operators_and_their_logins(lab, olga):
    key = olga("key", "shop").stdout.strip()
    olga("stop", "shop", "--keep-keys", "--yes")
    olga("run", "--cpus=0.1", "true")
    configure(lab.config, teams=[*TEAMS, {"name": "apps"}], access={"operator_namespaces": []})
    assert "kubectl -n apps delete jobs -l mlops/id" in lab.run("--lab", "up", "--yes").stderr
    lab.kubectl("-n apps delete jobs -l mlops/id --cascade=foreground")
    up(lab)
    assert olga("run", "--detach", "true", rc=None).returncode
    assert "pod-security.kubernetes.io/enforce=baseline" in lab.kubectl("get namespace apps --show-labels")
    member = Member.logged_in(lab, "ines", "operator", "--team", "apps")
    serve(member, "inside")
    assert version_at(member, "shop-apps", key) == (200, "inside")
