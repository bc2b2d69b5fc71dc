"""`smoke`: does traffic get through?"""

from __future__ import annotations

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of
from mlops_infra.errors import UsageError

app = typer.Typer()


@app.command(epilog="Examples:  mlops-infra smoke  |  mlops-infra smoke --full  |  mlops-infra smoke --ml")
def smoke(
    ctx: typer.Context,
    full: bool = typer.Option(
        False, "--full", help="Also test an ML service, a volume, metrics, monitoring; on every node."
    ),
    ml: bool = typer.Option(
        False, "--ml", help="Instead run, resume and serve a program with mlops, and train on each GPU host."
    ),
    vllm: bool = typer.Option(
        False, "--vllm", help="With --ml: also serve a tiny model on vLLM, whose image takes 30 GiB on a GPU host."
    ),
) -> int:
    """Test DNS, pods, Services, LoadBalancer and Ingress with real traffic.

    Creates a namespace with a small pod on every node that runs applications, and always removes it. Exit 2: a test
    failed; each failure comes with its likely cause and the next command.
    """
    from mlops_infra.app.site.recorded_values import open_running_site
    from mlops_infra.app.smoke.run import smoke_test
    from mlops_infra.ui.smoke import smoke_shape, smoke_text

    options = options_of(ctx)
    if ml and full:
        raise UsageError(
            "--ml and --full are separate tests", remedy="mlops-infra smoke --full; mlops-infra smoke --ml"
        )
    if vllm and not ml:
        raise UsageError("--vllm is a part of --ml", remedy="mlops-infra smoke --ml --vllm")
    terminal = flow.terminal_of(options, {})
    site = open_running_site(options.config, terminal.ask_secret, lab=options.lab)
    if ml:
        from mlops_infra.cli.smoke_ml import smoke_test_of_ml

        done = smoke_test_of_ml(options, site.cluster, terminal.note, vllm=vllm)
    else:
        done = smoke_test(site, terminal, limit=options.limit, full=full)
    terminal.out.text(smoke_text(done, terminal.out.style))
    terminal.out.answer(smoke_shape(done))
    return done.exit_code
