"""`logs`: the log of a component or a pod, and searches in all logs."""

from __future__ import annotations

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of
from mlops_infra.errors import UsageError

app = typer.Typer()


@app.command(
    epilog="Examples:  mlops-infra logs etcd  |  mlops-infra logs kubelet --limit worker-1 -f  |  "
    "mlops-infra logs --search 'connection refused' --since 2d --host worker-2"
)
def logs(  # noqa: PLR0917 - Typer reads options from parameters
    ctx: typer.Context,
    target: str = typer.Argument(
        "",
        metavar="TARGET",
        help="kubelet, containerd, haproxy, keepalived, etcd, apiserver, controller-manager, scheduler, kube-proxy, "
        "coredns, flannel, policies, metallb, ingress, local-path, metrics-server, central-logs, gpu, approver, "
        "renewal, sshd, mlflow, registry, postgres, garage, objects, keeper, node-keeper, cloudnative-pg, kueue; or "
        "POD, or NAMESPACE/POD.",
    ),
    follow: bool = typer.Option(False, "-f", "--follow", help="Follow until Ctrl-C."),
    since: str = typer.Option("", "--since", metavar="SPAN", help="Only newer lines (30s, 10m, 2h, 1d)."),
    lines: int = typer.Option(100, "-n", "--lines", min=1, help="The last lines of each log, or of those found."),
    search: str = typer.Option("", "--search", metavar="TEXT", help="Lines with this text in the central log store."),
    host: list[str] = typer.Option([], "--host", metavar="NAME", help="Only this host, even a removed one."),
) -> int:
    """Show the log of a component or a pod, from all its hosts.

    Works while the API is down. With `logging.store` in cluster.yaml, --search finds lines of all pods and hosts, also
    of those that are gone, and so does the name of a pod whose log no host has any more.
    """
    from mlops_infra.addons.logging.queries import LogQuery
    from mlops_infra.addons.logging.stored import find_logs
    from mlops_infra.app.logs.from_hosts import Line, parse_since, source_of
    from mlops_infra.terminal.errors import show
    from mlops_infra.ui.stream import line_text, lines_shape, no_lines_text

    options = options_of(ctx)
    if follow and options.json:
        raise UsageError("--follow cannot be combined with --json", remedy="Leave one of them out.")
    if not (target or search):
        raise UsageError("nothing to show", remedy="Name a component or a pod, or use --search TEXT.")
    query = LogQuery(
        source_of(target) if target else None,
        search,
        (*options.limit, *host),
        lines,
        parse_since(since) if since else None,
    )
    with flow.connected(options) as (out, context, transport):
        style = out.style

        def print_line(line: Line) -> None:
            out.text(line_text(line, style))

        done = find_logs(context, transport, query, print_line if follow else None)
    for line in done.lines:
        print_line(line)
    for error in done.errors:
        show(error)
    if not (done.lines or done.errors or follow):
        out.aside(no_lines_text(target, since, search))
    out.answer(lines_shape(done.lines))
    return done.exit_code
