"""What each role may do at the API and the ML services."""

import json

import pytest
from ml_site import User, ml_platform

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(3600)]

NOTHING = {"read pods": 403, "read runs": 401, "log runs": 401, "push": 401}
NOTHING |= dict.fromkeys(("read objects", "write objects", "write the platform's objects"), 403)


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    with ml_platform(tmp_path_factory.mktemp("roles")) as made:
        yield made


def test_one_grant_opens_all_and_its_end_closes_all(lab):
    operator, viewer = User.granted(lab, "ci"), User.granted(lab, "bob@example.org", "viewer")
    reads = dict.fromkeys(("read pods", "read runs", "read objects"), 200)
    assert operator.does("rights") == dict.fromkeys(NOTHING, 200) | {"write the platform's objects": 403}
    assert viewer.does("rights") == NOTHING | reads | {"log runs": 403}
    assert oct(operator.variables.stat().st_mode) == "0o100600"
    lab.json("access", "revoke", "ci", "--yes")
    assert operator.does("rights") == NOTHING
    # Grants last at least ten minutes: this one's Secret is made to say that it has expired.
    get = f"-n mlops-ml get secret login-{viewer.id} -o go-template='{{{{base64decode .data.login}}}}'"
    words = lab.kubectl(get).split()
    patch = json.dumps({"stringData": {"login": " ".join((words[0], "1", *words[2:]))}})
    lab.kubectl(f"-n mlops-ml patch secret login-{viewer.id} -p '{patch}'")
    lab.on("master-1", "systemctl start mlops-infra-ml-logins.service")
    assert viewer.does("rights") == NOTHING | {"read pods": 200}
    assert viewer.id not in lab.kubectl("-n mlops-ml get secrets")
