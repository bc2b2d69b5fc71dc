"""What follows a takeover, a held canary, and what the members see of their endpoint."""

import json
import re
import shutil
from collections import Counter

import pytest
from guide_commands import GUIDES
from ml_site import DOMAIN, EXAMPLES
from platform_lab import wait_for
from workbench_site import ONE_REPLICA

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.independent,
    pytest.mark.covers(
        "client/serving/endpoint_state.py",
        "client/serving/gateway_filters.py",
        "client/serving/promotion.py",
        "client/serving/watcher_object.py",
        "docs/how-to/watch-an-endpoint.md",
        "pod/endpoint_watcher.py",
        "pod/serving",
    ),
]

SERVER = """
    import os
    from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

    class Answers(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(500 if os.environ["FAILS_ON"].encode() in body else 200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    ThreadingHTTPServer(("127.0.0.1", 8000), Answers).serve_forever()
"""
WATCHER = "-n apps deployments -l mlops/watches=shop"


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


@pytest.fixture
def shop(ada):
    ada.write("server.py", SERVER)
    yield ada
    ada("stop", "shop", "--yes", rc=None)


def release(ada, fails_on, *options, **expected):
    words = ("--port=8000", "--canary=1s", f"--env=FAILS_ON={fails_on}", *options, "--", "python", "server.py")
    return ada.json("serve", *ONE_REPLICA, *words, **expected)


def calls(ada, count, body="regular"):
    """Returns the status, the version and the request id of each answer."""
    shown = "%{http_code} %header{mlops-version} %header{mlops-request-id}\\n"
    curl = f"curl -s -H @- --cacert $AWS_CA_BUNDLE -d {body} -w ' {shown}' 'https://shop.{DOMAIN}/ask?[1-{count}]'"
    return [tuple(line.split()[-3:]) for line in ada.shell(f"mlops key --header shop | {curl}").splitlines()]


def listed(ada):
    (endpoint,) = (one for one in ada.json("ps")["endpoints"] if one["name"] == "shop")
    return endpoint


def counted(ada):
    return {one["version"]: (one["requests"], one["failed"]) for one in listed(ada)["traffic"] or ()}


def test_a_version_that_fails_on_a_rare_request_is_rolled_back_and_stays_withdrawn(shop):
    good = release(shop, "nothing")["version"]
    calls(shop, 30, "student")
    served = release(shop, "student")
    bad = served["version"]
    assert served["probation"]["state"] == "running"
    wait_for(lambda: {version for _, version, _ in calls(shop, 1)} == {bad}, 30, 1)
    ((status, _, request_id),) = calls(shop, 1, "student")
    assert status == "500"
    wait_for(lambda: f"failed request {request_id}: status 500" in shop("logs", "shop").stdout, 20, 1)
    assert "student" not in shop("logs", "shop").stdout
    wait_for(lambda: counted(shop).get(bad, (0, 0))[1] == 1, 60, 2)
    shop.lab.kubectl("-n apps delete pods -l mlops/watches=shop")
    calls(shop, 40)
    calls(shop, 15, "student")
    wait_for(lambda: listed(shop)["version"] == good, 90, 2)
    assert "requests have failed" in listed(shop)["probation"]["reason"]
    wait_for(lambda: "was rolled back" in shop("ps").stdout, 90, 2)
    wait_for(lambda: {answer[:2] for answer in calls(shop, 5, "student")} == {("200", good)}, 90, 2)
    wait_for(lambda: counted(shop).get(bad, (0, 0))[1] >= 16, 60, 2)
    wait_for(lambda: not shop.lab.kubectl(f"-n apps get pods -l mlops/version={bad} -o name"), 60, 2)
    assert f"version {bad} before its rollback: failed request {request_id}" in shop("logs", "shop").stdout
    assert "which was rolled back" in release(shop, "student", rc=1)["reason"]
    shop("stop", "shop", "--yes")
    assert not shop.lab.kubectl(f"get {WATCHER} -o name")


def test_a_held_canary_waits_for_a_decision(shop):
    first = release(shop, "nothing")["version"]
    held = release(shop, "first try", "--share=25", "--hold")["candidate"]
    versions = Counter(version for _, version, _ in calls(shop, 400))
    assert versions.keys() == {first, held["version"]} and 60 < versions[held["version"]] < 140, versions
    assert shop.json("rollback", "shop")["candidate"] is None
    assert {version for _, version, _ in calls(shop, 40)} == {first}

    second = release(shop, "second try", "--share=25", "--hold")["candidate"]["version"]
    shop.lab.kubectl(f"-n apps delete pods -l mlops/id={second}")
    wait_for(lambda: listed(shop)["candidate"] and shop.listed(second)["state"] == "running", 150, 2)
    assert shop.json("promote", "shop")["version"] == second
    wait_for(lambda: {version for _, version, _ in calls(shop, 40)} == {second}, 30, 1)


DELETE_RECORDS = """
    import boto3
    boto3.resource("s3").Bucket("datasets").objects.filter(Prefix="records/wine/").delete()
"""
ASK = """
    row='[99, 1.9, 2.3, 19, 99, 2.3, 2, 0.4, 1.6, 5, 1, 2.6, 740]'
    mlops key --header wine | curl -s -H @- --cacert $AWS_CA_BUNDLE -H 'Content-Type: application/json' \\
        -d "{\\"inputs\\": [$row]}" -w ' %header{mlops-request-id}\\n' 'https://wine.ml.example.test/invocations?[1-20]'
"""


def test_the_guide_finds_a_request_and_a_drift_also_after_the_endpoint_is_gone(ada, lab):
    guide = (GUIDES / "watch-an-endpoint.md").read_text().replace("s3://vision/", "s3://datasets/")
    find, check = re.findall(r"```sh\n(.*?)```", guide, re.DOTALL)
    shutil.copytree(EXAMPLES / "train-and-serve", ada.folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns(".*"))
    ada.write("drift.py", re.findall(r"```python\n(.*?)```", guide, re.DOTALL)[0])
    ada.mirror()
    ada("run", "python", "train.py")
    version = ada.json("serve", "models:/wine@champion", "--replicas=1", "--record", "--record-days=1")["version"]
    try:
        request_id = ada.shell(ASK).split()[-1]
    finally:
        assert "stay until they expire" in ada("stop", "wine", "--yes").stderr
    wait_for(lambda: not lab.kubectl("-n apps get pods -l mlops/endpoint=wine -o name"), 90, 2)
    (record,) = map(json.loads, re.findall(r"(?m)^{.*", ada.shell(f"REQUEST_ID={request_id}; {find}")))
    assert (record["version"], record["caller"], record["status"]) == (version, "default", 200)
    assert "[99, " in record["request"] and "predictions" in record["answer"]
    assert "20 rows; drifted: alcohol" in ada.shell(check, rc=1)

    watcher = "-n apps get deployments -l mlops/watches=wine -o name"
    assert lab.kubectl(watcher)
    ada.write("delete.py", DELETE_RECORDS)
    ada.shell("python delete.py")
    # A new pod looks for records at once, and not within an hour.
    lab.kubectl("-n apps delete pods -l mlops/watches=wine")
    wait_for(lambda: not lab.kubectl(watcher), 60, 2)
