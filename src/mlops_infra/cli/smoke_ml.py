"""`smoke --ml`: runs the checks of `mlops` with a grant that exists only meanwhile."""

from __future__ import annotations

import os
import platform
import re
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from mlops_infra import __version__
from mlops_infra.app.access.grant import Granted, Revoked
from mlops_infra.app.access.kubeconfig import GrantAccess
from mlops_infra.app.access.revoke import Revocation, Revoke
from mlops_infra.app.change import change
from mlops_infra.app.platform import Request, check_names, open_platform
from mlops_infra.app.sigterm import ended_by_sigterm
from mlops_infra.app.site.grant_record import Grant
from mlops_infra.app.smoke.basic import SmokeResult
from mlops_infra.app.smoke.result import Result, SmokeCheck
from mlops_infra.cli import flow
from mlops_infra.cli.options import Options
from mlops_infra.client.self_test import NAME, SelfTest, SkippedError
from mlops_infra.client.self_test_gpus import GpuTest
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.registry import addons
from mlops_infra.ui.terminal import silent

_URL_LOGIN = re.compile(r"(?<=://)[^/\s]+@")


def smoke_test_of_ml(options: Options, cluster: Cluster, note: Callable[[str], None], *, vllm: bool) -> SmokeResult:
    """Runs, resumes and serves a small program, and tries PyTorch on each GPU host that `--limit` leaves."""
    if not cluster.workbench.enabled:
        remedy = "Set `workbench: {enabled: true}` in cluster.yaml, and run: mlops-infra up"
        raise UsageError("--ml tests the command mlops, which this platform does not offer", remedy=remedy)
    if options.lab:
        _require_names_of_lab()
    gpu_hosts = _gpu_hosts(cluster, options.limit)
    if shutil.which("git") is None:
        raise UsageError("--ml runs the command mlops, which needs git", remedy="Install git on this machine.")
    # The grant outlasts the time limits of all checks, and expires if it cannot be revoked.
    span = timedelta(hours=1 + 2 * len(gpu_hosts))
    if vllm:
        span += timedelta(hours=1)
    began, checks, left_behind = time.monotonic(), list[SmokeCheck](), list[str]()
    try:
        with (
            ended_by_sigterm(),
            TemporaryDirectory() as temporary,
            _granted(options, Path(temporary), span, left_behind) as grant,
        ):
            test = SelfTest(Path(temporary) / NAME, grant, lambda text: note(f"  {_URL_LOGIN.sub('', text)}"))
            try:
                for id_, title, check in _planned(test, gpu_hosts, vllm=vllm):
                    note(f"· {title}")
                    checks.append(_outcome(id_, title, check))
            finally:
                note("· cleaning up")
                left_behind += test.clean_up()
    except BaseException:
        # No report follows.
        for done in checks:
            note(f"{done.result}: {done.title}: {done.details}")
        for text in left_behind:
            note(f"left behind: {text}")
        if checks:
            note("The smoke test was stopped before its end.")
        raise
    tool = f"mlops-infra {__version__} with Python {platform.python_version()} on {platform.system()}"
    notes = (f"{tool}, in the lab" if options.lab else tool, *test.facts, *_versions(cluster))
    return SmokeResult("", tuple(checks), time.monotonic() - began, notes, " ".join(left_behind))


def _versions(cluster: Cluster) -> Iterator[str]:
    """A line for each add-on, with the versions that cluster.yaml asks for."""
    for addon in addons(cluster):
        if names := addon.components(addon.parts(cluster)):
            yield "configured: " + ", ".join(f"{name} {getattr(cluster.versions, name)}" for name in names)


def _require_names_of_lab() -> None:
    """Raises UsageError unless the test runs under `lab run`, with the name of its endpoint."""
    if NAME not in Path("/etc/hosts").read_text("utf-8"):
        remedy = f"mlops-infra lab run --name {NAME} -- mlops-infra --lab smoke --ml"
        raise UsageError("In the lab, the platform's names resolve only with `lab run`", remedy=remedy)


def _gpu_hosts(cluster: Cluster, limit: Sequence[str]) -> list[str]:
    check_names(cluster, limit, "--limit")
    names = [host.name for host in cluster.nodes if host.gpu]
    if without := [name for name in limit if name not in names]:
        remedy = f"Choose among {', '.join(names)}." if names else "Leave out --limit."
        raise UsageError(f"--limit chooses GPU hosts, and {without[0]} has no `gpu` in cluster.yaml", remedy=remedy)
    return [name for name in names if not limit or name in limit]


def _planned(test: SelfTest, gpu_hosts: Sequence[str], *, vllm: bool) -> list[tuple[str, str, Callable[[], str]]]:
    """Returns the id, the title and the function of each check."""
    planned: list[tuple[str, str, Callable[[], str]]] = [
        ("ml.login", "a user logs in", test.log_in),
        ("ml.run", "a run installs a package, and keeps its file", test.run),
        ("ml.resume", "a second run resumes from that file", test.resume),
        ("ml.serve", "an endpoint serves the result", test.serve),
    ]
    gpus = GpuTest(test)
    for name in gpu_hosts:
        planned += [
            (f"ml.cuda.{name}", f"PyTorch computes on a GPU of {name}", partial(gpus.compute_on, name)),
            (f"ml.dataloader.{name}", f"a DataLoader's workers feed a GPU of {name}", partial(gpus.load_on, name)),
            (f"ml.compile.{name}", f"torch.compile works on {name}", partial(gpus.compile_on, name)),
            (f"ml.all-reduce.{name}", f"an all-reduce spans all GPUs of {name}", partial(gpus.all_reduce_on, name)),
        ]
    if not gpu_hosts:
        planned.append(("ml.cuda", "PyTorch computes on a GPU", _no_gpu_host))
    if vllm:
        planned.append(("ml.vllm", "vLLM serves a tiny model", gpus.serve_on_vllm))
    return planned


def _no_gpu_host() -> str:
    raise SkippedError("no host has `gpu` in cluster.yaml")


def _outcome(id_: str, title: str, check: Callable[[], str]) -> SmokeCheck:
    began = time.monotonic()
    try:
        outcome = SmokeCheck(id_, title, Result.OK, details=check())
    except SkippedError as reason:
        outcome = SmokeCheck(id_, title, Result.SKIPPED, details=str(reason))
    except InfraError as error:
        # The report is for bug reports, and a log may show the address of a package index with its password.
        texts = (error.brief, error.details, error.cause, error.remedy or "mlops-infra doctor")
        brief, details, cause, remedy = (_URL_LOGIN.sub("", text) for text in texts)
        # A program's error is at the end of its log.
        outcome = SmokeCheck(id_, title, Result.FAILED, "", f"{brief}\n{details[-3000:]}".strip(), cause, remedy)
    return replace(outcome, seconds=time.monotonic() - began)


@contextmanager
def _granted(options: Options, folder: Path, span: timedelta, left_behind: list[str]) -> Iterator[Path]:
    """Yields the file of a new grant. Meanwhile this process stores its login apart from that of `mlops login`."""
    views = dict.fromkeys((Grant, Granted, Revocation, Revoked), silent)
    terminal = flow.terminal_of(replace(options, yes=True), views)
    request, file = Request(options.config, options.lab), folder / "grant"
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
        yield file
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
