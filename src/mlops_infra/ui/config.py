"""Output of `validate`, `config` and `init`."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from typing import Any, TextIO

from mlops_infra.app.site.context import SiteContext
from mlops_infra.common.text import count_of
from mlops_infra.model.loading.problem import Problem
from mlops_infra.terminal.console import style_for, write, write_json

__all__ = ["show_json", "show_text", "show_valid", "show_warnings", "show_written"]


def show_warnings(warnings: Iterable[Problem], err: TextIO | None = None) -> None:
    """Prints each warning as a line on standard error."""
    err = err or sys.stderr
    style = style_for(err)
    for warning in warnings:
        hint = f" {style.dim('(' + warning.hint + ')')}" if warning.hint else ""
        write(err, f"{style.warn('warning:')} {warning.mark}: {warning.message}{hint}\n")


def show_valid(site: SiteContext) -> None:
    """Prints the warnings, and a line that summarises the platform."""
    show_warnings(site.warnings)
    style = style_for(sys.stdout)
    hosts = site.cluster.hosts
    balancers = [count_of(len(hosts.lb), "load balancer")] if hosts.lb else []
    both = sum(map(site.cluster.runs_pods, hosts.masters))
    masters = count_of(len(hosts.masters), "master") + (f" ({both} also for applications)" if both else "")
    parts = [*balancers, masters, count_of(len(hosts.workers), "worker")]
    overlay = f" with {site.loaded.overlay}" if site.loaded.overlay else ""
    write(sys.stdout, f"{style.good('valid:')} {site.loaded.path}{overlay}: {site.cluster.name}, {', '.join(parts)}\n")


def show_written(path: str, warnings: Sequence[Problem], *, is_adopting: bool) -> None:
    """Prints the result of `init` and the next commands. `is_adopting`: the file describes a running cluster."""
    show_warnings(warnings)
    style = style_for(sys.stdout)
    option = "" if path == "cluster.yaml" else f" -c {path}"
    write(sys.stdout, f"{style.good('written:')} {path}\n")
    plan = "plan --adopt" if is_adopting else "plan"
    if warnings and not is_adopting:
        write(
            sys.stdout, "The warnings do not stop a trial. For production, read `mlops-infra docs before-production`.\n"
        )
    write(
        sys.stdout, f"next: check the file, then `mlops-infra{option} hosts trust` and `mlops-infra{option} {plan}`\n"
    )


def show_text(text: str) -> None:
    write(sys.stdout, text)


def show_json(value: Any) -> None:
    write_json(sys.stdout, value)
