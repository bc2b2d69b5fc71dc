"""The network policies: who may connect, their writer, and the platforms that get the enforcer."""

import json
import subprocess

import pytest

from ml_cluster import cluster
from mlops_infra.addons.policies.addon import ADDON, POLICIES
from mlops_infra.addons.policies.host import hosts_phase, no_rules
from mlops_infra.addons.policies.objects import ENFORCER, policies_objects, writer_settings
from mlops_infra.addons.policies.programs.rules import wanted_policies
from mlops_infra.addons.policies.programs.writer import write_policies
from mlops_infra.core import Absent, Facts
from mlops_infra.pod.common.web import RequestError

SITE = cluster(
    teams=[{"name": "vision"}, {"name": "speech"}],
    access={"operator_namespaces": ["apps", "shop"]},
    addons=[{"name": name, "namespace": name, "manifests": "x.yaml"} for name in ("ray", "speech")],
)
NODE = {
    "metadata": {"annotations": {"flannel.alpha.coreos.com/public-ip": "192.168.0.5"}},
    "spec": {"podCIDR": "10.244.3.0/24"},
    "status": {"addresses": [{"type": "InternalIP", "address": "10.0.2.1"}, {"type": "Hostname", "address": "w0"}]},
}


def service(kind="ClusterIP", node_port=None, namespace="vision", **spec):
    ports = [
        {"name": "http", "port": 80, "targetPort": 8000, "protocol": "TCP", "nodePort": node_port},
        {"name": "admin", "port": 81, "targetPort": 8001, "protocol": "TCP"},
    ]
    spec = {"type": kind, "selector": {"app": "web"}, "ports": ports, **spec}
    return {"metadata": {"namespace": namespace, "name": "web"}, "spec": spec}


def ingress(port=None, namespace="vision", **annotations):
    paths = [{"backend": {"service": {"name": "web", "port": port}}}] if port else [{"backend": {"resource": {}}}]
    named = {f"nginx.ingress.kubernetes.io/{key.replace('_', '-')}": text for key, text in annotations.items()}
    meta = {"namespace": namespace, "annotations": named}
    return {"metadata": meta, "spec": {"rules": [{"host": "bare"}, {"http": {"paths": paths}}]}}


def policies(services=(), ingresses=(), closed=()):
    return wanted_policies(writer_settings(SITE), closed, [NODE], services, ingresses)


def is_source(peer, source):
    if "ipBlock" in peer:
        return peer["ipBlock"]["cidr"] == source
    (wanted,) = peer["namespaceSelector"]["matchExpressions"]
    return "/" not in source and (source in wanted["values"]) == (wanted["operator"] == "In")


def admits(written, source, namespace, port, labels=("app",)):
    """Whether a namespace or a network reaches a pod with these labels, as Kubernetes defines it."""
    rules = []
    for (home, _), spec in written.items():
        selector = spec["podSelector"]
        keys = {*selector.get("matchLabels", ()), *(one["key"] for one in selector.get("matchExpressions", ()))}
        if home == namespace and keys <= set(labels):
            rules += spec["ingress"]
    return not rules or any(
        ("from" not in rule or any(is_source(peer, source) for peer in rule["from"]))
        and (
            "ports" not in rule or any(one["port"] <= port <= one.get("endPort", one["port"]) for one in rule["ports"])
        )
        for rule in rules
    )


def test_a_team_admits_itself_the_nodes_monitoring_and_the_add_ons():
    friends = ["vision", "monitoring", "kube-system", "ray", "10.0.2.1/32", "192.168.0.5/32", "10.244.3.0/32"]
    # An add-on in a team's namespace does not make that team trusted.
    strangers = ["speech", "apps", "default", "ingress-nginx", "mlops-ml", "10.0.2.9/32"]
    assert [one for one in friends + strangers if admits(policies(), one, "vision", 8000)] == friends


def test_the_operators_namespaces_are_one_team():
    assert admits(policies(), "shop", "apps", 1) and not admits(policies(), "vision", "apps", 1)


def test_of_an_endpoint_only_the_gateway_is_open():
    replica = ["mlops/endpoint"]
    assert [port for port in (8000, 15080, 15090) if admits(policies(), "speech", "vision", port, replica)] == [15080]
    assert not admits(policies(), "speech", "vision", 15080)


@pytest.mark.parametrize(
    ("published", "source", "ports"),
    [
        (service(), "speech", []),
        (service("NodePort", 30001), "speech", [8000]),
        (service("NodePort", 30001, selector=None), "speech", []),
        (service("LoadBalancer"), "10.9.0.0/16", [8000, 8001]),
        (service("LoadBalancer", loadBalancerSourceRanges=[" 10.9.0.0/16"]), "10.9.0.0/16", [8000, 8001]),
        (service("LoadBalancer", loadBalancerSourceRanges=["10.9.0.0/16"]), "speech", []),
        (service(externalIPs=["10.9.0.1"]), "10.9.0.0/16", [8000, 8001]),
    ],
)
def test_a_service_opens_the_ports_that_it_publishes(published, source, ports):
    written = policies([published])
    assert [port for port in (80, 8000, 8001, 9000) if admits(written, source, "vision", port)] == ports
    assert not admits(written, source, "vision", 8000, labels=())


