"""Failed reads with the real engine, its scripts, curl, kubectl and a real API server."""

import pytest
from api_server import needs_binaries, start_api_server
from sandbox import NONCE, Sandbox
from test_engine import BoxTransport

from mlops_infra.core import ABSENT, API, ApiList, Phase, Step, Unknown
from mlops_infra.engine import apply
from mlops_infra.engine.connect import Master
from mlops_infra.engine.protocol.observe import ApiEndpoint, compile_observe
from mlops_infra.engine.protocol.parse import parse_answers
from mlops_infra.engine.run import Engine, Settings
from mlops_infra.phases.addon.objects import config_map
from mlops_infra.resources import ApiObjects
from mlops_infra.transport import Target

pytestmark = needs_binaries

# While /tmp/failures counts down, the request for an inventory goes to a closed port of the sandbox.
FLAKY_CURL = """\
#!/bin/sh
left=$(cat /tmp/failures)
[ "$left" -gt 0 ] || exec /usr/bin/curl "$@"
echo $((left - 1)) >/tmp/failures
sed '/configmaps.mlops-infra-/s/:6443/:6499/' | /usr/bin/curl "$@"
"""
# A stand-in for an API server that names the group of roles, and fails when it is asked for that group's types.
HALF_DISCOVERY = """\
import http.server, json
rbac = {"groupVersion": "rbac.authorization.k8s.io/v1", "version": "v1"}
answers = {
    "/api": {"kind": "APIVersions", "versions": ["v1"]},
    "/api/v1": {"kind": "APIResourceList", "groupVersion": "v1", "resources": [{"name": "pods", "kind": "Pod"}]},
    "/apis": {"kind": "APIGroupList", "groups": [{"name": "rbac.authorization.k8s.io", "versions": [rbac]}]},
}
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        answer = answers.get(self.path.partition("?")[0])
        self.send_response(200 if answer else 503)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(answer or {}).encode())
server = http.server.HTTPServer(("127.0.0.9", 6480), Handler)
open("/tmp/listens", "w").close()
server.serve_forever()
"""


@pytest.fixture(scope="module")
def hosts():
    made = BoxTransport()
    try:
        master = made.boxes["m1"]
        start_api_server(master)
        master.run("sed -i 's/api.example.test/127.0.0.9/' /etc/kubernetes/admin.conf; echo 0 >/tmp/failures")
        master.exchange("cat >/usr/local/bin/curl; chmod 755 /usr/local/bin/curl", FLAKY_CURL.encode())
        yield made
    finally:
        made.close()


@pytest.fixture
def up(hosts, tmp_path, monkeypatch):
    """Converges a component with these ConfigMaps. Returns the errors, and the ConfigMaps that it has afterwards."""
    monkeypatch.setattr(apply, "PAUSES", (0,))
    master = hosts.boxes["m1"]

    def run(component, names, failures=0):
        master.run(f"echo {failures} >/tmp/failures")
        maps = tuple(config_map(f"{component}-{name}", "default", {"a": "b"}) for name in names)
        phases = [Phase("part", "", (Step("part", API, (ApiObjects(component, maps, inventory=component),)),))]
        settings = Settings("site", (Master("m1", "127.0.0.9"),), tmp_path)
        with Engine(hosts, {"m1": Target("m1", "127.0.0.9")}, phases, settings) as engine:
            engine.plan()
            errors = [result.brief for result in engine.apply().failed]
        listed = master.run("kubectl --kubeconfig /etc/kubernetes/admin.conf get configmaps -o name").split()
        return errors, [line.rpartition("-")[2] for line in listed if f"/{component}-" in line]

    return run


def test_an_inventory_that_cannot_be_read_keeps_its_entries(up):
    assert up("shop", "ab") == ([], ["a", "b"])
    assert up("shop", "a", failures=99) == (["ConfigMap kube-system/mlops-infra-shop could not be read"], ["a", "b"])
    assert up("shop", "a", failures=3) == ([], ["a"])


def test_a_component_that_is_switched_off_is_not_taken_for_removed(up):
    assert up("off", "a") == ([], ["a"])
    assert up("off", "", failures=99) == (["ConfigMap kube-system/mlops-infra-off could not be read"], ["a"])
    assert up("off", "", failures=1) == ([], [])


def listed(master: Sandbox, probe, server):
    reply = master.exchange("sh -s", compile_observe([probe], NONCE, ApiEndpoint(server)))
    return parse_answers(reply.stdout, [probe], NONCE)[probe]


def test_a_failed_discovery_does_not_mean_that_a_type_is_absent(hosts):
    master = hosts.boxes["m1"]
    assert listed(master, ApiList("pools.example.test"), "https://127.0.0.9:6443") == ABSENT
    master.exchange("cat >/tmp/half.py", HALF_DISCOVERY.encode())
    master.start("exec python3 /tmp/half.py >/dev/null 2>&1 </dev/null")
    master.run("for i in $(seq 300); do [ -e /tmp/listens ] && exit; sleep 0.1; done; exit 1")
    answer = listed(master, ApiList("rolebindings"), "http://127.0.0.9:6480")
    assert isinstance(answer, Unknown) and "rolebindings" in answer.reason
