"""The last lines of `up`. The name server is a stand-in."""

import socket
from dataclasses import replace
from pathlib import Path

import pytest

from mlops_infra.app.next_steps import next_steps
from mlops_infra.app.status import status_of, status_probes
from mlops_infra.cli.options import Options
from mlops_infra.core import API, Facts
from mlops_infra.engine.observation import Observation
from mlops_infra.kube.ingress_service import INGRESS_LB
from mlops_infra.model.load import load_text
from mlops_infra.model.site import Site
from mlops_infra.phases.earlier_operators import IN_NAMESPACES
from mlops_infra.terminal.console import Style
from mlops_infra.ui.next_steps import next_steps_shape, next_steps_text
from reference_platform import pinned_text

FILE = """\
name: ml
ssh: {user: ubuntu}
hosts:
  masters: [{name: gpu-1, address: 10.0.0.11}]
ingress: {domain: ml.example.test}
ml: {tracking: true}
"""
ON_MASTER = FILE + "lb: {on_master: true}\n"
NAMES = [f"{name}.ml.example.test" for name in ("grafana", "prometheus", "alertmanager", "mlflow", "s3")]
NOBODY = {IN_NAMESPACES: ()}
SOMEBODY = {IN_NAMESPACES: ({"metadata": {"name": "ada"}},)}


@pytest.fixture
def records(monkeypatch):
    known = {"10.0.0.11": "10.0.0.11"}

    def look_up(name, *_, **__):
        if name not in known:
            raise socket.gaierror
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (known[name], 0))]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    return known


@pytest.fixture
def steps_after(tmp_path, records):
    def steps(text, api, *, has_changed=True):
        cluster = load_text(pinned_text(text), tmp_path / "cluster.yaml").cluster
        assert api.keys() <= status_probes(cluster)[API]
        status = status_of(cluster, Observation({}, Facts(api)), Site(tmp_path / "cluster.yaml", lab=False))
        return next_steps(cluster, status, has_changed=has_changed)

    return steps


def test_a_new_platform_gets_its_record_its_line_and_its_first_grant(steps_after):
    options = replace(Options(), config=Path("my site.yaml"))
    text = next_steps_text(steps_after(ON_MASTER, NOBODY), Style(), options.program)
    assert "*.ml.example.test. IN A 10.0.0.11\n" in text
    assert f" 10.0.0.11 {' '.join(NAMES)}\n" in text
    assert text.endswith(
        "mlops-infra -c 'my site.yaml' access kubeconfig --role operator --for ada --out ada.kubeconfig"
    )


def test_nothing_is_left_once_the_names_resolve_and_somebody_has_access(steps_after, records):
    records |= dict.fromkeys(NAMES, "10.0.0.11")
    assert next_steps_text(steps_after(ON_MASTER, SOMEBODY), Style(), ("mlops-infra",)) == ""
    with_balancer = ON_MASTER.replace("hosts:\n", "hosts:\n  lb: [{name: lb-1, address: 10.0.0.10}]\n")
    assert steps_after(with_balancer, SOMEBODY).dns.address == "10.0.0.10"


def test_an_up_without_changes_looks_up_names_only_until_the_platform_is_used(steps_after):
    assert steps_after(ON_MASTER, NOBODY, has_changed=False).dns
    assert not steps_after(ON_MASTER, SOMEBODY, has_changed=False).dns


def test_grants_that_cannot_be_read_are_not_taken_for_none(steps_after):
    assert steps_after(ON_MASTER, {}).grant == ()


def test_the_record_has_the_address_that_metallb_has_assigned(steps_after):
    service = {"status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.104"}]}}}
    steps = steps_after(FILE + "metallb: {pool: [10.0.0.100-10.0.0.110]}\n", {**NOBODY, INGRESS_LB: service})
    assert next_steps_shape(steps)["dns_record"] == "*.ml.example.test. IN A 10.0.0.104"


def test_a_host_that_is_known_by_name_gets_an_alias(steps_after):
    named = ON_MASTER.replace("address: 10.0.0.11", "address: gpu.example.org, internal_address: 10.0.0.11")
    shape = next_steps_shape(steps_after(named, NOBODY))
    assert (shape["dns_record"], shape["hosts_line"]) == ("*.ml.example.test. IN CNAME gpu.example.org.", None)


def test_with_teams_the_first_grant_is_for_a_team(steps_after):
    assert steps_after(ON_MASTER + "teams: [{name: vision}]\n", NOBODY).grant[-2:] == ("--team", "vision")