@pytest.mark.parametrize(
    ("route", "ports"),
    [
        (ingress({"number": 80}), [8000]),
        (ingress({"name": "admin"}), [8001]),
        (ingress({"number": 80}, "speech"), []),
        (ingress(default_backend="web"), [8000, 8001]),
        (ingress(auth_url="http://web.vision.svc.cluster.local:81/check"), [8001]),
        (ingress(mirror_target="http://web.vision$request_uri"), [8000]),
        (ingress(namespace="speech", auth_url="http://web.vision.svc/"), []),
        (ingress(auth_url="http://[web.vision:port/"), []),
    ],
)
def test_an_ingress_opens_its_own_backends_to_the_controller_alone(route, ports):
    written = policies([service()], [route])
    assert [port for port in (8000, 8001) if admits(written, "ingress-nginx", "vision", port)] == ports
    assert not any(admits(written, "speech", "vision", port) for port in ports)


def test_a_service_outside_users_namespaces_closes_nothing():
    assert admits(policies([service("NodePort", 30001, "ray")]), "vision", "ray", 9000)


def test_a_team_that_has_left_stays_closed_unless_an_add_on_takes_its_namespace():
    written = policies(closed=["former", "ray"])
    assert admits(written, "former", "former", 1) and not admits(written, "vision", "former", 1)
    assert admits(written, "vision", "ray", 1)


def test_users_reach_the_platforms_services_and_not_its_metrics():
    ports = (1, 5000, 8333, 9099, 9100, 9101, 9187, 65535)
    assert [port for port in ports if not admits(policies(), "vision", "mlops-ml", port)] == [9100, 9187]
    assert all(admits(policies(), source, "mlops-ml", 9100) for source in ("monitoring", "mlops-ml", "10.0.2.1/32"))


class FakeApi:
    def __init__(self):
        names = ("vision", "speech", "apps", "mlops-ml")
        self.lists = {"nodes": [NODE], "services": [], "ingresses": []}
        self.lists["namespaces"] = [{"metadata": {"name": name}, "status": {"phase": "Active"}} for name in names]
        self.policies = {}
        self.writes = []
        self.refused = ""

    def items(self, path):
        kind = path.rpartition("/")[2]
        if kind == self.refused:
            raise RequestError(path, 503, "unavailable")
        return list(self.policies.values()) if kind == "networkpolicies" else self.lists[kind]

    def call(self, method, path, body=None):
        if method == "GET":
            return {"metadata": {"uid": "u"}}
        if body["metadata"]["namespace"] == self.refused:
            raise RequestError(path, 403, "forbidden")
        self.writes.append(method)
        self.policies[body["metadata"]["namespace"], body["metadata"]["name"]] = json.loads(json.dumps(body))
        return body

    def delete(self, path):
        *_, namespace, _, name = path.split("/")
        del self.policies[namespace, name]


def write(api):
    api.writes.clear()
    return write_policies(api, "owner", writer_settings(SITE))


def test_the_writer_restores_ours_follows_services_and_leaves_those_of_users():
    api = FakeApi()
    api.policies["vision", "own"] = {"metadata": {"namespace": "vision", "name": "own"}, "spec": {}}
    api.lists["services"] = [service("NodePort", 30001)]
    assert write(api) and ("vision", "mlops-infra-service-web") in api.policies
    assert write(api) and api.writes == []
    api.policies["vision", "mlops-infra-users"]["spec"]["ingress"] = [{}]
    del api.policies["speech", "mlops-infra-users"]
    api.lists["services"] = []
    assert write(api) and api.writes == ["PUT", "POST"]
    assert [name for home, name in api.policies if home == "vision"] == [
        "own",
        "mlops-infra-users",
        "mlops-infra-endpoints",
    ]


def test_a_failed_read_deletes_nothing_and_a_refusal_stops_no_other_policy():
    api = FakeApi()
    api.lists["services"] = [service("NodePort", 30001)]
    api.refused = "apps"
    assert not write(api) and ("vision", "mlops-infra-service-web") in api.policies
    api.refused = "services"
    with pytest.raises(RequestError):
        write(api)
    assert ("vision", "mlops-infra-service-web") in api.policies


def decided(site, *names, enforcer=None):
    listed = tuple({"metadata": {"namespace": "shop", "name": name}} for name in names)
    running, findings = ADDON.decide_defaults(site, Facts({POLICIES: listed, ENFORCER: enforcer or Absent()}))
    return ADDON.is_on(running), " ".join(finding.brief for finding in findings)


