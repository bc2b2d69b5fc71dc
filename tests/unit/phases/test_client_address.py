"""The client's address behind our HAProxy: who sends it, who is believed, and what stays of a site's settings."""

import json
import subprocess
from ipaddress import ip_address, ip_network

import pytest

from mlops_infra.addons.ingress import traefik
from mlops_infra.addons.ingress.addon import ADDON
from mlops_infra.addons.ingress.client_address import merged_settings, nginx_settings
from mlops_infra.addons.ingress.entry_points import entry_objects
from mlops_infra.addons.ingress.nginx import INGRESS_CONFIG
from mlops_infra.core import ABSENT, API, CommandFact, Facts, PutFile, Shell, Stat, StepId
from mlops_infra.migrations.new_defaults import arriving_defaults
from mlops_infra.model.client_address import proxy_senders, trusted_sources
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.lb.phase import client_address_phase, lb_phase
from mlops_infra.phases.lb.proxy_protocol import _IS_ON
from mlops_infra.phases.preflight.ports import guarded_ports
from mlops_infra.render import parse_documents
from mlops_infra.resources.api_objects import probe_of

CONFIG = "/etc/haproxy/haproxy.cfg"
MASTER = {"name": "m", "address": "10.0.0.11", "taints": []}
BALANCER = {"name": "lb", "address": "10.0.0.10"}
WORKER = {"name": "w", "address": "10.0.0.21"}
ONE_SERVER = {"hosts": {"masters": [MASTER]}, "lb": {"on_master": True}}
TWO_NODES = ONE_SERVER | {"hosts": {"masters": [MASTER], "workers": [WORKER]}}
BALANCED = {"hosts": {"lb": [BALANCER], "masters": [MASTER], "workers": [WORKER]}}
DECLINED = {"lb": {"on_master": True, "ingress": {"proxy_protocol": False}}}
NGINX = {"ingress": {"controller": "nginx"}, "logging": {"store": "none"}}


def platform(sections):
    return Cluster.model_validate({"name": "site", "ssh": {"user": "ops"}, **sections})


@pytest.mark.parametrize(
    ("sections", "senders"),
    [
        (ONE_SERVER, ["m"]),
        (BALANCED, ["lb"]),
        (BALANCED | {"lb": {"on_master": True}}, ["lb", "m"]),
        (ONE_SERVER | DECLINED, []),
        (ONE_SERVER | {"network": {"cni": "none"}}, []),
        (BALANCED | {"ingress": {"controller": "none"}}, []),
        ({"hosts": {"masters": [MASTER]}}, []),
        ({"hosts": {"lb": [BALANCER], "masters": [MASTER | {"adopted": True}]}}, []),
    ],
)
def test_each_haproxy_of_ours_sends_the_address_by_default(sections, senders):
    cluster = platform(sections)
    assert [host.name for host in proxy_senders(cluster)] == senders
    running = {"lb.ingress.proxy_protocol": False}
    lines = arriving_defaults(cluster, sections, running, confines_pods=True)
    assert any("`lb.ingress.proxy_protocol: false`" in line for line in lines) == bool(senders)


@pytest.mark.parametrize(
    ("more", "gateways", "pods"),
    [
        ({}, ["10.244.0.1", "10.244.7.0", "10.244.255.1"], ["10.244.0.2", "10.244.7.129"]),
        ({"kubeadm": {"controller_manager_args": {"node-cidr-mask-size": "23"}}}, ["10.244.2.1"], ["10.244.1.1"]),
    ],
)
def test_the_masters_addresses_in_the_pod_network_are_believed_and_no_pod(more, gateways, pods):
    networks = [ip_network(source) for source in trusted_sources(platform(TWO_NODES | more))]
    asked = [MASTER["address"], *gateways, *pods, WORKER["address"], "10.0.0.99"]
    believed = [address for address in asked if any(ip_address(address) in network for network in networks)]
    assert believed == [MASTER["address"], *gateways]


def test_traefik_believes_a_masters_addresses_only_at_ports_that_no_other_client_reaches():
    cluster = platform(TWO_NODES)
    *_, settings, deployment = traefik.objects(cluster)
    arguments = deployment["spec"]["template"]["spec"]["containers"][0]["args"]
    assert {one.partition("=")[2] for one in arguments if "trustedips" in one} == {"127.0.0.1"}
    assert {"--entrypoints.http.address=:8080", "--entrypoints.relay-http.address=:8081"} <= set(arguments)
    (relay,) = (document["tcp"] for document in parse_documents(settings["data"]["health.yaml"]))
    assert relay["services"]["relay-https"]["loadBalancer"]["servers"] == [{"address": "127.0.0.1:8443"}]
    assert [router["middlewares"] for router in relay["routers"].values()] == [["only-haproxy"]] * 2
    assert relay["middlewares"]["only-haproxy"]["ipAllowList"]["sourceRange"] == trusted_sources(cluster)


@pytest.mark.parametrize(
    ("sections", "policy", "peers"),
    [
        (ONE_SERVER, "Local", {"30062": ("hosts",)}),
        (TWO_NODES, "Cluster", {"30062": ("hosts",), "32624": ("hosts", "pods")}),
        (BALANCED, "Cluster", {"30062": ("hosts",), "32624": ("hosts", "pods")}),
        (TWO_NODES | DECLINED, "Cluster", {}),
    ],
)
def test_a_node_port_keeps_the_clients_address_or_is_closed(sections, policy, peers):
    cluster = platform(sections)
    plain = next(one for one in entry_objects(cluster) if one["kind"] == "Service")
    assert plain["spec"]["externalTrafficPolicy"] == policy
    guards = {guard.ports[0]: guard.peers for guard in guarded_ports(cluster, "master")}
    assert {port: guards[port] for port in ("30062", "32624") if port in guards} == peers


