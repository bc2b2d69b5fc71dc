"""The command `mlops ui`."""

from __future__ import annotations

import typer

from mlops_infra.client.cli import options as shared
from mlops_infra.client.cli.screen import Screen
from mlops_infra.errors import UsageError

app = typer.Typer()


@app.command()
def ui(
    port: int = shared.PORT,
    browser: bool = shared.BROWSER,
    as_json: bool = shared.JSON,
) -> None:
    """Open a page with GPUs, the queue, runs, endpoints and usage.

    It is served on this machine with your grant, until you press Ctrl-C.
    """
    from mlops_infra.client.base.login import outer_run

    if outer_run():
        raise UsageError("`mlops ui` does not work inside a run", remedy="Run it on your own machine.")
    from mlops_infra.client.page.server import listen, serve

    screen = Screen(as_json=as_json)
    session = shared.client(screen).session

    def announce(url: str) -> None:
        screen.say("the page is at this address, which acts with your grant: do not share it. Ctrl-C ends it.")
        screen.answer({"url": url}, url)

    with listen(port) as listener:
        # A grant that does not work is reported here, and not in the browser.
        _ = session.settings
        serve(session, listener, announce, browser=browser)
