"""Fixtures for scripts that are run for real."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from sandbox import SHELLS, Sandbox


# Debian and Ubuntu have dash as `sh`, so CI leaves the other shells to `make test-full`.
@pytest.fixture(params=[pytest.param(shell, marks=() if shell == "dash" else pytest.mark.long) for shell in SHELLS])
def sandbox(request: pytest.FixtureRequest) -> Iterator[Sandbox]:
    box = Sandbox(request.param)
    yield box
    box.close()