def test_the_enforcer_comes_by_default_and_stays_when_users_add_policies():
    assert decided(SITE) == decided(SITE, "mlops-infra-users") == (True, "")
    assert decided(SITE, "deny-all", enforcer={"kind": "DaemonSet"}) == (True, "")


def test_a_deleted_enforcer_returns_although_users_have_policies():
    assert decided(SITE, "deny-all", "mlops-infra-users") == (True, "")


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({}, "shop/deny-all"),
        ({"network": {"cni": "none"}}, "your own CNI"),
        ({"hosts": {"masters": [{"name": "m", "address": "10.0.1.1", "adopted": True}]}}, "adopted"),
    ],
)
def test_some_platforms_get_it_only_on_request_and_their_plan_says_why(changes, reason):
    is_on, said = decided(cluster(**changes), "deny-all")
    assert not is_on and reason in said
    for choice in (True, False):
        network = changes.get("network", {}) | {"policies": choice}
        assert decided(cluster(**changes | {"network": network}), "deny-all") == (choice, "")


def test_the_gate_follows_a_working_enforcer_and_the_removal_follows_its_deletion():
    on, *_ = hosts_phase(SITE, None).steps
    off, *_ = hosts_phase(cluster(network={"policies": False}), None).steps
    assert {step.phase for step in on.needs} == {"hosts", "policies-ready"}
    assert {step.phase for step in off.needs} == {"hosts", "policies"} and off.resources == (no_rules(),)


def test_the_gate_is_loaded_again_whenever_nftables_service_has_deleted_it():
    step, *_ = hosts_phase(SITE, None).steps
    (drop_in,) = (one for one in step.resources if "nftables.service.d" in one.id)
    for moment in ("ExecStartPost", "ExecReload", "ExecStopPost"):
        assert f"{moment}=-/usr/sbin/nft -f /etc/mlops-infra/pod-gate.nft" in drop_in.data.decode()


RULES = """\
*filter
-A KUBE-POD-FW-A -m mark ! --mark 0x10000/0x10000 -j REJECT \n\
-A KUBE-ROUTER-OUTPUT -m comment --comment "vision/ray in" -d 10.244.1.7 -j KUBE-POD-FW-A
-A KUBE-ROUTER-INPUT -m comment --comment "vision/ray out" -s 10.244.1.7 -j KUBE-POD-FW-A \n\
-A KUBE-ROUTER-INPUT -m comment --comment "ray/head out" -s 10.244.1.8 -j KUBE-POD-FW-B \n\
-A KUBE-ROUTER-INPUT -m mark --mark 0x20000/0x20000 -j ACCEPT
-A KUBE-ROUTER-INPUT -j KUBE-NWPLCY-TAIL
-A KUBE-NWPLCY-COMMON -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
COMMIT
"""


@pytest.mark.parametrize("status", [0, 1])
def test_the_script_opens_the_gate_only_for_pods_whose_rules_are_in_force(tmp_path, status):
    config = next(one for one in policies_objects(SITE) if "gate.nft" in one.get("data", ()))
    files = {f"ours/{name}": text for name, text in config["data"].items()}
    files["real/iptables-restore"] = f"#!/bin/sh\ncat >restored; exit {status}\n"
    files["real/nft"] = "#!/bin/sh\ncat >gate\n"
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text.replace("/etc/mlops/policies", "ours").replace("/run/enforced", "enforced"))
        (tmp_path / name).chmod(0o755)
    command = ["iptables-restore", "--noflush", "-T", "filter"]
    variables = {"PATH": f"{tmp_path}/ours:{tmp_path}/real:/usr/bin:/bin"}
    done = subprocess.run(command, input=RULES, text=True, cwd=tmp_path, env=variables, check=False)
    targets = [line.split()[-1] for line in (tmp_path / "restored").read_text().splitlines()]
    assert targets == ["*filter", "DROP", "KUBE-POD-FW-A", "KUBE-POD-FW-A", "KUBE-POD-FW-B", "ACCEPT", "COMMIT"]
    assert done.returncode == status
    assert (tmp_path / "gate").exists() == (tmp_path / "enforced").exists() == (status == 0)
    if status == 0:
        assert (tmp_path / "gate").read_text().splitlines()[-4:] == [
            "flush chain inet mlops_infra_pods enforced",
            "add rule inet mlops_infra_pods enforced ip daddr 10.244.1.7 accept",
            "flush chain inet mlops_infra_pods readers",
            "add rule inet mlops_infra_pods readers ip saddr 10.244.1.8 accept",
        ]


@pytest.mark.parametrize(
    ("changes", "is_limited"),
    [
        ({"teams": [{"name": "a"}]}, True),
        ({}, False),
        ({"teams": [{"name": "a"}], "network": {"policies": False}}, False),
    ],
)
def test_with_teams_no_ingress_leads_to_an_address_of_its_choice(changes, is_limited):
    names = [one["metadata"]["name"] for one in policies_objects(cluster(**changes))]
    assert ("mlops-infra-ingress-detours" in names) == is_limited
