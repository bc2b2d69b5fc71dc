"""The kubelet restarts a replica's program that has frozen."""

import pytest
from platform_lab import wait_for
from workbench_site import ONE_REPLICA

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers("client/serving/healing.py", "client/serving/unready.py", "pod/serving/health.py"),
    pytest.mark.independent,
]

SERVER = """
    import http.server, os, signal, time
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()
            if self.path == "/freeze":
                open("/tmp/has-frozen", "w").close()
                os.kill(os.getpid(), signal.SIGSTOP)
    if os.path.exists("/tmp/has-frozen"):
        time.sleep(70)
    http.server.HTTPServer(("127.0.0.1", 8000), Handler).serve_forever()
"""


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def test_a_frozen_server_is_restarted_once_although_it_then_starts_slowly(lab, ada):
    def restarts():
        counts = "jsonpath={..containerStatuses..restartCount}"
        return sum(map(int, lab.kubectl(f"-n apps get pods -l app.kubernetes.io/name=serve-shop -o {counts}").split()))

    ada.write("server.py", SERVER)
    ada("serve", *ONE_REPLICA, "--port=8000", "--health=/", "--hang-timeout=30s", "--", "python", "server.py")
    try:
        wait_for(lambda: ada.call("shop", "/freeze")[0] == 200, 60, 2)
        wait_for(restarts, 240, 3)
        wait_for(lambda: "is restarting" in ada("ps").stdout, 60, 2)
        wait_for(lambda: ada.call("shop")[0] == 200, 240, 5)
        assert restarts() == 1
        assert "--hang-timeout" in ada("logs", "shop").stdout
        assert lab.kubectl("-n apps logs deployment/serve-shop -c helper").count("--hang-timeout") == 1
    finally:
        ada("stop", "shop", "--yes")
