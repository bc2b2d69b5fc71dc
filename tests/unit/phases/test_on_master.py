"""A platform without a load balancer: HAProxy for HTTP and HTTPS on its master."""

import subprocess
from dataclasses import replace

import pytest

from mlops_infra.addons.ml.shared import public_host
from mlops_infra.core import Facts, PutFile, ReadText, Shell
from mlops_infra.model.entrance import entrance_address, has_entrance, public_address
from mlops_infra.model.load import load_text
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.phases.host.phase import hosts_phase
from mlops_infra.phases.lb.phase import lb_phase
from mlops_infra.phases.preflight.ports import CLIENTS, guarded_ports, services
from mlops_infra.phases.preflight.report import parse_report
from mlops_infra.phases.preflight.used_hosts import used_findings, used_script

FILE = """\
name: ml
ssh: {user: ubuntu}
hosts:
  masters: [{name: gpu-1, address: 10.0.0.11, taints: []}]
ingress: {domain: ml.example.test}
ml: {tracking: true}
"""
ON_MASTER = FILE + "lb: {on_master: true}\n"
WORKER = "  workers: [{name: gpu-2, address: 10.0.0.12}]\n"
BALANCER = "  lb: [{name: lb-1, address: 10.0.0.10}]\n"


@pytest.fixture
def load(tmp_path):
    return lambda text, hosts="": load_text(text.replace("hosts:\n", f"hosts:\n{hosts}"), tmp_path / "cluster.yaml")


def config_on(host, cluster, context):
    (step,) = (step for step in lb_phase(cluster, context).steps if step.host == host)
    (file,) = (one for one in step.resources if one.id == "file:/etc/haproxy/haproxy.cfg")
    return file.resource.data.decode()


def test_haproxy_on_the_master_leaves_the_port_of_the_api_alone(load, context):
    binds = [
        line.split()[1]
        for line in config_on("gpu-1", load(ON_MASTER).cluster, context).splitlines()
        if " bind " in line
    ]
    assert binds == ["*:80", "*:443", "*:8404"]
    assert lb_phase(load(FILE).cluster, context).steps == ()


@pytest.mark.tools
def test_haproxy_accepts_the_configuration_of_a_master(load, context, tmp_path):
    (path := tmp_path / "haproxy.cfg").write_text(config_on("gpu-1", load(ON_MASTER).cluster, context))
    done = subprocess.run(["haproxy", "-c", "-f", path], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "[WARNING]" not in done.stderr


def test_growth_and_maintenance_change_neither_its_file_nor_the_urls(load, context):
    alone = load(ON_MASTER).cluster
    grown = load(ON_MASTER, WORKER + BALANCER).cluster
    in_maintenance = replace(context, maintenance=frozenset({"gpu-1"}))
    assert config_on("gpu-1", grown, in_maintenance) == config_on("gpu-1", alone, context)
    assert public_host(grown, "mlflow") == public_host(alone, "mlflow") == "mlflow.ml.example.test"
    assert (entrance_address(alone), entrance_address(grown)) == ("10.0.0.11", "10.0.0.10")


def test_grants_name_another_https_port(load):
    cluster = load(FILE + "lb: {on_master: true, ingress: {https_port: 8443}}\n").cluster
    assert public_host(cluster, "s3") == "s3.ml.example.test:8443"


def test_people_reach_a_rented_server_by_its_outer_address(load):
    cluster = load(ON_MASTER.replace("address: 10.0.0.11", "address: 203.0.113.7, internal_address: 10.0.0.11")).cluster
    assert (entrance_address(cluster), public_address(cluster)) == ("10.0.0.11", "203.0.113.7")


@pytest.mark.parametrize(
    ("more", "hosts", "is_reachable"),
    [
        ("", "", False),
        ("", WORKER, False),
        ("", BALANCER, True),
        ("lb: {on_master: true}", "", True),
        ("lb: {external: 10.0.0.9}", "", True),
        ("lb: {external: 10.0.0.9, api_port: 443}", "", False),
        ("metallb: {pool: [10.0.0.100-10.0.0.110]}", "", True),
        ("metallb: {enabled: false, pool: [10.0.0.100-10.0.0.110]}", "", False),
        ("metallb: {pools: {spare: {addresses: [10.0.0.100-10.0.0.110], auto_assign: false}}}", "", False),
    ],
)
def test_ml_services_without_a_way_in_are_named(load, more, hosts, is_reachable):
    loaded = load(FILE + more, hosts)
    assert has_entrance(loaded.cluster) is is_reachable
    assert any("nobody can log in" in one.message for one in loaded.warnings) is not is_reachable


@pytest.mark.parametrize("setting", ["ingress: {https_port: 6443}", "stats: {port: 10250}", "stats: {port: 80}"])
def test_a_port_that_the_master_needs_otherwise_is_refused(load, setting):
    with pytest.raises(ConfigProblems):
        load(FILE + f"lb: {{on_master: true, {setting}}}\n")


def test_firewalls_open_the_web_ports_and_guard_the_statistics(load):
    cluster = load(ON_MASTER + "security: {firewall: true}\n").cluster
    assert any(
        one.servers == ("10.0.0.11",) and one.clients == (CLIENTS,) and 443 in one.ports for one in services(cluster)
    )
    assert ("8404",) in [one.ports for one in guarded_ports(cluster, "master")]


@pytest.mark.parametrize(
    ("said", "brief"),
    [
        ("listen-before-haproxy 01BB\nlisten-before-haproxy 0016\n", "port 443 is in use"),
        ("other-haproxy yes\nlisten-before-haproxy 0050\n", "a HAProxy that mlops-infra did not set up"),
    ],
)
@pytest.mark.parametrize("state", ["prepared no\nnew yes\n", "prepared yes\nnew no\n"])
def test_another_web_server_is_refused_also_on_a_running_master(load, said, brief, state):
    cluster = load(ON_MASTER).cluster
    (master,) = cluster.hosts.masters
    assert "listen-before-haproxy" in used_script(cluster, master)
    (finding,) = used_findings(cluster, master, parse_report(state + said), Facts())
    assert finding.severity == "refuse"
    assert finding.brief.startswith(brief)


@pytest.mark.parametrize(("known", "waits"), [("", False), ("10.0.0.11 api.ml.internal\n", True)])
def test_the_api_moves_to_a_new_load_balancer_only_when_that_listens(load, context, known, waits):
    steps = hosts_phase(load(ON_MASTER, BALANCER).cluster, context).steps
    (step,) = (one for one in steps if one.host == "gpu-1")
    (entry,) = (one for one in step.resources if one.id == "hosts-entries:/etc/hosts")
    change = entry.diff(Facts({ReadText("/etc/hosts"): f"127.0.0.1 localhost\n{known}"}))
    assert [type(action) for action in change.actions] == ([Shell, PutFile] if waits else [PutFile])
