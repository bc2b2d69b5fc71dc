"""`network.backend`."""

import json

import pytest

from mlops_infra.addons.flannel.addon import ADDON as FLANNEL
from mlops_infra.addons.flannel.addon import backend_findings
from mlops_infra.core import ApiObject, Facts
from mlops_infra.phases.preflight.ports import udp_targets
from mlops_infra.resources.api_objects import probe_of

BACKENDS = {
    "vxlan": {"Type": "vxlan"},
    "vxlan-direct": {"Type": "vxlan", "DirectRouting": True},
    "host-gw": {"Type": "host-gw"},
}


def flannel(make, context, backend):
    return FLANNEL.phase(make(network={"backend": backend}), context).steps[0].resources[0]


@pytest.mark.parametrize("backend", BACKENDS)
def test_flannel_gets_it_and_only_a_tunnel_needs_its_port(make, context, backend):
    config = flannel(make, context, backend).manifests[1]["data"]["net-conf.json"]
    assert json.loads(config)["Backend"] == BACKENDS[backend]
    cluster = make(network={"backend": backend})
    assert bool(udp_targets(cluster, cluster.nodes[0])) == (backend != "host-gw")


@pytest.mark.parametrize("after", BACKENDS)
@pytest.mark.parametrize("before", BACKENDS)
def test_a_change_restarts_flannel_or_is_refused(make, context, before, after):
    facts = Facts({probe_of(one): one for one in flannel(make, context, before).manifests})
    assert ApiObject("v1", "ConfigMap", "kube-flannel-cfg", "kube-flannel") in facts
    change = flannel(make, context, after).diff(facts)
    assert (change is None) if before == after else ("~ DaemonSet" in change.diff)
    refused = list(backend_findings(make(network={"backend": after}), facts))
    assert bool(refused) == (before != after and "host-gw" in (before, after))
