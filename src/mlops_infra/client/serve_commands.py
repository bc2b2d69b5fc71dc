"""The commands of `mlops` that are only for endpoints."""

from __future__ import annotations

from dataclasses import asdict

import typer

from mlops_infra.client import options as shared
from mlops_infra.client.run_options import EndpointOptions, Options
from mlops_infra.client.screen import Screen

app = typer.Typer()


@app.command()
def serve(
    what: list[str] = typer.Argument(..., metavar="MODEL | -- COMMAND", help="What to serve."),
    name: str = typer.Option(
        "", "--name", metavar="NAME", help="The start of its host name. Default: the model's name."
    ),
    port: int = typer.Option(0, "--port", metavar="PORT", show_default=False, help="Where the command listens."),
    health: str = typer.Option(
        "", "--health", metavar="PATH", help="It is ready when this path answers. Default: its port."
    ),
    public: bool = typer.Option(False, "--public", help="Ask callers for no key."),
    replicas: int = typer.Option(2, "--replicas", metavar="N", help="The least number of replicas."),
    max_replicas: int | None = typer.Option(
        None, "--max-replicas", metavar="N", help="Default: twice as many; with GPUs, as many."
    ),
    canary: str = typer.Option("2m", "--canary", metavar="SPAN", help="The longest trial of a new version."),
    start_timeout: str = typer.Option("15m", "--start-timeout", metavar="SPAN", help="The time to become ready."),
    gpus: str | None = shared.GPUS,
    cpus: float | None = shared.CPUS,
    memory: str | None = shared.MEMORY,
    env: list[str] = shared.ENV,
    secret: list[str] = shared.SECRET,
    packages: list[str] = shared.WITH,
    python: str = shared.PYTHON,
    image: str = shared.IMAGE,
    resume: str = typer.Option("", "--resume", metavar="ID", help="Add the files of that run to the project's."),
    detach: bool = shared.DETACH,
    dry_run: bool = shared.DRY_RUN,
    as_json: bool = shared.JSON,
) -> int:
    """Serve a model of MLflow, or this project's own server.

    A new version gets a tenth of the requests first, and is turned down if they fail.

    \b
    Examples:  mlops serve models:/wine@champion
               mlops serve --name shop --port 8000 -- uvicorn app:app
    """
    options = Options(
        gpus=gpus, cpus=cpus, memory=memory,
        env=shared.variables(env), secrets=secret, packages=packages, python=python, image=image,
    )  # fmt: skip
    endpoint = EndpointOptions(
        name=name, port=port, health=health, public=public, replicas=replicas, max_replicas=max_replicas,
        canary=canary, start_timeout=start_timeout,
    )  # fmt: skip
    from mlops_infra.client.attached import announce, conclude, follow
    from mlops_infra.client.follow import Follower

    screen = Screen(as_json=as_json)
    client = shared.client(screen)
    version = client.prepare_version(what, endpoint, options, resume=resume)
    if dry_run:
        screen.objects(*version.plan().serving.values())
        return 0
    started = version.release()
    announce(client.session, screen, started, detach=detach)
    if detach:
        return 0
    ended = follow(Follower(client.session, started, screen.log, screen.say), screen)
    if ended.state != "finished":
        return conclude(client.session, screen, ended)
    served, curl = client.endpoint(version.serving.name), version.curl_line()
    screen.answer({**asdict(served), "curl": curl}, f"{served.url} serves {served.serves}. To call it:\n{curl}")
    return 0


@app.command()
def rollback(
    name: str = typer.Argument(..., metavar="ENDPOINT", help="Its name."), as_json: bool = shared.JSON
) -> None:
    """Serve the previous version of an endpoint again."""
    screen = Screen(as_json=as_json)
    served = shared.client(screen).rollback(name)
    screen.answer(asdict(served), f"{served.url} serves {served.serves} (version {served.version}).")


@app.command()
def key(
    name: str = typer.Argument(..., metavar="ENDPOINT", help="Its name."),
    header: bool = typer.Option(False, "--header", help="As the HTTP header, for `curl -H @-`."),
    as_json: bool = shared.JSON,
) -> None:
    """Print the key that the callers of an endpoint need."""
    screen = Screen(as_json=as_json)
    found = shared.client(screen).key(name)
    screen.answer({"key": found}, f"Authorization: Bearer {found}" if header else found)
