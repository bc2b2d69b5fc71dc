"""`mlops renew`, for the endpoints and schedules that the client of the last release has made."""

import pytest
from test_ml_transfers import with_release  # noqa: F401
from workbench_site import ONE_REPLICA

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.covers(
        "addons/workbench/programs_check.py",
        "client/cli/renew_commands.py",
        "client/serving/renewal.py",
        "client/serving/renewed_template.py",
        "pod/contract/programs_release.py",
    ),
    pytest.mark.independent,
]

SERVER = 'echo "$(cat version) $TOKEN" >index.html; exec python -m http.server --bind 127.0.0.1 8000'
DOCTOR = ("doctor", "--only", "workbench.programs")


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def test_an_endpoint_keeps_its_code_its_secret_its_key_and_the_way_back(lab, ada, with_release):  # noqa: F811
    earlier = with_release("0.6")
    try:
        for version in ("one", "two"):
            ada.write("version", version)
            earlier("serve", *ONE_REPLICA, "--port=8000", "--canary=1s", "--secret=TOKEN", "--", "sh", "-c", SERVER)
        ada.write("version", "not released")
        key = ada("key", "shop").stdout.strip()
        assert "mlops renew shop" in ada("ps").stderr and lab.json(*DOCTOR, rc=2)["findings"]
        assert ada.json("renew", "--yes") == {"shop": "renewed"}
        assert not lab.json(*DOCTOR)["findings"]
        assert ada.call("shop", key=key) == (200, "two s3cr3t-of-the-shell\n")
        assert ada.call("shop", key="wrong")[0] == 401
        assert ada.json("rollback", "shop")["is_outdated"]
        assert ada.call("shop", key=key) == (200, "one s3cr3t-of-the-shell\n")
    finally:
        ada("stop", "shop", "--yes", rc=None)


def test_a_schedule_keeps_its_code_and_its_secret(ada, with_release):  # noqa: F811
    ada.write("version", "one")
    words = ("--every=0 3 29 2 *", "--name=nightly", "--cpus=0.1", "--secret=TOKEN")
    try:
        with_release("0.6")("run", *words, "--", "sh", "-c", 'test -n "$TOKEN" && echo "it is $(cat version)"')
        ada.write("version", "not scheduled")
        assert ada.json("renew", "nightly") == {"nightly": "renewed"}
        assert "it is one" in ada("schedule", "nightly", "--now").stdout
    finally:
        ada("stop", "nightly", "--yes", rc=None)
