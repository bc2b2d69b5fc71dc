"""What `mlops ps` asks for. Requests that do not depend on each other are sent together."""

from __future__ import annotations

from dataclasses import asdict

from mlops_infra.client.base.folders import list_folders
from mlops_infra.client.base.session import Session
from mlops_infra.client.cli.screen import Screen
from mlops_infra.client.runs.runs import all_runs, own_jobs, runs_under_way
from mlops_infra.client.runs.schedules import list_schedules
from mlops_infra.client.serving.endpoints import Endpoint, list_endpoints
from mlops_infra.client.serving.unready import unready_reasons
from mlops_infra.common.threads import in_background


def show_under_way(screen: Screen, session: Session) -> None:
    served = in_background(lambda: _endpoints_with_reasons(session))
    schedules = in_background(lambda: list_schedules(session))
    runs = runs_under_way(session)
    endpoints, unready = served.result()
    screen.listing(runs, endpoints, schedules=schedules.result(), unready=unready)


def show_all(screen: Screen, session: Session) -> None:
    from mlops_infra.client.base.cards import list_cards
    from mlops_infra.client.base.gpus import gpu_queue, read_board

    served = in_background(lambda: _endpoints_with_reasons(session))
    schedules = in_background(lambda: list_schedules(session))
    board = in_background(lambda: read_board(session))
    cards = in_background(lambda: list_cards(session, board.result()).cards)
    folders = in_background(lambda: list_folders(session))
    jobs = own_jobs(session)
    runs = all_runs(session, jobs, board.result())
    gpus = gpu_queue(session, jobs, board.result()) | {"cards": list(map(asdict, cards.result()))}
    endpoints, unready = served.result()
    screen.listing(runs, endpoints, gpus, schedules.result(), folders.result(), unready=unready)


def _endpoints_with_reasons(session: Session) -> tuple[list[Endpoint], dict[str, str]]:
    endpoints = list_endpoints(session)
    return endpoints, unready_reasons(session, endpoints)
