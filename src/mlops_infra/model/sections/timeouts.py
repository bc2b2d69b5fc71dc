"""How long mlops-infra waits for hosts."""

from __future__ import annotations

import re

from pydantic import Field

from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.units import Span

__all__ = ["Timeouts", "without_timeouts"]

# The key, and indented lines up to the next key. Empty lines and comments before a key belong to that key.
_SECTION = re.compile(
    r"(?:^(?:#.*|[ \t\r]*)\n)*^timeouts:.*\n?(?:(?:^(?:#.*|[ \t\r]*)\n)*^[ \t]+\S.*\n?)*", re.MULTILINE
)


class Timeouts(Section):
    scale: int = Field(default=1, ge=1, le=100)
    """Multiplies the time limits of SSH, of commands on hosts, of waits, and of `kubeadm init` and `join`: for slow
    machines and slow lines. Changing it changes nothing on the hosts."""
    drain: Span = "10m"
    """How long a drain may wait for disruption budgets, and then for the evicted workloads to be ready again. A pod
    with a longer grace period gets that."""
    jobs: Span = "12h"
    """How long a drain waits for the running Jobs of a node."""


def without_timeouts(text: str) -> str:
    """The text of a cluster.yaml without this section, which is about runs and not about the platform."""
    return _SECTION.sub("", text)
