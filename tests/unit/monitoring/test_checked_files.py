"""Rules and configuration are read by the running programs before they take the place of the old ones."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from mlops_infra.addons.monitoring.addon import ADDON as MONITORING
from mlops_infra.addons.monitoring.alertmanager import alertmanager_config
from mlops_infra.addons.monitoring.loaded_rules import LoadedRules
from mlops_infra.addons.monitoring.prometheus import prometheus_config
from mlops_infra.core import CommandFact, Facts, Shell
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import MonitoringInputs, PhaseContext

KUBECTL = """\
#!/bin/sh
case "$*" in
*"get pods"*) [ ! -e {home}/none ] && echo pod/prometheus-0 ;;
*jsonpath*) echo quay.io/prometheus/prometheus:v2.53.3@sha256:ab ;;
*exec*)
  n={home}/seen/$(ls {home}/seen | wc -l); cat >$n; echo "$*" >>{home}/calls
  if grep -q nonsense $n; then echo "line 1: no"; exit 1; fi ;;
esac
exit 0
"""


@pytest.fixture
def home(tmp_path: Path) -> Path:
    (tmp_path / "bin").mkdir()
    (tmp_path / "seen").mkdir()
    kubectl = tmp_path / "bin" / "kubectl"
    kubectl.write_text(KUBECTL.format(home=tmp_path))
    kubectl.chmod(0o755)
    return tmp_path


def check_of(cluster: Cluster, context: PhaseContext, rules: dict[str, str]) -> Shell | None:
    given = replace(context, monitoring=MonitoringInputs(rules=rules))
    (step,) = MONITORING.phase(cluster, given).steps
    change = step.resources[0].diff(Facts())
    assert change is not None
    found = [a for a in change.actions if isinstance(a, Shell) and "check the files" in a.title]
    return found[0] if found else None


def run(check: Shell, home: Path, shell: str) -> subprocess.CompletedProcess[bytes]:
    env = {"PATH": f"{home / 'bin'}:/usr/bin:/bin"}
    return subprocess.run(
        [shell, "-euc", check.script], input=check.stdin, capture_output=True, env=env, check=False
    )  # fmt: skip


@pytest.mark.parametrize("shell", ["dash", "bash"])
def test_every_file_of_rules_is_checked_and_a_bad_one_stops_the_run(
    make: Callable[..., Cluster], context: PhaseContext, home: Path, shell: str
) -> None:
    good = "groups: []\n# ä, and no end of line"
    check = check_of(make(), context, {"good.yaml": good, "bad.yaml": "nonsense\n", "last.yaml": "groups: []\n"})
    assert check is not None
    done = run(check, home, shell)
    assert done.returncode == 1
    assert b"bad.yaml: line 1: no" in done.stdout
    assert b"good.yaml" not in done.stdout
    seen = {p.read_text() for p in (home / "seen").iterdir()}
    assert {good, "nonsense\n", "groups: []\n", prometheus_config(make()), alertmanager_config(make(), {})} == seen
    asked = [line.partition(" -- ")[2] for line in (home / "calls").read_text().splitlines()]
    assert asked[-2:] == ["promtool check config --syntax-only /dev/stdin", "amtool check-config /dev/stdin"]


def test_prometheus_2_checks_the_rules_but_not_the_settings_for_prometheus_3(make, context, home):
    cluster = make(versions={"prometheus": "3.13.5"})
    assert run(check_of(cluster, context, {"own.yaml": "groups: []\n"}), home, "dash").returncode == 0
    assert {p.read_text() for p in (home / "seen").iterdir()} == {"groups: []\n", alertmanager_config(cluster, {})}


def test_good_rules_and_a_platform_without_prometheus_continue(
    make: Callable[..., Cluster], context: PhaseContext, home: Path
) -> None:
    check = check_of(make(), context, {"good.yaml": "groups: []\n"})
    assert check is not None
    assert run(check, home, "dash").returncode == 0
    (home / "none").touch()
    bad = check_of(make(), context, {"bad.yaml": "nonsense\n"})
    assert bad is not None
    assert run(bad, home, "dash").returncode == 0


@pytest.mark.parametrize("printed", ["", "\n", '"name":"shop"\n', "error: no API\n"])
def test_groups_are_missing_while_prometheus_lists_none(printed):
    rules = LoadedRules({"shop.yaml": ("shop",)})
    (probe,) = rules.probes()
    assert rules.diff(Facts({probe: CommandFact(0, printed)})).reason == "not listed: shop (shop.yaml)"
