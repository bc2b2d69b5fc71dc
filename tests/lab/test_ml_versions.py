"""The versions of one endpoint: what they share, what counts as a change, and what a replica needs to start."""

import pytest
from platform_lab import wait_for
from run_programs import without_mlflow
from workbench_site import ONE_REPLICA

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.covers(
        "client/serving/masked_log.py",
        "pod/common/portable_python.py",
        "pod/masked_program.py",
        "client/serving/identity.py",
        "client/serving/rollback.py",
        "pod/fetch.py",
        "pod/install/stored_environment.py",
        "pod/serving",
    ),
]

SERVER = """
    import http.server, os, six
    print("the first line", *range(100), sep="\\n")
    text = open("weights").read()
    if text == "broken":
        raise ValueError(f"these weights are broken, says {os.environ['TOKEN']}")
    print("logging in with", os.environ["TOKEN"], "and", os.environ["AWS_SECRET_ACCESS_KEY"])
    open("index.html", "w").write(text + open("/data/words").read())
    http.server.test(http.server.SimpleHTTPRequestHandler, port=8000, bind="127.0.0.1")
"""


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def release(member, weights, *options, rc=0):
    member.write("weights", weights)
    usual = (*ONE_REPLICA, "--port=8000", "--canary=1s", "--secret=TOKEN", "--data=s3://datasets/versions:/data")
    done = member("serve", *usual, *options, "--", "python", "shop.py", rc=rc)
    return done.stdout + done.stderr


def put_data(member, text):
    put = f"put_object(Bucket='datasets', Key='versions/words', Body=b'{text}')"
    member.shell(f"python -c \"import boto3; boto3.client('s3').{put}\"")


@pytest.fixture(scope="module")
def shop(logged_in):
    logged_in.write("shop.py", SERVER)
    logged_in.write("requirements.txt", "six==1.16.0")
    logged_in.mirror()
    put_data(logged_in, "-a")
    release(logged_in, "one")
    yield logged_in
    logged_in("stop", "shop", "--yes")


def test_only_changed_content_is_released_and_a_rollback_lasts(shop):
    assert "nothing has changed" in release(shop, "one")
    put_data(shop, "-b")
    said = release(shop, "one", "--replace")
    assert "stored already" in said and said.index("fetching the new version") < said.index("stopping the old"), said
    assert "could fetch" not in said and shop.call("shop") == (200, "one-b")
    shop("rollback", "shop")
    assert "was rolled back" in release(shop, "one", rc=1)


def test_a_failed_start_shows_its_cause_and_its_whole_log(shop):
    said = release(shop, "broken", rc=1)
    assert "the first line" in said and "Its log says: ValueError: these weights are broken" in said, said
    assert "broken, says ***" in said and "s3cr3t" not in said, said


def test_the_log_of_a_replica_has_no_secret(lab, shop):
    assert "logging in with *** and ***" in lab.kubectl("-n apps logs deployment/serve-shop -c program")
    assert "logging in with *** and ***" in shop("logs", "shop").stdout


def test_a_replica_starts_without_mlflow(lab, shop):
    with without_mlflow(lab):
        lab.kubectl("-n apps delete pods -l mlops/endpoint=shop")
        wait_for(lambda: shop.call("shop")[0] == 200, 120, 2)
