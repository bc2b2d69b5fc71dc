"""The pods of CoreDNS are spread on platforms that are meant to survive the loss of a node."""

import json
import shlex

import pytest

from ml_cluster import cluster
from mlops_infra.core import ABSENT, UNKNOWN, Facts
from mlops_infra.phases.dns import DnsReplicas, SpreadDns, dns_phase


@pytest.mark.parametrize(("generation", "restarts"), [(1, True), (2, False)])
def test_coredns_is_restarted_once(generation, restarts):
    (probe,) = SpreadDns().probes()
    assert bool(SpreadDns().diff(Facts({probe: {"metadata": {"generation": generation}}}))) is restarts


@pytest.mark.parametrize(
    ("settings", "is_spread"),
    [
        ({"workers": 3, "monitoring": {"enabled": False}}, True),
        ({"workers": 2, "monitoring": {"replicas": 2}}, True),
        ({"workers": 2}, False),
        ({"workers": 3, "ml": {"tracking": False, "registry": False}}, False),
    ],
)
def test_it_is_for_copies_of_the_ml_data_and_for_the_standby_of_monitoring(context, settings, is_spread):
    assert bool(dns_phase(cluster(**settings), context).steps) is is_spread


def test_a_platform_with_its_own_pod_network_is_left_alone(context):
    assert not dns_phase(cluster(network={"cni": "none"}, monitoring={"replicas": 2}), context).steps


def coredns(replicas, **metadata):
    return {"metadata": metadata, "spec": {"replicas": replicas}}


MARKED = {"mlops-infra/compact": "true"}


@pytest.mark.parametrize(
    ("is_compact", "found", "replicas"),
    [
        (True, UNKNOWN, 1),
        (True, coredns(2), 1),
        (True, coredns(1, annotations=MARKED), None),
        (True, ABSENT, None),
        (False, coredns(1, annotations=MARKED), 2),
        (False, coredns(3, annotations=MARKED), 3),
        (False, coredns(1), None),
        (False, coredns(2), None),
        (False, UNKNOWN, None),
    ],
)
def test_coredns_has_one_pod_only_while_the_platform_is_compact(is_compact, found, replicas):
    resource = DnsReplicas(is_compact)
    change = resource.diff(Facts(dict.fromkeys(resource.probes(), found)))
    if replicas is None:
        assert change is None
        return
    patch = json.loads(shlex.split(change.actions[0].script.splitlines()[-1])[-1])
    assert patch["spec"] == {"replicas": replicas}
    assert patch["metadata"]["annotations"] == (MARKED if is_compact else dict.fromkeys(MARKED))


def test_the_second_pod_comes_with_workers_also_after_an_upgrade_has_dropped_the_mark(context):
    (resource,) = dns_phase(cluster(workers=1, compact=True), context).steps[0].resources
    (probe,) = resource.probes()
    assert '"replicas": 2' in resource.diff(Facts({probe: coredns(1)})).actions[0].script
    assert resource.diff(Facts({probe: coredns(2)})) is None
