"""A script at the API, when the connection to the first master is lost."""

from types import SimpleNamespace

import pytest
from sick import cluster_of

from mlops_infra.app import masters
from mlops_infra.errors import InfraError, UnreachableError


@pytest.mark.parametrize(("once", "runs"), [(False, 3), (True, 1)])
def test_only_a_script_that_may_be_repeated_goes_to_the_next_master(monkeypatch, once, runs):
    cluster, sent = cluster_of(), []

    def exchange(_command, script, **_):
        sent.append(script)
        raise UnreachableError("the connection was lost")

    monkeypatch.setattr(masters, "targets_of", lambda _: {one.name: one for one in cluster.hosts.masters})
    transport = SimpleNamespace(connect=lambda _: SimpleNamespace(exchange=exchange))
    with pytest.raises(InfraError) as raised:
        masters.at_api(SimpleNamespace(cluster=cluster), transport, "true", InfraError("not done"), once=once)
    assert len(sent) == runs and "the connection was lost" in raised.value.details
