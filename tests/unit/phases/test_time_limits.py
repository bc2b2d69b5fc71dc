"""`timeouts.scale` reaches kubeadm, and changes nothing that a plan compares."""

from __future__ import annotations

import subprocess

import pytest
from pydantic import ValidationError

from mlops_infra.core import SCALE_VARIABLE, Facts, PutFile
from mlops_infra.model.sections.timeouts import without_timeouts
from mlops_infra.phases.kubeadm.config import init_yaml, join_document
from mlops_infra.phases.programs import install_phases
from mlops_infra.render import parse_documents


def actions(cluster, context):
    resources = [r for phase in install_phases(cluster, context) for step in phase.steps for r in step.resources]
    return [(change.resource, a) for r in resources if (change := r.diff(Facts())) for a in change.actions]


def test_the_factor_is_in_no_action_and_no_file_that_stays_on_a_host(make, context):
    parts = {"backup": {"schedule": {"enabled": True}}, "security": {"firewall": True}}
    slow = actions(make(timeouts={"scale": 3}, **parts), context)
    assert slow == actions(make(**parts), context)
    files = {a.path: a.content for _, a in slow if isinstance(a, PutFile) and not a.path.startswith("/run/")}
    assert files and [path for path, content in files.items() if SCALE_VARIABLE.encode() in content] == []


def test_kubeadm_gets_its_limits_times_the_factor(make):
    cluster = make(timeouts={"scale": 3})
    init = parse_documents(init_yaml(cluster, cluster.nodes[0]))[0]
    assert init["timeouts"]["controlPlaneComponentHealthCheck"] == "12m0s"
    assert join_document(cluster, cluster.nodes[-1])["timeouts"] == init["timeouts"]
    assert "timeouts" not in join_document(make(), cluster.nodes[-1])


@pytest.mark.tools
def test_kubeadm_knows_these_limits(make, kubeadm, tmp_path):
    cluster, path = make(timeouts={"scale": 100}), tmp_path / "init.yaml"
    path.write_text(init_yaml(cluster, cluster.nodes[0]))
    done = subprocess.run([kubeadm, "config", "validate", "--config", path], capture_output=True, check=False)
    assert done.returncode == 0 and b"unknown field" not in done.stderr, done.stderr


@pytest.mark.parametrize("scale", [0, -1, 1.5, 101, "fast"])
def test_the_factor_is_a_whole_number_from_1_to_100(make, scale):
    with pytest.raises(ValidationError):
        make(timeouts={"scale": scale})


@pytest.mark.parametrize(
    "section", ["timeouts: {scale: 3}\n", "\n# Slow disks.\ntimeouts:\n  # why\n\n  scale: 3  # so\n", ""]
)
def test_the_copy_on_the_masters_is_the_same_with_and_without_the_section(section):
    first, rest = "name: a\nlb:\n  timeouts: {check: 3s}\n", "\n# Logins.\nssh:\n  user: ops\n"
    assert without_timeouts(first + section + rest) == without_timeouts(first + rest + section) == first + rest
