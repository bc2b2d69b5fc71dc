"""What commands share: `plan`, `up` and `status` for the whole platform or a part of it, and the terminal for them."""

from __future__ import annotations

from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

from mlops_infra.cli.options import Options
from mlops_infra.cli.parts import Part
from mlops_infra.errors import ExitCode, InfraError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from mlops_infra.app.change import PlatformChange
    from mlops_infra.app.platform import Platform, Request
    from mlops_infra.app.site.context import SiteContext
    from mlops_infra.terminal.console import Style
    from mlops_infra.transport.ssh import SshTransport
    from mlops_infra.ui.output import Output
    from mlops_infra.ui.terminal import Terminal, View

__all__ = [
    "apply",
    "connected",
    "converge",
    "output_of",
    "plan",
    "request_of",
    "show",
    "status",
    "terminal_of",
    "unconnected",
]


def plan(options: Options, *, part: Part | None = None, out_file: Path | None = None, **asked: Any) -> int:
    """Shows what `up` would do. 0: nothing; 2: something; 3, 4: some or all hosts cannot be judged."""
    from mlops_infra.app.foreign_losses import losses_of, losses_text, new_losses
    from mlops_infra.app.outage.policies import with_drains
    from mlops_infra.app.platform import exit_code_of_plan, open_platform
    from mlops_infra.engine.plan_json import plan_to_dict, plan_to_json
    from mlops_infra.ui.plan import plan_text

    out = output_of(options)
    if out_file is not None and not out_file.parent.is_dir():
        raise InfraError(f"the plan cannot be saved: there is no directory {out_file.parent}")
    with open_platform(
        request_of(options, preview=True, phases=part.phases if part else None, **asked), out.ask_secret
    ) as platform:
        proposal = with_drains(platform.plan())
    out.text(plan_text(proposal.plan, out.style, all_lines=options.verbose > 0))
    if losses := new_losses(losses_of(proposal.plan), ()):
        out.text(f"`up` will ask before it disturbs this work:\n{losses_text(losses)}")
    out.answer(plan_to_dict(proposal.plan))
    if out_file is not None:
        out_file.touch(mode=0o600)
        out_file.write_text(plan_to_json(proposal.plan), "utf-8")
        out.aside(f"saved: `mlops-infra up {out_file}` applies this plan and no other")
    return exit_code_of_plan(proposal.plan, proposal.hosts)


def converge(
    options: Options, *, part: Part | None = None, saved: Path | None = None, smoke: bool = False, **asked: Any
) -> int:
    """`up`, of everything or of one part and what it needs. `smoke`: a smoke test follows where anything changed."""
    from mlops_infra.app.up import up
    from mlops_infra.ui.next_steps import next_steps_text
    from mlops_infra.ui.up import up_shape, up_views

    agreed = options.yes or saved is not None
    terminal = terminal_of(options, up_views(agreed=agreed, part=(part.shows, part.roles) if part else None))
    request = request_of(options, phases=part.phases if part else None, **asked)
    done = up(request, terminal, saved=saved, smoke=smoke)
    if text := next_steps_text(done.next_steps, terminal.out.style, options.program):
        terminal.out.text(text)
    terminal.out.answer(up_shape(done))
    return done.exit_code


def status(options: Options, *, part: Part) -> int:
    """Shows the state of one part; changes nothing."""
    from mlops_infra.app.json_shapes import status_shape
    from mlops_infra.ui.report import status_text

    found = show(
        options,
        lambda platform: platform.status(platform.observe()),
        lambda state, style: status_text(state, style, part.shows, part.roles),
        status_shape,
    )
    silent = {p.host for p in found.problems}
    if not silent:
        return ExitCode.DONE
    hosts = set(options.limit) or {*(node.name for node in found.nodes), *(lb.name for lb in found.lb)}
    return ExitCode.UNREACHABLE if len(silent) >= len(hosts) else ExitCode.PARTLY


def show[State](
    options: Options,
    observe: Callable[[Platform], State],
    text: Callable[[State, Style], str],
    shape: Callable[[State], dict[str, Any]],
) -> State:
    """Observes once and prints the state; changes nothing. Returns the state, for the exit code."""
    from mlops_infra.app.platform import open_platform

    out = output_of(options)
    with open_platform(request_of(options), out.ask_secret) as platform:
        state = observe(platform)
    out.text(text(state, out.style))
    out.answer(shape(state))
    return state


def apply[State](
    request: Request, terminal: Terminal, kind: PlatformChange[Any, State], shape: Callable[[State], dict[str, Any]]
) -> State:
    """Makes one change to the platform, and prints its result. Returns the result, for the exit code."""
    from mlops_infra.app.change import change
    from mlops_infra.app.platform import open_platform

    with open_platform(request, terminal.ask_secret) as platform:
        done = change(platform, terminal, kind)
    terminal.out.answer(shape(done))
    return done


@contextmanager
def connected(options: Options) -> Iterator[tuple[Output, SiteContext, SshTransport]]:
    """For commands that use the hosts without a plan."""
    from mlops_infra.app.site.recorded_values import open_running_site
    from mlops_infra.app.site.ssh_targets import transport_of

    out = output_of(options)
    context = open_running_site(options.config, out.ask_secret, lab=options.lab)
    with closing(transport_of(context, out.ask_secret)) as transport:
        yield out, context, transport


def unconnected(options: Options) -> tuple[Output, SiteContext]:
    """For commands that need only the files on this machine, or that connect by themselves."""
    from mlops_infra.app.site.context import open_site

    return output_of(options), open_site(options.config, options.lab)


def request_of(options: Options, **asked: Any) -> Request:
    """`asked`: further fields of the request."""
    from mlops_infra.app.platform import Request

    return Request(options.config, options.lab, options.limit, **asked)


def output_of(options: Options) -> Output:
    from mlops_infra.ui.output import Output

    return Output(as_json=options.json, verbose=options.verbose)


def terminal_of(options: Options, views: Mapping[type, View]) -> Terminal:
    from mlops_infra.ui.terminal import Terminal

    return Terminal(output_of(options), views, yes=options.yes, allows_loss=options.allow_foreign_work_loss)
