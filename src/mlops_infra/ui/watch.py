"""`--watch`: a view that is drawn again and again until Ctrl-C."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import NoReturn

from mlops_infra.app.sigterm import ended_by_sigterm
from mlops_infra.errors import InfraError
from mlops_infra.terminal.errors import compose
from mlops_infra.ui.output import Output
from mlops_infra.ui.screen import Screen

__all__ = ["watch"]


def watch(out: Output, draw: Callable[[], str], interval: float) -> NoReturn:
    """`draw` observes and returns the view; `interval`: seconds between two of them.

    Raises InfraError where the first one fails. A later failure (cluster.yaml is being edited) is shown in its place.
    """
    text = draw()
    with ended_by_sigterm(), Screen(out.out, out.redact) as screen:
        while True:
            screen.show(text)
            time.sleep(interval)
            try:
                text = draw()
            except InfraError as error:
                text = compose(error, out.style)
