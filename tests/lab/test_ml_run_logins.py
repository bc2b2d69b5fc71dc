"""A run's login lasts while its person has a grant, and ends with the run."""

import base64
import json
from dataclasses import replace

import pytest
from ml_site import User
from platform_lab import wait_for
from run_programs import ON_CUE, cue, pulled, started
from workbench_site import Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.covers(
        "addons/ml/programs/keeper/logins.py",
        "addons/ml/programs/keeper/run_logins.py",
        "addons/ml/programs/server/passwords.py",
        "addons/ml/templates/manifests/run-logins.yaml.j2",
        "app/access/runs.py",
        "client/runs/run_logins.py",
        "pod/contract/run_login.py",
        "pod/common/informer.py",
        "pod/common/wait_for_platform.py",
    ),
    pytest.mark.independent,
]

ACCEPTED = ["200", "200"]
REFUSED = ["401", "403"]
SAVES_AT_SIGTERM = "trap 'sleep 10; echo last >outputs/last; echo last words; exit' TERM; echo ready; sleep 900 & wait"
ASK = """
ask() { curl -s -o /dev/null -w '%{http_code} ' --cacert "$AWS_CA_BUNDLE" "$@"; }
ask -u "$MLFLOW_TRACKING_USERNAME:$MLFLOW_TRACKING_PASSWORD" \
  "$MLFLOW_TRACKING_URI/api/2.0/mlflow/experiments/get?experiment_id=0"
ask -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" --aws-sigv4 "aws:amz:$AWS_DEFAULT_REGION:s3" \
  -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "$AWS_ENDPOINT_URL/datasets"
"""


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def login_of(lab, id_):
    stored = json.loads(lab.kubectl(f"-n apps get secret run-{id_} -o json"))["data"]
    return {name: base64.b64decode(value).decode() for name, value in stored.items()}


def answers(member, login):
    """Returns the statuses with which MLflow and S3 answer these variables, in place of the member's own."""
    file = member.home / "other.env"
    file.write_text("".join(f"{name}={value}\n" for name, value in login.items()))
    return member.shell(f". {file}; {ASK}").split()


def grant_of(member):
    return member.json("env")["MLFLOW_TRACKING_USERNAME"].rpartition("+")[2]


def test_a_login_outlasts_its_grant_and_ends_with_its_run(lab, ada):
    cleo = Member.logged_in(lab, "cleo", "operator", "--expires", "2d")
    assert "access.expiry" in lab("--lab", "doctor", "--only", "access")
    id_ = started(cleo, "sh", "-c", SAVES_AT_SIGTERM)
    login = login_of(lab, id_)
    User.granted(lab, "cleo")
    revoked = lab.json("access", "revoke", grant_of(cleo), "--yes")
    assert [run["id"] for run in revoked["runs"]] == [id_] and not revoked["runs_stopped"]
    assert answers(cleo, {}) == REFUSED
    assert answers(ada, login) == ACCEPTED
    ada("stop", "--yes", id_)
    assert pulled(ada, id_) == ["last"] and "last words" in ada("logs", id_).stdout
    wait_for(lambda: answers(ada, login) == REFUSED, 60, 3)
    lab.json("access", "revoke", "cleo", "--yes")


def test_a_login_outlasts_a_grant_that_really_expires(lab, ada):
    gil = Member.logged_in(lab, "gil", "operator", "--expires", "10m")
    first = gil.json("env")
    submitted = gil("run", "-d", "--cpus=0.05", "--time=1h", "sleep", "3000")
    assert "grant" in submitted.stderr
    id_ = submitted.stdout.strip()
    pod_login = login_of(lab, id_)
    User.granted(lab, "gil")
    wait_for(lambda: answers(ada, {name: first[name] for name in pod_login if name in first}) == REFUSED, 1500, 30)
    assert answers(ada, pod_login) == ACCEPTED and ada.listed(id_)["state"] == "running"
    lab.json("access", "revoke", "gil", "--stop-runs", "--yes")


def test_results_outlast_their_grant_and_a_new_one_lets_a_run_save_again(lab, ada):
    dan = replace(Member.logged_in(lab, "dan"), folder=ada.folder)
    ending, going_on = (started(dan, "sh", "-c", script) for script in (ON_CUE, f"{ON_CUE}; sleep 900"))
    login = login_of(lab, going_on)
    lab.json("access", "revoke", "dan", "--yes")
    assert answers(ada, login) == REFUSED
    for id_ in (ending, going_on):
        cue(lab, id_)
    ada("logs", "-f", ending)
    assert pulled(ada, ending) == ["runs/best.pt"]
    wait_for(lambda: "grant has expired" in ada.listed(going_on)["reason"], 60, 3)
    User.granted(lab, "dan")
    assert answers(ada, login) == ACCEPTED
    ada.until_logged(going_on, "all files are saved again", timeout=240)
    assert pulled(ada, going_on) == ["runs/best.pt"]
    lab.json("access", "revoke", "dan", "--yes")


def test_a_sweep_shares_its_login_only_with_its_runs_and_is_stopped_with_its_grant(lab, ada):
    eve = Member.logged_in(lab, "eve")
    sweep = eve.json("run", "-d", "--each", "n=900", "--", "sh", "-c", "echo ready; sleep {n}")["id"]
    jobs = f"-n apps get jobs -l mlops/parent={sweep} -o jsonpath={{.items[*].metadata.name}}"
    wait_for(lambda: lab.kubectl(jobs).strip(), 120, 2)
    id_ = lab.kubectl(jobs).strip().removeprefix("run-")
    eve.until_logged(id_, "ready\n")
    login = login_of(lab, id_)

    colleague = User.granted(lab, "finn")
    job = json.loads(
        colleague.run("kubectl", "create", "job", "copy", "--image=x", "--dry-run=client", "-ojson").stdout
    )
    for labels, refusal in (({}, "another grant"), ({"mlops/parent": sweep}, "only a run passes")):
        job["metadata"]["labels"] = {"mlops/login": login["MLOPS_LOGIN_TICKET"], **labels}
        ada.write("job.json", json.dumps(job))
        assert refusal in colleague.run("kubectl", "create", "--dry-run=server", "-f", ada.folder / "job.json").stderr
    for change in ("mlops/login-", "mlops/parent-"):
        assert "cannot be changed" in colleague.run("kubectl", "label", "job", f"run-{id_}", change).stderr

    User.granted(lab, "eve")
    revoked = lab.json("access", "revoke", grant_of(eve), "--stop-runs", "--yes")
    assert {run["id"] for run in revoked["runs"]} == {sweep, id_} and revoked["runs_stopped"]
    wait_for(lambda: answers(ada, login) == REFUSED, 120, 3)
    assert not lab.kubectl(jobs).strip()
    lab.json("access", "revoke", "eve", "finn", "--yes")
