"""Every cell of the table of roles in docs/how-to/access.md, on a single node that gets its first teams."""

import json
import shlex
from datetime import UTC, datetime

import pytest
from failure_site import configure
from ml_platforms import NODE, ONE_NODE
from ml_site import DOMAIN, User, keeper, ml_platform, running_lab, up
from platform_lab import wait_for
from roles_site import CLIENT, client, rights
from ruamel.yaml import YAML

from role_table import column, column_without_teams

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/ml/former_team.py",
        "addons/ml/image_rules.py",
        "migrations/private_images.py",
        "migrations/wide_rights.py",
        "addons/ml/login.py",
        "addons/ml/logins.py",
        "addons/ml/programs/keeper/logins.py",
        "addons/ml/programs/server/operators.py",
        "addons/ml/programs/server/places.py",
        "addons/ml/programs/server/workspaces.py",
        "addons/ml/registry.py",
        "addons/ml/templates/manifests/image-policy.yaml.j2",
        "addons/ml/templates/registry-gate.cfg.j2",
        "app/access",
        "docs/how-to/access.md",
    ),
]

INSIDE = {
    "MLFLOW_TRACKING_URI": "http://mlflow.mlops-ml:5000",
    "REGISTRY_URL": "http://registry.mlops-ml:5000",
    "AWS_ENDPOINT_URL": "http://s3.mlops-ml:8333",
    "AWS_DEFAULT_REGION": "us-east-1",
    "AWS_EC2_METADATA_DISABLED": "true",
}


def listed(lab, user):
    return next((one for one in lab.json("access", "list")["grants"] if one["id"] == user.id), None)


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    with ml_platform(tmp_path_factory.mktemp("roles"), **ONE_NODE) as made:
        yield made


@pytest.fixture(scope="module")
def expiring(lab):
    """An operator for the shortest time that Kubernetes signs, which passes during the other tests."""
    return User.granted(lab, "intern", "operator", "--expires", "10m")


@pytest.fixture(scope="module")
def before_teams(expiring):
    """The data of another user. Making it also shows that the grant worked before it expired."""
    return client(expiring, "prepare")


@pytest.fixture(scope="module")
def theirs(lab, before_teams):
    """Adds two teams, and their data."""
    if not running_lab():
        configure(lab.config, teams=[{"name": "vision"}, {"name": "speech", "storage": "50Mi"}])
        up(lab)
    teams = {}
    for team in ("vision", "speech"):
        teams[team] = json.loads(client(User.granted(lab, "owner", "operator", "--team", team), "prepare"))
        # A pod that no node takes has an empty log.
        lab.kubectl(f"""-n {team} run roles --image=none --overrides='{{"spec": {{"schedulerName": "none"}}}}'""")
    yield json.dumps(json.loads(before_teams) | {"teams": teams})
    for team in teams:
        lab.kubectl(f"-n {team} delete pod roles")


@pytest.fixture(scope="module")
def viewer(lab):
    return User.granted(lab, "bob@example.org", "viewer")


@pytest.mark.parametrize("role", ["viewer", "operator"])
def test_before_the_first_team(lab, before_teams, role):
    assert rights(User.granted(lab, "early", role), before_teams) == column_without_teams(role)


@pytest.mark.parametrize("role", ["viewer", "operator"])
def test_a_member_of_a_team(lab, theirs, role):
    member = User.granted(lab, "member", role, "--team", "speech")
    assert rights(member, theirs) == column(f"{role} of `speech`")
    lab.json("access", "revoke", member.id, "--yes")
    assert rights(member, theirs) == column("revoked")


def test_a_member_uses_the_client_of_mlflow(lab, theirs):
    lines = User.granted(lab, "quick", "operator", "--team", "speech").variables.read_text().splitlines()
    login = [line for line in lines if any(f"_{word}=" in line for word in ("USERNAME", "PASSWORD", "WORKSPACE"))]
    program = shlex.quote(CLIENT.with_name("team_client.py").read_text())
    script = "\n".join((*login, f"MLFLOW_TRACKING_URI={INSIDE['MLFLOW_TRACKING_URI']} python -c {program}"))
    lab.kubectl(f"-n mlops-ml exec -qi deployment/mlflow -- sh <<'END'\n{script}\nEND\n")


def test_a_viewer(viewer, theirs):
    assert rights(viewer, theirs) == column("viewer")
    assert sorted(file.name for file in viewer.variables.parent.glob("bob*")) == [
        f"bob@example.org{ending}" for ending in ("", ".aws", ".ca.crt", ".env")
    ]
    assert oct(viewer.variables.stat().st_mode) == "0o100600"


def test_an_auditor(lab, theirs):
    assert rights(User.granted(lab, "kim", "auditor"), theirs) == column("auditor")


