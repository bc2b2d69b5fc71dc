"""`mlops-infra mirror …`: a mirror of packages, images and files, for the lab and for sites without internet."""

from __future__ import annotations

import os
import re
import shutil
import signal
import tempfile
from contextlib import suppress
from dataclasses import replace
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Any

import typer

from mlops_infra.cli.options import options_of
from mlops_infra.errors import UsageError

if TYPE_CHECKING:
    from mlops_infra.mirror.wheels import Wheels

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
        From.AUTO, "--from", help="upstream: public repositories; source: Go modules; auto: what is reachable."
    ),
    homes: list[str] = typer.Option(
        [], "--home", metavar="PUBLIC=URL", help="Fetch what starts with this public URL from another one."
    ),
    kubernetes: str = typer.Option(
        "", "--kubernetes", metavar="VERSION", help="Add this release beside those in the mirror, for an upgrade."
    ),
    addons: bool = typer.Option(False, "--addons", help="Add the releases that `upgrade apply addons` installs."),
    extra: list[str] = typer.Option(
        [],
        "--with",
        metavar="COMPONENT",
        help="Add a component that cluster.yaml does not use (repeatable): elasticsearch, examples, garage, gpu, helm, "
        "logstash, metrics, ml-backup, ml-keeper, mlflow, monitoring, opensearch, postgres, queue, registry, "
        "seaweedfs, storage, traefik, victorialogs, workbench.",
    ),
) -> None:
    """Fill a mirror. Continues where an earlier run stopped.

    The versions are those of cluster.yaml if there is one, else the defaults. The charts and images of its
    `addons` are added.

    Examples:  mlops-infra mirror build --kubernetes 1.32.13
    mlops-infra mirror build --from upstream --with monitoring /srv/mirror
    """
    from mlops_infra.app.site.pinned_manifests import load_for_mirror
    from mlops_infra.app.user_addons.mirror import mirror_addons
    from mlops_infra.builds.mirror import build_mirror
    from mlops_infra.mirror import Homes, MirrorPlan, default_directory, facts_of
    from mlops_infra.ui import mirror as ui
    from mlops_infra.ui.lab import progress

    options = options_of(ctx)
    cluster = load_for_mirror(options.config) if options.config.exists() else None
    plan = (MirrorPlan.of(cluster) if cluster else MirrorPlan()).with_components(*extra)
    if kubernetes:
        plan = plan.with_kubernetes(kubernetes)
    if addons:
        plan = plan.with_supported_addons()
    if wrong := [pair for pair in homes if "=" not in pair]:
        raise UsageError(f"--home {wrong[0]}: it is PUBLIC=URL")
    instead = Homes(dict(pair.split("=", 1) for pair in homes))
    facts = build_mirror(directory or default_directory(), progress(), source.value, plan, instead)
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
    packages: list[str] = typer.Option(
        [], "--package", metavar="REQUIREMENT", help="A Python package with its dependencies (repeatable)."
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
) -> None:
    """Add Python packages, Hugging Face models and images to a mirror.

    Examples:  mlops-infra mirror add /srv/mirror --project ~/churn --package 'xgboost<4'
    mlops-infra mirror add --model 'google-t5/t5-small:*.json,*.safetensors'
    """
    from mlops_infra.app.user_addons.mirror import add_image
    from mlops_infra.client.project import PYTHONS
    from mlops_infra.mirror import Homes
    from mlops_infra.mirror.layout import MirrorLayout, default_directory
    from mlops_infra.mirror.models import add_model
    from mlops_infra.mirror.progress import Say
    from mlops_infra.mirror.uv import uv_program
    from mlops_infra.mirror.wheels import Wheels, pip_settings
    from mlops_infra.ui import mirror as ui
    from mlops_infra.ui.lab import progress

    if not (projects or packages or models or images):
        raise UsageError("nothing to add", remedy="use --project, --package, --model or --image")
    if python and python not in PYTHONS:
        raise UsageError(f"--python {python}: it is one of {', '.join(sorted(PYTHONS))}")
    layout, say = MirrorLayout((directory or default_directory()).resolve()), Say(progress())
    for image in images:
        add_image(layout, Homes(), image, say)
    for model in models:
        add_model(layout.huggingface, model, say)
    if projects or packages:
        os.environ.update(pip_settings())
        uv = uv_program(layout.products)
        wheels = Wheels(layout.python, uv, python or PYTHONS[0], say)
        if packages:
            wheels.add(packages, Path.cwd())
        for project in projects:
            _add_project(wheels, project, python)
    ui.show_added(layout, as_json=options_of(ctx).json)


def _add_project(wheels: Wheels, project: Path, python: str) -> None:
    """Resolves as a pod does: in a copy of the files that `mlops run` sends."""
    from mlops_infra.client import notebook, releases
    from mlops_infra.client.code import Code
    from mlops_infra.client.project import dependencies, python_named
    from mlops_infra.client.tree import read_tree
    from mlops_infra.mirror import MirrorError
    from mlops_infra.pod.environment import resolve, shared_part
    from mlops_infra.pod.job import RunError

    tree = read_tree(project if project.is_dir() else project.parent)
    needs, named = dependencies(tree, [] if project.is_dir() else [project.name])
    wheels = replace(wheels, python=python or python_named(named, str(project)))
    if not (needs.source or needs.packages):
        wheels.say(f"{project} names no dependencies; if a script has them in its header, give its path")
    with tempfile.TemporaryDirectory() as work:
        code = Path(work, tree.root.name)
        Code(tree).write_to(code)
        (folder := code / needs.folder).mkdir(parents=True, exist_ok=True)
        try:
            locked = resolve(needs, code, *wheels.options, program=wheels.uv)
        except RunError as error:
            brief, remedy = f"could not resolve {project}", "correct its dependencies, or the settings of the index"
            raise MirrorError(brief, details=error.problem, remedy=remedy) from error
        wheels.add(locked.splitlines(), folder, "--no-deps")
        # A model that mlflow-skinny has logged asks for all of mlflow.
        whole = [("serve", (f"mlflow=={one}",)) for one in re.findall(r"mlflow-skinny==(\S+)", locked)]
        for command, more in (("serve", releases.SERVER_PACKAGES), *whole, ("notebook", notebook.PACKAGES)):
            # Other versions than those of the run are the second choice.
            for pins in (shared_part(locked).splitlines(), []):
                wider = replace(needs, packages=[*needs.packages, *pins, *more])
                with suppress(RunError):
                    lines = resolve(wider, code, *wheels.options, program=wheels.uv).splitlines()
                    wheels.add(lines, folder, "--no-deps")
                    break
            else:
                wheels.say(f"left out for `mlops {command}`: {', '.join(more)} cannot be resolved with {project}")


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
