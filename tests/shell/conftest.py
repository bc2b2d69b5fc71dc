"""Fixtures for scripts that are run for real."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from sandbox import SHELLS, Sandbox


# Debian and Ubuntu have dash as `sh`, so only `make test-full` makes these sandboxes with the other shells.
@pytest.fixture(params=[pytest.param(shell, marks=() if shell == "dash" else pytest.mark.long) for shell in SHELLS])
def sandbox(request: pytest.FixtureRequest) -> Iterator[Sandbox]:
    box = Sandbox(request.param)
    yield box
    box.close()
