"""Which instances of PostgreSQL stream: the script against a kubectl that can fail, and what `doctor` makes of it."""

import json
import subprocess

import pytest

from mlops_infra.addons.ml.checks import _database
from mlops_infra.addons.ml.database import CLUSTER
from mlops_infra.addons.ml.streaming import STREAMING, STREAMING_SCRIPT, parse_streaming
from mlops_infra.core import CommandFact, Facts, Unknown
from reference_platform import reference_cluster

NODES = "postgres-1=w1 postgres-2=w2 postgres-3=w3 "
KUBECTL = """kubectl() {
  case "$*" in
  *"$FAILING"*) return 1 ;;
  *currentPrimary*) printf postgres-1 ;;
  *"get pods"*) echo "$NODES" ;;
  *pods/https:postgres-1:8000/proxy/pg/status) echo "$STATUS" ;;
  esac
}
"""


def status(second="streaming", third="streaming", **more):
    states = {"postgres-2": second, "postgres-3": third}
    senders = [{"applicationName": name, "state": state} for name, state in states.items() if state]
    said = {"isPrimary": True, "currentLsn": "0/5000000", "pod": {"metadata": {"name": "postgres-1"}}}
    return json.dumps(said | ({"replicationInfo": senders} if senders else {}) | more)


def ask(said, failing="nothing"):
    variables = {"NODES": NODES, "STATUS": said, "FAILING": failing}
    script = f"set -eu\n{KUBECTL}{STREAMING_SCRIPT}"
    return subprocess.run(["/bin/sh", "-c", script], env=variables, capture_output=True, text=True, check=True).stdout


@pytest.mark.parametrize(
    ("said", "replicas"),
    [(status(), ("postgres-2", "postgres-3")), (status("catchup"), ("postgres-3",)), (status("", ""), ())],
)
def test_a_replica_counts_only_while_it_streams(said, replicas):
    found = parse_streaming(ask(said))
    assert (found.primary, found.replicas, found.nodes["postgres-3"]) == ("postgres-1", replicas, "w3")


@pytest.mark.parametrize("failing", ["currentPrimary", "get pods", "--raw"])
def test_a_failed_query_is_unknown(failing):
    assert isinstance(parse_streaming(ask(status(), failing)), Unknown)


@pytest.mark.parametrize(
    "said",
    [status(isPrimary=False), status(currentLsn=""), status(mightBeUnavailableMaskedError="x"), status()[:-9], "[]"],
)
def test_an_answer_of_anything_but_a_running_primary_is_unknown(said):
    assert isinstance(parse_streaming(ask(said)), Unknown)


@pytest.mark.parametrize(
    ("said", "brief"),
    [
        (status(), None),
        (status(""), "PostgreSQL does not stream to postgres-2 on w2: one more failure stops writes"),
        (status("", ""), "PostgreSQL does not stream to postgres-2 on w2 and postgres-3 on w3: MLflow cannot write"),
        ("", "it is unknown which instances of PostgreSQL work"),
    ],
)
def test_doctor_does_not_trust_ready_pods(said, brief):
    hosts = {
        "masters": [{"name": "m1", "address": "10.0.1.1"}],
        "workers": [{"name": f"w{n}", "address": f"10.0.2.{n}"} for n in (1, 2, 3)],
    }
    cluster = reference_cluster({"name": "site", "ssh": {"user": "o"}, "hosts": hosts, "ml": {"tracking": True}})
    facts = Facts({CLUSTER: {"status": {"readyInstances": 3}}, STREAMING: CommandFact(0, ask(said))})
    fault = _database(cluster, facts)
    assert (fault and fault.brief) == brief
