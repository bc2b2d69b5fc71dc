"""The commands of `mlops` that are only for endpoints."""

from __future__ import annotations

from dataclasses import asdict

import typer

from mlops_infra.client import options as shared
from mlops_infra.client.screen import Screen
from mlops_infra.errors import UsageError

app = typer.Typer()


@app.command()
def serve(
    what: list[str] = typer.Argument(..., metavar="MODEL | -- COMMAND..."),
    name: str = typer.Option(
        "", "--name", metavar="NAME", help="The start of its host name. Default: the model's name."
    ),
    port: int = typer.Option(0, "--port", min=0, max=65535, show_default=False, help="Where the command listens."),
    health: str = typer.Option(
        "", "--health", metavar="PATH", help="It is ready when this path answers. Default: its port."
    ),
    public: bool = typer.Option(False, "--public", help="Ask callers for no key."),
    replicas: int = typer.Option(2, "--replicas", min=1, help="The least number of replicas."),
    max_replicas: int | None = typer.Option(
        None, "--max-replicas", min=1, help="Default: twice as many; with GPUs, as many."
    ),
    canary: str = typer.Option("2m", "--canary", metavar="SPAN", help="The longest trial of a new version."),
    start_timeout: str = typer.Option("15m", "--start-timeout", metavar="SPAN", help="The time to become ready."),
    gpus: int | None = shared.GPUS,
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
    fields = shared.sizes(gpus, cpus, memory) | shared.surroundings(env, secret, image, python, packages)
    is_model = len(what) == 1 and what[0].startswith("models:")
    if (port or health) if is_model else not (name and port):
        raise UsageError("Give models:/NAME@ALIAS, or else --name, --port and a command", remedy="mlops serve --help")
    if is_model and resume:
        raise UsageError("--resume is for your own server", remedy="A model of MLflow has its files. Leave it out.")
    if (most := max_replicas or replicas * (1 if gpus else 2)) < replicas:
        raise UsageError(f"--max-replicas is below the {replicas} of --replicas")
    from mlops_infra.client import serve as endpoints
    from mlops_infra.client.attached import announce, conclude, follow
    from mlops_infra.client.follow import Follower
    from mlops_infra.client.objects import Recipe
    from mlops_infra.client.runs import find_run
    from mlops_infra.client.serving_objects import Serving
    from mlops_infra.client.submit import Submission

    model = what[0].removeprefix("models:/").replace("@", "/").partition("/")[0]
    session, screen = shared.session(), Screen(as_json=as_json)
    serving = Serving(
        person=session.login.person,
        name=endpoints.name_for(name or model, is_derived=not name),
        port=port or endpoints.MODEL_PORT,
        health=health and f"/{health.lstrip('/')}",
        is_public=public,
        replicas=replicas,
        max_replicas=most,
        trial=shared.seconds_of(canary, "--canary"),
        start_timeout=shared.seconds_of(start_timeout, "--start-timeout"),
    )
    asked = Recipe(kind="release", command=what, experiment="mlops-endpoints", **fields)
    if is_model:
        new = endpoints.of_model(session, what[0], serving.name, asked, packages)
    else:
        new = Submission.of_tree(session, asked, packages, screen.say)
    if resume:
        new.resume(find_run(session, resume), has_own_limit=False)
    if dry_run:
        screen.objects(*endpoints.plan_release(new, serving)["serving"].values())
        return 0
    started = endpoints.start_release(new, serving)
    announce(session, screen, started, detach=detach)
    if detach:
        return 0
    if (ended := follow(Follower(session, started, screen.log, screen.say), screen)).state != "finished":
        return conclude(session, screen, ended)
    served, curl = endpoints.endpoint_named(session, serving.name), endpoints.curl_line(session, new.recipe, serving)
    screen.answer({**asdict(served), "curl": curl}, f"{served.url} serves {served.serves}. To call it:\n{curl}")
    return 0


@app.command()
def rollback(name: str = typer.Argument(..., metavar="ENDPOINT"), as_json: bool = shared.JSON) -> None:
    """Serve the previous version of an endpoint again."""
    from mlops_infra.client.serve import roll_back

    screen = Screen(as_json=as_json)
    served = roll_back(shared.session(), name, screen.say)
    screen.answer(asdict(served), f"{served.url} serves {served.serves} (version {served.version}).")


@app.command()
def key(
    name: str = typer.Argument(..., metavar="ENDPOINT"),
    header: bool = typer.Option(False, "--header", help="As the HTTP header, for `curl -H @-`."),
    as_json: bool = shared.JSON,
) -> None:
    """Print the key that the callers of an endpoint need."""
    from mlops_infra.client.serve import key_of

    found = key_of(shared.session(), name)
    Screen(as_json=as_json).answer({"key": found}, f"Authorization: Bearer {found}" if header else found)
