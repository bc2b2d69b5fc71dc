"""What is true whatever the hosts say is told by `plan`, by the report of `up`, and by `status`."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

from mlops_infra.app.platform import Platform, Request
from mlops_infra.app.site.context import open_site
from mlops_infra.app.site.notes import notes_of
from mlops_infra.core import Plan
from mlops_infra.engine.observation import Observation
from mlops_infra.terminal.console import Style
from mlops_infra.ui.plan import plan_text
from mlops_infra.ui.report import status_text
from reference_platform import pinned_text

FILE = """\
name: site
ssh: {user: ops}
hosts:
  lb: [{name: lb-1, address: 10.0.0.2}]
  masters: [{name: m-1, address: 10.0.0.11}]
  workers: [{name: w-1, address: 10.0.0.21}]
"""


def opened(tmp_path: Path, more: str = "") -> Platform:
    config = tmp_path / "cluster.yaml"
    config.write_text(pinned_text(FILE + more))
    transport: Any = SimpleNamespace(close=lambda: None)
    return Platform(open_site(config, lab=False), Request(config), transport)


def told(platform: Platform) -> tuple[str, str]:
    """By the plan, and by the status that ends `up`."""
    with platform.engine_over(["m-1"]) as engine:
        notes = engine.settings.notes
    return plan_text(Plan("site", (), (), notes), Style()), status_text(platform.status(Observation({})), Style())


def test_a_missing_pool_and_a_retired_part_are_told_by_the_plan_and_by_the_report(tmp_path: Path) -> None:
    for text in told(opened(tmp_path)):
        assert "pending: MetalLB has no address pool" in text
        assert "ingress-nginx is retired" in text


def test_the_retired_part_names_its_successor_and_is_not_told_of_where_that_serves(tmp_path: Path) -> None:
    for text in told(opened(tmp_path)):
        assert "`ingress.controller: traefik` serves the same Ingresses" in text
    for text in told(opened(tmp_path, "ingress: {controller: traefik}\n")):
        assert "ingress-nginx is retired" not in text


def test_with_a_pool_nothing_is_pending(tmp_path: Path) -> None:
    for text in told(opened(tmp_path, "metallb: {pool: [10.0.0.100-10.0.0.110]}\n")):
        assert "pending" not in text
        assert "ingress-nginx is retired" in text


def test_the_lab_says_once_that_its_versions_are_old(tmp_path: Path) -> None:
    warnings = opened(tmp_path).context.warnings
    site, lab = (" ".join(notes_of(warnings, in_lab=in_lab)) for in_lab in (False, True))
    assert site.count("end of life") > 2 and "no harm" not in site
    assert lab.count("end of life") == 1 and "no harm" in lab and "there is no receiver" in lab
