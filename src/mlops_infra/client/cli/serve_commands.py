"""The commands of `mlops` that are only for endpoints."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING, Any

import typer

from mlops_infra.client.base.run_options import EndpointOptions, Options
from mlops_infra.client.cli import options as shared
from mlops_infra.client.cli.screen import Screen
from mlops_infra.errors import UsageError

if TYPE_CHECKING:
    from mlops_infra.client.serving.endpoints import Endpoint

app = typer.Typer()


@app.command()
def serve(
    context: typer.Context,
    what: list[str] = typer.Argument(..., metavar="MODEL | -- COMMAND", help="What to serve."),
    name: str = typer.Option(
        "", "--name", metavar="NAME", help="The first part of its host name. Default: the model's name."
    ),
    port: int = typer.Option(
        0, "--port", metavar="PORT", show_default=False, help="The port that the command listens on."
    ),
    health: str = typer.Option(
        "", "--health", metavar="PATH", help="The path of the readiness probe. Default: a TCP check."
    ),
    public: bool = typer.Option(False, "--public/--no-public", show_default=False, help="Do not require an API key."),
    grpc: bool | None = typer.Option(None, "--grpc/--no-grpc", help="The command serves gRPC, without TLS."),
    sticky: bool | None = typer.Option(
        None, "--sticky/--no-sticky", help="Keep each browser on one replica. Default: for Streamlit and Gradio."
    ),
    batch: int | None = typer.Option(
        None, "--batch", metavar="N", help="Batch up to N waiting requests. Rows must be independent."
    ),
    replicas: int = typer.Option(
        2, "--replicas", metavar="N", help="The minimum number of replicas; 1 on a compact platform."
    ),
    max_replicas: int | None = typer.Option(
        None, "--max-replicas", metavar="N", help="Autoscaling limit. Default: twice --replicas; with GPUs, --replicas."
    ),
    canary: str = typer.Option("2m", "--canary", metavar="SPAN", help="Maximum duration of the canary test."),
    share: int | None = typer.Option(
        None, "--share", metavar="PERCENT", help="The canary's share of the requests. Default: 10."
    ),
    hold: bool = typer.Option(False, "--hold", help="Keep the canary until `mlops promote` or `mlops rollback`."),
    record: bool | None = typer.Option(
        None, "--record/--no-record", help="Store requests and answers in the team's bucket."
    ),
    record_share: int | None = typer.Option(
        None, "--record-share", metavar="PERCENT", help="The share of the requests to record. Default: 100."
    ),
    record_days: int | None = typer.Option(
        None, "--record-days", metavar="N", help="The days for which records are kept. Default: 30."
    ),
    start_timeout: str = typer.Option("15m", "--start-timeout", metavar="SPAN", help="Time limit for becoming ready."),
    hang_timeout: str = typer.Option(
        "10m", "--hang-timeout", metavar="SPAN", help="Restart a program that hangs, or fails --health, for this long."
    ),
    sleep_after: str | None = typer.Option(
        None,
        "--sleep-after",
        metavar="SPAN|never",
        help="Free its GPUs and memory after this idle time, which is 10s or more.",
    ),
    allow_slower: bool = typer.Option(False, "--allow-slower", help="Accept a version that is much slower."),
    check: str = typer.Option(
        "",
        "--check",
        metavar="FILE",
        help="Requests that the new version has to answer: JSON, JSON Lines, or a folder of pictures or sound.",
    ),
    allow_different: bool = typer.Option(
        False, "--allow-different", help="Accept a version that answers differently, or refuses earlier requests."
    ),
    allow_repeat: str = typer.Option(
        "", "--allow-repeat", metavar="VERSION", help="Release this served, rolled back or rejected version again."
    ),
    replace: bool = typer.Option(False, "--replace", help="Stop the old version first, with downtime and no canary."),
    keep: bool = typer.Option(False, "--keep", help="Reuse the endpoint's options, except those given here."),
    gpus: str | None = shared.GPUS,
    cpus: float | None = shared.CPUS,
    memory: str | None = shared.MEMORY,
    data: list[str] = shared.DATA,
    env: list[str] = shared.ENV,
    secret: list[str] = shared.SECRET,
    env_files: list[str] = shared.ENV_FILE,
    packages: list[str] = shared.WITH,
    python: str = shared.PYTHON,
    as_of: str = shared.AS_OF,
    image: str = shared.IMAGE,
    resume: str = typer.Option("", "--resume", metavar="ID", help="Add the files of that run to the project's."),
    detach: bool = shared.DETACH,
    dry_run: bool = shared.DRY_RUN,
    as_json: bool = shared.JSON,
) -> int:
    """Serve an MLflow model, a language model, or your own server.

    A new version of a model first has to answer recent requests like the served one. Any new version then gets a
    tenth of the requests, and is rejected if they fail, hang or are much slower. After its takeover it is on
    probation, and is rolled back if it fails.

    \b
    Examples:  mlops serve models:/wine@champion
               mlops serve hf://HuggingFaceTB/SmolLM2-135M-Instruct
               mlops serve --name shop --port 8000 -- uvicorn app:app
    """
    options = Options(
        gpus=gpus, cpus=cpus, memory=memory, data=data, as_of=as_of, env_files=env_files,
        env=shared.variables(env), secrets=secret, packages=packages, python=python, image=image,
    )  # fmt: skip
    # --keep has to tell a default from the same value that was typed.
    with_defaults: dict[str, Any] = {
        "public": public,
        "replicas": replicas,
        "canary": canary,
        "start_timeout": start_timeout,
        "hang_timeout": hang_timeout,
    }
    endpoint = EndpointOptions(
        name=name, port=port, health=health, grpc=grpc, sticky=sticky, batch=batch, max_replicas=max_replicas,
        keep=keep, replace=replace, allow_slower=allow_slower, allow_repeat=allow_repeat,
        allow_different=allow_different, check=check, share=share, hold=hold,
        record=record, record_share=record_share, record_days=record_days, sleep_after=sleep_after,
        **{option: value for option, value in with_defaults.items() if _is_typed(context, option)},
    )  # fmt: skip
    from mlops_infra.client.base.login import outer_run
    from mlops_infra.client.cli.attached import announce, conclude, follow
    from mlops_infra.client.runs.follow import Follower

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
    if ended.state != "finished" and not ended.is_held:
        return conclude(client.session, screen, ended)
    served = client.endpoint(version.serving.name)
    _say_probation(screen, served)
    text, curl = f"{served.url} serves {served.serves}.", None
    if held := served.candidate:
        text = f"{served.url} serves version {served.version}, and {held.version} to {held.share}% of the requests."
    # A run has no copy of the CA's certificate, and does not know its path on the machine of the log's reader.
    if not outer_run():
        curl = version.curl_line()
        text += f" To call it:\n{curl}"
    if served.shared_url:
        screen.say(f"it is also the model {served.name} at {served.shared_url}/v1, with `mlops key all-models`")
    screen.answer({**asdict(served), "curl": curl, "changed": served.version == started.id}, text)
    return 0


def _say_probation(screen: Screen, served: Endpoint) -> None:
    probation = served.probation
    if probation and probation.state == "running" and not served.candidate:
        outcome = "it is rolled back" if probation.rolls_back else "`mlops ps` and an alert say so, but it stays"
        screen.say(f"version {served.version} is {probation.reason}. If it fails, {outcome}")
    elif probation and probation.reason:
        screen.say(probation.reason)


@app.command()
def promote(
    name: str = typer.Argument(..., metavar="ENDPOINT", help="Its name."),
    ends_probation: bool = typer.Option(False, "--end-probation", help="Instead, let the served version pass."),
    as_json: bool = shared.JSON,
) -> int:
    """Let the canary of `mlops serve --hold` take over."""
    from mlops_infra.client.cli.attached import conclude, follow
    from mlops_infra.client.runs.follow import Follower

    screen = Screen(as_json=as_json)
    client = shared.client(screen)
    if ends_probation:
        screen.say(f"version {client.end_probation(name).version} counts as passed")
    else:
        follower = Follower(client.session, client.promote(name), screen.log, screen.say)
        follower.catch_up(0)
        ended = follow(follower, screen)
        if ended.state != "finished":
            return conclude(client.session, screen, ended)
    served = client.endpoint(name)
    _say_probation(screen, served)
    screen.answer(asdict(served), f"{served.url} serves {served.serves} (version {served.version}).")
    return 0


def _is_typed(context: typer.Context, option: str) -> bool:
    source = context.get_parameter_source(option)
    return source is not None and source.name != "DEFAULT"


@app.command()
def rollback(
    name: str = typer.Argument(..., metavar="ENDPOINT", help="Its name."),
    to: str = typer.Option("", "--to", metavar="VERSION", help="One of its kept versions, even after a rollback."),
    public: bool = typer.Option(False, "--public", help="Allow a version that does not require an API key."),
    as_json: bool = shared.JSON,
) -> None:
    """Serve the previous version of an endpoint again.

    Repeating it changes nothing.
    """
    from mlops_infra.client.serving.rollback import BecomesPublicError

    screen = Screen(as_json=as_json)
    client = shared.client(screen)
    try:
        served = client.rollback(name, to=to, public=public)
    except BecomesPublicError as error:
        screen.confirm(f"{error.brief}.\nRoll back anyway?", error)
        served = client.rollback(name, to=error.version, public=True)
    screen.answer(asdict(served), f"{served.url} serves {served.serves} (version {served.version}).")


def _for_caller(option: str, text: str) -> Any:
    return typer.Option(None, option, metavar="CALLER", help=text)


@app.command()
def key(
    name: str = typer.Argument(..., metavar="ENDPOINT", help="Its name."),
    caller: str | None = _for_caller("--caller", "Print this caller's key instead of the default one."),
    add: str | None = _for_caller("--add", "Give a new caller a key, and print it."),
    replace: str | None = _for_caller("--replace", "Give a caller a new key, and print it. The old one still works."),
    withdraw_old: str | None = _for_caller("--withdraw-old", "Withdraw the key that was replaced."),
    withdraw: str | None = _for_caller("--withdraw", "Withdraw a caller's keys."),
    lists: bool = typer.Option(False, "--list", help="List the callers."),
    header: bool = typer.Option(False, "--header", help="As the HTTP header, for `curl -H @-`."),
    as_json: bool = shared.JSON,
) -> None:
    """Print or change the API keys of an endpoint.

    A change restarts nothing, and has taken effect when the command ends.

    Example:  mlops key wine --add webshop
    """
    given = [value for value in (caller, add, replace, withdraw_old, withdraw) if value is not None]
    if len(given) + lists > 1:
        raise UsageError("Give only one of --caller, --add, --replace, --withdraw-old, --withdraw and --list")
    if "" in given:
        raise UsageError("The name of the caller is empty", remedy=f"mlops key {name} --list")
    screen = Screen(as_json=as_json)
    client = shared.client(screen)
    if withdraw or withdraw_old:
        client.withdraw_key(name, given[0], only_old=not withdraw)
    if withdraw or withdraw_old or lists:
        screen.callers(client.callers(name))
        return
    if add:
        found = client.add_key(name, add)
    elif replace:
        found = client.replace_key(name, replace)
    else:
        found = client.key(name, *given)
    screen.answer({"key": found}, f"Authorization: Bearer {found}" if header else found)
