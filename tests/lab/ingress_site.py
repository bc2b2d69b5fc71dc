"""What the tests of the client's address share."""

import json
import subprocess
import sys
from contextlib import contextmanager

from platform_lab import WEBSITE


@contextmanager
def no_request_is_lost(lab, address):
    """Sends requests for the website of `platform_lab.website` to this address while the block runs."""
    poll = [sys.executable, "-m", "mlops_infra.lab.poll", "3600", "20", "10", address, f"http://{WEBSITE}/"]
    child = subprocess.Popen(["ip", "netns", "exec", f"lab{lab.instance}-net", *poll], stdout=subprocess.PIPE)
    try:
        yield
    finally:
        child.terminate()
        seen = json.loads(child.communicate()[0])
    assert seen["requests"] > 20
    assert not seen["failed"] + seen["unready"], seen
