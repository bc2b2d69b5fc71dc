"""The smoke test, as commands run it: with its progress shown."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing

from mlops_infra.app.change import Person
from mlops_infra.app.platform import check_names
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.ssh_targets import transport_of
from mlops_infra.app.smoke.basic import SmokeResult, run_smoke

__all__ = ["smoke_test"]


def smoke_test(context: SiteContext, person: Person, *, limit: Sequence[str] = (), full: bool = False) -> SmokeResult:
    """`limit`: test pods run on these nodes only. Raises UsageError for an unknown name, UnreachableError where no
    master responds."""
    check_names(context.cluster, limit, "--limit")
    with closing(transport_of(context, person.ask_secret)) as transport:
        return run_smoke(context, transport, lambda text: person.note(f"· {text}"), limit=limit, full=full)
