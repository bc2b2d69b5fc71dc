"""Whether a person can reach into a run's pod, with a shell or through a port."""

from __future__ import annotations

from typing import TYPE_CHECKING

from mlops_infra.client.base.session import Session
from mlops_infra.errors import InfraError, UsageError

if TYPE_CHECKING:
    from mlops_infra.client.runs.runs import Run  # Importing it would delay each `mlops exec`.


def refuse_ended(run: Run) -> None:
    if run.has_ended:
        raise InfraError(f"{run.id} has ended", remedy=f"`mlops pull {run.id}` fetches what it has saved.")


def refuse_without_program(run: Run, rank: int) -> None:
    """Raises InfraError unless a program of this rank runs, or is going to."""
    refuse_ended(run)
    if run.kind == "release":
        raise UsageError(f"{run.id} is the release of an endpoint", remedy=f"mlops logs {run.id}")
    if not run.has_program:
        raise UsageError(f"{run.id} is a {run.kind}, and has no program", remedy="`mlops ps --all` lists its runs.")
    if rank >= run.nodes:
        raise UsageError(f"The highest rank of {run.id} is {run.nodes - 1}")


def may_use(session: Session, subresource: str) -> bool:
    """Whether the grant allows `exec` or `portforward` in the namespace's pods."""
    return is_allowed(session, "create", resource="pods", subresource=subresource)


def is_allowed(session: Session, verb: str, **resource: str) -> bool:
    """Whether the grant allows this in the namespace."""
    review = {"spec": {"resourceAttributes": {"namespace": session.namespace, "verb": verb, **resource}}}
    return bool(session.api("POST", "selfsubjectaccessreviews", review, namespace="")["status"]["allowed"])