def test_an_operator_before_and_after_revoke(lab, theirs):
    operator = User.granted(lab, "ci")
    assert rights(operator, theirs) == column("operator")
    lab.json("access", "revoke", operator.id, "--yes")
    assert rights(operator, theirs) == column("revoked")


def test_no_login(viewer, theirs):
    config = YAML().load(viewer.variables.with_suffix(""))
    # Without any login kubectl would ask for one. The API server ignores passwords.
    config["users"][0]["user"] = {"username": "nobody", "password": "none"}
    YAML().dump(config, anonymous := viewer.variables.with_name("anonymous"))
    names = ("MLFLOW_TRACKING_USERNAME", "MLFLOW_TRACKING_PASSWORD", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
    changes = (*(f"--unset={name}" for name in names), "AWS_EC2_METADATA_DISABLED=true", f"KUBECONFIG={anonymous}")
    assert rights(viewer, theirs, changes) == column("no login")


def test_a_pod_without_a_login(lab, theirs):
    # MLflow's image has boto3.
    image = lab.kubectl("-n mlops-ml get deployment mlflow -o jsonpath={..image}")
    variables = " ".join(f"--env={name}={value}" for name, value in INSIDE.items())
    lab.kubectl(f"-n apps run roles --image={image} {variables} --command -- sleep 900")
    try:
        lab.kubectl("-n apps wait pod/roles --for=condition=Ready --timeout=240s")
        copy = "import shutil, sys; shutil.copyfileobj(sys.stdin.buffer, open(sys.argv[1], 'wb'))"
        copy += "; shutil.copymode(sys.executable, sys.argv[1])"
        lab.kubectl(f"-n apps exec -i roles -- python -c {shlex.quote(copy)} /usr/local/bin/kubectl </usr/bin/kubectl")
        command = shlex.join(("python", "-c", CLIENT.read_text(), "rights", DOMAIN, theirs))
        assert json.loads(lab.kubectl(f"-n apps exec roles -- {command}")) == column("pod")
    finally:
        lab.kubectl("-n apps delete pod roles --grace-period=1")


def test_a_grant_of_which_only_the_logins_are_left_can_be_revoked(lab, theirs):
    operator = User.granted(lab, "half")
    lab.kubectl(f"delete clusterrolebindings,rolebindings -A -l mlops-infra-access={operator.id}")
    assert listed(lab, operator)["partly_revoked"]
    lab.json("access", "revoke", "half", "--yes")
    assert listed(lab, operator) is None
    assert rights(operator, theirs) == column("revoked")


def test_a_team_that_leaves_keeps_its_data_until_it_is_deleted(lab, tmp_path):
    others = YAML(typ="safe").load(lab.config).get("teams", [])
    configure(lab.config, teams=[*others, {"name": "third"}])
    up(lab)
    member, file = User.granted(lab, "sam", "operator", "--team", "third"), tmp_path / "written.json"
    file.write_text(json.dumps(written := member.does("write", "team")))
    image = json.loads(client(member, "prepare"))["image"]
    outsider = User.granted(lab, "outsider")

    def status_of_image():
        login = '--cacert "$REGISTRY_CA" -u "$REGISTRY_USER:$REGISTRY_PASSWORD"'
        curl = f'curl -s {login} -o /dev/null -w "%{{http_code}}" "https://$REGISTRY{image}"'
        return outsider.run("sh", "-c", curl).stdout

    configure(lab.config, teams=others)
    member.kubectl("create", "job", "busy", "--image=none")
    wait_for(lambda: member.kubectl("get", "pods", "-o", "name"))
    assert "while its Jobs run" in lab.run("--lab", "up", "--yes").stderr
    member.kubectl("delete", "job", "busy", "--cascade=foreground")
    up(lab)
    assert member.does("lost", file) == written and "Forbidden" in member.run("kubectl", "get", "pods").stderr
    assert "third" in keeper(lab, "list(store.buckets())")
    assert status_of_image() == "403"

    lab.json("ml", "delete-team-data", "third", "--yes")
    assert "third" not in keeper(lab, "list(store.buckets())") and "third" not in lab.kubectl("get namespaces,pv")
    assert "third" not in lab.on(NODE, "ls /var/lib/mlops-infra/cache") and listed(lab, member) is None


def test_an_expired_grant(lab, expiring, theirs):
    left = datetime.fromisoformat(listed(lab, expiring)["expires"]) - datetime.now(UTC)
    wait_for(lambda: expiring.id not in lab.kubectl("-n mlops-ml get secrets"), max(left.total_seconds(), 0) + 600, 20)
    assert rights(expiring, theirs) == column("expired")
    lab.json("access", "revoke", expiring.id, "--yes")
