"""`smoke --ml`: runs the checks of `mlops` with a grant that exists only meanwhile."""

from __future__ import annotations

import os
import platform
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from mlops_infra import __version__
from mlops_infra.app.access.grant import Granted, Revoked
from mlops_infra.app.access.grant_record import Grant
from mlops_infra.app.access.kubeconfig import GrantAccess
from mlops_infra.app.access.revoke import Revocation, Revoke
from mlops_infra.app.change import change
from mlops_infra.app.platform import Request, check_names, open_platform
from mlops_infra.app.smoke.basic import SmokeResult
from mlops_infra.app.smoke.result import Result, SmokeCheck, failed
from mlops_infra.cli import flow
from mlops_infra.cli.options import Options
from mlops_infra.client.failures import explaining
from mlops_infra.client.login import log_in
from mlops_infra.client.self_test import NAME, SelfTest, SkippedError
from mlops_infra.client.session import Session
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.ui.terminal import silent

_URL_LOGIN = re.compile(r"(?<=://)[^/\s]+@")


def smoke_test_of_ml(options: Options, cluster: Cluster, note: Callable[[str], None]) -> SmokeResult:
    """Runs, resumes and serves a small program, and computes on each GPU host that `--limit` leaves."""
    if not cluster.workbench.enabled:
        remedy = "Set `workbench: {enabled: true}` in cluster.yaml, and run: mlops-infra up"
        raise UsageError("--ml tests the command mlops, which this platform does not offer", remedy=remedy)
    check_names(cluster, options.limit, "--limit")
    gpu_hosts = [host.name for host in cluster.nodes if host.gpu]
    if options.limit:
        gpu_hosts = [name for name in gpu_hosts if name in options.limit]
    began, left_behind = time.monotonic(), list[str]()
    with TemporaryDirectory() as temporary, _logged_in(options, Path(temporary), len(gpu_hosts), left_behind):
        test = SelfTest(Path(temporary) / NAME)
        planned = [
            ("ml.run", "a run installs a package, and keeps its file", test.run),
            ("ml.resume", "a second run resumes from that file", test.resume),
            ("ml.serve", "an endpoint serves the result", test.serve),
        ]
        for name in gpu_hosts:
            planned.append((f"ml.cuda.{name}", f"PyTorch computes on a GPU of {name}", partial(test.compute_on, name)))
        checks = []
        try:
            for id_, title, check in planned:
                note(f"· {title}")
                checks.append(_outcome(id_, title, check))
        finally:
            try:
                test.clean_up()
            except InfraError as error:
                left_behind.append(f"its runs or its endpoint ({error.brief}): see `mlops ps --all`.")
    versions = (
        f"mlops-infra {__version__} with Python {platform.python_version()} on {platform.system()}; "
        f"Kubernetes {cluster.versions.kubernetes}"
    )
    return SmokeResult("", tuple(checks), time.monotonic() - began, (versions,), " ".join(left_behind))


def _outcome(id_: str, title: str, check: Callable[[], str]) -> SmokeCheck:
    began = time.monotonic()
    try:
        outcome = SmokeCheck(id_, title, Result.OK, details=check())
    except SkippedError as reason:
        outcome = SmokeCheck(id_, title, Result.SKIPPED, details=str(reason))
    except InfraError as error:
        # The report is for bug reports, and a log may show the address of a package index with its password.
        texts = (f"{error.brief}\n{error.details}".strip(), error.cause, error.remedy or "mlops-infra doctor")
        details, cause, remedy = (_URL_LOGIN.sub("", text) for text in texts)
        outcome = failed(id_, title, details, cause, remedy)
    return replace(outcome, seconds=time.monotonic() - began)


@contextmanager
def _logged_in(options: Options, folder: Path, gpu_hosts: int, left_behind: list[str]) -> Iterator[None]:
    """Gives this process a login of its own. The one that `mlops login` has stored is not touched."""
    views = dict.fromkeys((Grant, Granted, Revocation, Revoked), silent)
    terminal = flow.terminal_of(replace(options, yes=True), views)
    request, file = Request(options.config, options.lab), folder / "grant"
    # It outlasts the time limits of all checks, and expires if it cannot be revoked.
    span = timedelta(hours=1 + gpu_hosts)
    with open_platform(request, terminal.ask_secret) as opened:
        cluster = opened.cluster
        team = "" if cluster.access.operator_namespaces else next(iter(cluster.team_names), "")
        granted = change(opened, terminal, GrantAccess(NAME, "operator", span, file, team))
    environment = dict(os.environ)
    try:
        for logins in granted.logins:
            if logins.problem:
                raise logins.problem
        os.environ["MLOPS_HOME"] = str(folder / "home")
        os.environ.pop("MLOPS_NAMESPACE", None)
        _log_in(file)
        yield
    finally:
        os.environ.clear()
        os.environ.update(environment)
        try:
            with open_platform(request, terminal.ask_secret) as opened:
                problem = change(opened, terminal, Revoke((granted.grant.id,), False)).problem
        except InfraError as error:
            problem = error
        if problem:
            left_behind.append(f"its grant ({problem.brief}): run `mlops-infra access revoke {granted.grant.id}`.")


@explaining()
def _log_in(file: Path) -> None:
    log_in(file, "", None, lambda new: Session(new).verified())
