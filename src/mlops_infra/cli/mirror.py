"""`mlops-infra mirror …`: a mirror of packages, images and files, for the lab and for sites without internet."""

from __future__ import annotations

import os
import re
import shutil
import signal
import tempfile
from enum import StrEnum
from pathlib import Path
from typing import Any

import typer

from mlops_infra.cli.options import options_of
from mlops_infra.errors import UsageError

__all__ = ["app"]

app = typer.Typer(help="A mirror of packages, images and files, for offline sites and the lab.")


class From(StrEnum):
    AUTO = "auto"
    SOURCE = "source"
    UPSTREAM = "upstream"


_DIRECTORY = typer.Argument(
    None, metavar="DIRECTORY", help="Default: the lab's, ~/.cache/mlops-infra/lab/mirror.", show_default=False
)


@app.command()
def build(  # noqa: PLR0917 - Typer reads options from parameters
    ctx: typer.Context,
    directory: Path | None = _DIRECTORY,
    source: From = typer.Option(
        From.AUTO,
        "--from",
        help="upstream: public repositories; source: Go modules and stand-ins, not for production; "
        "auto: upstream, but with --lab what is reachable.",
    ),
    homes: list[str] = typer.Option(
        [], "--home", metavar="PUBLIC=URL", help="Fetch what starts with this public URL from another one."
    ),
    kubernetes: str = typer.Option(
        "", "--kubernetes", metavar="VERSION", help="Add this release beside those in the mirror, for an upgrade."
    ),
    addons: bool = typer.Option(False, "--addons", help="Add the releases that `upgrade apply addons` installs."),
    releases: list[str] = typer.Option(
        [],
        "--release",
        metavar="CODENAME",
        help="Build only for hosts of this release (repeatable): bookworm, trixie, jammy, noble, resolute. "
        "Default: bookworm, trixie, and those that the mirror has.",
    ),
    extra: list[str] = typer.Option(
        [],
        "--with",
        metavar="COMPONENT",
        help="Add a component that cluster.yaml does not use (repeatable): elasticsearch, examples, garage, gpu, helm, "
        "logstash, metrics, ml-backup, ml-keeper, mlflow, monitoring, opensearch, policies, postgres, queue, registry, "
        "seaweedfs, storage, traefik, victorialogs, workbench.",
    ),
) -> None:
    """Fill a mirror. Continues where an earlier run stopped.

    The versions are those of cluster.yaml if there is one, else the defaults. The charts and images of its
    `addons` are added.

    Examples:  mlops-infra mirror build --kubernetes 1.32.13
    mlops-infra mirror build --from upstream --release noble --with monitoring /srv/mirror
    """
    from mlops_infra.app.site.for_mirror import load_for_mirror
    from mlops_infra.app.user_addons.mirror import mirror_addons
    from mlops_infra.builds.mirror import build_mirror
    from mlops_infra.mirror import Homes, MirrorPlan, default_directory, facts_of
    from mlops_infra.mirror.layout import MirrorLayout
    from mlops_infra.ui import mirror as ui
    from mlops_infra.ui.lab import progress

    options = options_of(ctx)
    cluster = load_for_mirror(options.config, lab=options.lab) if options.config.exists() else None
    plan = (MirrorPlan.of(cluster) if cluster else MirrorPlan.of_defaults()).with_components(*extra)
    directory = directory or default_directory()
    if source is From.AUTO and not options.lab:
        # A mirror from source has stand-ins, which a site must never get because of a failed connection.
        source = From.UPSTREAM
    if releases:
        plan = plan.for_releases(*releases)
    elif source is not From.SOURCE:
        # Or a build for an upgrade would leave the hosts of these releases without the new packages.
        plan = plan.for_releases(*plan.codenames, *MirrorLayout(directory).note().get("codenames", ()))
    if kubernetes:
        plan = plan.with_kubernetes(kubernetes)
    if addons:
        plan = plan.with_supported_addons()
    if wrong := [pair for pair in homes if "=" not in pair]:
        raise UsageError(f"--home {wrong[0]} does not have the form PUBLIC=URL")
    instead = Homes(dict(pair.split("=", 1) for pair in homes))
    facts = build_mirror(directory, progress(), source.value, plan, instead)
    if cluster and cluster.addons:
        mirror_addons(cluster, options.config, facts.directory, instead, progress())
    ui.show(facts_of(facts.directory), as_json=options.json)


