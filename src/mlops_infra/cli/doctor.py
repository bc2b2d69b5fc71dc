"""`doctor`: what is wrong, why, and the command that fixes it."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.doctor_bundle import bundle
from mlops_infra.cli.options import Options, options_of
from mlops_infra.errors import ExitCode, UsageError

if TYPE_CHECKING:
    from mlops_infra.doctor.diagnosis import Diagnosis

app = typer.Typer()
app.command()(bundle)


@app.callback(
    invoke_without_command=True,
    epilog="Examples:  mlops-infra doctor  |  mlops-infra doctor --only etcd,lb  |  mlops-infra doctor --since-last",
)
def doctor(
    ctx: typer.Context,
    *,
    only: list[str] = typer.Option([], "--only", metavar="AREA", help="Only these areas or checks (etcd,lb)."),
    since_last: bool = typer.Option(False, "--since-last", help="Only new findings since the last run; exit 2 if any."),
    fix: bool = typer.Option(False, "--fix", help="Fix what is safe to fix. Shows a plan and asks (--yes)."),
    watch: bool = typer.Option(False, "-w", "--watch", help="Check again until Ctrl-C."),
    interval: float = typer.Option(15.0, "--interval", min=2.0, help="Seconds between two checks of --watch."),
) -> int:
    """Check the platform: what is wrong, why, and how to fix it.

    The most urgent finding comes first. Changes nothing, except with --fix: that starts the platform's stopped
    services, turns swap off, sets kernel settings and runs the approver for kubelet certificates, then checks
    again.

    Exit codes: 0 healthy, 2 findings, 3 some hosts could not be reached, 4 none. Advice does not count as a finding.
    """
    from mlops_infra.app.doctor.diagnose import chosen_checks, diagnosis_shape, examine, examine_and_compare
    from mlops_infra.app.doctor.history import comparison_shape
    from mlops_infra.app.platform import open_platform
    from mlops_infra.ui.doctor import comparison_text, diagnosis_text

    if ctx.invoked_subcommand is not None:
        return ExitCode.DONE
    options = options_of(ctx)
    _check(options, watch=watch, since_last=since_last, fix=fix)
    checks = chosen_checks(only)
    if fix:
        return _fix(options, checks)
    out = flow.output_of(options)
    if watch:
        from mlops_infra.ui.doctor_watch import DiagnosisWatch
        from mlops_infra.ui.watch import watch as redraw

        def observe() -> Diagnosis:
            with open_platform(flow.request_of(options), out.ask_secret) as platform:
                return examine(platform, checks).diagnosis

        view = DiagnosisWatch(out.style, interval, all_lines=options.verbose > 0)
        redraw(out, lambda: view.draw(observe(), datetime.now(UTC)), interval)
    with open_platform(flow.request_of(options), out.ask_secret) as platform:
        done = examine_and_compare(platform, checks)
    found, news, whole = done.diagnosis, done.news, done.whole
    if not done.is_stored:
        directory = platform.context.site.directory
        out.aside(f"this result is not stored for --since-last: {directory} is not writable")
    if not since_last:
        out.text(diagnosis_text(found, out.style, all_lines=options.verbose > 0))
        out.answer(diagnosis_shape(found))
        return found.exit_code
    code = news.exit_code_of(found)
    out.text(comparison_text(news, found, out.style, whole=whole, all_lines=options.verbose > 0))
    shape = diagnosis_shape(found, shown=news.new)
    out.answer({**shape, **comparison_shape(news, whole=whole), "exit_code": int(code)})
    return code


def _fix(options: Options, checks: frozenset[str] | None) -> int:
    from mlops_infra.app.doctor.fix import Fix
    from mlops_infra.ui.doctor_fix import fix_views, fixed_shape

    terminal = flow.terminal_of(options, fix_views(all_lines=options.verbose > 0))
    return flow.apply(flow.request_of(options), terminal, Fix(checks), fixed_shape).exit_code


def _check(options: Options, *, watch: bool, since_last: bool, fix: bool) -> None:
    if fix and (watch or since_last):
        raise UsageError("--fix cannot be combined with --watch or --since-last", remedy="Leave one of them out.")
    if watch and (options.json or since_last):
        other = "--json" if options.json else "--since-last"
        raise UsageError(f"--watch cannot be combined with {other}", remedy="Leave one of them out.")