def actions_of(phase, *, is_on):
    """What the phase does to HAProxy's configuration on the master."""
    (step,) = phase.steps
    (resource,) = (one for one in step.resources if one.id in (f"file:{CONFIG}", "haproxy:proxy-protocol"))
    change = resource.diff(Facts({Stat(CONFIG): ABSENT, _IS_ON: CommandFact(0 if is_on else 1, "")}))
    return change.actions if change else ()


def written(actions):
    (file,) = (action for action in actions if isinstance(action, PutFile))
    return file.content.decode()


def test_a_master_switches_on_after_the_controller_and_off_before_it(context):
    cluster = platform(ONE_SERVER)
    assert " send-proxy " not in written(actions_of(lb_phase(cluster, context), is_on=False))
    switch = client_address_phase(cluster, context)
    assert StepId("ingress-ready", API) in switch.steps[0].after
    actions = actions_of(switch, is_on=False)
    assert isinstance(actions[0], Shell) and "30062" in actions[0].script
    assert " send-proxy " in written(actions) and "10.0.0.11:30063" in written(actions)
    assert written(actions_of(lb_phase(cluster, context), is_on=True)) == written(actions)
    assert not actions_of(switch, is_on=True)
    declined = platform(ONE_SERVER | DECLINED)
    assert " send-proxy " not in written(actions_of(lb_phase(declined, context), is_on=True))
    assert StepId("lb", "m") in ADDON.phase(declined, context).steps[0].after


@pytest.mark.tools
def test_haproxy_accepts_the_protocol_on_a_master(context, tmp_path):
    path = tmp_path / "haproxy.cfg"
    path.write_text(written(actions_of(client_address_phase(platform(ONE_SERVER), context), is_on=False)))
    done = subprocess.run(["haproxy", "-c", "-f", path], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "[WARNING]" not in done.stderr


def nginx_change(sections, context, entries):
    """The change of a cluster that differs only in these entries of the ConfigMap."""
    objects, *_ = ADDON.resources(platform(sections | NGINX), context)
    found = dict.fromkeys(objects.probes(), ABSENT) | {probe_of(one): one for one in objects.manifests}
    found[INGRESS_CONFIG] = found[INGRESS_CONFIG] | {"data": {"allow-snippet-annotations": "false"} | entries}
    return objects.diff(Facts(found))


def applied_entries(change):
    """The entries that a change applies, or None if it leaves the ConfigMap alone."""
    assert not any("undeclared" in action.title for action in change.actions)
    lines = (line for action in change.actions for line in (action.stdin or b"").splitlines())
    named = (json.loads(line) for line in lines if b'"ConfigMap"' in line and b"allow-snippet" in line)
    return next((one["data"] for one in named), None)


def test_the_sites_settings_of_nginx_stay_when_the_protocol_comes_and_goes(context):
    site = {
        "use-gzip": "true",
        "http-snippet": "map $host $shop { default 1; }  # without a line end",
        "stream-snippet": "server { listen 9000; return ok; }\n",
        "bind-address": "0.0.0.0,::",
    }
    switched_on = site | applied_entries(nginx_change(ONE_SERVER, context, site))
    for key, ours in nginx_settings(platform(ONE_SERVER | NGINX)).items():
        assert site[key] in switched_on[key]
        assert ours.removeprefix("0.0.0.0") in switched_on[key]
    assert applied_entries(nginx_change(ONE_SERVER, context, switched_on)) is None
    switched_off = switched_on | applied_entries(nginx_change(ONE_SERVER | DECLINED, context, switched_on))
    assert switched_off == site | {"allow-snippet-annotations": "false"}
    assert applied_entries(nginx_change(ONE_SERVER | DECLINED, context, switched_off)) is None


def test_a_config_map_that_cannot_be_read_is_not_written(context):
    objects, *_ = ADDON.resources(platform(ONE_SERVER | NGINX), context)
    change = objects.diff(Facts(dict.fromkeys(objects.probes() - {INGRESS_CONFIG}, ABSENT)))
    assert applied_entries(change) is None and "could not be read" in change.reason
    assert applied_entries(objects.diff(Facts({}))), "there is no cluster yet"


def test_our_entries_leave_with_the_protocol(context):
    ours = nginx_settings(platform(ONE_SERVER | NGINX))
    assert applied_entries(nginx_change(ONE_SERVER | DECLINED, context, ours)) == {"allow-snippet-annotations": "false"}


@pytest.mark.parametrize(
    ("site", "directives"),
    [
        ({"use-forwarded-headers": "true"}, 0),
        ({"enable-real-ip": "True"}, 0),
        ({"http-snippet": "real_ip_header CF-Connecting-IP;\n"}, 1),
        ({"use-forwarded-headers": "false", "http-snippet": "# no real_ip_header\n"}, 1),
    ],
)
def test_nginx_never_gets_a_second_source_of_the_address(site, directives):
    ours = nginx_settings(platform(ONE_SERVER | NGINX))
    merged = merged_settings(ours, site)
    assert sum(line.startswith("real_ip_header") for line in merged["http-snippet"].splitlines()) == directives
    assert merged_settings(ours, site | merged) == merged
