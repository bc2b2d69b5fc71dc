"""Secrets stay out of the stored code, and out of the log of a replica whose image has no Python."""

import pytest
from workbench_site import ONE_REPLICA

from mlops_infra.model.releases.addons import addon_images

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.covers(
        "client/project/secret_leaks.py",
        "client/project/secret_texts.py",
        "client/serving/masked_log.py",
        "pod/common/portable_python.py",
        "pod/fetch.py",
        "pod/masked_program.py",
    ),
    pytest.mark.independent,
]

CONFIGURATION = """
    global
      maxconn 50
    frontend shop
      mode http
      bind 127.0.0.1:8000
      timeout client 10s
      log stdout format raw local0
      log-format "logging in with %[env(TOKEN)]"
      http-request return status 200 content-type text/plain string served
"""


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def test_a_file_with_the_secret_stops_the_release_and_the_replica_masks_it(lab, ada):
    image = addon_images("workbench", None)["gateway"]
    options = (*ONE_REPLICA, "--port=8000", "--canary=1s", "--secret=TOKEN", f"--image={image}")
    serve = ("serve", *options, "--", "haproxy", "-db", "-f", "shop.cfg")
    ada.write("shop.cfg", CONFIGURATION)
    ada.shell('echo "$TOKEN" >notes')
    assert "/notes omits the file" in ada(*serve, rc=1).stderr
    ada.write(".mlopsignore", "/notes\n")
    try:
        ada(*serve)
        assert ada.call("shop") == (200, "served")
        log = lab.kubectl("-n apps logs deployment/serve-shop -c program")
        assert "logging in with ***" in log and "s3cr3t" not in log
    finally:
        ada("stop", "shop", "--yes", rc=None)