@app.command()
def add(  # noqa: PLR0917 - Typer reads options from parameters
    ctx: typer.Context,
    directory: Path | None = _DIRECTORY,
    projects: list[Path] = typer.Option(
        [], "--project", metavar="FOLDER_OR_SCRIPT", exists=True, help="What `mlops run` installs for it (repeatable)."
    ),
    more: list[str] = typer.Option(
        [], "--with", metavar="PACKAGE", help="What the projects' runs get by their own --with (repeatable)."
    ),
    packages: list[str] = typer.Option(
        [], "--package", metavar="REQUIREMENT", help="A package, or conda:PACKAGE, with its dependencies (repeatable)."
    ),
    models: list[str] = typer.Option(
        [], "--model", metavar="ORG/NAME[:GLOB]", help="A model from Hugging Face, or some of its files (repeatable)."
    ),
    images: list[str] = typer.Option(
        [], "--image", metavar="IMAGE", help="An image from a public registry (repeatable)."
    ),
    python: str = typer.Option(
        "", "--python", metavar="VERSION", help="The Python of the runs. Default: the project's, else 3.13."
    ),
    as_of: str = typer.Option("", "--as-of", metavar="DATE", help="The --as-of of the runs: a day, or `commit`."),
    cuda: bool = typer.Option(False, "--cuda", help="Also add conda's builds for GPUs."),
) -> None:
    """Add packages, Hugging Face models and images to a mirror.

    Examples:  mlops-infra mirror add /srv/mirror --project ~/churn --package 'xgboost<4'  |
    mlops-infra mirror add --model 'google-t5/t5-small:*.json,*.safetensors'
    """
    from mlops_infra.app.user_addons.mirror import add_image
    from mlops_infra.cli.mirror_projects import Additions
    from mlops_infra.mirror import Homes
    from mlops_infra.mirror.layout import MirrorLayout, default_directory
    from mlops_infra.mirror.models import add_model
    from mlops_infra.mirror.progress import Say
    from mlops_infra.mirror.wheels import pip_settings
    from mlops_infra.ui import mirror as ui
    from mlops_infra.ui.lab import progress

    if not (projects or packages or models or images):
        raise UsageError("nothing to add", remedy="use --project, --package, --model or --image")
    if more and not projects:
        raise UsageError("--with is for a project", remedy="use --package instead, or add --project")
    if python and not re.fullmatch(r"3\.([89]|[12][0-9])", python):
        raise UsageError(f"--python {python} is not a version from 3.8 on, such as 3.12")
    layout, say = MirrorLayout((directory or default_directory()).resolve()), Say(progress())
    with say.working():
        for image in say.each("images", images):
            add_image(layout, Homes(), image, say)
        for model in models:
            add_model(layout.huggingface, model, say)
        if projects or packages:
            os.environ.update(pip_settings())
            additions = Additions(layout, python, cuda, say, as_of)
            if packages:
                additions.add_packages(packages)
            for project in projects:
                additions.add_project(project, more)
    ui.show_added(layout, as_json=options_of(ctx).json)


@app.command()
def status(ctx: typer.Context, directory: Path | None = _DIRECTORY) -> None:
    """Show the contents and the signing key of a mirror."""
    from mlops_infra.mirror import default_directory, facts_of
    from mlops_infra.ui import mirror as ui

    ui.show(facts_of(directory or default_directory()), as_json=options_of(ctx).json)


@app.command()
def serve(
    directory: Path | None = _DIRECTORY,
    address: str = typer.Option(..., "--address", metavar="A", help="The address to listen on.", show_default=False),
    port: int = typer.Option(8080, "--port", help="Port of the packages and files."),
    registry_port: int = typer.Option(5000, "--registry-port", help="Port of the registry."),
) -> None:
    """Serve a mirror until Ctrl-C.

    Prints the sections that cluster.yaml needs for it.

    Example:  mlops-infra mirror serve /srv/mirror --address 10.0.0.5
    """
    from mlops_infra.mirror import MirrorServer, default_directory, facts_of
    from mlops_infra.ui import mirror as ui

    facts = facts_of(directory or default_directory())
    # Not in the mirror, which may be read-only. After a failure the directory stays, for its logs.
    state = Path(tempfile.mkdtemp(prefix="mlops-infra-mirror-"))
    server = MirrorServer(facts.directory, address, state=state, files_port=port, registry_port=registry_port)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, _interrupt)
    try:
        server.start()
        ui.show_served(facts, server)
        server.wait()
    except KeyboardInterrupt:
        pass
    finally:
        server.stop()
    shutil.rmtree(state)


def _interrupt(_number: int, _frame: Any) -> None:
    raise KeyboardInterrupt
